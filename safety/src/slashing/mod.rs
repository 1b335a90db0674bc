//! The slashing rule: whether a message may be signed, given the validator's [`History`].
//!
//! Implements minimal EIP-3076 (maximum watermarks), and also keeps the roots of the newest block
//! and attestation so that they can be repeated. [`crate::timeline`] adds the bounds that depend on
//! time.

mod attestation;
mod block;
mod floor;
mod overtaken;
#[cfg(test)]
mod tests;

use crate::hold::Hold;
use crate::primitives::{Epoch, PublicKey, RequestId, Root, Slot};
pub use attestation::{AttestationMark, NewestAttestation};
pub use block::BlockMark;
pub(crate) use floor::LEADERS_APART_MAX_MS;
pub use floor::{ActiveFloor, Floor, FloorCause};
pub use overtaken::{RecentSteps, Step};
use serde::{Deserialize, Serialize};

/// The parts of a message that the slashing rule needs, for messages that require consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AgreedDuty {
    /// A beacon block.
    Block { slot: Slot },
    /// An attestation.
    Attestation {
        source_epoch: Epoch,
        target_epoch: Epoch,
    },
    /// A voluntary exit: not slashable but irrevocable, so it is agreed and recorded. Earlier exits
    /// never cause a refusal, whatever their epoch.
    VoluntaryExit { epoch: Epoch, validator_index: u64 },
}

/// The decision on one intent, which is a sign request as it stands in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ruling {
    /// Recorded now; may be signed.
    Safe,
    /// Equal to the newest recorded message; may be signed again.
    Repeat,
    /// Slashable; nothing was recorded.
    Refused(Violation),
    /// The request was checked against a policy that has changed since. Nothing was recorded, and
    /// the node checks the request again.
    Stale {
        /// The current policy version.
        policy_version: u64,
    },
    /// The cluster holds no such key; nothing was recorded.
    UnknownKey,
    /// The cluster is waiting for its operator to resume it; nothing was recorded.
    AwaitingFloor,
}

/// Why a history allows a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allowed {
    /// The message conflicts with no record.
    New,
    /// The message equals the newest record.
    Repeat,
}

impl From<Result<Allowed, Violation>> for Ruling {
    fn from(result: Result<Allowed, Violation>) -> Self {
        match result {
            Ok(Allowed::New) => Self::Safe,
            Ok(Allowed::Repeat) => Self::Repeat,
            Err(violation) => Self::Refused(violation),
        }
    }
}

