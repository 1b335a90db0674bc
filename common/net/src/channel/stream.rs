//! The bytes of one HTTP/2 stream: the body of a response, or both directions of a tunnel.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use h2::{RecvStream, SendStream};
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::StreamReader;

/// A bidirectional byte stream inside the connection to another node.
pub type Tunnel = Box<dyn Duplex>;

/// What both ends of a [`Tunnel`] have in common.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<I: AsyncRead + AsyncWrite + Unpin + Send> Duplex for I {}

/// The server side of [`super::PeerChannel::tunnel`]: the stream that follows a CONNECT request
/// once it is answered with 200. Fails if the connection ends first.
pub async fn upgrade_to_tunnel(request: Request<Incoming>) -> io::Result<Tunnel> {
    let upgraded = hyper::upgrade::on(request).await;
    Ok(Box::new(TokioIo::new(upgraded.map_err(io::Error::other)?)))
}

pub(super) fn client_tunnel(incoming: RecvStream, outgoing: SendStream<Bytes>) -> Tunnel {
    let reader = StreamReader::new(chunks(incoming).map_err(io::Error::other));
    Box::new(tokio::io::join(reader, Writer(outgoing)))
}

/// Taking a chunk lets the other side send as many further bytes.
pub(super) fn chunks(mut incoming: RecvStream) -> impl Stream<Item = Result<Bytes, h2::Error>> {
    futures::stream::poll_fn(move |cx| {
        let chunk = ready!(incoming.poll_data(cx));
        if let Some(Ok(bytes)) = &chunk {
            incoming.flow_control().release_capacity(bytes.len())?;
        }
        Poll::Ready(chunk)
    })
}

/// Waits for the other side's window, because h2 would otherwise buffer without a limit.
struct Writer(SendStream<Bytes>);

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }

        self.0.reserve_capacity(bytes.len());
        while self.0.capacity() == 0 {
            let granted = ready!(self.0.poll_capacity(cx)).ok_or(io::ErrorKind::BrokenPipe)?;
            granted.map_err(io::Error::other)?;
        }

        let length = self.0.capacity().min(bytes.len());
        let chunk = Bytes::copy_from_slice(&bytes[..length]);
        self.0.send_data(chunk, false).map_err(io::Error::other)?;
        Poll::Ready(Ok(length))
    }

    /// The connection's task writes without being asked.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = self.0.send_data(Bytes::new(), true);
        Poll::Ready(ended.map_err(io::Error::other))
    }
}
