//! openraft with our log and state machine. Its types do not leave the crate.

pub mod digests;
pub mod log_store;
pub mod raft_types;
pub mod runtime;
pub mod state_machine;
#[cfg(test)]
mod tests;

use crate::consensus::raft_types::{Metrics, NOBODY, Raft, Vote, VoteRequest, nodes};
use crate::consensus::state_machine::SharedState;
use crate::peer::wire::Voted;
use crate::types::{Leadership, Unavailable};
use consigner_base::time::now_ms;
use consigner_rules::State;
use consigner_rules::archive::ArchiveCursor;
use consigner_status::Member;
use consigner_storage::LogPosition;
use consigner_storage::log::Wal;
use openraft::{Membership, ServerState};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// This node's Raft instance, its log and its applied state.
#[derive(Clone)]
pub struct Consensus {
    pub node_id: u64,
    pub raft: Raft,
    pub wal: Arc<Wal>,
    pub flushed: log_store::Flushed,
    pub writing: log_store::Writing,
    pub applied: Arc<SharedState>,
}

impl Consensus {
    /// Reads the applied state. Keep `read` short: it holds up `apply`.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.applied.read(read)
    }

    /// The newest membership in the log, committed or not: the one that Raft acts on.
    pub fn membership(&self) -> Membership<u64, Member> {
        self.raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .clone()
    }

    /// The voters of [`Consensus::membership`], without this node.
    pub fn other_voters(&self) -> Vec<(u64, Member)> {
        let membership = self.membership();
        let others = membership.voter_ids().filter(|id| *id != self.node_id);
        others
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect()
    }

    /// Voters and learners of [`Consensus::membership`].
    pub fn members(&self) -> BTreeMap<u64, Member> {
        nodes(self.raft.metrics().borrow().membership_config.membership())
    }

    /// Voters and learners of the applied membership.
    pub fn applied_members(&self) -> BTreeMap<u64, Member> {
        self.applied
            .read_with_meta(|_, applied_meta| nodes(applied_meta.membership.membership()))
    }

    /// All applied members but this node.
    pub fn other_members(&self) -> Vec<(u64, Member)> {
        let me = self.node_id;
        self.applied.read_with_meta(|_, meta| {
            let nodes = meta.membership.nodes().filter(|(id, _)| **id != me);
            nodes.map(|(id, member)| (*id, member.clone())).collect()
        })
    }

    /// Index of the last applied entry; 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.applied
            .watch_index()
            .borrow()
            .map_or(0, |position| position.index)
    }

    /// The cursor in the applied state; `None` before anything was archived.
    pub fn archive_cursor(&self) -> Option<ArchiveCursor> {
        self.read(|state| state.archive_cursor().copied())
    }

    pub fn commit_index(&self) -> Option<u64> {
        self.wal.committed().map(|committed| committed.index)
    }

    pub async fn await_applied(
        &self,
        index: Option<u64>,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        let mut applied = self.applied.watch_index();
        let reached = applied.wait_for(|applied| applied.map(|position| position.index) >= index);

        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Unavailable::because("this node lags behind the leader")),
        }
    }

    /// Gives up on a call to a leader as soon as this node follows another one, or none.
    pub async fn unless_deposed<T>(&self, leader: u64, call: impl Future<Output = T>) -> Option<T> {
        let mut server_metrics = self.raft.server_metrics();
        tokio::select! {
            output = call => Some(output),
            _ = server_metrics.wait_for(|metrics| metrics.current_leader != Some(leader)) => None,
        }
    }

    /// This node's newest vote, which may not be on disk yet.
    pub fn latest_vote(&self) -> Option<Voted> {
        let vote = log_store::read_vote(&self.wal).ok().flatten()?;
        Some(Voted {
            vote,
            last: self.wal.last(),
        })
    }

    /// The last position on this disk, and the term of its last vote.
    pub fn disk_position(&self) -> (Option<LogPosition>, u64) {
        let applied = *self.applied.watch_index().borrow();
        let vote = log_store::read_vote(&self.wal).ok().flatten();
        (
            self.wal.last().max(applied),
            vote.map_or(0, |vote| vote.leader_id().term),
        )
    }

    /// Whether nothing was ever voted, logged or applied here.
    pub fn is_fresh(&self) -> bool {
        let has_applied = self.applied.read_with_meta(|state, applied_meta| {
            applied_meta.applied.is_some()
                || state.identity().is_some()
                || applied_meta.membership.nodes().next().is_some()
        });
        !has_applied && self.wal.vote().is_none() && self.wal.last().is_none()
    }

    /// Moves this node to the term in which a new branch of the log starts after an outage. That
    /// term is derived from the clock, so the next leader's log outranks that of any absent voter.
    pub async fn enter_branch_term(&self) {
        let term = self
            .applied
            .read(|state| state.timeline().lineage().branch_term(now_ms()));
        let last_log_id = self.disk_position().0.as_ref().map(raft_types::log_id);

        // openraft has no way to set the term, but adopts the term of a vote that it grants.
        let response = self
            .raft
            .vote(VoteRequest {
                vote: Vote::new(term, NOBODY),
                last_log_id,
            })
            .await;

        if response.is_ok_and(|response| response.vote_granted) {
            tracing::info!(
                term,
                "advanced to a Raft term derived from the clock, so that an absent voter cannot \
                 win an election with its older log"
            );
        }
    }

    pub async fn request_snapshot(&self) {
        if let Err(error) = self.raft.trigger().snapshot().await {
            tracing::debug!(%error, "raft has stopped");
        }
    }

    /// Asks for a purge. openraft goes no further than its snapshot, and waits for appends that use
    /// the entries.
    pub async fn purge_log(&self, upto: u64) {
        if let Err(error) = self.raft.trigger().purge_log(upto).await {
            tracing::debug!(%error, "raft has stopped");
        }
    }
}

/// Who leads, according to these metrics. This node counts as the leader only once it has applied
/// an entry of its own term: a restarted or deposed leader may claim the role for a moment while
/// its state is still behind.
pub fn leadership(metrics: &Metrics, is_suspended: bool) -> Leadership {
    match metrics.current_leader {
        Some(leader) if leader == metrics.id => {
            let has_applied_own_term = metrics
                .last_applied
                .is_some_and(|applied| applied.leader_id == *metrics.vote.leader_id());
            if metrics.state == ServerState::Leader && has_applied_own_term && !is_suspended {
                Leadership::This
            } else {
                Leadership::Unknown
            }
        }
        Some(id) => match metrics.membership_config.membership().get_node(&id) {
            Some(member) => Leadership::Other {
                id,
                member: member.clone(),
            },
            None => Leadership::Unknown,
        },
        None => Leadership::Unknown,
    }
}
