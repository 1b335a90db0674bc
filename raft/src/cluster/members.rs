//! Members, leadership and rejoining.

use super::Cluster;
use crate::types::Leadership;
use consigner_status::Member;
use std::collections::BTreeMap;

impl Cluster {
    /// The members that Raft acts on, whether that membership is committed or not.
    #[must_use]
    pub fn known_members(&self) -> BTreeMap<u64, Member> {
        self.consensus.members()
    }

    /// All members but this node.
    #[must_use]
    pub fn other_members(&self) -> Vec<(u64, Member)> {
        self.consensus.other_members()
    }

    /// The current leader.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.liveness.leadership(&self.consensus)
    }

    /// What this node waits for before it takes part again; `None` once it does.
    #[must_use]
    pub fn rejoin_waits_for(&self) -> Option<String> {
        self.rejoin.guard.waits_for()
    }
}
