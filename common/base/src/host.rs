//! Splits `HOST:PORT`, where the host may be an IPv6 address in brackets.
//!
//! Nothing here checks the host: what is valid differs between a setting, a certificate and a
//! `Host` header.

/// Splits an address that must have a port, such as a peer's. The host keeps its brackets.
///
/// The last colon always starts the port, as in [`std::net::ToSocketAddrs`], so `::1:9000` is port
/// 9000 of `::1`.
#[must_use]
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Splits an authority whose port is optional. The host keeps its brackets, and the port is
/// returned unchecked, so that an error can quote it.
///
/// An IPv6 address without brackets has no port here: `::1:9000` is an address.
#[must_use]
pub fn split_optional(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    }
}

/// The host of `HOST[:PORT]` without brackets, as a certificate names it.
#[must_use]
pub fn of(address: &str) -> &str {
    unbracketed(split(address).map_or(address, |(host, _)| host))
}

/// Appends `port` unless the authority has one. A port that is empty or out of range is kept, so
/// that [`split`] refuses it.
#[must_use]
pub fn with_default_port(authority: &str, port: u16) -> String {
    match authority.rsplit_once(':') {
        Some((_, suffix)) if suffix.bytes().all(|byte| byte.is_ascii_digit()) => {
            authority.to_owned()
        }
        _ => format!("{authority}:{port}"),
    }
}

/// The host as a URL writes it, with brackets around an IPv6 address.
#[must_use]
pub fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// The host without the brackets around an IPv6 address.
#[must_use]
pub fn unbracketed(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_required_port_follows_the_last_colon() {
        for (address, expected) in [
            ("node1.example:9001", Some(("node1.example", 9001))),
            ("10.0.0.1:65535", Some(("10.0.0.1", 65535))),
            ("[fd00::1]:9001", Some(("[fd00::1]", 9001))),
            ("fd00::1:9001", Some(("fd00::1", 9001))),
            ("node1:0", Some(("node1", 0))),
            ("node1", None),
            ("node1:", None),
            ("node1:http", None),
            ("node1:65536", None),
            ("[fd00::1]", None),
            ("", None),
        ] {
            assert_eq!(split(address), expected, "{address}");
        }
    }

    #[test]
    fn an_optional_port_is_never_the_end_of_an_ipv6_address() {
        for (authority, expected) in [
            ("node1", ("node1", None)),
            ("node1:9000", ("node1", Some("9000"))),
            ("node1:", ("node1", Some(""))),
            ("node1:http", ("node1", Some("http"))),
            ("[fd00::1]", ("[fd00::1]", None)),
            ("[fd00::1]:9000", ("[fd00::1]", Some("9000"))),
            ("fd00::1:9000", ("fd00::1:9000", None)),
            ("::1", ("::1", None)),
            ("", ("", None)),
        ] {
            assert_eq!(split_optional(authority), expected, "{authority}");
        }
    }

    #[test]
    fn the_host_of_an_address_has_neither_port_nor_brackets() {
        for (address, host) in [
            ("node1", "node1"),
            ("node1:9001", "node1"),
            ("[fd00::1]", "fd00::1"),
            ("[fd00::1]:9001", "fd00::1"),
            ("fd00::1:9001", "fd00::1"),
        ] {
            assert_eq!(of(address), host, "{address}");
        }
    }

    #[test]
    fn the_default_port_never_hides_a_wrong_one() {
        for (authority, address) in [
            ("node1", "node1:443"),
            ("node1:9000", "node1:9000"),
            ("[::1]", "[::1]:443"),
            ("[::1]:9000", "[::1]:9000"),
            ("node1:", "node1:"),
            ("node1:65536", "node1:65536"),
        ] {
            assert_eq!(with_default_port(authority, 443), address);
        }
    }

    #[test]
    fn only_ipv6_addresses_get_brackets_and_only_once() {
        for (bare, written) in [
            ("node1", "node1"),
            ("10.0.0.1", "10.0.0.1"),
            ("::1", "[::1]"),
        ] {
            assert_eq!(bracketed(bare), written);
            assert_eq!(bracketed(written), written);
            assert_eq!(unbracketed(written), bare);
            assert_eq!(unbracketed(bare), bare);
        }
    }
}
