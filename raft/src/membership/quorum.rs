//! Checks that the resulting voters have a live quorum, before every step that changes who votes.

use super::view::list;
use super::{MembershipChanger, MembershipError, MembershipRefusal};
use crate::types::{Member, NodeStatus};
use consigner_safety::quorum::majority;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for a voter's status. Generous, because a late voter counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that `voters` have a quorum without those in `down`, which maps each id to a reason.
pub(super) fn check_quorum(
    voters: &BTreeSet<u64>,
    down: &BTreeMap<u64, String>,
) -> Result<(), MembershipRefusal> {
    let down_voters: Vec<String> = down
        .iter()
        .filter(|(node, _)| voters.contains(node))
        .map(|(node, reason)| format!("node {node} is down ({reason})"))
        .collect();

    let needed = majority(voters.len());
    if voters.len() - down_voters.len() >= needed {
        return Ok(());
    }

    Err(MembershipRefusal::QuorumLost {
        voters: list(voters),
        needed,
        down: down_voters.join(", "),
    })
}

/// The warning for an even number of voters.
pub(super) fn even_voters_warning(voters: usize) -> Option<String> {
    voters.is_multiple_of(2).then(|| {
        let tolerated = voters - majority(voters);
        let fewer = voters - 1;
        format!(
            "use an odd number of voters: {voters} voters tolerate no more failures than {fewer} \
             ({tolerated}), but every signature waits for a disk write on one more node"
        )
    })
}

impl MembershipChanger {
    /// Refuses a step if too few of the resulting voters answer.
    pub(super) async fn check_live_quorum(
        &self,
        voters: &BTreeSet<u64>,
        members: &BTreeMap<u64, Member>,
    ) -> Result<(), MembershipError> {
        let checks = voters
            .iter()
            .filter_map(|node| Some((*node, members.get(node)?)));
        let checks = checks
            .map(|(node, member)| async move { (node, self.check_voter(node, member).await) });
        let answers = futures::future::join_all(checks).await;

        let down = answers
            .into_iter()
            .filter_map(|(node, answer)| Some((node, answer.err()?)))
            .collect();
        Ok(check_quorum(voters, &down)?)
    }

    /// Checks that a voter answers and can acknowledge entries. It cannot while it waits to rejoin
    /// or while its disk is full.
    async fn check_voter(&self, node: u64, member: &Member) -> Result<(), String> {
        match self.fetch_status(node, member).await?.agrees_to_nothing {
            None => Ok(()),
            Some(reason) => Err(reason),
        }
    }

    /// A member's status, or why there is none.
    pub(super) async fn fetch_status(
        &self,
        node: u64,
        member: &Member,
    ) -> Result<NodeStatus, String> {
        self.reporter
            .status_within(node, member, STATUS_TIMEOUT)
            .await
    }
}
