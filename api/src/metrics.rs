//! The metrics of the HTTP surface. No label has unbounded values (keys, peers, paths).
//!
//! Web3Signer's names are used where the meaning is the same, so that its dashboards keep working.

use crate::error::{ApiError, Exhausted};
use consigner_rules::{ParseError, SigningType, Violation};
use metrics::{
    Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};
use std::time::Duration;

const SIGNING_DURATION: &str = "signing_bls_signing_duration";
const AGREEMENT_DURATION: &str = "eth2_slashingprotection_database_duration";
const MISSING_IDENTIFIER: &str = "signing_bls_missing_identifier_count_total";
pub(crate) const SIGNERS_LOADED: &str = "signing_signers_loaded_count";
const MALFORMED: &str = "http_bls_malformed_request_count_total";
const PERMITTED: &str = "eth2_slashingprotection_permitted_signings_total";
const PREVENTED: &str = "eth2_slashingprotection_prevented_signings_total";
const SIGN_REQUESTS: &str = "consigner_sign_requests_total";
const SIGN_DURATION: &str = "consigner_sign_duration_seconds";
const SIGN_TIMEOUTS: &str = "consigner_sign_timeouts_total";
const REFUSALS: &str = "consigner_refusals_total";
const DUTIES_LOST: &str = "consigner_duties_lost_total";
const UNKNOWN_FORK: &str = "consigner_unknown_fork_requests_total";
const SHED: &str = "consigner_requests_shed_total";
const LIMITED: &str = "consigner_requests_limited_total";
const AUDITED: &str = "consigner_audit_events_total";
const AUDIT_NOT_KEPT: &str = "consigner_audit_not_kept_total";
const KEYMANAGER_DELETIONS: &str = "consigner_keymanager_deletions_total";
pub(crate) const READY: &str = "consigner_ready";

/// Every `outcome` of a sign request.
pub(crate) const OUTCOMES: [&str; 12] = [
    "signed",
    "abandoned",
    "malformed",
    "forbidden",
    "too_many",
    "no_such_endpoint",
    "unknown_key",
    "refused",
    "redirected",
    "conflict",
    "unavailable",
    "internal",
];

/// Every `reason` of a refusal.
const REASONS: [&str; 13] = [
    "block_below",
    "double_block",
    "source_after_target",
    "source_below",
    "double_vote",
    "target_below",
    "high_watermark_slot",
    "high_watermark_epoch",
    "other_chain",
    "floor",
    "floor_source",
    "ceiling",
    "held",
];

/// The outcomes for which the node is at fault. They are the `reason` of a lost duty that was not
/// refused.
const FAILURES: [&str; 3] = ["unavailable", "internal", "abandoned"];

/// A caller that leaves this late has run out of time, which is a failure of this node. One that got
/// its signature from another node leaves much sooner.
const TIMED_OUT_AFTER: Duration = Duration::from_millis(2_500);

/// Registers the help texts and starts counters at 0; call once, after the recorder is installed.
pub fn describe() {
    start_at_zero();

    describe_gauge!(READY, "1 while this node can serve, as reported by /ready");
    describe_histogram!(
        SIGNING_DURATION,
        Unit::Seconds,
        "Total duration of a sign request, including the Raft commit"
    );
    describe_histogram!(
        AGREEMENT_DURATION,
        Unit::Seconds,
        "Time until the cluster committed a block or attestation"
    );
    describe_counter!(
        MISSING_IDENTIFIER,
        "Sign requests for a key that the cluster does not have"
    );
    describe_gauge!(SIGNERS_LOADED, "Keys that this node holds unsealed");
    describe_counter!(MALFORMED, "Sign requests answered 400, 408 or 413");
    describe_counter!(
        PERMITTED,
        "Signatures returned by this node, for slashable and other message types"
    );
    describe_counter!(PREVENTED, "Sign requests refused by slashing protection");
    describe_counter!(SIGN_REQUESTS, "Sign requests by type and outcome");
    describe_histogram!(
        SIGN_DURATION,
        Unit::Seconds,
        "Time from receiving the request headers to the response, by type"
    );
    describe_counter!(
        SIGN_TIMEOUTS,
        "Sign requests that their caller gave up after 2.5 s or more"
    );
    describe_counter!(REFUSALS, "Sign requests refused permanently, by reason");
    describe_counter!(
        DUTIES_LOST,
        "Blocks and attestations that this node did not sign and that the cluster recorded for no \
         other request, by reason"
    );
    describe_counter!(
        UNKNOWN_FORK,
        "Sign requests for a fork version that the network does not have"
    );
    describe_counter!(
        SHED,
        "Requests answered 503 at once because a limit was reached, by limit"
    );
    describe_counter!(
        LIMITED,
        "Requests answered 429, by the limit that was reached"
    );
    describe_counter!(
        AUDITED,
        "Changes, decisions and refused attempts reported to the audit log, by operation and \
         outcome"
    );
    describe_counter!(
        KEYMANAGER_DELETIONS,
        "Keys that this node has begun to delete for a caller of the key manager API"
    );
    describe_counter!(
        AUDIT_NOT_KEPT,
        "Audit records of changes that could not be confirmed as written to disk"
    );
}

