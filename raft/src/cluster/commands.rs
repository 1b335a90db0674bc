//! Commands, read barriers and rules versions.

use super::Cluster;
use crate::proposals::propose::ProposeError;
use crate::types::{Logged, Unavailable};
use consigner_rules::command::{Proposal, Rejection};
use consigner_rules::{Command, Outcome};
use std::time::Duration;

impl Cluster {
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

    /// Like [`Cluster::propose`], but also returns the log index of each outcome.
    ///
    /// # Errors
    /// [`ProposeError`]; some of the commands may have been committed.
    pub async fn propose_logged(
        &self,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Logged<Outcome>>, ProposeError> {
        self.parts.proposer.propose_logged(commands, timeout).await
    }

    /// Returns once this node has applied everything that was committed when it was called. Fails
    /// if no leader confirms, or this node does not catch up, within the deadline.
    pub async fn barrier(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.parts.barriers.barrier(timeout).await
    }

    /// Ids of the members that do not support the given rules version, or that do not answer.
    pub async fn members_lacking_rules(&self, needed: u32) -> Vec<u64> {
        self.parts.proposer.members_lacking_rules(needed).await
    }

    /// Whether commands that need this rules version can be proposed: the cluster already uses it,
    /// or is about to because all members support it.
    pub async fn supports_rules(&self, needed: u32) -> bool {
        self.parts.proposer.supports_rules(needed).await
    }
}
