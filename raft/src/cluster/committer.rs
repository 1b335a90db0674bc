//! The handle that authorizes signatures, commits commands and changes the members.

use super::Cluster;
use super::maintenance::Maintenance;
use crate::keyring::OnKeyholderCall;
use crate::keyring::relay::ask_keyholder;
use crate::keyring::wait::may_release;
use crate::membership::{Change, InitialiseError, MembershipError, NewJoinToken};
use crate::peer::wire;
use crate::proposals::authorization::{Admit, AuthorizeError, Release, Routing};
use crate::proposals::authorize::RequestGroup;
use crate::proposals::permit::SignPermit;
use crate::proposals::propose::ProposeError;
use crate::rejoin::guard::{AcceptRestartError, MembershipClaim};
use crate::types::{Logged, Unavailable};
use consigner_rules::command::{ClusterIdentity, Proposal, Rejection};
use consigner_rules::{Command, Outcome, SignRequest};
use consigner_status::{Member, MembershipChange};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

/// Can change what the cluster signs. It comes only from [`Cluster::open`], and a node gives it to
/// its signer alone.
#[derive(Clone)]
pub struct Committer(Maintenance);

impl Deref for Committer {
    type Target = Maintenance;

    fn deref(&self) -> &Maintenance {
        &self.0
    }
}

impl Committer {
    pub(crate) const fn new(cluster: Cluster) -> Self {
        Self(Maintenance(cluster))
    }

    /// Gets a permit for each request, in order. `peer` is the authenticated client's name, and
    /// `admit` checks that the applied state allows this client to make the request. The requests,
    /// at most [`consigner_rules::SignBatch::KEYS_MAX`], share one log entry.
    ///
    /// A request that needs consensus is logged with the policy version that admitted it. If a
    /// policy change precedes it in the log, the request is stale and `admit` runs again. Any other
    /// request is admitted by a node with a live lease, before signing and again afterwards, in
    /// [`Self::may_release`].
    ///
    /// Of the errors, only `Refused` is permanent.
    pub async fn authorize(
        &self,
        requests: &[SignRequest],
        peer: &str,
        routing: Routing,
        admit: Admit<'_>,
    ) -> Vec<Result<SignPermit, AuthorizeError>> {
        let group = RequestGroup {
            requests,
            peer,
            routing,
            admit,
        };
        self.parts.authorizer.authorize(group).await
    }

    /// Whether the signature of each request may be released now: the lease is alive, the key is
    /// still held, and the client is still admitted.
    ///
    /// # Errors
    /// The lease is not alive at the deadline, or a restored cluster waits for its floor.
    pub async fn may_release(
        &self,
        requests: &[&SignRequest],
        timeout: Duration,
        admit: Admit<'_>,
    ) -> Result<Vec<Release>, Unavailable> {
        may_release(&self.consensus, &self.liveness, requests, timeout, admit).await
    }

    /// Sets what answers the other members' [`Self::ask_holder`], while this node is admitted. Only
    /// the first call has an effect.
    pub fn answer_for_holder(&self, on_call: OnKeyholderCall) {
        self.keyring.on_holder_call.get_or_init(|| on_call);
    }

    /// Asks another member for partial signatures.
    pub async fn ask_holder(
        &self,
        member: (u64, &Member),
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Unavailable> {
        ask_keyholder(&self.peers, member, wire::HOLDER, request).await
    }

    /// Proposes one command from any node and waits for its answer.
    pub async fn commit<T>(
        &self,
        proposal: Proposal<T>,
        timeout: Duration,
    ) -> Result<Logged<T>, ProposeError> {
        self.parts.proposer.commit(proposal, timeout).await
    }

    /// Proposes commands from any node and waits for the answer to each, in order. After an error,
    /// some of them may have been committed.
    pub async fn commit_all<T>(
        &self,
        proposals: Vec<Proposal<T>>,
        timeout: Duration,
    ) -> Result<Vec<Logged<Result<T, Rejection>>>, ProposeError> {
        self.parts.proposer.commit_all(proposals, timeout).await
    }

    /// Proposes commands from any node (forwarded to the leader) and waits for their outcomes, in
    /// order.
    ///
    /// # Errors
    /// [`ProposeError`]; some of the commands may have been committed.
    pub async fn propose(
        &self,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.parts.proposer.propose(commands, timeout).await
    }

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

    /// Erases from this node's files everything that the cluster had removed from its state before
    /// this call. Afterwards the node cannot send the removed data to a new member either. It is
    /// safe to interrupt and to repeat.
    ///
    /// # Errors
    /// The disk has no room for a snapshot, or the node does not catch up and compact its log
    /// within `timeout`.
    pub async fn erase_earlier_states(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.parts.eraser.erase_earlier_states(timeout).await
    }
}
