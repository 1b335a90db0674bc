//! Records the outcomes of sign requests in this node's activity, for the status page.

use crate::error::ApiError;
use consigner_base::time::now_ms;
use consigner_raft::Cluster;
use consigner_rules::{Epoch, PublicKey, SigningType, Violation};
use consigner_status::activity::Refusal;

/// The causes of refusals by a floor.
pub(super) const BELOW_FLOOR: &str = "Duty below a floor";
pub(super) const SOURCE_BELOW_FLOOR: &str = "Vote with its source below a floor";

pub(super) const HELD: &str = "Key held by doppelganger protection";

/// The causes that the rival of a signed duty usually has.
pub(super) const DOUBLE_BLOCK: &str = "Double block";
pub(super) const DOUBLE_VOTE: &str = "Double vote";

/// What is known of a sign request whose caller was admitted.
#[derive(Clone, Copy)]
pub(crate) struct RequestSummary<'a> {
    pub(crate) client: &'a str,
    /// `None` for a batch that was not parsed.
    pub(crate) key: Option<PublicKey>,
    pub(crate) signing_type: Option<SigningType>,
    pub(crate) epoch: Option<Epoch>,
}

/// Records a request that got a signature, or else `error`.
pub(crate) fn record_answer(
    cluster: &Cluster,
    request: Option<RequestSummary<'_>>,
    error: Option<&ApiError>,
) {
    match error {
        None => cluster.activity().signed(now_ms()),
        Some(error) if error.is_referral() => {}
        Some(error) => cluster.activity().not_signed(Refusal {
            cause: cause_label(error).to_owned(),
            slashable: matches!(
                error,
                ApiError::Refused { .. } | ApiError::OtherChain { .. }
            ),
            failed: error.is_server_error() || error.is_unfinished_upload(),
            reason: Some(error.to_string()),
            ..new_refusal(cluster, request)
        }),
    }
}

/// Records a request whose client disconnected, or whose deadline passed.
pub(crate) fn record_abandoned(cluster: &Cluster, request: RequestSummary<'_>) {
    let cause = "No answer in time".to_owned();
    cluster.activity().not_signed(Refusal {
        cause,
        failed: true,
        ..new_refusal(cluster, Some(request))
    });
}

fn new_refusal(cluster: &Cluster, request: Option<RequestSummary<'_>>) -> Refusal {
    Refusal {
        time_ms: now_ms(),
        node: cluster.node_id(),
        signing_type: request.and_then(|request| Some(request.signing_type?.name().to_owned())),
        pubkey: request.and_then(|request| request.key),
        client: request.map(|request| request.client.to_owned()),
        epoch: request.and_then(|request| request.epoch),
        ..Refusal::default()
    }
}

fn cause_label(error: &ApiError) -> &'static str {
    if let ApiError::Refused { violation, .. } = error {
        return match violation {
            Violation::DoubleBlock { .. } => DOUBLE_BLOCK,
            Violation::BlockBelow { .. } => "Block older than a signed one",
            Violation::DoubleVote { .. } => DOUBLE_VOTE,
            Violation::SourceBelow { .. } => "Vote that could surround a signed one",
            Violation::TargetBelow { .. } => "Vote older than a signed one",
            Violation::SourceAfterTarget { .. } => "Vote with its source after its target",
            Violation::HighWatermarkSlot { .. } | Violation::HighWatermarkEpoch { .. } => {
                "Beyond the high watermark"
            }
            Violation::BelowFloor(_) => BELOW_FLOOR,
            Violation::SourceBelowFloor { .. } => SOURCE_BELOW_FLOOR,
            Violation::AboveCeiling(_) => "Duty ahead of the clock",
            Violation::Held(_) => HELD,
        };
    }

    match error.outcome() {
        "refused" => "Request for another chain",
        "malformed" => "Malformed request",
        "abandoned" => "Upload cancelled or too slow",
        "forbidden" => "Caller not allowed",
        "too_many" => "Rate limit reached",
        "unknown_key" => "Unknown key",
        "unavailable" => "Node could not serve",
        _ => "Internal error",
    }
}
