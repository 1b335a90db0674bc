//! Members, leadership and rejoining.

use super::Cluster;
use crate::election::transfer::TransferError;
use crate::membership::{Change, InitialiseError, MembershipChange, MembershipError, NewJoinToken};
use crate::rejoin::guard::{AcceptRestartError, MembershipClaim};
use crate::types::{Leadership, Member};
use consigner_rules::command::ClusterIdentity;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Cluster {
    /// Makes a new cluster out of these members; called once, on one node, which must be among
    /// them.
    ///
    /// # Errors
    /// [`InitialiseError`]; after `Unavailable` the call may be repeated.
    pub async fn initialise(
        &self,
        members: BTreeMap<u64, Member>,
        identity: ClusterIdentity,
    ) -> Result<(), InitialiseError> {
        self.parts.initialiser.initialise(members, identity).await
    }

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

    /// Makes a change on the leader, forwarding it if necessary.
    pub async fn change(&self, change: Change) -> Result<MembershipChange, MembershipError> {
        self.parts.changer.change(change).await
    }

    /// Creates a token with which node `node`, and no other, may be added once within `lifetime`.
    /// Fails if the id is used or the lifetime is out of bounds.
    pub async fn join_token_create(
        &self,
        node: u64,
        lifetime: Duration,
    ) -> Result<NewJoinToken, MembershipError> {
        self.parts.changer.join_token_create(node, lifetime).await
    }

    /// Revokes a token. Returns whether the cluster held it.
    pub async fn join_token_revoke(&self, id: [u8; 8]) -> Result<bool, MembershipError> {
        self.parts.changer.join_token_revoke(id).await
    }

    /// The current leader.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.liveness.leadership(&self.consensus)
    }

    /// Moves leadership from this node to `to`, or to the first voter that has caught up. Returns
    /// the new leader.
    pub async fn hand_over(
        &self,
        to: Option<u64>,
        timeout: Duration,
    ) -> Result<u64, TransferError> {
        self.parts.handover.hand_over(to, timeout).await
    }

    /// Prepares this node to stop: it no longer stands for election, and hands over leadership
    /// while it can still serve as a follower.
    pub async fn step_aside(&self, timeout: Duration) {
        self.parts.handover.step_aside(timeout).await
    }

    /// What this node waits for before it takes part again; `None` once it does.
    #[must_use]
    pub fn rejoin_waits_for(&self) -> Option<String> {
        self.rejoin.guard.waits_for()
    }

    /// Lets this node take part on the operator's authority, although too few members answer to
    /// vouch for its disk. The caller must audit this. Members that return later still check the
    /// node, and stop it if its disk was rolled back.
    ///
    /// Returns the ids of the silent members, and the claim that this node follows to a newer
    /// membership. A refusal by a member that answers cannot be overridden.
    pub fn accept_restart(
        &self,
    ) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        self.parts.rejoiner.accept_restart()
    }
}
