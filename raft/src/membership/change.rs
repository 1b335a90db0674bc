//! Forwards a membership change to the leader, which makes one change at a time.

use super::quorum::even_voters_warning;
use super::{MembershipChanger, MembershipError, VOTERS_MAX};
use crate::membership::request::Change;
use crate::membership::view::MembersView;
use crate::peer::wire;
use crate::types::Leadership;
use consigner_base::error::one_line;
use consigner_status::{Member, MembershipChange};
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long a change waits for a leader while none is known.
const LEADER_WAIT: Duration = Duration::from_secs(15);

/// How long a change waits for the lock, which the leader's check for interrupted changes holds
/// briefly.
const LOCK_WAIT: Duration = Duration::from_millis(250);

/// Pause between two checks for a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Timeout for a change, excluding catch-up: identification, two commits of each kind, a leader
/// transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for committing one membership entry; openraft has none.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

impl Change {
    fn timeout(&self) -> Duration {
        let catch_up = match self {
            Self::Add(new) | Self::Replace { new, .. } => new.catch_up,
            Self::Promote { catch_up, .. } | Self::PromoteTogether { catch_up, .. } => *catch_up,
            Self::Move { .. } | Self::Remove { .. } | Self::Transfer { .. } => Duration::ZERO,
        };
        CHANGE_TIMEOUT + catch_up
    }
}

