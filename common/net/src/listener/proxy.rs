//! The PROXY protocol, version 2, by which a balancer names its client.
//!
//! Source: <https://www.haproxy.org/download/3.2/doc/proxy-protocol.txt>, section 2.2. Strict: only
//! TCP over IPv4 and IPv6 names a client. Version 1 (text) is refused, and extensions are skipped.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ppp::v2::{Addresses, Command, Header, ParseError, Protocol};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::refusal::Refused;

/// The first byte of a header. No TLS handshake and no HTTP request begins with it.
pub(super) const FIRST_BYTE: u8 = b'\r';

/// A balancer sends its header with its first packet; the specification asks for at least 3 s, so
/// that one packet may be lost.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Signature, command, family, length.
const HEAD_BYTES: usize = 16;

/// The limit on the bytes after the head. Addresses take 36 bytes; extensions (host name, TLS
/// details, a cloud's endpoint id) stay below 500 in practice.
const BODY_BYTES_MAX: usize = 2048;

/// On whose behalf a balancer connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// For itself: a health check.
    Local,
    /// For this client.
    Client(SocketAddr),
}

/// Why a header is not accepted.
#[derive(Debug, thiserror::Error, PartialEq)]
enum HeaderError {
    #[error("no PROXY header (version 2): a configured load balancer must send one")]
    Missing,
    #[error("malformed PROXY header: {0}")]
    Malformed(#[from] ParseError),
    #[error("PROXY header does not describe a TCP connection over IPv4 or IPv6")]
    Family,
    #[error("PROXY header longer than {BODY_BYTES_MAX} bytes")]
    TooLong,
    #[error("PROXY header with an invalid client address")]
    Address,
}

/// Reads exactly the header from a balancer's connection. Returns the client's address, or the
/// balancer's own if it connects for itself.
pub(super) async fn read_client_address(
    stream: &mut TcpStream,
    balancer: SocketAddr,
    timeout: Duration,
) -> Result<SocketAddr, Refused> {
    let Ok(origin) = tokio::time::timeout(timeout, read_header(stream)).await else {
        return Err(Refused::handshake_failed(format!(
            "no complete PROXY header within {timeout:?}"
        )));
    };

    match origin? {
        Origin::Local => Ok(balancer),
        Origin::Client(client) => Ok(client),
    }
}

async fn read_header(stream: &mut TcpStream) -> Result<Origin, Refused> {
    let mut bytes = vec![0; HEAD_BYTES];
    if matches!(stream.read(&mut bytes[..1]).await, Ok(0) | Err(_)) {
        return Err(Refused::closed_early("closed before the PROXY header"));
    }

    // Fail now: this is not a PROXY header, and waiting for 16 bytes might block.
    if bytes[0] != FIRST_BYTE {
        return Err(invalid_header(HeaderError::Missing));
    }

    stream
        .read_exact(&mut bytes[1..])
        .await
        .map_err(incomplete_header)?;
    if let Err(ParseError::Partial(_, length)) = Header::try_from(&bytes[..]) {
        if length > BODY_BYTES_MAX {
            return Err(invalid_header(HeaderError::TooLong));
        }
        bytes.resize(HEAD_BYTES + length, 0);
        stream
            .read_exact(&mut bytes[HEAD_BYTES..])
            .await
            .map_err(incomplete_header)?;
    }
    parse_origin(&bytes).map_err(invalid_header)
}

fn parse_origin(bytes: &[u8]) -> Result<Origin, HeaderError> {
    let header = Header::try_from(bytes)?;
    let (ip, port): (IpAddr, u16) = match (header.command, header.protocol, header.addresses) {
        (Command::Local, ..) => return Ok(Origin::Local),
        (_, Protocol::Stream, Addresses::IPv4(v4)) => (v4.source_address.into(), v4.source_port),
        (_, Protocol::Stream, Addresses::IPv6(v6)) => (v6.source_address.into(), v6.source_port),
        _ => return Err(HeaderError::Family),
    };
    header
        .tlvs()
        .try_for_each(|extension| extension.map(drop))?;

    let client = SocketAddr::new(ip.to_canonical(), port);
    if !may_be_a_client(client.ip()) {
        return Err(HeaderError::Address);
    }
    Ok(Origin::Client(client))
}

fn may_be_a_client(addr: IpAddr) -> bool {
    let is_broadcast = matches!(addr, IpAddr::V4(addr) if addr.is_broadcast());
    !addr.is_unspecified() && !addr.is_multicast() && !is_broadcast
}

fn invalid_header(error: HeaderError) -> Refused {
    Refused::handshake_failed(error.to_string())
}

fn incomplete_header(error: io::Error) -> Refused {
    Refused::handshake_failed(format!("incomplete PROXY header: {error}"))
}

/// Whether these bytes begin with a valid header, of whatever length.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn is_valid(bytes: &[u8]) -> bool {
    parse_origin(bytes).is_ok()
}

#[cfg(test)]
mod tests;
