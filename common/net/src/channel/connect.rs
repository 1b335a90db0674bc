//! Opens one HTTP/2 connection and confirms that the server accepted our certificate.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use consigner_base::dial::tcp_within;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use super::pulse::Pulse;
use super::{ChannelError, Tunnel};
use crate::dial;
use crate::peer::PeerCertificate;
use crate::tls::outgoing::ServerProof;

/// The kernel repeats a lost SYN after 1 s. A fresh attempt before that notices a repaired network
/// sooner, and 500 ms is two round trips between continents.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// TLS and HTTP/2 greeting together: three round trips even between continents, on a busy machine.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces both timeouts in [`connect_with_long_timeouts`].
const LONG_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers of 1 MiB (log entries, parts of snapshots) must not wait for window updates.
const STREAM_WINDOW: u32 = 2 << 20;
/// Enough for several such responses at once.
const CONNECTION_WINDOW: u32 = 16 << 20;
/// Bytes of one tunnel that may wait in the connection's buffer.
const SEND_BUFFER: usize = 2 << 20;
/// Fewer, larger frames for large bodies; small requests still pass between two of them.
const FRAME_SIZE: u32 = 64 << 10;
/// The limit on the headers of a response.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Calls at once until the server has named its own limit.
const INITIAL_STREAMS: usize = 100;
/// How many cancelled calls are remembered, so that their late responses are recognised and
/// discarded.
const RESET_STREAMS: usize = 1024;

/// If a direct connection takes longer than this, a detour through another node is tried in
/// parallel.
const DIRECT_HEAD_START: Duration = Duration::from_millis(200);

/// Opens a tunnel to a node through another node that can reach it.
pub type Detour =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = io::Result<Tunnel>> + Send>> + Send + Sync>;

pub(super) type Sender = h2::client::SendRequest<Bytes>;

/// A connection, and the verified certificate that the server showed on it.
pub(super) struct Connected {
    pub(super) sender: Sender,
    /// Cancelled when the connection has ended.
    pub(super) ended: CancellationToken,
    pub(super) pulse: Arc<Pulse>,
    /// `None` if its names are malformed or ambiguous.
    pub(super) server: Option<Arc<PeerCertificate>>,
    /// How long connecting took, which is a few round trips.
    pub(super) connect_time: Duration,
    /// Whether it leads through another node.
    pub(super) is_detour: bool,
}

/// The address and TLS settings of a connection.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) addr: Arc<str>,
    pub(super) server_name: ServerName<'static>,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) detour: Option<Detour>,
}

/// Connects directly, and falls back to the detour if the direct attempt is slow or fails on a
/// retry. A refusal on the first attempt is returned at once, so that a dead node is noticed
/// without delay.
pub(super) async fn connect(target: &Target, is_retry: bool) -> Result<Connected, ChannelError> {
    let mut direct = pin!(connect_over(
        target,
        connect_tcp(target, CONNECT_TIMEOUT),
        GREETING_TIMEOUT
    ));
    let Some(detour) = &target.detour else {
        return direct.await;
    };

    let direct_error = match timeout(DIRECT_HEAD_START, &mut direct).await {
        Ok(Ok(connected)) => return Ok(connected),
        Ok(Err(error)) if !is_retry => return Err(error),
        Ok(Err(error)) => Some(error),
        Err(_) => None,
    };

    let tunnel = async { detour().await.map(Either::Right) };
    let mut detoured = pin!(connect_over(target, tunnel, GREETING_TIMEOUT));
    if let Some(error) = direct_error {
        return detoured.await.map_err(|_| error);
    }

    // The direct attempt is still running: race the two. If both fail, report the direct error.
    let mut detour_failed = false;
    loop {
        tokio::select! {
            direct = &mut direct => return match direct {
                Err(error @ ChannelError::ConnectRefused { .. }) if !is_retry => Err(error),
                Err(error) if !detour_failed => detoured.await.map_err(|_| error),
                connected => connected,
            },
            connected = &mut detoured, if !detour_failed => match connected {
                Ok(connected) => return Ok(connected),
                Err(_) => detour_failed = true,
            },
        }
    }
}

/// Connects directly, over a link that is too long or too lossy for [`connect`].
pub(super) async fn connect_with_long_timeouts(target: &Target) -> Result<Connected, ChannelError> {
    connect_over(target, connect_tcp(target, LONG_TIMEOUT), LONG_TIMEOUT).await
}

async fn connect_tcp(
    target: &Target,
    connect_timeout: Duration,
) -> io::Result<Either<TcpStream, Tunnel>> {
    tcp_within(&target.addr, connect_timeout)
        .await
        .map(Either::Left)
}

