//! The span of a sign request, from its head to its answer. HTTP attributes have OpenTelemetry's names.

use axum::extract::Request;
use axum::response::Response;
use consigner_base::trace::{self, Context, Record, Span};
use consigner_net::Peer;
use consigner_raft::AuthorizeError;
use consigner_rules::{Moment, SignPermit, SignRequest};
use http::{HeaderMap, Method};

const NAME: &str = "POST /api/v1/eth2/sign/{identifier}";

/// Part of the path of every sign request, for the steps that run before a route is chosen.
pub(crate) const SIGN: &str = "/eth2/sign/";

/// The span of a sign request; other requests are not traced.
pub(crate) fn begin(request: &Request) -> Span {
    if !trace::is_on() || request.method() != Method::POST || !request.uri().path().contains(SIGN) {
        return Span::default();
    }
    let caller = caller(request.headers());
    let mut span = Span::server(NAME, caller);
    span.annotate(|record| {
        if caller.is_some() {
            let headers = request.headers().get_all("tracestate");
            record.tracestate = trace::tracestate(headers.iter().filter_map(|value| value.to_str().ok()));
        }
        record.text("http.request.method", "POST");
        record.text("http.route", NAME.trim_start_matches("POST "));
        record.text("url.scheme", "https");
        if let Some(peer) = request.extensions().get::<Peer>() {
            record.text("client.address", peer.addr.ip().to_string());
        }
        // Every answer replaces it.
        record.text("consigner.outcome", "abandoned");
    });
    span
}

/// Several `traceparent` headers are as invalid as a malformed one.
fn caller(headers: &HeaderMap) -> Option<Context> {
    let mut values = headers.get_all("traceparent").iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    Context::parse(only.to_str().ok()?)
}

pub(super) fn parsed(record: &mut Record, request: &SignRequest) {
    record.text("consigner.type", request.signing_type.name());
    match request.particulars.moment {
        Some(Moment::Slot(slot)) => record.number("consigner.slot", slot),
        Some(Moment::Epoch { epoch, .. }) => record.number("consigner.epoch", epoch),
        None => {}
    }
}

/// A refusal is an answer; only the lack of one is a failure.
pub(super) fn authorized(record: &mut Record, answer: &Result<SignPermit, AuthorizeError>) {
    if let Err(AuthorizeError::Unavailable { reason }) = answer {
        record.fail(reason);
    }
}

/// An error has described itself when it became the response.
pub(crate) fn answered(record: &mut Record, response: &Response) {
    record.number("http.response.status_code", response.status().as_u16());
    if response.status().is_success() {
        record.text("consigner.outcome", "signed");
    }
}
