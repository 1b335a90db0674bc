//! Removes a member.

use super::{MembershipChanger, MembershipError, MembershipRefusal};
use crate::membership::view::MembersView;
use consigner_rules::command::proposal;
use openraft::ChangeMembers;
use std::collections::BTreeSet;

impl MembershipChanger {
    /// Returns a warning if the id could not be retired.
    pub(super) async fn remove_as_leader(
        &self,
        node: u64,
    ) -> Result<Option<String>, MembershipError> {
        let view = MembersView::of(&self.consensus);
        view.member(node)?;

        if view.is_learner(node) {
            self.commit_membership(ChangeMembers::RemoveNodes(BTreeSet::from([node])))
                .await?;
            return Ok(self.retire_id(node).await);
        }

        let remaining_voters: BTreeSet<u64> = view
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != node)
            .collect();
        if remaining_voters.is_empty() {
            return Err(MembershipRefusal::LastVoter { node }.into());
        }

        self.check_live_quorum(&remaining_voters, &view.nodes)
            .await?;
        if node == self.consensus.node_id {
            return self.step_down().await;
        }

        self.commit_membership(ChangeMembers::RemoveVoters(BTreeSet::from([node])))
            .await?;
        Ok(self.retire_id(node).await)
    }

    /// Retires the id of a node that has already been removed. Returns a warning if that fails.
    pub(super) async fn retire_id(&self, node: u64) -> Option<String> {
        let error = self.propose_one(proposal::retire_node(node)).await.err()?;
        Some(format!(
            "node {node} was removed, but its id could not be retired; never use it again: {error}"
        ))
    }
}
