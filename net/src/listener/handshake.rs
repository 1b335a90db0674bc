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
use crate::tls::trust::PRESENTED_LEAF;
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
    waiting: PendingSlot,
) -> Result<Established, Refused> {
    let refuse_as_full = |reason| Err(Refused::new(RefusalKind::Full, reason));
    let limit = shared.limits.handshake_timeout;

    let arriving = async {
        if shared.is_balancer(*addr) {
            *addr = proxy::client_of(&mut stream, *addr, proxy::HEADER_TIMEOUT.min(limit)).await?;
        }
        shared.check_source(*addr)?;
        first_byte(&stream, shared.limits.first_byte_timeout).await
    };
    tokio::select! {
        arrived = arriving => arrived?,
        () = waiting.evicted() => return refuse_as_full("evicted before its first byte: other connections were waiting"),
    }
    waiting.mark_active();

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

    let deadline = Instant::now() + limit;
    let handshaking = tokio::select! {
        slot = shared.handshaking.enter(addr.ip()) => slot,
        () = waiting.evicted() => return refuse_as_full("evicted while queued for a handshake: other connections were waiting"),
        () = sleep_until(deadline) => return refuse_as_full("too many handshakes"),
    };
    drop(waiting);

    tokio::select! {
        established = handshake(stream, *addr, tls, deadline, limit) => established,
        () = handshaking.evicted() => refuse_as_full("evicted during a slow handshake: other connections were waiting"),
    }
}

/// For a connection that a cluster member relays from `addr`. Its far end authenticates like any
/// other caller.
pub(super) async fn over_tunnel(
    shared: &Shared,
    tunnel: Tunnel,
    addr: SocketAddr,
    limit: Duration,
) -> Result<Established, Refused> {
    let tls = shared
        .tls
        .as_ref()
        .ok_or_else(|| Refused::because("no TLS here"))?;
    shared.check_source(addr)?;
    handshake(tunnel, addr, tls, Instant::now() + limit, limit).await
}

/// Waits for the caller's first byte, which stays unread.
async fn first_byte(stream: &TcpStream, limit: Duration) -> Result<(), Refused> {
    let mut first = [0];
    match timeout(limit, stream.peek(&mut first)).await {
        Err(_elapsed) => Err(Refused::because(format!(
            "the client sent no data within {limit:?}"
        ))),
        // The caller closed the connection, or reset it, which is how load balancers end TCP health
        // checks.
        Ok(Ok(0) | Err(_)) => Err(Refused::probe("closed before the first byte")),
        Ok(Ok(_)) if first == [proxy::FIRST_BYTE] => Err(Refused::because(
            "unexpected PROXY header: the sender is not a configured load balancer, or it sent a \
             second header",
        )),
        Ok(Ok(_)) => Ok(()),
    }
}

/// `limit` is the timeout from which `deadline` was computed; it is used only in the error message.
async fn handshake(
    stream: impl Stream,
    addr: SocketAddr,
    tls: &ReloadableTls,
    deadline: Instant,
    limit: Duration,
) -> Result<Established, Refused> {
    // Subscribe before reading the configuration, so that no later reload is missed.
    let reloads = tls.generation.subscribe();

    let accept = TlsAcceptor::from(tls.current())
        .accept(stream)
        .into_fallible();
    let (accepted, leaf) = capture::during(&PRESENTED_LEAF, timeout_at(deadline, accept)).await;
    let refused = |reason: String| Refused {
        certificate: leaf.as_ref().map(peer::describe),
        ..Refused::because(reason)
    };

    let stream = match accepted
        .map_err(|_elapsed| refused(format!("handshake not finished within {limit:?}")))?
    {
        Ok(stream) => stream,
        Err((error, stream)) => {
            linger(stream).await;
            return Err(refused(explain(&error)));
        }
    };

    let session = stream.get_ref().1;
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    let chain = session.peer_certificates().unwrap_or_default().to_vec();

    let certificate = match (chain.first(), tls.settings().client_auth) {
        (Some(leaf), _) => {
            let mut certificate = PeerCertificate::parse(leaf)
                .map_err(|parse_error| refused(parse_error.to_string()))?;
            let verifier = &tls.in_use().side.clients;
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
        (None, ClientAuth::Required) => return Err(refused("no client certificate".to_owned())),
    };

    let proof = Some(ClientProof { chain, reloads });
    Ok(Established {
        io: Box::new(stream),
        peer: Peer { addr, certificate },
        proof,
        is_http2,
    })
}

fn explain(error: &io::Error) -> String {
    let tls = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::NoCertificatesPresented) => "no client certificate".to_owned(),
        Some(rustls::Error::InvalidMessage(_)) => {
            format!("not a TLS handshake (plain HTTP on a TLS port?): {error}")
        }
        Some(tls) => tls.to_string(),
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