/// Why a message is, or might be, slashable. Carries the stored and the requested values.
///
/// The archive stores these messages and verifies them, so a released one must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Violation {
    /// EIP-3076 condition 2.
    #[error("slashing protection: block slot {asked} is below the newest signed slot {stored}")]
    BlockBelow {
        /// Slot of the request.
        asked: Slot,
        /// Greatest slot signed.
        stored: Slot,
    },
    /// EIP-3076 condition 1.
    #[error(
        "slashing protection: another block was already signed at slot {slot} (asked slot {slot}, stored slot {slot})"
    )]
    DoubleBlock {
        /// The slot of both blocks.
        slot: Slot,
    },
    /// A vote that no honest validator makes; refused whatever is stored.
    #[error(
        "slashing protection: source epoch {source_epoch} is after target epoch {target_epoch}"
    )]
    SourceAfterTarget {
        /// Source epoch of the request.
        source_epoch: Epoch,
        /// Target epoch of the request.
        target_epoch: Epoch,
    },
    /// EIP-3076 condition 4: the vote could surround, or be older than, a signed one.
    #[error(
        "slashing protection: source epoch {asked} (target {target_epoch}) is below the greatest signed source epoch \
         {stored}: the vote could surround a signed one"
    )]
    SourceBelow {
        /// Source epoch of the request.
        asked: Epoch,
        /// Target epoch of the request.
        target_epoch: Epoch,
        /// Greatest source epoch signed.
        stored: Epoch,
    },
    /// EIP-3076 condition 3, double vote.
    #[error(
        "slashing protection: another attestation was already signed for target epoch {target_epoch} (asked \
         {source_epoch}->{target_epoch}, stored {stored_source}->{target_epoch})"
    )]
    DoubleVote {
        /// Source epoch of the request.
        source_epoch: Epoch,
        /// Target epoch of both.
        target_epoch: Epoch,
        /// Greatest source epoch signed.
        stored_source: Epoch,
    },
    /// EIP-3076 condition 5: the vote could be surrounded by, or double, a signed one.
    #[error(
        "slashing protection: target epoch {asked} (source {source_epoch}) is below the greatest signed target epoch \
         {stored}: the vote could be surrounded by a signed one"
    )]
    TargetBelow {
        /// Target epoch of the request.
        asked: Epoch,
        /// Source epoch of the request.
        source_epoch: Epoch,
        /// Greatest target epoch signed.
        stored: Epoch,
    },
    /// At or above the operator's global slot limit.
    #[error("slashing protection: block slot {asked} is not below the high watermark slot {limit}")]
    HighWatermarkSlot {
        /// Slot of the request.
        asked: Slot,
        limit: Slot,
    },
    /// At or above the operator's global epoch limit.
    #[error(
        "slashing protection: attestation {source_epoch}->{target_epoch} is not below the high watermark epoch {limit}"
    )]
    HighWatermarkEpoch {
        /// Source epoch of the request.
        source_epoch: Epoch,
        /// Target epoch of the request.
        target_epoch: Epoch,
        limit: Epoch,
    },
    /// The slot or target is not above a floor.
    #[error(
        "slashing protection: refused by the floor that was set {}; this key signs blocks from slot {} and \
         attestations from epoch {} on",
        .0.cause, .0.marks.slot.saturating_add(1), .0.marks.target.saturating_add(1)
    )]
    BelowFloor(ActiveFloor),
    /// Only the source is below a floor. Waiting does not help while the chain does not justify.
    #[error(
        "slashing protection: source epoch {asked} is below the floor that was set {}; this key attests once epoch {} \
         or a later one is justified. If the chain is not justifying, run `consigner cluster resume --justified-epoch \
         EPOCH` with the highest justified epoch of your beacon nodes",
        floor.cause, floor.marks.source
    )]
    SourceBelowFloor {
        /// Source epoch of the request.
        asked: Epoch,
        floor: ActiveFloor,
    },
    /// Too far ahead of the clock.
    #[error(
        "slashing protection: the request is ahead of the clock, whose ceiling is slot {}, source epoch {} and target \
         epoch {}; check the clocks of the client and the nodes, and genesis-time",
        .0.slot, .0.source, .0.target
    )]
    AboveCeiling(Floor),
    /// Another signer may have the key.
    #[error("doppelganger protection: {0}")]
    Held(Hold),
}

/// A validator's signing history, reduced to constant-size watermarks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct History {
    pub block: Option<BlockMark>,
    pub attestation: Option<AttestationMark>,
}

