//! Withholds the keys that have left the key sources of a node in Web3Signer's place.
//!
//! They are not deleted, because a mount that is missing once must not cost them.

use crate::signer::{Signer, SourceKeys, StandIn};
use consigner_raft::Denied;
use consigner_rules::{PublicKey, State};

impl Signer {
    #[must_use]
    pub fn standing_in(mut self, is_stand_in: bool) -> Self {
        self.stand_in = is_stand_in.then(StandIn::default);
        self
    }

    /// Replaces the set of keys that this node withholds.
    pub fn withhold(&self, keys: SourceKeys) {
        if let Some(stand_in) = &self.stand_in {
            *stand_in.withheld.write() = keys;
        }
    }

    pub fn stop_withholding(&self, key: &PublicKey) {
        if let Some(stand_in) = &self.stand_in {
            stand_in.withheld.write().remove(key);
        }
    }

    /// Whether the cluster has this key, but this node does not sign with it.
    #[must_use]
    pub fn withholds(&self, state: &State, key: &PublicKey) -> bool {
        let Some(stand_in) = &self.stand_in else {
            return false;
        };

        let deletions = stand_in.withheld.read().get(key).copied();
        deletions.is_some_and(|deletions| state.holds(key) && state.deletions(key) <= deletions)
    }

    pub(crate) fn check_not_withheld(&self, state: &State, key: &PublicKey) -> Result<(), Denied> {
        if !self.withholds(state, key) {
            return Ok(());
        }

        Err(Denied(format!(
            "{key} is no longer in the key sources, so it signs nothing: put it back, or remove it \
             with `consigner keys delete`"
        )))
    }
}
