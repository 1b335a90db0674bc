//! Raises low watermarks, and sets the high one. Slot, source and target are each raised
//! independently, and never lowered.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::COMMIT_DEADLINE;
use consigner_raft::{Logged, ProposeError};
use consigner_rules::command::{
    HighWatermark, ImportedAttestation, ImportedBlock, Rejection, proposal,
};
use consigner_rules::slashing::History;
use consigner_rules::{HistoryImport, PublicKey};
use std::collections::BTreeSet;

/// The low watermarks of one validator; `None` where it signed nothing of that kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Marks {
    pub slot: Option<u64>,
    pub source: Option<u64>,
    pub target: Option<u64>,
}

impl Marks {
    #[must_use]
    pub fn of(history: &History) -> Self {
        let vote = history.attestation.as_ref();
        Self {
            slot: history.block.map(|block| block.max_slot),
            source: vote.map(|vote| vote.max_source),
            target: vote.map(|vote| vote.max_target),
        }
    }

    /// The field-wise maximum of both sets of watermarks.
    #[must_use]
    pub fn raised_to(self, other: Self) -> Self {
        Self {
            slot: self.slot.max(other.slot),
            source: self.source.max(other.source),
            target: self.target.max(other.target),
        }
    }
}

/// One validator's watermarks before and after.
pub struct RaisePlan {
    pub public_key: PublicKey,
    pub before: Marks,
    pub after: Marks,
}

impl RaisePlan {
    fn new(public_key: PublicKey, history: &History, requested: Marks) -> Self {
        let before = Marks::of(history);
        Self {
            public_key,
            before,
            after: before.raised_to(requested),
        }
    }

    /// The history to merge. It holds only the watermarks that rise, because importing an unchanged
    /// watermark would prevent the last message from being signed again.
    #[must_use]
    pub fn history_to_merge(&self) -> Option<HistoryImport> {
        let slot = self
            .after
            .slot
            .filter(|_| self.after.slot > self.before.slot);

        let epochs = (self.after.source, self.after.target);
        let epochs_rise = epochs != (self.before.source, self.before.target);
        let attestation = match epochs {
            (Some(max_source_epoch), Some(max_target_epoch)) if epochs_rise => {
                Some(ImportedAttestation {
                    max_source_epoch,
                    max_target_epoch,
                    at_max_target: None,
                })
            }
            (Some(_) | None, _) => None,
        };

        let block = slot.map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        });

        (block.is_some() || attestation.is_some()).then_some(HistoryImport {
            public_key: self.public_key,
            block,
            attestation,
        })
    }
}

impl Signer {
    /// What raising these validators, or all, to `to` would change. Merging the plans' histories
    /// carries it out.
    pub fn plan_raises(
        &self,
        to: Marks,
        only: Option<&BTreeSet<PublicKey>>,
    ) -> Result<Vec<RaisePlan>, SignerError> {
        self.cluster.read(|state| {
            if state.identity().is_none() {
                return Err(SignerError::Conflict(Rejection::NotInitialised.to_string()));
            }

            // Refused, as in Web3Signer: with the low watermark above the high one, nothing could
            // ever be signed.
            if let Some(high) = state.cluster().high_watermark
                && (to.slot > Some(high.slot) || to.target > Some(high.epoch))
            {
                return Err(SignerError::Conflict(format!(
                    "the requested watermark is above the high watermark (slot {}, epoch {})",
                    high.slot, high.epoch
                )));
            }

            Ok(match only {
                Some(keys) => keys
                    .iter()
                    .map(|key| {
                        let history = state
                            .validator(key)
                            .map_or_else(History::default, |validator| validator.history);
                        RaisePlan::new(*key, &history, to)
                    })
                    .collect(),
                None => state
                    .validators()
                    .map(|(key, validator)| RaisePlan::new(*key, &validator.history, to))
                    .collect(),
            })
        })
    }

    /// Sets or clears the limit at which all signing stops.
    pub async fn set_high_watermark(
        &self,
        limit: Option<HighWatermark>,
    ) -> Result<Logged<()>, ProposeError> {
        let proposal = proposal::set_high_watermark(limit);
        self.cluster.commit(proposal, COMMIT_DEADLINE).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_rises_is_merged() {
        let marks = |slot, source, target| Marks {
            slot,
            source,
            target,
        };
        let plan = |before: Marks, to: Marks| RaisePlan {
            public_key: PublicKey([1; 48]),
            before,
            after: before.raised_to(to),
        };

        let before = marks(Some(10), Some(3), Some(4));
        assert_eq!(
            plan(before, marks(Some(10), Some(3), Some(4))).history_to_merge(),
            None
        );
        assert_eq!(
            plan(before, marks(Some(9), Some(1), Some(2))).history_to_merge(),
            None
        );

        let slot = plan(before, marks(Some(11), None, None))
            .history_to_merge()
            .unwrap();
        assert_eq!(
            (slot.block.map(|block| block.slot), slot.attestation),
            (Some(11), None)
        );

        let source = plan(before, marks(None, Some(4), Some(4)))
            .history_to_merge()
            .unwrap();
        let maxima = source.attestation.unwrap();
        assert_eq!(
            (
                maxima.max_source_epoch,
                maxima.max_target_epoch,
                source.block
            ),
            (4, 4, None)
        );
    }
}