impl History {
    /// Judges a message and records it if it is safe, in one atomic step.
    pub fn judge(
        &mut self,
        duty: &AgreedDuty,
        signing_root: &Root,
        limit: Option<&HighWatermark>,
    ) -> Result<Allowed, Violation> {
        match *duty {
            AgreedDuty::Block { slot } => block::judge(&mut self.block, slot, signing_root, limit),
            AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            } => attestation::judge(
                &mut self.attestation,
                source_epoch,
                target_epoch,
                signing_root,
                limit,
            ),
            AgreedDuty::VoluntaryExit { .. } => Ok(Allowed::New),
        }
    }

    /// Merges imported history by maxima. Returns whether anything changed.
    ///
    /// Never lowers a watermark, and never makes an imported root repeatable: a forged or faulty
    /// import must not become permission to sign.
    pub fn merge(&mut self, import: &HistoryImport) -> bool {
        let before = *self;
        if let Some(imported) = &import.block {
            block::merge(&mut self.block, imported);
        }
        if let Some(imported) = &import.attestation {
            attestation::merge(&mut self.attestation, imported);
        }

        *self != before
    }

    /// The watermarks in the form in which they are exported and merged.
    #[must_use]
    pub fn as_import(&self, public_key: PublicKey) -> HistoryImport {
        HistoryImport {
            public_key,
            block: self.block.map(|watermark| ImportedBlock {
                slot: watermark.max_slot,
                signing_root: watermark.signed_root,
            }),
            attestation: self.attestation.map(|watermark| ImportedAttestation {
                max_source_epoch: watermark.max_source,
                max_target_epoch: watermark.max_target,
                at_max_target: watermark.newest.map(|newest| (newest.source, newest.root)),
            }),
        }
    }

    /// Whether an import reaches the newest block and attestation that this cluster signed. That is
    /// true of the history of a signer that took over from this one.
    #[must_use]
    pub fn is_covered_by(&self, import: &HistoryImport) -> bool {
        let signed_block = self.block.filter(|mark| mark.signed_root.is_some());
        let covers_block = signed_block.is_none_or(|mark| {
            import
                .block
                .is_some_and(|imported| imported.slot >= mark.max_slot)
        });

        let signed_vote = self
            .attestation
            .and_then(|mark| Some((mark.newest?.source, mark.max_target)));
        let covers_vote = signed_vote.is_none_or(|(source, target)| {
            import.attestation.is_some_and(|imported| {
                imported.max_source_epoch >= source && imported.max_target_epoch >= target
            })
        });

        covers_block && covers_vote
    }
}

/// History of one validator reduced to what the minimal rule keeps (EIP-3076, "minimal" strategy).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryImport {
    pub public_key: PublicKey,
    /// The newest block that was signed elsewhere.
    pub block: Option<ImportedBlock>,
    /// The maxima of the attestations signed elsewhere.
    pub attestation: Option<ImportedAttestation>,
}

impl HistoryImport {
    /// Whether this history may be older than the import that set `floor`.
    ///
    /// An export of this cluster reaches the floor, and any later message lies above it. So a
    /// history that ends below the floor says nothing about the time since the key was deleted
    /// here.
    #[must_use]
    pub fn predates(&self, floor: Option<ActiveFloor>) -> bool {
        floor.is_some_and(|ActiveFloor { marks, .. }| {
            self.block.is_none_or(|block| block.slot < marks.slot)
                && self
                    .attestation
                    .is_none_or(|vote| vote.max_target_epoch <= marks.target)
        })
    }
}

/// The newest imported block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedBlock {
    /// Greatest slot in the import.
    pub slot: Slot,
    /// The one signing root that the import names at that slot; `None` when it names none or
    /// several.
    pub signing_root: Option<Root>,
}

/// Maxima over all imported attestations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedAttestation {
    /// Greatest source epoch in the import.
    pub max_source_epoch: Epoch,
    /// Greatest target epoch in the import.
    pub max_target_epoch: Epoch,
    /// Source and root of the one attestation at the greatest target; `None` when there is no root
    /// or several.
    pub at_max_target: Option<(Epoch, Root)>,
}

/// A global limit as Web3Signer has it: nothing at or above it is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighWatermark {
    /// Source and target epochs must be below this epoch.
    pub epoch: Epoch,
    /// Block slots must be below this slot.
    pub slot: Slot,
}

/// The decision on one intent, with the fields of the committed record. The permit that allows a
/// signature for an [`AgreedDuty`] can only be made from a verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The request that is answered.
    pub request_id: RequestId,
    /// The validator of the committed record.
    pub public_key: PublicKey,
    /// The duty of the committed record.
    pub duty: AgreedDuty,
    /// The signing root of the committed record.
    pub signing_root: Root,
    pub ruling: Ruling,
}
