//! Checks that the resulting voters have a live quorum, before every step that changes who votes.

use super::view::list;
use super::{MembershipChanger, MembershipError, MembershipRefusal};
use crate::types::Unavailable;
use consigner_safety::quorum::majority;
use consigner_status::{Member, NodeStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for a voter's status. Generous, because a late voter counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a voter may take to get in contact with the leader, as after an election.
const CONTACT_WAIT: Duration = Duration::from_secs(3);
const CONTACT_POLL: Duration = Duration::from_millis(50);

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
        let exception = if voters > 2 {
            "unless you split the keys next (`consigner init update --threshold`), "
        } else {
            ""
        };
        format!(
            "{exception}use an odd number of voters: {voters} voters tolerate no more failures than \
             {fewer} ({tolerated}), but every signature waits for a disk write on one more node"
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

    /// Checks that a voter keeps up, and answers an append that this leader sends from now on. Its
    /// status alone may be as old as its lease.
    async fn check_voter(&self, node: u64, member: &Member) -> Result<(), String> {
        let last_answer = || self.peers.links.clocks.peer_reports().remove(&node);
        let answer_before = last_answer();
        let deadline = Instant::now() + CONTACT_WAIT;

        loop {
            let status = self.fetch_status(node, member).await;
            let status = status.map_err(|error| error.reason)?;
            if let Some(reason) = status.agrees_to_nothing {
                return Err(reason);
            }

            // Each answer brings a new report. Without an earlier one to compare, the status
            // decides.
            let has_answered = answer_before.is_none() || last_answer() != answer_before;
            let is_silent = node != self.consensus.node_id && !has_answered;
            let reason = is_silent.then_some("it acknowledges no entries");
            let Some(reason) = status.why_not_running().or(reason) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(reason.to_owned());
            }
            tokio::time::sleep(CONTACT_POLL).await;
        }
    }

    /// A member's status, or why there is none.
    pub(super) async fn fetch_status(
        &self,
        node: u64,
        member: &Member,
    ) -> Result<NodeStatus, Unavailable> {
        self.reporter
            .status_within(node, member, STATUS_TIMEOUT)
            .await
    }
}
