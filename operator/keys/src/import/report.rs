//! The result of an import or a repair: an outcome for each key, and totals.

use crate::console::{Console, Event, KeyOutcome};
use crate::trust::Encryption;
use consigner_rules::PublicKey;
use serde::Serialize;

pub(super) const DUPLICATE: &str = "duplicate";
pub(super) const SKIPPED: &str = "skipped";

pub(super) const TWO_SIGNERS: &str =
    "the slashing protection file proves that two signers ran with this key: stop the other signer";

/// What happened to all keys.
#[derive(Debug, Default, Serialize)]
pub struct ImportReport {
    data: Vec<KeyOutcome>,
    pub imported: usize,
    pub duplicate: usize,
    pub error: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<usize>,
    /// Files that look like keys or histories, and were not read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Why the import was aborted, if it was.
    pub stopped: Option<String>,
    /// The weakest encryption with which any secret was sent.
    pub encryption: Option<Encryption>,
    /// How many of the errors are about a whole source rather than a key.
    #[serde(skip)]
    pub(super) sources_failed: usize,
    /// Whether a key may have reached the cluster, whatever the answers were.
    #[serde(skip)]
    pub(super) may_have_delivered: bool,
}

impl KeyOutcome {
    /// Whether the cluster has the key now, and its history shows no second signer.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        matches!(self.status, "imported" | DUPLICATE) && !self.had_two_signers
    }

    pub const fn failed(origin: String, pubkey: Option<PublicKey>, reason: String) -> Self {
        Self {
            origin,
            pubkey,
            status: "error",
            message: Some(reason),
            had_two_signers: false,
        }
    }

    pub(super) const fn duplicate(
        origin: String,
        pubkey: Option<PublicKey>,
        reason: String,
    ) -> Self {
        Self {
            origin,
            pubkey,
            status: DUPLICATE,
            message: Some(reason),
            had_two_signers: false,
        }
    }

    /// Marks the key as skipped. A `reason` replaces the message.
    pub(super) fn skipped(self, reason: Option<&str>) -> Self {
        Self {
            status: SKIPPED,
            message: reason.map(str::to_owned).or(self.message),
            ..self
        }
    }

    pub(super) fn note_two_signers(&mut self) {
        self.had_two_signers = true;
        self.append(TWO_SIGNERS);
    }

    /// Adds a remark to the message.
    pub(super) fn append(&mut self, remark: &str) {
        self.message = Some(format!(
            "{}; {remark}",
            self.message.as_deref().unwrap_or_default()
        ));
    }
}

impl ImportReport {
    pub(super) fn add(&mut self, outcome: KeyOutcome, console: &dyn Console) {
        match outcome.status {
            "imported" => self.imported += 1,
            DUPLICATE => self.duplicate += 1,
            SKIPPED => *self.skipped.get_or_insert(0) += 1,
            _ => self.error += 1,
        }

        console.tell(Event::Imported(&outcome));
        self.data.push(outcome);
    }

    pub const fn is_complete(&self) -> bool {
        self.stopped.is_none() && self.error == 0
    }

    /// Whether it is certain that the run has left none of its keys in the cluster. An error for a single
    /// key does not show that, because the key may have arrived all the same.
    pub const fn has_added_nothing(&self) -> bool {
        let is_sure = match self.stopped {
            Some(_) => !self.may_have_delivered,
            None => self.error == self.sources_failed,
        };
        is_sure && self.imported + self.duplicate == 0
    }

    /// Whether nothing was found: no key, and no file that should have held one.
    pub const fn is_empty(&self) -> bool {
        self.data.is_empty() && self.stopped.is_none()
    }
}