impl MembershipChanger {
    /// See [`crate::Committer::change`].
    pub async fn change(&self, mut change: Change) -> Result<MembershipChange, MembershipError> {
        if let Change::Replace { old, new } = &mut change
            && new.peer_addr.is_empty()
        {
            let view = MembersView::of(&self.consensus);
            let replaced = view.member(*old)?;
            new.peer_addr.clone_from(&replaced.peer_addr);
        }

        if let Change::Move { node, peer_addr } = &change {
            // Apply it locally first: if all members have moved, there is no leader until they find
            // each other.
            self.gossip.follow_move(*node, peer_addr, true).await?;
            if let Some(reason) = self.rejoin.guard.waits_for() {
                let warning = format!(
                    "the new address is recorded only on this node until a leader is elected; \
                     {reason}"
                );
                return Ok(self.describe_change(0, vec![warning]));
            }
        }

        let timeout = change.timeout();
        let started = Instant::now();
        let deadline = started + timeout;
        let mut leader_seen_at = Instant::now();

        loop {
            let attempt = match self.liveness.leadership(&self.consensus) {
                Leadership::This => self.change_as_leader(change.clone()).await,
                Leadership::Other { id, member } => {
                    self.forward_change((id, &member), &change, timeout).await
                }
                Leadership::Unknown => Err(MembershipError::NotLeader {
                    node: self.consensus.node_id,
                }),
            };

            match attempt {
                // Leadership is moving, perhaps because of this change, which continues at the next
                // leader.
                Err(MembershipError::NotLeader { .. }) => {}
                // The leader may be busy committing this very move, which this node announced
                // above.
                Err(MembershipError::Busy)
                    if matches!(change, Change::Move { .. })
                        && started.elapsed() < COMMIT_TIMEOUT => {}
                result => return result,
            }

            if self.liveness.leadership(&self.consensus) != Leadership::Unknown {
                leader_seen_at = Instant::now();
            }
            if leader_seen_at.elapsed() >= LEADER_WAIT || Instant::now() >= deadline {
                return Err(MembershipError::Unavailable(
                    "no leader is known".to_owned(),
                ));
            }

            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn forward_change(
        &self,
        (leader, member): (u64, &Member),
        change: &Change,
        timeout: Duration,
    ) -> Result<MembershipChange, MembershipError> {
        let response = self
            .peers
            .links
            .call((leader, member), wire::MEMBERSHIP, change, timeout)
            .await;

        match response {
            Ok(answer) => answer,
            // The request certainly did not arrive.
            Err(error) if error.is_unreachable() => {
                Err(MembershipError::NotLeader { node: leader })
            }
            Err(error) => Err(MembershipError::Unavailable(one_line(&error))),
        }
    }

    /// Makes a change on this node. It runs to completion even if the caller goes away.
    pub async fn change_as_leader(
        &self,
        change: Change,
    ) -> Result<MembershipChange, MembershipError> {
        let changer = self.clone();
        let task = tokio::spawn(async move { changer.change_exclusively(change).await });
        task.await.unwrap_or_else(|_| {
            Err(MembershipError::Unavailable(
                "the membership change ended unexpectedly".to_owned(),
            ))
        })
    }

    async fn change_exclusively(
        &self,
        change: Change,
    ) -> Result<MembershipChange, MembershipError> {
        let lock = tokio::time::timeout(LOCK_WAIT, self.proposals.membership_change.lock());
        let _guard = lock.await.map_err(|_| MembershipError::Busy)?;
        self.check_leads()?;

        tracing::info!(?change, "starting a membership change");
        let result = self.change_locked(change).await;
        match &result {
            Ok(outcome) => tracing::info!(made = ?outcome, "membership changed"),
            Err(error) => tracing::warn!(%error, "membership change failed"),
        }

        result
    }

    async fn change_locked(&self, change: Change) -> Result<MembershipChange, MembershipError> {
        let mut warnings = Vec::new();
        let mut leader = self.consensus.node_id;

        if !matches!(change, Change::Transfer { .. }) {
            self.finish_joint_change().await?;
        }

        match change {
            Change::Transfer { to } => leader = self.transfer_as_leader(to).await?,
            Change::Add(new) => self.add_as_leader(&new, &mut warnings).await?,
            Change::Promote { node, catch_up } => {
                self.promote_as_leader(BTreeSet::from([node]), catch_up)
                    .await?
            }
            Change::PromoteTogether { nodes, catch_up } => {
                self.promote_as_leader(nodes, catch_up).await?
            }
            Change::Move { node, peer_addr } => {
                self.gossip.follow_move(node, &peer_addr, false).await?;
                self.commit_moves().await?;
            }
            Change::Remove { node } => warnings.extend(self.remove_as_leader(node).await?),
            Change::Replace { old, new } => {
                self.replace_as_leader(old, &new, &mut warnings).await?
            }
        }

        let voter_count = MembersView::of(&self.consensus).voters.len();
        // A fourth holder of threshold keys is there for safety.
        if self.reporter.status().description.holder.is_none() {
            warnings.extend(even_voters_warning(voter_count));
        }
        Ok(self.describe_change(leader, warnings))
    }

    fn describe_change(&self, leader: u64, warnings: Vec<String>) -> MembershipChange {
        let view = MembersView::of(&self.consensus);
        let learners = view.learners();
        MembershipChange {
            voters: view.voters.into_iter().collect(),
            learners,
            leader,
            warnings,
        }
    }

    pub(super) fn check_leads(&self) -> Result<(), MembershipError> {
        match self.liveness.leadership(&self.consensus) {
            Leadership::This => Ok(()),
            Leadership::Other { .. } | Leadership::Unknown => Err(MembershipError::NotLeader {
                node: self.consensus.node_id,
            }),
        }
    }

    /// Proposes one change to openraft (two entries if voters change) and waits until it is
    /// committed.
    pub(super) async fn commit_membership(
        &self,
        change: ChangeMembers<u64, Member>,
    ) -> Result<(), MembershipError> {
        let timeout_error = |_| {
            MembershipError::Unavailable(
                "no quorum committed the membership change in time".to_owned(),
            )
        };

        // Nodes dropped from the voters do not stay as learners.
        let result = tokio::time::timeout(
            COMMIT_TIMEOUT,
            self.consensus.raft.change_membership(change, false),
        )
        .await;
        result
            .map_err(timeout_error)?
            .map(drop)
            .map_err(|error| self.convert_raft_error(error))
    }

    fn convert_raft_error(
        &self,
        error: RaftError<u64, ClientWriteError<u64, Member>>,
    ) -> MembershipError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => {
                MembershipError::NotLeader {
                    node: self.consensus.node_id,
                }
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            )) => MembershipError::Busy,
            error @ (RaftError::APIError(_) | RaftError::Fatal(_)) => {
                MembershipError::Unavailable(one_line(&error))
            }
        }
    }
}

const _: () = assert!(
    VOTERS_MAX % 2 == 1,
    "an even number of voters tolerates no more failures than the odd number below it"
);
