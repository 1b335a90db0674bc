//! From an accepted connection to an identified peer: PROXY header, address, first byte, TLS
//! handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::pending::PendingSlot;
use super::proxy;
use super::recheck::ClientProof;
use super::refusal::{RefusalKind, Refused};
use super::shared::Shared;
use crate::channel::Tunnel;
use crate::peer::{self, Peer, PeerCertificate};
use crate::tls::trust::PRESENTED_CHAIN;
use crate::tls::{ClientAuth, ReloadableTls, capture};

/// After a refusal the caller's bytes are read and dropped for this long. Closing a socket with
/// unread bytes sends a reset, which can destroy the alert that tells the caller why (RFC 9112,
/// 9.6).
const LINGER: Duration = Duration::from_millis(500);

const LINGER_BYTES_MAX: u64 = 64 << 10;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<I: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for I {}

/// A connection that is ready for HTTP.
pub(super) struct Established {
    pub(super) io: Box<dyn Stream>,
    pub(super) peer: Peer,
    /// `None` without TLS.
    pub(super) proof: Option<ClientProof>,
    pub(super) is_http2: bool,
}

/// Takes a TCP connection through to the end of the TLS handshake. If the connection comes from a
/// balancer, `addr` is replaced by the client address in the PROXY header.
pub(super) async fn over_tcp(
    shared: &Shared,
    mut stream: TcpStream,
    addr: &mut SocketAddr,
    waiting_slot: PendingSlot,
) -> Result<Established, Refused> {
    let refuse_as_full = |reason| Err(Refused::new(RefusalKind::Full, reason));
    let handshake_timeout = shared.limits.handshake_timeout;

    let check_and_await_first_byte = async {
        if shared.is_balancer(*addr) {
            *addr = proxy::read_client_address(
                &mut stream,
                *addr,
                proxy::HEADER_TIMEOUT.min(handshake_timeout),
            )
            .await?;
        }
        shared.check_source(*addr)?;
        wait_for_first_byte(&stream, shared.limits.first_byte_timeout).await
    };
    tokio::select! {
        result = check_and_await_first_byte => result?,
        () = waiting_slot.evicted() => return refuse_as_full("evicted before its first byte: other connections were waiting"),
    }
    waiting_slot.mark_active();

    let Some(tls) = &shared.tls else {
        let peer = Peer {
            addr: *addr,
            certificate: None,
        };
        return Ok(Established {
            io: Box::new(stream),
            peer,
            proof: None,
            is_http2: false,
        });
    };

    let deadline = Instant::now() + handshake_timeout;
    let handshake_slot = tokio::select! {
        slot = shared.handshaking.acquire_slot(addr.ip()) => slot,
        () = waiting_slot.evicted() => return refuse_as_full("evicted while queued for a handshake: other connections were waiting"),
        () = sleep_until(deadline) => return refuse_as_full("too many handshakes"),
    };
    drop(waiting_slot);

    tokio::select! {
        established = handshake(stream, *addr, tls, deadline, handshake_timeout) => established,
        () = handshake_slot.evicted() => refuse_as_full("evicted during a slow handshake: other connections were waiting"),
    }
}

/// For a connection that a cluster member relays from `addr`. Its far end authenticates like any
/// other caller.
pub(super) async fn over_tunnel(
    shared: &Shared,
    tunnel: Tunnel,
    addr: SocketAddr,
    handshake_timeout: Duration,
) -> Result<Established, Refused> {
    let tls = shared.tls.as_ref().ok_or_else(|| {
        Refused::handshake_failed("this listener has no TLS, which a tunnel requires")
    })?;
    shared.check_source(addr)?;
    handshake(
        tunnel,
        addr,
        tls,
        Instant::now() + handshake_timeout,
        handshake_timeout,
    )
    .await
}

