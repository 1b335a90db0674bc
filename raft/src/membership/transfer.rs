//! Leader transfer as a membership change.

use super::{MembershipChanger, MembershipError, MembershipRefusal};
use crate::election::transfer::TransferError;
use crate::membership::view::MembersView;
use consigner_base::error::one_line;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long the leadership may take to move.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leader that is being removed waits before it asks the successors again.
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);

impl MembershipChanger {
    /// Returns the new leader.
    pub(super) async fn transfer_as_leader(&self, to: Option<u64>) -> Result<u64, MembershipError> {
        let view = MembersView::of(&self.consensus);
        if let Some(to) = to {
            view.member(to)?;
            if view.is_learner(to) {
                return Err(MembershipRefusal::NotVoter { node: to }.into());
            }
            if to == self.consensus.node_id {
                self.liveness
                    .elections
                    .is_operator_choice
                    .store(true, Ordering::Relaxed);
                return Ok(to);
            }
        }

        if view.voters.len() < 2 {
            return Err(MembershipRefusal::LastVoter {
                node: self.consensus.node_id,
            }
            .into());
        }

        self.check_live_quorum(&view.voters, &view.nodes).await?;
        self.handover
            .transfer_leadership(true, to, HAND_OVER_TIMEOUT)
            .await
            .map_err(|error| MembershipError::HandOver(one_line(&error)))
    }

    /// A leader that is being removed transfers leadership; the change continues at its successor.
    pub(super) async fn step_down<T>(&self) -> Result<T, MembershipError> {
        let node = self.consensus.node_id;

        // A voter that has just been added may not lead until it has opened its keys. It does not announce
        // that, so it is asked again after a pause.
        let deadline = Instant::now() + HAND_OVER_TIMEOUT;
        let result = loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            match self.handover.hand_over(None, time_left).await {
                Err(TransferError::Refused) if Instant::now() + 2 * REFUSAL_PAUSE < deadline => {
                    tokio::time::sleep(REFUSAL_PAUSE).await;
                }
                result => break result,
            }
        };
        result.map_err(|error| MembershipError::HandOver(one_line(&error)))?;
        Err(MembershipError::NotLeader { node })
    }
}
