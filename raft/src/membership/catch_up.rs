//! Waits until a learner has applied what a quorum has just confirmed.

use super::{MembershipChanger, MembershipError};
use crate::types::Leadership;
use consigner_status::Member;
use std::time::Duration;
use tokio::time::Instant;

/// One check may pass by luck on a busy cluster; two in a row mean that the learner has caught up.
const CONSECUTIVE_CHECKS: u32 = 2;

/// Pause between two checks: longer than an append takes to be answered, and longer than the burst
/// of requests in a slot.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a learner may take to have applied what was committed when a check began.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause between two calls of one check.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How far a learner had caught up when it was last asked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CatchUpProgress {
    pub applied: u64,
    pub committed: u64,
    pub why: String,
}

impl CatchUpProgress {
    /// `outcome` tells the operator what happened to the node afterwards.
    pub fn into_error(self, node: u64, catch_up: Duration, outcome: String) -> MembershipError {
        let Self {
            applied,
            committed,
            why,
        } = self;
        MembershipError::NotLevel {
            node,
            seconds: catch_up.as_secs(),
            applied,
            committed,
            why,
            then: outcome,
        }
    }
}

impl MembershipChanger {
    /// Waits up to `catch_up` for the learner to catch up; on timeout, returns its progress.
    ///
    /// # Errors
    /// This node no longer leads: the change continues at the next leader.
    pub(super) async fn await_caught_up(
        &self,
        node: u64,
        member: &Member,
        catch_up: Duration,
    ) -> Result<Result<(), CatchUpProgress>, MembershipError> {
        let deadline = Instant::now() + catch_up;
        let mut progress = CatchUpProgress::default();
        let mut consecutive_passes = 0;

        loop {
            let started = Instant::now();
            if self.has_caught_up(node, member, &mut progress).await {
                consecutive_passes += 1;
            } else {
                consecutive_passes = 0;
            }
            if consecutive_passes == CONSECUTIVE_CHECKS {
                return Ok(Ok(()));
            }

            // Use Raft's own view, so that a leader that briefly loses contact with its quorum does
            // not abort the change.
            if self.liveness.leadership_in_raft(&self.consensus) != Leadership::This {
                return Err(MembershipError::NotLeader {
                    node: self.consensus.node_id,
                });
            }
            if Instant::now() >= deadline {
                return Ok(Err(progress));
            }

            tokio::time::sleep_until((started + CHECK_INTERVAL).min(deadline)).await;
        }
    }

    /// Checks once whether the learner has applied the current commit index, and updates
    /// `progress`.
    async fn has_caught_up(
        &self,
        node: u64,
        member: &Member,
        progress: &mut CatchUpProgress,
    ) -> bool {
        match self.barriers.confirm_commit_index_shared().await {
            Ok(committed) => progress.committed = committed.unwrap_or(0),
            Err(failure) => {
                progress.why = format!(" ({failure})");
                return false;
            }
        }

        let deadline = Instant::now() + CHECK_TIMEOUT;
        loop {
            match self.fetch_status(node, member).await {
                Ok(status) => {
                    progress.applied = status.applied_index.unwrap_or(0);
                    progress.why.clear();
                }
                Err(why) => progress.why = format!(" ({why})"),
            }

            if progress.why.is_empty() && progress.applied >= progress.committed {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