/// Runs the TLS and HTTP/2 handshakes over `stream`, and waits for the server's first HTTP/2 frame.
///
/// The wait is needed because in TLS 1.3 a client's handshake ends before the server has checked
/// the client's certificate. Without it, a refusal would look like a connection that broke during a
/// request, and the caller could not know that the request was not processed.
async fn connect_over(
    target: &Target,
    stream: impl Future<Output = io::Result<Either<TcpStream, Tunnel>>>,
    greeting_timeout: Duration,
) -> Result<Connected, ChannelError> {
    let Target {
        addr,
        server_name,
        tls,
        ..
    } = target.clone();

    let started = Instant::now();
    let stream = stream.await.map_err(|error| connect_error(target, error))?;
    let is_detour = matches!(stream, Either::Right(_));

    let greeting = async {
        let (stream, proof) = dial::connect_tls(stream, server_name, tls).await?;
        if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
            return Err(io::Error::other("the server does not speak HTTP/2"));
        }

        let leaf = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| chain.first());
        let server = leaf
            .and_then(|leaf| PeerCertificate::parse(leaf).ok())
            .map(Arc::new);

        let pulse = Arc::new(Pulse::default());
        let (sender, ended) = start_http2(stream, &addr, proof, pulse.clone()).await?;
        Ok(Connected {
            sender,
            ended,
            pulse,
            server,
            connect_time: started.elapsed(),
            is_detour,
        })
    };

    timeout(greeting_timeout, greeting)
        .await
        .unwrap_or_else(|_| Err(timeout_error("the TLS and HTTP/2 handshake")))
        .map_err(|error| connect_error(target, error))
}

async fn start_http2<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    io: I,
    addr: &Arc<str>,
    proof: Option<ServerProof>,
    pulse: Arc<Pulse>,
) -> io::Result<(Sender, CancellationToken)> {
    let (first_read_sender, first_read_result) = oneshot::channel();
    let io = WatchedReads {
        io,
        result_sender: Some(first_read_sender),
        pulse: pulse.clone(),
    };

    let (sender, mut connection) = h2::client::Builder::new()
        .enable_push(false)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER)
        .max_frame_size(FRAME_SIZE)
        .max_concurrent_reset_streams(RESET_STREAMS)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_max_send_streams(INITIAL_STREAMS)
        .handshake(io)
        .await
        .map_err(io::Error::other)?;

    let pings = connection.ping_pong().ok_or(io::ErrorKind::Unsupported)?;
    let connection = async move {
        tokio::select! {
            biased;
            result = connection => result.map_err(io::Error::other),
            () = pulse.until_dead(pings) => Err(timeout_error("a ping")),
        }
    };

    // The task ends when the connection does, or when it has no `Sender` and no stream left.
    let addr = addr.clone();
    let ended = CancellationToken::new();
    let cancel_on_exit = ended.clone().drop_guard();
    tokio::spawn(async move {
        let _cancel_on_exit = cancel_on_exit;
        dial::drive_while_trusted(&addr, proof, connection).await
    });

    first_read_result
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::UnexpectedEof.into()))?;
    Ok((sender, ended))
}

fn timeout_error(step: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{step} took too long"))
}

fn connect_error(target: &Target, error: io::Error) -> ChannelError {
    let addr = target.addr.clone();
    let is_tls = dial::tls_error_in(&error).is_some();
    let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
    let source = Arc::new(error);

    if is_tls {
        ChannelError::Tls { addr, source }
    } else if is_refused {
        ChannelError::ConnectRefused { addr, source }
    } else {
        ChannelError::Connect { addr, source }
    }
}

/// Reports the result of the first read, with the full error (which h2 would flatten into text),
/// and tells the pulse of every read.
struct WatchedReads<I> {
    io: I,
    pulse: Arc<Pulse>,
    result_sender: Option<oneshot::Sender<io::Result<()>>>,
}

impl<I: AsyncRead + Unpin> AsyncRead for WatchedReads<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        let result = std::task::ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        if buf.filled().len() > filled_before {
            self.pulse.record_read();
        }
        let Some(result_sender) = self.result_sender.take() else {
            return Poll::Ready(result);
        };

        let (report, read_result) = match result {
            Err(error) => {
                let kind = error.kind();
                (Err(error), Err(kind.into()))
            }
            Ok(()) if buf.filled().len() == filled_before => {
                (Err(io::ErrorKind::UnexpectedEof.into()), Ok(()))
            }
            Ok(()) => (Ok(()), Ok(())),
        };

        // The receiver is gone if the attempt was abandoned.
        let _send_result = result_sender.send(report);
        Poll::Ready(read_result)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for WatchedReads<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