/// Starts every counter at 0: an alert on an increase would miss the first event of a series that
/// begins at 1.
fn start_at_zero() {
    for name in SigningType::ALL
        .iter()
        .map(|signing_type| signing_type.name())
        .chain(["unknown"])
    {
        for outcome in OUTCOMES {
            counter!(SIGN_REQUESTS, "type" => name, "outcome" => outcome).increment(0);
        }
    }

    for reason in REASONS {
        counter!(REFUSALS, "reason" => reason).increment(0);
    }

    for reason in REASONS.into_iter().chain(FAILURES) {
        counter!(DUTIES_LOST, "reason" => reason).increment(0);
    }

    for name in [
        SIGN_TIMEOUTS,
        MISSING_IDENTIFIER,
        MALFORMED,
        PERMITTED,
        PREVENTED,
        UNKNOWN_FORK,
        AUDIT_NOT_KEPT,
        KEYMANAGER_DELETIONS,
    ] {
        counter!(name).increment(0);
    }

    // Registering a summary is enough for it to be exported.
    let _summaries = [
        histogram!(SIGNING_DURATION),
        block_verdict_histogram(),
        attestation_verdict_histogram(),
    ];
}

/// This node has handed out a backup.
pub(crate) fn record_backup(taken_at_ms: u64) {
    gauge!("consigner_last_backup_seconds").set((taken_at_ms / 1000) as f64);
}

pub(crate) fn count_keymanager_deletions(keys: usize) {
    counter!(KEYMANAGER_DELETIONS).increment(keys as u64);
}

/// An event was audited.
pub(crate) fn count_audit_event(operation: &'static str, outcome: &'static str) {
    counter!(AUDITED, "operation" => operation, "outcome" => outcome).increment(1);
}

/// A line about a change is not known to be on disk.
pub(crate) fn count_audit_write_failure() {
    counter!(AUDIT_NOT_KEPT).increment(1);
}

/// A caller exceeded a rate limit.
pub(crate) fn count_rate_limited(exhausted: Exhausted) {
    let name = match exhausted {
        Exhausted::Identity | Exhausted::Granted => "identity",
        Exhausted::Listener => "door",
        Exhausted::FailedCredentials => "failed_credentials",
        Exhausted::KeyManager => "keymanager",
    };
    counter!(LIMITED, "used_up" => name).increment(1);
}

/// The body of a sign request did not parse.
pub(crate) fn count_parse_error(error: &ParseError) {
    if matches!(error, ParseError::UnknownFork { .. }) {
        count_unknown_fork();
    }
}

/// A request named a fork that the network lacks, whether or not it could be signed.
pub(crate) fn count_unknown_fork() {
    counter!(UNKNOWN_FORK).increment(1);
}

/// `reason` is one of [`REASONS`] or [`FAILURES`].
pub(crate) fn count_lost_duty(reason: &'static str) {
    counter!(DUTIES_LOST, "reason" => reason).increment(1);
}

/// A limit was reached.
pub(crate) fn count_shed(limit: &'static str) {
    counter!(SHED, "limit" => limit).increment(1);
}

fn block_verdict_histogram() -> Histogram {
    histogram!(AGREEMENT_DURATION, "signingOperation" => "block")
}

fn attestation_verdict_histogram() -> Histogram {
    histogram!(AGREEMENT_DURATION, "signingOperation" => "attestation")
}

