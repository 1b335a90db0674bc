//! Reads an unwanted request body to its end, within bounds, while the answer is sent.
//!
//! Otherwise a client that is still sending has its connection or stream reset, and many clients
//! then never read the response.

use axum::body::Body;
use bytes::Bytes;
use http::header::EXPECT;
use http::request::Parts;
use http::{HeaderMap, Version};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How much of an unwanted body is read.
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// The longest time spent draining one body.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The most unwanted bodies read at one time. Beyond that, the connection is closed or the stream
/// reset.
pub(crate) const DRAINS_MAX: usize = 32;

/// A body whose unread rest is drained when it is dropped.
struct DrainOnDrop {
    body: Body,
    permits: Arc<Semaphore>,
    /// The client is sending: it did not wait for `100 Continue`, or a read has triggered one.
    is_client_sending: bool,
    is_finished: bool,
}

/// Wraps a body so that its rest is drained; `permits` bounds how many are drained at one time.
pub(super) fn drain_on_drop(parts: &Parts, body: Body, permits: &Arc<Semaphore>) -> Body {
    use http_body::Body as _;
    if body.is_end_stream() {
        return body;
    }

    // If the client is waiting for `100 Continue`, do not drain: reading the body would send that
    // status after the response.
    let awaits_continue = parts.version < Version::HTTP_2 && expects_continue(&parts.headers);
    Body::new(DrainOnDrop {
        body,
        permits: permits.clone(),
        is_client_sending: !awaits_continue,
        is_finished: false,
    })
}

fn expects_continue(headers: &HeaderMap) -> bool {
    headers
        .get(EXPECT)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

impl http_body::Body for DrainOnDrop {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_client_sending = true;
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.is_finished |= matches!(polled, Poll::Ready(None | Some(Err(_))));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        use http_body::Body as _;
        if self.is_finished || !self.is_client_sending || self.body.is_end_stream() {
            return;
        }

        let permit = self.permits.clone().try_acquire_owned();
        // Without a runtime the connection is closed already, so there is nothing to drain.
        if let (Ok(permit), Ok(runtime)) = (permit, Handle::try_current()) {
            runtime.spawn(drain(std::mem::take(&mut self.body), permit));
        }
    }
}

async fn drain(mut body: Body, permit: OwnedSemaphorePermit) {
    use http_body::Body as _;
    let discard = async {
        let mut bytes_read = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes_read += frame.data_ref().map_or(0, Bytes::len);
            // A body of known length is over with its last byte; hyper may report the end much
            // later.
            if bytes_read > DRAIN_BYTES_MAX || body.is_end_stream() {
                break;
            }
        }
    };

    // A timeout needs no handling: the response is already being sent, and the body is dropped
    // either way.
    let _timed_out = timeout(DRAIN_TIME_MAX, discard).await;
    drop(permit);
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::channel::mpsc::{Sender, channel};
    use futures::{SinkExt as _, StreamExt as _};
    use http::Request;
    use std::future::pending;

    /// A body that accepts a chunk only while it is being read.
    fn body(
        version: Version,
        expect: Option<&str>,
        permits: &Arc<Semaphore>,
    ) -> (Sender<Bytes>, Body) {
        let (sender, receiver) = channel(0);
        let mut request = Request::builder().version(version);
        if let Some(expect) = expect {
            request = request.header(EXPECT, expect);
        }

        let (parts, ()) = request.body(()).unwrap().into_parts();
        let body = Body::from_stream(receiver.map(Ok::<Bytes, !>));
        (sender, drain_on_drop(&parts, body, permits))
    }

    /// Whether the body accepts 64 chunks.
    async fn is_read(mut sender: Sender<Bytes>) -> bool {
        for _ in 0..64 {
            if sender.send(Bytes::from_static(&[7; 1024])).await.is_err() {
                return false;
            }
        }
        true
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_read_is_read() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let permits = Arc::new(Semaphore::new(1));
            let (sender, body) = body(version, None, &permits);

            drop(body);
            assert_eq!(permits.available_permits(), 0);
            assert!(
                timeout(DRAIN_TIME_MAX, is_read(sender)).await.unwrap(),
                "{version:?}"
            );
            let _released = timeout(DRAIN_TIME_MAX, permits.acquire())
                .await
                .unwrap()
                .unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_asks_first_is_not_told_to_go_on() {
        for (version, started, expected) in [
            (Version::HTTP_11, false, false),
            (Version::HTTP_11, true, true),
            (Version::HTTP_2, false, true),
        ] {
            let permits = Arc::new(Semaphore::new(1));
            let (mut sender, mut body) = body(version, Some("100-Continue"), &permits);

            if started {
                let (sent, read) =
                    tokio::join!(sender.send(Bytes::from_static(b"first")), body.frame());
                sent.unwrap();
                assert!(read.unwrap().unwrap().is_data());
            }

            drop(body);
            assert_eq!(is_read(sender).await, expected, "{version:?} {started}");
        }
    }

    #[tokio::test]
    async fn without_a_place_the_rest_is_left() {
        let permits = Arc::new(Semaphore::new(0));
        let (sender, body) = body(Version::HTTP_2, None, &permits);

        drop(body);
        assert!(!is_read(sender).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_ends_is_left_in_the_end() {
        let permits = Arc::new(Semaphore::new(1));
        let (sender, dripping) = body(Version::HTTP_2, None, &permits);
        drop(dripping);

        let (parts, ()) = Request::new(()).into_parts();
        let read_to_its_end = drain_on_drop(&parts, Body::from("whole"), &permits);
        read_to_its_end.collect().await.unwrap();

        tokio::select! {
            permit = permits.acquire() => drop(permit.unwrap()),
            () = pending() => {}
        }
        assert!(!is_read(sender).await);
    }
}
