//! The Host header allowlist.
//!
//! The allowlist defends against DNS rebinding. It is not an IP filter, because a caller can send
//! any Host. The rules are those of Web3Signer's `--http-host-allowlist`: port and case are
//! ignored, `*` or `all` alone allows any host, and `none` alone allows nothing.

use crate::error::Invalid;
use http::header::HOST;
use http::request::Parts;
use std::net::IpAddr;

/// Why a request's host is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostProblem {
    /// Neither `Host` nor `:authority`.
    #[error("the request specifies no host: send a Host header")]
    Missing,
    /// Two `Host` headers (RFC 9112, 3.2: to be answered with 400).
    #[error("the request has more than one Host header")]
    Several,
    /// Not on the list.
    #[error("host {0:?} is not on the allowlist")]
    NotAllowed(String),
}

/// The most characters of a rejected host that are logged. DNS names have at most 253.
const HOST_LOGGED_MAX: usize = 260;

/// Which hosts a request may name; `None` is any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAllowlist(Option<Vec<Host>>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    Name(String),
}

/// Allows nothing.
impl Default for HostAllowlist {
    fn default() -> Self {
        Self(Some(Vec::new()))
    }
}

impl HostAllowlist {
    /// Reads the entries of a configuration. An empty list allows nothing.
    ///
    /// # Errors
    /// A wildcard beside other entries, or an entry that could never match.
    pub fn parse<S: AsRef<str>>(entries: &[S]) -> Result<Self, Invalid> {
        let mut hosts = Vec::with_capacity(entries.len());
        for entry in entries.iter().map(|entry| entry.as_ref().trim()) {
            let invalid = |reason| Invalid(format!("\"{entry}\" in a host allowlist {reason}"));
            let word = entry.to_ascii_lowercase();
            match word.as_str() {
                "*" | "all" | "none" if entries.len() > 1 => {
                    return Err(invalid("must be its only entry"));
                }
                "*" | "all" => return Ok(Self(None)),
                "none" => {}
                _ => {
                    let Some(host) = Host::parse(entry) else {
                        return Err(invalid(
                            "is not a host name or address (no port, no scheme)",
                        ));
                    };
                    hosts.push(host);
                }
            }
        }

        Ok(Self(Some(hosts)))
    }

    /// Checks every host that a request names: in `:authority`, in `Host`, or in an absolute
    /// request target. All must be allowed, because other parts of the program, or a proxy, may use
    /// any of them.
    pub fn check(&self, parts: &Parts) -> Result<(), HostProblem> {
        let mut headers = parts.headers.get_all(HOST).iter();
        let header = headers.next();
        if headers.next().is_some() {
            return Err(HostProblem::Several);
        }

        let authority = parts
            .uri
            .authority()
            .map(|authority| authority.as_str().as_bytes());
        let mut hosts = authority
            .into_iter()
            .chain(header.map(http::HeaderValue::as_bytes))
            .peekable();
        if hosts.peek().is_none() {
            return Err(HostProblem::Missing);
        }

        for host in hosts {
            if !std::str::from_utf8(host).is_ok_and(|host| self.allows(host)) {
                let text: String = String::from_utf8_lossy(host)
                    .chars()
                    .take(HOST_LOGGED_MAX)
                    .collect();
                return Err(HostProblem::NotAllowed(text));
            }
        }

        Ok(())
    }

    /// Whether a request with this `Host` header or `:authority` may pass. An empty host never
    /// does, not even under `*` (Web3Signer answers it with 403 too).
    pub fn allows(&self, host_header_or_authority: &str) -> bool {
        let Some(host) = without_port(host_header_or_authority.trim()) else {
            return false;
        };

        match &self.0 {
            None => !host.is_empty(),
            Some(hosts) => Host::parse(host).is_some_and(|host| hosts.contains(&host)),
        }
    }
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        if let Some(inner) = text.strip_prefix('[') {
            // Brackets hold an IPv6 address and nothing else (RFC 3986, 3.2.2).
            return inner
                .strip_suffix(']')?
                .parse()
                .ok()
                .map(|address| Self::Address(IpAddr::V6(address)));
        }

        // A final dot only keeps the resolver from trying its search domains.
        let text = text
            .strip_suffix('.')
            .filter(|name| !name.is_empty())
            .unwrap_or(text);
        if let Ok(address) = text.parse() {
            return Some(Self::Address(address));
        }

        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        (!text.is_empty() && text.chars().all(is_name_char))
            .then(|| Self::Name(text.to_ascii_lowercase()))
    }
}

/// The host part; `None` if what follows the colon is not a port.
fn without_port(authority: &str) -> Option<&str> {
    let (host, port) = consigner_base::host::split_optional(authority);
    port.is_none_or(|port| port.is_empty() || port.parse::<u16>().is_ok())
        .then_some(host)
}

#[cfg(test)]
mod tests;
