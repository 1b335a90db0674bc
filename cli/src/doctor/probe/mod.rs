//! Probes a listener with plain HTTP, old TLS versions, weak suites, and without a certificate.

mod hello;
pub mod judge;
#[cfg(test)]
mod tests;

use consigner_base::dial;
use consigner_net::tls::probe::anonymous;
use consigner_net::tls::{CertificateInfo, TlsVersion};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// The deadline of one probe; a listener answers in milliseconds.
const DEADLINE: Duration = Duration::from_secs(5);

/// Offers that no listener should accept, each with the protocol version of its hello.
const WEAK_OFFERS: [(&str, u16); 3] = [
    ("TLS 1.0", 0x0301),
    ("TLS 1.1", 0x0302),
    ("a weak cipher suite", 0x0303),
];

/// The result of probing one listener.
#[derive(Debug, Clone, Default)]
pub struct ProbeResult {
    /// Whether it speaks TLS 1.3.
    pub tls13: bool,
    /// The certificate that it presents over TLS 1.2, if it speaks that.
    pub certificate: Option<CertificateInfo>,
    /// Whether a TLS 1.2 handshake without a client certificate succeeds.
    pub accepts_anonymous: bool,
    /// The old versions and weak suites that it accepts.
    pub weak: Vec<&'static str>,
    /// The status line of its answer to plain HTTP.
    pub plain_http: Option<String>,
}

/// Probes one listener; fails if nothing listens there.
pub async fn probe_address(address: &str, host: &str) -> io::Result<ProbeResult> {
    dial::tcp_within(address, DEADLINE).await?;

    let tls12 = anonymous(address, host, TlsVersion::Tls12, DEADLINE).await;
    let tls13 = anonymous(address, host, TlsVersion::Tls13, DEADLINE).await;

    let mut weak = Vec::new();
    for (what, version) in WEAK_OFFERS {
        // The offer was accepted if the reply is a handshake record (0x16) that contains a
        // ServerHello (2).
        if let Some([0x16, _, _, _, _, 2]) = exchange(address, &hello::weak_hello(version, host), 6)
            .await
            .as_deref()
        {
            weak.push(what);
        }
    }

    let request = format!("GET /upcheck HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    let response = exchange(address, request.as_bytes(), 1024)
        .await
        .unwrap_or_default();
    let first_line = String::from_utf8_lossy(&response)
        .lines()
        .next()
        .map(str::to_owned);

    Ok(ProbeResult {
        tls13: tls13.certificate.is_some(),
        certificate: tls12.certificate,
        accepts_anonymous: tls12.completed,
        weak,
        plain_http: first_line.filter(|line| line.starts_with("HTTP/")),
    })
}

/// Sends a request over a new connection and returns the beginning of the answer.
async fn exchange(address: &str, request: &[u8], bytes_max: u64) -> Option<Vec<u8>> {
    let exchange = async {
        let mut stream = dial::tcp(address).await?;
        stream.write_all(request).await?;
        let mut response = Vec::new();
        stream
            .take(bytes_max)
            .read_to_end(&mut response)
            .await
            .map(|_| response)
    };

    match timeout(DEADLINE, exchange).await {
        Ok(Ok(response)) => Some(response),
        Ok(Err(_)) | Err(_) => None,
    }
}