/// Waits for the caller's first byte, which stays unread.
async fn wait_for_first_byte(
    stream: &TcpStream,
    first_byte_timeout: Duration,
) -> Result<(), Refused> {
    let mut first = [0];
    match timeout(first_byte_timeout, stream.peek(&mut first)).await {
        Err(_elapsed) => Err(Refused::handshake_failed(format!(
            "the client sent no data within {first_byte_timeout:?}"
        ))),
        // The caller closed the connection, or reset it, which is how load balancers end TCP health
        // checks.
        Ok(Ok(0) | Err(_)) => Err(Refused::closed_early("closed before the first byte")),
        Ok(Ok(_)) if first == [proxy::FIRST_BYTE] => Err(Refused::handshake_failed(
            "unexpected PROXY header: the sender is not a configured load balancer, or it sent a \
             second header",
        )),
        Ok(Ok(_)) => Ok(()),
    }
}

/// Runs the TLS handshake until `deadline`. `handshake_timeout` is used only in the error message.
async fn handshake(
    stream: impl Stream,
    addr: SocketAddr,
    tls: &ReloadableTls,
    deadline: Instant,
    handshake_timeout: Duration,
) -> Result<Established, Refused> {
    // Subscribe before reading the configuration, so that no later reload is missed.
    let reloads = tls.generation.subscribe();

    let accept = TlsAcceptor::from(tls.current())
        .accept(stream)
        .into_fallible();
    let (accept_result, presented) =
        capture::run_and_capture(&PRESENTED_CHAIN, timeout_at(deadline, accept)).await;
    let presented = presented.unwrap_or_default();
    let refusal = |reason: String| Refused {
        certificate: presented.first().map(peer::describe),
        ..Refused::handshake_failed(reason)
    };

    let Ok(accept_result) = accept_result else {
        return Err(refusal(format!(
            "handshake not finished within {handshake_timeout:?}"
        )));
    };
    let stream = match accept_result {
        Ok(stream) => stream,
        Err((error, stream)) => {
            linger(stream).await;
            let expired = tls
                .current_generation()
                .side
                .clients
                .expired_leaf(&presented);
            return Err(Refused {
                expired: expired.map(Box::new),
                ..refusal(describe_handshake_error(&error))
            });
        }
    };

    let session = stream.get_ref().1;
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    let chain = session.peer_certificates().unwrap_or_default().to_vec();

    let certificate = match (chain.first(), tls.settings().client_auth) {
        (Some(leaf), _) => {
            let mut certificate = PeerCertificate::parse(leaf)
                .map_err(|parse_error| refusal(parse_error.to_string()))?;
            let verifier = &tls.current_generation().side.clients;
            certificate.from_admin_ca = verifier.is_admin(&chain);
            // A pinned certificate never expires, unless it is an administrator's: those rights
            // come from the CA and end with the certificate.
            if verifier.is_pinned(leaf) && !certificate.from_admin_ca {
                certificate.not_after_unix = i64::MAX;
            }
            Some(Arc::new(certificate))
        }
        (None, ClientAuth::Optional) => None,
        // The verifier already requires a certificate; this is a second line of defence.
        (None, ClientAuth::Required) => return Err(refusal("no client certificate".to_owned())),
    };

    let proof = Some(ClientProof { chain, reloads });
    Ok(Established {
        io: Box::new(stream),
        peer: Peer { addr, certificate },
        proof,
        is_http2,
    })
}

fn describe_handshake_error(error: &io::Error) -> String {
    let tls_error = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls_error {
        Some(rustls::Error::NoCertificatesPresented) => "no client certificate".to_owned(),
        Some(rustls::Error::InvalidMessage(_)) => {
            format!("not a TLS handshake (plain HTTP on a TLS port?): {error}")
        }
        Some(tls_error) => tls_error.to_string(),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "closed during the handshake".to_owned()
        }
        None => error.to_string(),
    }
}

async fn linger(mut stream: impl Stream) {
    let _best_effort = timeout(LINGER, async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    })
    .await;
}
