//! An audit record as it leaves this crate, and the sink that takes it.

use super::event::{Event, Outcome};
use crate::error::ApiError;
use consigner_rules::{AuditEntry, Epoch, Moment, Slot};
use futures::future::BoxFuture;
use serde::Deserialize;
use std::ops::ControlFlow;

/// The target of audit records in the log, for filters.
pub const TARGET: &str = "audit";

/// Why the record of a change is not known to be on disk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// The intent was not recorded, so nothing was tried.
    #[error("nothing was changed, because the audit log of this node cannot be written: {0}")]
    IntentNotRecorded(String),
    /// The change was attempted, but only its intent is recorded.
    #[error(
        "the change was attempted, but this node could not write its outcome to the audit log; \
         repeat the call to learn the result: {0}"
    )]
    OutcomeNotRecorded(String),
}

impl From<AuditError> for ApiError {
    fn from(error: AuditError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Stores records.
pub trait AuditSink: Send + Sync {
    /// Queues a record without blocking. A sink that is full drops it, and reports the count in its
    /// next record.
    fn note(&self, line: AuditEntry);

    /// Writes a record and resolves once it is on disk. After an error, the record may or may not
    /// have been written.
    fn keep(&self, line: AuditEntry) -> BoxFuture<'_, Result<(), String>>;

    /// Passes the stored lines to `take` until it breaks, oldest first, starting at `since_ms` or
    /// earlier. Returns how many were unreadable. Blocks on the disk.
    fn read(
        &self,
        _since_ms: u64,
        _take: &mut dyn FnMut(StoredLine) -> ControlFlow<()>,
    ) -> Result<u64, String> {
        Err("the node keeps no audit log (audit.enabled)".to_owned())
    }
}

/// A line of the audit log, as it is read back.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct StoredLine {
    pub(crate) time_ms: u64,
    /// `event`, or the kind of a line that the log wrote about itself.
    pub(crate) kind: String,
    /// The cause of a checkpoint.
    pub(crate) why: String,
    pub(crate) identity: String,
    pub(crate) operation: String,
    pub(crate) key: Option<String>,
    pub(crate) slot: Option<Slot>,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) log_index: Option<u64>,
    pub(crate) outcome: String,
    pub(crate) reason: String,
}

/// The most bytes of a reason that are kept. A requested path, or a refusal that quotes it, can be
/// 64 KiB long.
const REASON_BYTES_MAX: usize = 2048;

/// Bytes of an identity that are kept: the subject of an access token may be as long as the token.
const IDENTITY_BYTES_MAX: usize = 256;

/// The event as it is stored, at the current time.
pub(super) fn entry(event: &Event<'_>) -> AuditEntry {
    let Event {
        actor,
        operation,
        key,
        moment,
        log_index,
        outcome,
        reason,
    } = *event;
    let (slot, epoch) = match moment {
        Some(Moment::Slot(slot)) => (Some(slot), None),
        Some(Moment::Epoch { epoch, .. }) => (None, Some(epoch)),
        None => (None, None),
    };

    AuditEntry {
        time_ms: consigner_base::time::now_ms(),
        door: actor.door,
        identity: truncate(&actor.identity, IDENTITY_BYTES_MAX).to_owned(),
        proof: actor.proof.name(),
        address: actor.address,
        operation: operation.name(),
        key: key.copied(),
        log_index,
        outcome: outcome.name(),
        reason: truncate(reason, REASON_BYTES_MAX).to_owned(),
        slot,
        epoch,
    }
}

/// Truncates a text at a character boundary.
fn truncate(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Writes the record to the log of the process.
pub(super) fn log(line: &AuditEntry, outcome: Outcome) {
    let AuditEntry {
        identity,
        proof,
        door,
        operation,
        log_index,
        outcome: outcome_name,
        reason,
        ..
    } = line;
    let address = line.address.map(tracing::field::display);
    let key = line.key.map(tracing::field::display);

    match outcome {
        Outcome::Begun | Outcome::Done | Outcome::Unchanged => {
            tracing::info!(
                target: TARGET, identity, proof, address, door, operation, key, log_index, outcome = outcome_name, reason,
                "audit"
            );
        }
        Outcome::Refused | Outcome::Failed => {
            tracing::warn!(
                target: TARGET, identity, proof, address, door, operation, key, log_index, outcome = outcome_name, reason,
                "audit"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::{Actor, Operation};
    use consigner_rules::{PublicKey, SigningType};

    #[test]
    fn a_line_says_all_that_the_event_does() {
        let actor = Actor::node().at("api");
        let key = PublicKey([3; 48]);
        let signed = Operation::Sign(Some(SigningType::VoluntaryExit));
        let event = Event::new(&actor, signed, Outcome::Done, "why").with_key(Some(&key));
        let event = Event {
            log_index: Some(9),
            moment: Some(Moment::Slot(5)),
            ..event
        };

        let line = entry(&event);

        assert!(line.time_ms > 1_600_000_000_000);
        let expected = AuditEntry {
            time_ms: line.time_ms,
            door: Some("api"),
            identity: "node".to_owned(),
            proof: "node",
            address: None,
            operation: "VOLUNTARY_EXIT",
            key: Some(key),
            log_index: Some(9),
            outcome: "done",
            reason: "why".to_owned(),
            slot: Some(5),
            epoch: None,
        };
        assert_eq!(line, expected);
    }

    #[test]
    fn what_callers_choose_is_cut() {
        let long = "é".repeat(100_000);
        let actor = Actor {
            identity: "x".repeat(100_000),
            ..Actor::node()
        };

        let line = entry(&Event::new(
            &actor,
            Operation::Access,
            Outcome::Refused,
            &long,
        ));
        assert_eq!(
            (line.reason.len(), line.identity.len()),
            (REASON_BYTES_MAX, IDENTITY_BYTES_MAX)
        );

        let odd = format!("x{long}");
        let line = entry(&Event::new(
            &actor,
            Operation::Access,
            Outcome::Refused,
            &odd,
        ));
        assert_eq!(line.reason.len(), REASON_BYTES_MAX - 1, "no half character");
    }
}
