//! Looks a host up under its alias too, if the file that `HOSTALIASES` names gives it one.
//!
//! The file has a line `NAME ALIAS` for each host, as in hostname(7). The C library applies it only
//! to names without a dot. The Helm chart uses it to lead from a pod's name, whose address DNS
//! learns late, to a Service, whose address stays. Certificates are still checked against the name.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

/// The addresses of the alias of `HOST:PORT`, and then its own. This blocks.
pub(super) fn look_up(host_port: &str) -> io::Result<Vec<SocketAddr>> {
    // Read each time, because the file grows with the cluster.
    let file = std::env::var_os("HOSTALIASES");
    let aliases = file.and_then(|file| std::fs::read_to_string(file).ok());
    look_up_with(&aliases.unwrap_or_default(), host_port)
}

fn look_up_with(aliases: &str, host_port: &str) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<SocketAddr> = alias_of(aliases, host_port)
        .and_then(|alias| alias.to_socket_addrs().ok())
        .map(Iterator::collect)
        .unwrap_or_default();

    match host_port.to_socket_addrs() {
        Ok(own) => addresses.extend(own),
        Err(error) if addresses.is_empty() => return Err(error),
        Err(_) => {}
    }
    Ok(addresses)
}

/// `ALIAS:PORT`, if the host has an alias.
fn alias_of(aliases: &str, host_port: &str) -> Option<String> {
    let (host, port) = host_port.rsplit_once(':')?;
    aliases.lines().find_map(|line| {
        let (name, alias) = line.split_once(char::is_whitespace)?;
        name.eq_ignore_ascii_case(host)
            .then(|| format!("{}:{port}", alias.trim()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lookup of a name with a NUL fails without asking a name server.
    const ALIASES: &str = "192.0.2.1 192.0.2.11\ngone\0 192.0.2.12\n192.0.2.3 gone\0\n";

    fn addresses(host: &str) -> Option<String> {
        let found = look_up_with(ALIASES, &format!("{host}:9")).ok()?;
        Some(format!("{found:?}"))
    }

    #[test]
    fn an_alias_comes_first_and_either_name_is_enough() {
        assert_eq!(
            addresses("192.0.2.1").unwrap(),
            "[192.0.2.11:9, 192.0.2.1:9]"
        );
        assert_eq!(addresses("gone\0").unwrap(), "[192.0.2.12:9]");
        assert_eq!(addresses("192.0.2.3").unwrap(), "[192.0.2.3:9]");
        assert_eq!(addresses("192.0.2.4").unwrap(), "[192.0.2.4:9]");
        assert_eq!(addresses("other\0"), None);
    }
}
