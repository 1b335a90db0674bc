//! The state of a restored cluster. Such a cluster signs nothing until it has a floor that covers
//! whatever was signed but is missing from the restored data. Rules versions 2 to 4 merged that
//! floor into the histories.

use super::apply::BatchApplier;
use super::records;
use super::{Cluster, RestoreFloor, State, Validator, supported_rules};
use crate::command::{
    Change, ClusterIdentity, DataKey, Floor, Outcome, RULES_WITH_TIMELINE, Rejection, SealedKey,
};
use crate::hold::Hold;
use crate::primitives::PublicKey;
use crate::slashing::History;
use crate::timeline::Timeline;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The inputs for building a new cluster from an old one's state.
#[derive(Debug, Clone)]
pub struct RestoreInput {
    /// The new identity.
    pub identity: ClusterIdentity,
    /// The data keys that `keys` are sealed under.
    pub data_keys: Vec<DataKey>,
    /// The keys, resealed for the new identity.
    pub keys: Vec<SealedKey>,
    /// The newest rules version that the new nodes allow. They could not join a cluster with a
    /// higher one.
    pub rules_max: u32,
}

impl State {
    /// Whether the cluster signs nothing until its operator resumes it, after a restore or a long
    /// gap.
    #[must_use]
    pub fn awaiting_floor(&self) -> bool {
        self.awaits_first_resume() || self.timeline.paused_since_ms().is_some()
    }

    /// Whether the cluster was restored and has never been resumed.
    #[must_use]
    pub fn awaits_first_resume(&self) -> bool {
        self.floor == Some(RestoreFloor::Awaited)
    }

    /// The floor to which all histories were raised after a restore.
    #[must_use]
    pub fn floor(&self) -> Option<Floor> {
        match self.floor? {
            RestoreFloor::Awaited => None,
            RestoreFloor::Raised(floor) => Some(floor),
        }
    }

    /// Builds the state of a new cluster that keeps the old one's signing history.
    ///
    /// Keeps histories, deletion counts, key sources, tags, the high watermark and the policy. Drops bearer
    /// tokens, join tokens, node records, positions and audit anchors. Also drops the archive cursor, which
    /// belongs to the old cluster id, and the instance id, since the old cluster may still run.
    /// Admissions under the old policy version become stale. Keys not in `input` are dropped, and
    /// so are floors and holds: the resume brings new ones. A blocked key stays blocked. The new nodes'
    /// settings decide on doppelganger protection.
    #[must_use]
    pub fn into_restored(self, input: RestoreInput) -> Self {
        // The records that are kept need the old cluster's rules, and the wait for a floor needs
        // those of a timeline.
        let rules_needed = self.rules_version().max(RULES_WITH_TIMELINE);
        let cluster = Cluster {
            identity: Some(input.identity),
            rules_version: input.rules_max.min(supported_rules()).max(rules_needed),
            policy_version: self.cluster.policy_version.saturating_add(1),
            high_watermark: self.cluster.high_watermark,
        };
        let kept: BTreeSet<PublicKey> = input.keys.iter().map(|key| key.public_key).collect();
        let without_key = |(public_key, validator): (PublicKey, Validator)| {
            let hold = validator
                .hold
                .filter(|hold| hold.is_blocked() && kept.contains(&public_key))
                .map(Hold::restored);
            (
                public_key,
                Validator {
                    key: None,
                    floor: None,
                    hold,
                    ..validator
                },
            )
        };

        let mut state = Self {
            cluster,
            data_keys: input
                .data_keys
                .into_iter()
                .map(|data_key| (data_key.id, data_key))
                .collect(),
            validators: self.validators.into_iter().map(without_key).collect(),
            key_sources: self.key_sources,
            key_tags: self.key_tags,
            policy: self.policy,
            floor: Some(RestoreFloor::Awaited),
            timeline: Timeline::of_new_cluster(),
            ..Self::default()
        };

        for sealed in input.keys {
            let public_key = sealed.public_key;
            state.validators.entry(public_key).or_default().key = Some(Arc::new(sealed));
        }

        // A validator without key, history or deletions has no record, so a reload would drop it
        // too.
        state
            .validators
            .retain(|_, validator| *validator != Validator::default());
        state.with_derived_fields()
    }
}

impl BatchApplier<'_> {
    /// Ends the wait after a restore by raising all histories to `floor`. A history that is already
    /// above the floor is left unchanged; it blocks only its own validator.
    pub(super) fn resume(&mut self, floor: &Floor) -> Outcome {
        match self.state.floor {
            Some(RestoreFloor::Awaited) => {}
            // A retry of the same proposal after a lost response.
            Some(RestoreFloor::Raised(raised)) if raised == *floor => {
                return Outcome::Resumed { raised: 0 };
            }
            Some(RestoreFloor::Raised(_)) | None => {
                return Outcome::Rejected(Rejection::NotAwaitingFloor);
            }
        }

        let old_record = self.state.floor.as_ref().map(records::floor_record);
        let raised_floor = RestoreFloor::Raised(*floor);
        self.state
            .digest
            .replace(old_record, records::floor_record(&raised_floor));
        self.state.floor = Some(raised_floor);

        let validators: Vec<PublicKey> = self.state.validators.keys().copied().collect();
        let raised = validators
            .iter()
            .filter(|public_key| self.raise_to_restore_floor(public_key))
            .count() as u64;
        self.changes.push(Change::Resumed(*floor));

        Outcome::Resumed { raised }
    }

    /// Raises one history to the restore floor, if there is one, and returns whether the history
    /// rose. Emits no change of its own, because [`Change::Resumed`] already records the floor.
    pub(super) fn raise_to_restore_floor(&mut self, public_key: &PublicKey) -> bool {
        let Some(floor) = self.state.floor() else {
            return false;
        };

        let mut history = self
            .state
            .validator(public_key)
            .map_or_else(History::default, |validator| validator.history);
        let raised = history.merge(&floor.as_import(*public_key));

        if raised {
            self.replace_history(public_key, history);
        }

        raised
    }
}

#[cfg(test)]
mod tests;
