//! Adds `Connection: close` to HTTP/1.1 answers while the node stops, and to each 503 of a node
//! that is not ready.
//!
//! Clients with persistent connections then reconnect through their load balancer to another node,
//! instead of sending a request on a connection that is about to close. HTTP/2 has GOAWAY for this.
//! A 503 from a ready node leaves the connection open: the node is overloaded, and new handshakes
//! would add to the load.

use super::readiness::Readiness;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tower::Service;

/// A listener's service, wrapped to close connections.
#[derive(Clone)]
pub(super) struct GracefulClose<S> {
    inner: S,
    readiness: Readiness,
    is_ready: IsReady,
}

/// Whether the node can serve, as reported by `/ready`. Only called after a 503.
pub(super) type IsReady = Arc<dyn Fn() -> bool + Send + Sync>;

impl<S> GracefulClose<S> {
    pub(super) const fn new(inner: S, readiness: Readiness, is_ready: IsReady) -> Self {
        Self {
            inner,
            readiness,
            is_ready,
        }
    }
}

impl<S, A, B> Service<Request<A>> for GracefulClose<S>
where
    S: Service<Request<A>, Response = Response<B>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let is_http1 = request.version() <= Version::HTTP_11;
        let readiness = self.readiness.clone();
        let is_ready = self.is_ready.clone();
        let pending = self.inner.call(request);

        Box::pin(async move {
            let mut response = pending.await?;
            let cannot_serve =
                || response.status() == StatusCode::SERVICE_UNAVAILABLE && !is_ready();
            if is_http1 && (readiness.is_stopping() || cannot_serve()) {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;
    use tower::{ServiceExt as _, service_fn};

    async fn says(readiness: &Readiness, version: Version) -> Option<HeaderValue> {
        connection_header(readiness, version, StatusCode::OK, false).await
    }

    async fn connection_header(
        readiness: &Readiness,
        version: Version,
        status: StatusCode,
        ready: bool,
    ) -> Option<HeaderValue> {
        let answered = move || Response::builder().status(status).body(()).unwrap();
        let answer = move |_: Request<()>| async move { Ok::<_, Infallible>(answered()) };
        let inner = service_fn(answer);

        let request = Request::builder().version(version).body(()).unwrap();
        let service = GracefulClose::new(inner, readiness.clone(), Arc::new(move || ready));
        let response = service.oneshot(request).await.unwrap();
        response.headers().get(CONNECTION).cloned()
    }

    #[tokio::test]
    async fn connections_end_with_their_next_answer_once_the_node_stops() {
        let readiness = Readiness::default();
        assert_eq!(says(&readiness, Version::HTTP_11).await, None);

        readiness.set_importing(true);
        assert_eq!(
            says(&readiness, Version::HTTP_11).await,
            None,
            "not ready is not stopping"
        );

        readiness.set_stopping();
        assert_eq!(
            says(&readiness, Version::HTTP_11).await,
            Some(HeaderValue::from_static("close"))
        );
        assert_eq!(
            says(&readiness, Version::HTTP_2).await,
            None,
            "there it is no header"
        );
    }

    #[tokio::test]
    async fn a_node_that_is_not_ready_sends_away_whom_it_cannot_serve() {
        let readiness = Readiness::default();
        let busy = StatusCode::SERVICE_UNAVAILABLE;
        let version = Version::HTTP_11;

        assert_eq!(
            connection_header(&readiness, version, busy, false).await,
            Some(HeaderValue::from_static("close"))
        );
        assert_eq!(
            connection_header(&readiness, version, busy, true).await,
            None,
            "only busy"
        );
        assert_eq!(
            connection_header(&readiness, version, StatusCode::OK, false).await,
            None,
            "what it can do, it does"
        );
    }
}
