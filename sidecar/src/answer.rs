//! What a node's response means for the request: whether it goes back to the client, or another
//! node is asked.
//!
//! All nodes share one log and one policy, so most refusals would be the same everywhere. Only a
//! failure, or a refusal by one node's own settings, is worth another attempt.

use super::nodes::Server;
use consigner_net::Response;
use consigner_net::wire::OWN_SETTING_HEADER;
use http::header::LOCATION;
use http::{StatusCode, Uri};
use std::time::Duration;

/// Why a request has no response of any node.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("too many concurrent requests; try again")]
    Overloaded,
    #[error("no node answered within {deadline:?}: {reasons}; try again")]
    Late { deadline: Duration, reasons: String },
}

/// The result of one attempt.
pub(super) enum AttemptResult {
    /// A response for the client.
    Answered(Response),
    /// A redirect to the leader.
    Redirected(Server),
    /// A refusal by this node's own settings, which others may not share.
    Refused(Response),
    /// 5xx: this node cannot serve the request now.
    Unavailable(Response),
    Failed(String),
    /// The node belongs to another cluster: it was not asked, or its response is dropped.
    Foreign,
}

/// Sorts a node's response to a request for `path`.
///
/// A 4xx is the whole cluster's refusal, and final, unless the node marks it as caused by its own
/// settings. A 412, the refusal of slashing protection, is final even then: that node's keyholder
/// may know of a signature that the log has lost.
pub(super) fn classify(response: Response, path: &str) -> AttemptResult {
    let status = response.status;
    let is_own = response.headers.contains_key(OWN_SETTING_HEADER);
    if is_own && status.is_client_error() && status != StatusCode::PRECONDITION_FAILED {
        return AttemptResult::Refused(response);
    }
    if status.is_success() || status.is_client_error() {
        return AttemptResult::Answered(response);
    }

    if matches!(
        status,
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
    ) {
        return match redirect_target(&response, path) {
            Some(leader) => AttemptResult::Redirected(leader),
            None => AttemptResult::Failed(
                "unexpected redirect: its target is not the same path on another node".to_owned(),
            ),
        };
    }

    if status.is_server_error() {
        AttemptResult::Unavailable(response)
    } else {
        AttemptResult::Failed(format!("unexpected status {status}"))
    }
}

/// The target of a redirect to the leader. Nodes always redirect to the same path, so any other
/// redirect is ignored rather than followed with our client certificate.
fn redirect_target(response: &Response, path: &str) -> Option<Server> {
    let location = response.headers.get(LOCATION)?.to_str().ok()?;
    let location: Uri = location.parse().ok()?;

    let is_same_path = location
        .path_and_query()
        .is_some_and(|target| target.as_str() == path);
    Server::of(&location).filter(|_| is_same_path)
}
