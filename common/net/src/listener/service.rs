//! The services that a listener can run.

use std::error::Error;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Incoming};
use tower::{Service, ServiceExt as _};

/// Any `tower` service that answers every HTTP request and can move between threads.
pub trait HttpService:
    Service<
        Request<Incoming>,
        Response = Response<<Self as HttpService>::Body>,
        Error = !,
        Future: Send + 'static,
    > + Clone
    + Send
    + Sync
    + 'static
{
    /// The body of its responses.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;
}

impl<S, B> HttpService for S
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = !, Future: Send + 'static>
        + Clone
        + Send
        + Sync
        + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    type Body = B;
}

type BoxResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// A service without its type, so that the HTTP server is compiled once and not for each service.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, BoxResponse> + Send + Sync>);

impl Handler {
    pub(super) fn call(&self, request: Request<Incoming>) -> BoxFuture<'static, BoxResponse> {
        (self.0)(request)
    }
}

impl<S: HttpService> From<S> for Handler {
    fn from(service: S) -> Self {
        Self(Arc::new(move |request| {
            let response = service.clone().oneshot(request);
            Box::pin(response.map(|Ok(response)| {
                response.map(|body| body.map_err(io::Error::other).boxed_unsync())
            }))
        }))
    }
}
