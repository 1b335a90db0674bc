//! The headers and error bodies that nodes and the sidecar share.

use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Bytes;
use serde_json::{Value, json};
use std::time::Duration;

/// The content type of every JSON body.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");

/// The content type of every plain text.
pub const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Names the cluster instance. Sent in every response once the instance exists, and in requests
/// that are meant only for that instance.
pub const INSTANCE_HEADER: HeaderName = HeaderName::from_static("x-consigner-instance");

/// Asks a node to refuse a client's request if the caller is an administrator. A sidecar sends it
/// when its certificate comes from the environment, which may have been set up for the
/// administrator's commands.
pub const NOT_AS_ADMIN_HEADER: HeaderName = HeaderName::from_static("x-consigner-not-as-admin");

/// Asks a node not to hold a request back for the preferred client, but to answer 425 with
/// [`WAIT_MS_HEADER`]. A sidecar could not tell a node that holds a request from a frozen one.
pub const CAN_WAIT_HEADER: HeaderName = HeaderName::from_static("x-consigner-can-wait");

/// Marks a health check as that of a sidecar or balancer that checks several nodes. Its value is the same for all
/// of them, so the cluster can tell which nodes the sender reaches.
pub const PROBER_HEADER: HeaderName = HeaderName::from_static("x-consigner-prober");

/// Says that a request has waited as a 425 told it to. A node whose clock is behind would otherwise
/// hold it back a second time.
pub const HAS_WAITED_HEADER: HeaderName = HeaderName::from_static("x-consigner-has-waited");

/// On an import of the key manager API: keys that were deleted from the cluster may come back. A
/// sidecar adds it for a tool that cannot list them in `accept`. Such a tool also replays its
/// deletions, so a deletion with this header answers `deleted` in place of `not_active`.
pub const ACCEPT_DELETED_HEADER: HeaderName = HeaderName::from_static("x-consigner-accept-deleted");

/// Names the setting by which a node has refused a request, if other nodes may have another value. A
/// verdict of the log or its policy never has this header.
pub const OWN_SETTING_HEADER: HeaderName = HeaderName::from_static("x-consigner-own-setting");

/// The milliseconds after which a request that got 425 is to be sent again.
pub const WAIT_MS_HEADER: HeaderName = HeaderName::from_static("x-consigner-wait-ms");

/// The longest wait for the preferred client. Teku and Vero give up after this time.
pub const WAIT_MAX: Duration = Duration::from_secs(5);

/// Builds an error body from a message, or from an object that holds one. Web3Signer's tools read
/// `code` and `message`, Nimbus and our commands read `error`. Existing fields are kept.
pub fn error_body(status: StatusCode, detail: Value) -> Value {
    let mut body = if detail.is_object() {
        detail
    } else {
        json!({"error": detail})
    };

    let text = [&body["error"], &body["message"]]
        .into_iter()
        .find_map(Value::as_str);
    let text = json!(text.or(status.canonical_reason()));

    for (field, value) in [
        ("code", json!(status.as_u16())),
        ("message", text.clone()),
        ("error", text),
    ] {
        if body[field].is_null() {
            body[field] = value;
        }
    }
    body
}

/// A response with an [`error_body`].
pub fn error_response(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    response(
        status,
        "application/json",
        error_body(status, json!(message)).to_string(),
    )
}

pub(crate) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: String,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
