//! Adds `Connection: close` to HTTP/1.1 answers while the node stops, and to each 503 of a node
//! that is not ready.
//!
//! Clients with persistent connections then reconnect through their load balancer to another node,
//! instead of sending a request on a connection that is about to close. HTTP/2 has GOAWAY for this.
//! A 503 from a ready node leaves the connection open: the node is overloaded, and new handshakes
//! would add to the load.

use axum::routing::MethodRouter;
use consigner_net::Handler;
use futures::TryFutureExt as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use std::sync::Arc;
use tokio_util::task::TaskTracker;
use tower::{Service as _, service_fn};

/// What decides whether a connection is closed after its answer.
pub struct GracefulClose {
    /// Whether the node has begun to stop.
    pub is_stopping: Box<dyn Fn() -> bool + Send + Sync>,
    /// Whether the node can serve, as reported by `/ready`. Only called after a 503.
    pub is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    /// Tracks the requests in flight.
    pub requests: TaskTracker,
}

impl GracefulClose {
    /// Serves `routes`, and closes connections when it is time.
    #[must_use]
    pub fn wrap(self: Arc<Self>, mut routes: MethodRouter) -> Handler {
        Handler::from(service_fn(move |request: Request<_>| {
            let close = Arc::clone(&self);
            let version = request.version();
            self.requests
                .track_future(routes.call(request))
                .map_ok(move |response| close.mark(version, response))
        }))
    }

    fn mark<B>(&self, version: Version, mut response: Response<B>) -> Response<B> {
        let cannot_serve =
            || response.status() == StatusCode::SERVICE_UNAVAILABLE && !(self.is_ready)();
        if version <= Version::HTTP_11 && ((self.is_stopping)() || cannot_serve()) {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(is_stopping: bool, is_ready: bool) -> GracefulClose {
        GracefulClose {
            is_stopping: Box::new(move || is_stopping),
            is_ready: Box::new(move || is_ready),
            requests: TaskTracker::new(),
        }
    }

    fn header(node: &GracefulClose, version: Version, status: StatusCode) -> Option<HeaderValue> {
        let response = Response::builder().status(status).body(()).unwrap();
        node.mark(version, response)
            .headers_mut()
            .remove(CONNECTION)
    }

    #[test]
    fn connections_end_with_their_next_answer_once_the_node_stops() {
        let running = node(false, true);
        let stopping = node(true, true);

        assert_eq!(header(&running, Version::HTTP_11, StatusCode::OK), None);
        assert_eq!(
            header(&stopping, Version::HTTP_11, StatusCode::OK).unwrap(),
            "close"
        );
        assert_eq!(
            header(&stopping, Version::HTTP_2, StatusCode::OK),
            None,
            "there it is no header"
        );
    }

    #[test]
    fn a_node_that_is_not_ready_sends_away_whom_it_cannot_serve() {
        let ready = node(false, true);
        let not_ready = node(false, false);
        let busy = StatusCode::SERVICE_UNAVAILABLE;

        assert_eq!(header(&not_ready, Version::HTTP_11, busy).unwrap(), "close");
        assert_eq!(header(&ready, Version::HTTP_11, busy), None, "only busy");
        assert_eq!(
            header(&not_ready, Version::HTTP_11, StatusCode::OK),
            None,
            "what it can do, it does"
        );
    }
}
