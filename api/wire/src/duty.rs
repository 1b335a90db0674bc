//! The response to `GET /admin/v1/history/explain`. Times are Unix milliseconds.

use consigner_base::time::format_ms;
use consigner_rules::{Epoch, PublicKey, Slot};
use serde::{Deserialize, Serialize};

/// What became of a validator's duties in one slot or epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DutyReport {
    pub pubkey: PublicKey,
    /// The requested epoch, or the epoch of the requested slot.
    pub epoch: Epoch,
    /// The slot, if one was requested.
    pub slot: Option<Slot>,
    /// When that slot or epoch begins; `None` if the genesis time is unknown.
    pub due_ms: Option<u64>,
    /// The epoch's attestation, then the blocks.
    pub duties: Vec<DutyVerdict>,
    /// The evidence, oldest first.
    pub events: Vec<DutyEvent>,
    /// What the cluster cannot know, as sentences.
    pub unknown: Vec<String>,
}

impl DutyReport {
    /// Names the slot or epoch, with its time.
    #[must_use]
    pub fn title(&self) -> String {
        let name = match self.slot {
            Some(slot) => format!("Slot {slot} (epoch {})", self.epoch),
            None => format!("Epoch {}", self.epoch),
        };
        match self.due_ms {
            Some(due_ms) => format!("{name}, from {}", format_ms(due_ms)),
            None => name,
        }
    }
}

/// What became of one duty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DutyVerdict {
    /// `attestation` or `block`.
    pub duty: String,
    /// The slot of a block.
    pub slot: Option<Slot>,
    pub outcome: DutyOutcome,
    /// The arrival time of the request that decides the outcome, if there was one.
    pub time_ms: Option<u64>,
    /// The client that sent that request.
    pub client: Option<String>,
    /// The node that received that request.
    pub node: Option<u64>,
    /// The explanation, in full sentences.
    pub summary: String,
}

impl DutyVerdict {
    /// Names the duty and its outcome, such as `Block at slot 7: signed`.
    #[must_use]
    pub fn headline(&self) -> String {
        let duty = match (self.duty.as_str(), self.slot) {
            ("attestation", _) => "Attestation".to_owned(),
            (_, Some(slot)) => format!("Block at slot {slot}"),
            (_, None) => "Block".to_owned(),
        };

        let outcome = match self.outcome {
            DutyOutcome::Signed => "signed",
            DutyOutcome::Refused => "refused",
            DutyOutcome::Failed => "failed",
            DutyOutcome::NotAsked => "never asked for",
            DutyOutcome::Unknown => "uncertain",
        };
        format!("{duty}: {outcome}")
    }
}

/// How a duty ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DutyOutcome {
    /// The cluster signed it.
    Signed,
    /// Slashing protection, the policy or a rate limit forbade the signature.
    Refused,
    /// The cluster could not sign: an election, no quorum, a floor, a closed or missing key.
    Failed,
    /// No request reached the cluster, although the cluster was ready.
    NotAsked,
    /// The records allow more than one outcome; the summary names them.
    Unknown,
}

/// Something that happened to the validator or to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DutyEvent {
    /// When the event happened, or began.
    pub time_ms: u64,
    /// What happened.
    pub text: String,
}