/// Records how long the cluster's verdict took. As in Web3Signer, only blocks and attestations are
/// timed.
pub(crate) fn record_verdict_latency(signing_type: SigningType, elapsed: Duration) {
    if matches!(signing_type, SigningType::Block | SigningType::BlockV2) {
        block_verdict_histogram().record(elapsed);
    } else if signing_type == SigningType::Attestation {
        attestation_verdict_histogram().record(elapsed);
    }
}

/// A sign request was given up before its answer: the client went away, or the deadline passed.
pub(crate) fn record_sign_abandoned(signing_type: Option<SigningType>, elapsed: Duration) {
    histogram!(SIGNING_DURATION).record(elapsed);
    let name = signing_type.map_or("unknown", SigningType::name);
    counter!(SIGN_REQUESTS, "type" => name, "outcome" => "abandoned").increment(1);
    counter!(SIGN_TIMEOUTS).increment(u64::from(elapsed >= TIMED_OUT_AFTER));
}

/// Counts a sign request that was rejected because of its caller or host, before its body was read.
pub(crate) fn count_sign_not_admitted(error: &ApiError) {
    counter!(SIGN_REQUESTS, "type" => "unknown", "outcome" => error.outcome()).increment(1);
}

/// A sign request was answered. `signing_type` is known once its body was parsed.
pub(crate) fn record_sign_answer(
    signing_type: Option<SigningType>,
    error: Option<&ApiError>,
    elapsed: Duration,
) {
    let name = signing_type.map_or("unknown", SigningType::name);
    let outcome = error.map_or("signed", ApiError::outcome);
    counter!(SIGN_REQUESTS, "type" => name, "outcome" => outcome).increment(1);
    histogram!(SIGN_DURATION, "type" => name).record(elapsed.as_secs_f64());

    if !error.is_some_and(ApiError::is_referral) {
        histogram!(SIGNING_DURATION).record(elapsed);
    }

    if let Some(reason) = error.and_then(refusal_reason) {
        counter!(PREVENTED).increment(1);
        counter!(REFUSALS, "reason" => reason).increment(1);
    }

    match error {
        None => counter!(PERMITTED).increment(1),
        Some(ApiError::UnknownKey(_)) => counter!(MISSING_IDENTIFIER).increment(1),
        Some(error) if error.is_unfinished_upload() => {}
        Some(ApiError::BadRequest(_) | ApiError::Body(_)) => counter!(MALFORMED).increment(1),
        Some(_) => {}
    }
}

/// One of [`REASONS`], if the error is a refusal. As in Web3Signer, a request for another chain is.
pub(crate) const fn refusal_reason(error: &ApiError) -> Option<&'static str> {
    if let ApiError::Refused { violation, .. } = error {
        Some(violation_label(violation))
    } else if matches!(error, ApiError::OtherChain { .. }) {
        Some("other_chain")
    } else {
        None
    }
}

const fn violation_label(violation: &Violation) -> &'static str {
    match violation {
        Violation::BlockBelow { .. } => "block_below",
        Violation::DoubleBlock { .. } => "double_block",
        Violation::SourceAfterTarget { .. } => "source_after_target",
        Violation::SourceBelow { .. } => "source_below",
        Violation::DoubleVote { .. } => "double_vote",
        Violation::TargetBelow { .. } => "target_below",
        Violation::HighWatermarkSlot { .. } => "high_watermark_slot",
        Violation::HighWatermarkEpoch { .. } => "high_watermark_epoch",
        Violation::BelowFloor(_) => "floor",
        Violation::SourceBelowFloor { .. } => "floor_source",
        Violation::AboveCeiling(_) => "ceiling",
        Violation::Held(_) => "held",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn a_request_that_is_given_up_at_its_deadline_counts_as_a_timeout() {
        for (elapsed_ms, count) in [(400, 0), (2_750, 1)] {
            let recorder = PrometheusBuilder::new().build_recorder();
            ::metrics::with_local_recorder(&recorder, || {
                record_sign_abandoned(
                    Some(SigningType::BlockV2),
                    Duration::from_millis(elapsed_ms),
                );
            });

            let text = recorder.handle().render();
            assert!(text.contains(&format!("{SIGN_TIMEOUTS} {count}")), "{text}");
        }
    }
}
