//! Hosts as operators write them: a DNS name or an IP address, with or without a port.

use crate::goal::LOCALHOST;
use consigner_base::host;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The API's port by convention.
pub const API_PORT: u16 = 9000;

/// A node takes its API's port and the next two, for peers and metrics.
pub const NODE_PORTS: u16 = 3;

/// The systemd service runs without capabilities, so it cannot bind lower ports.
const NODE_PORT_MIN: u16 = 1024;

/// A machine, and the port of a listener on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// A DNS name in lower case, or an IP address without brackets.
    pub name: String,
    /// `None` unless the operator specified a port.
    pub port: Option<u16>,
    /// The address to listen on, if it cannot be derived from `name`.
    pub listen: Option<IpAddr>,
}

impl Host {
    /// Parses `HOST[:PORT][=IP]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim().to_ascii_lowercase();
        let (authority, listen) = match text.split_once('=') {
            Some((authority, listen)) => {
                let address: IpAddr = host::unbracketed(listen)
                    .parse()
                    .map_err(|_| "only an IP address may follow `=`, as in a.example=10.0.0.1")?;
                (authority, Some(address))
            }
            None => (text.as_str(), None),
        };

        let authority = authority.strip_prefix("https://").unwrap_or(authority);
        let (name, port) = split_port(authority.trim_end_matches('/'))?;

        let name = match name.parse().map(|address: IpAddr| address.to_canonical()) {
            Ok(address) if address.is_unspecified() || address.is_multicast() => {
                return Err(
                    "this address does not identify a machine: give the one that other hosts \
                     connect to"
                        .to_owned(),
                );
            }
            Ok(address) => address.to_string(),
            Err(_) => parse_dns_name(name)?,
        };
        Ok(Self { name, port, listen })
    }

    /// Like [`Self::parse`], with a port that a node can use.
    pub fn parse_node(text: &str) -> Result<Self, String> {
        let host = Self::parse(text)?;
        let highest_port = u16::MAX - (NODE_PORTS - 1);
        if (NODE_PORT_MIN..=highest_port).contains(&host.port()) {
            return Ok(host);
        }
        Err(format!(
            "the port must be from {NODE_PORT_MIN} to {highest_port}: the systemd service cannot \
             bind lower ports, and the node also uses the next two ports, for peers and metrics"
        ))
    }

    pub fn port(&self) -> u16 {
        self.port.unwrap_or(API_PORT)
    }

    /// The IP address that `name` stands for, if it is an address or `localhost`.
    pub fn address(&self) -> Option<IpAddr> {
        if self.name == "localhost" {
            Some(Ipv4Addr::LOCALHOST.into())
        } else {
            self.name.parse().ok()
        }
    }

    /// The address to listen on, if it is known.
    pub fn listen_ip(&self) -> Option<IpAddr> {
        self.listen.or_else(|| self.address())
    }

    /// The address from which other hosts see this one connect, if it is known.
    pub fn source_ip(&self) -> Option<IpAddr> {
        self.address().or(self.listen)
    }

    pub fn is_loopback(&self) -> bool {
        self.listen_ip()
            .is_some_and(|address| address.is_loopback())
    }

    /// The name by which SSH reaches the machine, or [`LOCALHOST`] if it is this one.
    pub fn machine(&self) -> &str {
        if self.is_loopback() {
            LOCALHOST
        } else {
            &self.name
        }
    }

    /// Whether the two hosts share their ports, so that they cannot both bind the same one.
    pub fn shares_ports_with(&self, other: &Self) -> bool {
        self.name == other.name || (self.is_loopback() && self.listen_ip() == other.listen_ip())
    }

    pub fn shares_machine_with(&self, other: &Self) -> bool {
        self.name == other.name || (self.is_loopback() && other.is_loopback())
    }

    /// The name as written in a URL, with brackets around an IPv6 address.
    pub fn bracketed(&self) -> String {
        host::bracketed(&self.name)
    }

    /// `HOST:PORT` of the API.
    pub fn authority(&self) -> String {
        format!("{}:{}", self.bracketed(), self.port())
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.authority())
    }

    /// `HOST:PORT` of a node's peer listener.
    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.bracketed(), self.port().saturating_add(1))
    }
}

fn split_port(authority: &str) -> Result<(&str, Option<u16>), String> {
    let (name, port) = match host::split(authority) {
        Some((name, port @ 1..)) if authority.parse::<Ipv6Addr>().is_err() => (name, Some(port)),
        _ => match host::split_optional(authority) {
            // With a slash this is a URL, which the caller refuses as a name.
            (_, Some(port)) if !port.contains('/') => {
                return Err(format!(
                    "{port:?} is not a valid port: give a number from 1 to 65535"
                ));
            }
            _ => (authority, None),
        },
    };

    let unbracketed_ipv6 = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .filter(|inner| inner.parse::<Ipv6Addr>().is_ok());
    Ok((unbracketed_ipv6.unwrap_or(name), port))
}

fn parse_dns_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };

    // A numeric last label means a mistyped IP address, such as 10.0.0.256.
    let ends_in_number = name
        .rsplit('.')
        .next()
        .is_some_and(|last| last.chars().all(|c| c.is_ascii_digit()));

    // `all` and `none` are keywords in allowlists, so they cannot be host names.
    if name.len() <= 253
        && name.split('.').all(is_label)
        && !ends_in_number
        && !matches!(name, "all" | "none")
    {
        return Ok(name.to_owned());
    }
    Err("neither a DNS name nor an IP address: write node1.example, 10.0.0.1:9000 or [fd00::1]:9000".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_split_off_unless_it_can_be_the_end_of_an_ipv6_address() {
        for (text, name, port) in [
            ("node1.example", "node1.example", None),
            ("https://Node1.example:9100/", "node1.example", Some(9100)),
            ("[fd00::1]", "fd00::1", None),
            ("[fd00::1]:9100", "fd00::1", Some(9100)),
            ("fd00::1:9100", "fd00::1:9100", None),
            ("fd00::1:19100", "fd00::1", Some(19100)),
        ] {
            let host = Host::parse(text).unwrap();
            assert_eq!((host.name.as_str(), host.port), (name, port), "{text}");
        }

        for text in ["a:", "a:0", "a:65536", "[fd00::1]:x"] {
            let error = Host::parse(text).unwrap_err();
            assert!(error.contains("is not a valid port"), "{text}: {error}");
        }
        for text in ["http://a", "[a]:9000", "[fd00::1"] {
            let error = Host::parse(text).unwrap_err();
            assert!(error.starts_with("neither a DNS name"), "{text}: {error}");
        }
    }
}
