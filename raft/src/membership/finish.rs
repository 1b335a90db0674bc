//! Finishes what an earlier leader left undone: joint memberships, ids of removed nodes, new
//! addresses of members.

use super::{MembershipChanger, MembershipError};
use crate::membership::view::MembersView;
use consigner_base::time::Ticker;
use consigner_status::Member;
use openraft::ChangeMembers;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the leader checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl MembershipChanger {
    /// Completes an interrupted change of voters, if there is one.
    pub(super) async fn finish_joint_change(&self) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        if !view.joint {
            return Ok(());
        }

        tracing::info!(voters = ?view.voters, "finishing an interrupted membership change");
        self.commit_membership(ChangeMembers::ReplaceAllVoters(view.voters))
            .await
    }

    /// Retires the ids of former members. The leader that removed them may have died before
    /// retiring them, or its proposal may have been rejected.
    async fn retire_removed_nodes(&self) {
        let view = MembersView::of(&self.consensus);
        if view.joint {
            return;
        }

        let removed: Vec<u64> = self.consensus.read(|state| {
            let needs_retiring = |node: &u64| {
                !view.nodes.contains_key(node)
                    && state
                        .node_record(*node)
                        .is_none_or(|record| !record.retired)
            };
            state
                .positions()
                .keys()
                .copied()
                .filter(needs_retiring)
                .collect()
        });

        for node in removed {
            if let Some(warning) = self.retire_id(node).await {
                tracing::warn!(warning, "the id of a removed node is not retired yet");
            }
        }
    }

    /// As leader, commits the new addresses of members that have moved.
    pub(super) async fn commit_moves(&self) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        let is_sole_voter = view.voters.iter().eq([&self.consensus.node_id]);
        let own_name = &self.local.member.name;

        let mut moved: BTreeMap<u64, Member> = BTreeMap::new();
        for (node, known) in &view.nodes {
            let is_renamed =
                is_sole_voter && *node == self.consensus.node_id && known.name != *own_name;
            if let Some(current) = self.peers.links.moved.current(*node, known) {
                moved.insert(*node, current);
            } else if is_renamed {
                let renamed = Member {
                    name: own_name.clone(),
                    ..known.clone()
                };
                moved.insert(*node, renamed);
            }
        }

        if moved.is_empty() {
            return Ok(());
        }
        self.commit_membership(ChangeMembers::SetNodes(moved)).await
    }
}

/// Finishes interrupted changes whenever no other change is running on this node.
pub(crate) async fn finish_joint_changes(changer: MembershipChanger) {
    let mut tick = Ticker::new(CHECK_INTERVAL);
    let mut leader_changes = changer.liveness.elections.watch_leader();

    loop {
        // Wake at once when a member's address changes: in a rolling move, the operator may stop
        // the next member as soon as this one is ready.
        tokio::select! {
            () = tick.tick() => {}
            () = changer.peers.links.moved.changed.notified() => {}
            Ok(()) = leader_changes.changed() => {}
        }

        let Ok(_guard) = changer.proposals.membership_change.try_lock() else {
            continue;
        };
        if changer.check_leads().is_err() {
            continue;
        }

        match changer.finish_joint_change().await {
            Ok(()) => changer.retire_removed_nodes().await,
            Err(error) => {
                tracing::warn!(%error, "an interrupted membership change could not be finished")
            }
        }
        if let Err(error) = changer.commit_moves().await {
            tracing::warn!(%error, "a member's new address is not committed yet");
        }
    }
}
