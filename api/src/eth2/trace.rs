//! The span of a sign request, from the request headers to the response. HTTP attributes use
//! OpenTelemetry's names.

use crate::error::ApiError;
use axum::extract::Request;
use axum::response::Response;
use consigner_base::trace::{self, Context, Record, Span};
use consigner_net::Peer;
use consigner_rules::{Moment, SignRequest, Signature};
use http::{HeaderMap, Method};

/// The name of a sign request's span; `None` for other paths. It matches the path by hand, because
/// it is called before the router has chosen a route.
pub(crate) fn sign_span_name(path: &str) -> Option<&'static str> {
    if path == "/signer/v1/request_signature" {
        return Some("POST /signer/v1/request_signature");
    }

    let mut segments = path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .skip_while(|segment| *segment != "eth2");
    match (segments.nth(1), segments.next()) {
        (Some("sign"), Some(_)) => Some("POST /api/v1/eth2/sign/{identifier}"),
        (Some("sign"), None) => Some("POST /api/v1/eth2/sign"),
        _ => None,
    }
}

/// The span of a sign request; other requests are not traced.
pub(crate) fn start_span(request: &Request) -> Span {
    if !trace::is_on() || request.method() != Method::POST {
        return Span::default();
    }

    let Some(name) = sign_span_name(request.uri().path()) else {
        return Span::default();
    };

    let caller = caller_context(request.headers());
    let mut span = Span::server(name, caller);
    span.annotate(|record| {
        if caller.is_some() {
            let headers = request.headers().get_all("tracestate");
            record.tracestate =
                trace::tracestate(headers.iter().filter_map(|value| value.to_str().ok()));
        }

        record.text("http.request.method", "POST");
        record.text("http.route", name.trim_start_matches("POST "));
        record.text("url.scheme", "https");
        if let Some(peer) = request.extensions().get::<Peer>() {
            record.text("client.address", peer.addr.ip().to_string());
        }
        // Every response overwrites this outcome, so it remains only if the request gets no
        // response.
        record.text("consigner.outcome", "abandoned");
    });

    span
}

/// The caller's trace context. Multiple `traceparent` headers are treated like a malformed one.
fn caller_context(headers: &HeaderMap) -> Option<Context> {
    let mut values = headers.get_all("traceparent").iter();
    let traceparent = values.next()?;
    if values.next().is_some() {
        return None;
    }
    Context::parse(traceparent.to_str().ok()?)
}

pub(super) fn annotate_request(record: &mut Record, request: &SignRequest) {
    record.text("consigner.type", request.signing_type.name());
    match request.particulars.moment {
        Some(Moment::Slot(slot)) => record.number("consigner.slot", slot),
        Some(Moment::Epoch { epoch, .. }) => record.number("consigner.epoch", epoch),
        None => {}
    }
}

/// Records that every key got its signature.
pub(super) fn annotate_signed(record: &mut Record) {
    record.text("consigner.outcome", "signed");
}

/// A batch has the outcome of its first failure, or else of its first refusal.
pub(super) fn annotate_batch(record: &mut Record, results: &[Result<Signature, ApiError>]) {
    let errors = || results.iter().filter_map(|result| result.as_ref().err());
    record.number("consigner.keys", results.len() as u64);
    record.number(
        "consigner.keys_signed",
        (results.len() - errors().count()) as u64,
    );
    let first_failure = errors().find(|error| error.is_server_error());
    match first_failure.or_else(|| errors().next()) {
        Some(error) => error.annotate_span(record),
        None => annotate_signed(record),
    }
}

/// Records the status. The outcome has already been recorded, by the handler or by the error that
/// became the response.
pub(crate) fn annotate_response(record: &mut Record, response: &Response) {
    record.number("http.response.status_code", response.status().as_u16());
}
