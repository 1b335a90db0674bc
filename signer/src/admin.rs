//! Changes to policy, tokens and members. The state machine and the leader check each of them.

use crate::signer::Signer;
use crate::waits::COMMIT_DEADLINE;
use consigner_raft::{
    AcceptRestartError, Change, InitialiseError, Logged, MembershipClaim, MembershipError,
    MembershipRefusal, NewJoinToken, ProposeError,
};
use consigner_rules::command::{ClusterIdentity, proposal};
use consigner_rules::{Policy, TokenRecord};
use consigner_status::{Member, MembershipChange};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Signer {
    /// Replaces the policy of version `replaces`, and returns the new version.
    pub async fn set_policy(
        &self,
        policy: Policy,
        replaces: u64,
    ) -> Result<Logged<u64>, ProposeError> {
        let proposal = proposal::set_policy(Box::new(policy), replaces);
        self.cluster.commit(proposal, COMMIT_DEADLINE).await
    }

    /// Adds a token, unless the policy has changed since `policy_version`.
    pub async fn add_token(
        &self,
        token: TokenRecord,
        policy_version: u64,
    ) -> Result<Logged<()>, ProposeError> {
        let proposal = proposal::add_token(token, policy_version);
        self.cluster.commit(proposal, COMMIT_DEADLINE).await
    }

    /// Returns whether the token was held, and the resulting policy version.
    pub async fn revoke_token(&self, id: [u8; 8]) -> Result<Logged<(bool, u64)>, ProposeError> {
        let proposal = proposal::revoke_token(id);
        self.cluster.commit(proposal, COMMIT_DEADLINE).await
    }

    /// See [`consigner_raft::Committer::initialise`].
    pub async fn initialise(
        &self,
        members: BTreeMap<u64, Member>,
        identity: ClusterIdentity,
    ) -> Result<(), InitialiseError> {
        self.cluster.initialise(members, identity).await
    }

    /// See [`consigner_raft::Committer::change`].
    pub async fn change_members(
        &self,
        change: Change,
    ) -> Result<MembershipChange, MembershipError> {
        if matches!(change, Change::Add(_) | Change::Replace { .. }) {
            self.check_may_grow()?;
        }
        self.cluster.change(change).await
    }

    /// See [`consigner_raft::Committer::join_token_create`].
    pub async fn join_token_create(
        &self,
        node: u64,
        lifetime: Duration,
    ) -> Result<NewJoinToken, MembershipError> {
        self.check_may_grow()?;
        self.cluster.join_token_create(node, lifetime).await
    }

    /// A stand-in that has grown already must be able to replace its nodes.
    fn check_may_grow(&self) -> Result<(), MembershipRefusal> {
        if self.is_stand_in && self.cluster.other_members().is_empty() {
            return Err(MembershipRefusal::StandIn);
        }
        Ok(())
    }

    /// See [`consigner_raft::Committer::join_token_revoke`].
    pub async fn join_token_revoke(&self, id: [u8; 8]) -> Result<bool, MembershipError> {
        self.cluster.join_token_revoke(id).await
    }

    /// See [`consigner_raft::Committer::accept_restart`].
    pub fn accept_restart(
        &self,
    ) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        self.cluster.accept_restart()
    }
}
