//! Moves leadership to the node that the operator prefers, or else to the one with the nearest
//! quorum, because every signature waits for the leader's quorum.

use crate::consensus::Consensus;
use crate::election::transfer::Handover;
use crate::liveness::Liveness;
use crate::proposals::Proposals;
use crate::status::StatusReporter;
use crate::types::Leadership;
use consigner_base::time::Ticker;
use consigner_safety::quorum::{distance, is_quorum};
use consigner_status::NodeStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a leader checks for a better one.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The number of consecutive checks in which the same node must be better: a machine that is busy
/// for a moment looks far away.
const CONSECUTIVE_CHECKS: u32 = 3;

/// Timeout for moving leadership.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How much nearer another node's quorum must be. A transfer costs a pause, and distances
/// fluctuate.
const GAIN_MIN: Duration = Duration::from_millis(10);

/// How suitable a node is as leader.
#[derive(Debug, Clone, Copy)]
struct Suitability {
    is_preferred: bool,
    /// The round trip to the node's nearest quorum; `None` while it has no healthy links to a
    /// quorum.
    distance: Option<Duration>,
}

impl Suitability {
    fn of(status: &NodeStatus, voters: &BTreeSet<u64>) -> Self {
        let round_trip = |node| {
            status
                .description
                .round_trips_us
                .get(&node)
                .copied()
                .map(Duration::from_micros)
        };

        let voter_sets = std::slice::from_ref(voters);
        let reached = status
            .description
            .round_trips_us
            .keys()
            .copied()
            .chain([status.id])
            .collect();
        let distance =
            is_quorum(voter_sets, &reached).then(|| distance(voter_sets, status.id, round_trip));

        Self {
            is_preferred: status.description.prefers_to_lead,
            distance,
        }
    }

    fn is_better_than(&self, other: &Self) -> bool {
        match (self.is_preferred, other.is_preferred) {
            (true, false) => true,
            (false, true) => false,
            // With equal preference, the quorum must be nearer by a quarter, and by at least
            // `GAIN_MIN`.
            _ => self.distance.is_some_and(|own_distance| {
                other.distance.is_none_or(|other_distance| {
                    own_distance + GAIN_MIN.max(other_distance / 4) < other_distance
                })
            }),
        }
    }
}

/// The voter that should lead instead, judging by the status that each reports.
fn better_leader(me: u64, statuses: &BTreeMap<u64, NodeStatus>) -> Option<u64> {
    let own_status = statuses.get(&me)?;
    let voters = &own_status.voters.iter().copied().collect();
    let own_suitability = Suitability::of(own_status, voters);

    let others = voters
        .iter()
        .filter(|node| **node != me)
        .filter_map(|node| statuses.get(node));
    let eligible = others.filter(|status| status.may_lead());
    let better = eligible.map(|status| (Suitability::of(status, voters), status.id));
    let better = better.filter(|(suitability, _)| suitability.is_better_than(&own_suitability));

    better
        .min_by_key(|(suitability, node)| {
            (
                !suitability.is_preferred,
                suitability.distance.unwrap_or(Duration::MAX),
                *node,
            )
        })
        .map(|(_, node)| node)
}

/// The handles that [`place_leader`] needs.
#[derive(Clone)]
pub struct Placement {
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub liveness: Arc<Liveness>,
    pub reporter: StatusReporter,
    pub handover: Handover,
}

/// Moves leadership to a better node while this node leads. Runs until it is cancelled.
pub async fn place_leader(placement: Placement) {
    let mut tick = Ticker::new(CHECK_INTERVAL);
    // The best candidate, and the number of consecutive checks that it has won.
    let mut candidate: Option<u64> = None;
    let mut consecutive_wins: u32 = 0;

    loop {
        tick.tick().await;
        if placement.liveness.leadership(&placement.consensus) != Leadership::This
            || placement
                .liveness
                .elections
                .is_operator_choice
                .load(Ordering::Relaxed)
        {
            (candidate, consecutive_wins) = (None, 0);
            continue;
        }

        let statuses = placement.reporter.cluster_status().await;
        let statuses: BTreeMap<u64, NodeStatus> = statuses
            .into_iter()
            .filter_map(|(id, status)| Some((id, status.ok()?)))
            .filter(|(id, _)| !placement.reporter.readiness.has_clock_drifted(*id))
            .collect();
        let better = better_leader(placement.consensus.node_id, &statuses);

        if better != candidate {
            (candidate, consecutive_wins) = (better, 0);
        }
        consecutive_wins += 1;
        let Some(node) = candidate else { continue };
        if consecutive_wins < CONSECUTIVE_CHECKS {
            continue;
        }

        // A membership change finishes on the leader that started it.
        let Ok(_guard) = placement.proposals.membership_change.try_lock() else {
            continue;
        };

        tracing::info!(node, "moving leadership to a preferred or nearer member");
        if let Err(error) = placement
            .handover
            .hand_over(Some(node), TRANSFER_TIMEOUT)
            .await
        {
            tracing::info!(node, %error, "leadership could not be moved");
        }
        (candidate, consecutive_wins) = (None, 0);
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use consigner_status::{Description, Member, Role};

    fn said(id: u64, trips_ms: &[(u64, u64)], prefers_to_lead: bool) -> (u64, NodeStatus) {
        let round_trips_us = trips_ms
            .iter()
            .map(|(node, trip)| (*node, trip * 1_000))
            .collect();
        let status = NodeStatus {
            id,
            member: Member::default(),
            role: Role::Follower,
            term: 1,
            leader: None,
            last_log_index: None,
            commit_index: None,
            applied_index: None,
            snapshot_index: None,
            digest: String::new(),
            keys: 0,
            ready: true,
            not_ready: None,
            version: String::new(),
            voters: vec![1, 2, 3],
            rules: 1,
            rules_max: 1,
            boot_counter: 1,
            learners: Vec::new(),
            outbox_rows: 0,
            agrees_to_nothing: None,
            activity: None,
            description: Description {
                round_trips_us,
                prefers_to_lead,
                ..Description::default()
            },
        };
        (id, status)
    }

    #[test]
    fn the_nearest_quorum_leads_unless_an_operator_prefers_another() {
        // Nodes 1 and 2 are neighbours; node 3 is on another continent.
        let mut all = BTreeMap::from([
            said(1, &[(2, 5), (3, 90)], false),
            said(2, &[(1, 5), (3, 80)], false),
            said(3, &[(1, 90), (2, 80)], false),
        ]);

        assert_eq!(better_leader(3, &all), Some(1));
        assert_eq!(better_leader(1, &all), None, "node 2 is as near");

        all.get_mut(&1).unwrap().ready = false;
        assert_eq!(better_leader(3, &all), Some(2));

        all.extend([said(3, &[(1, 90), (2, 80)], true)]);
        all.get_mut(&3).unwrap().description.not_ready = Some("no keyholder".to_owned());
        assert_eq!(
            better_leader(2, &all),
            None,
            "node 3 could not sign what is redirected to it"
        );

        all.extend([said(3, &[(1, 90), (2, 80)], true)]);
        assert_eq!(
            (better_leader(2, &all), better_leader(3, &all)),
            (Some(3), None)
        );

        all.extend([said(3, &[(1, 90)], true)]);
        assert_eq!(
            better_leader(2, &all),
            Some(3),
            "although node 2 may be down for it"
        );

        all.extend([
            said(1, &[(2, 5)], false),
            said(3, &[(1, 90), (2, 80)], false),
        ]);
        all.get_mut(&2).unwrap().ready = false;
        assert_eq!(
            better_leader(3, &all),
            Some(1),
            "it knows how far its nearest quorum is"
        );

        all.extend([said(1, &[], false)]);
        assert_eq!(
            better_leader(3, &all),
            None,
            "nobody knows how far node 1 is from a quorum"
        );
        assert_eq!(better_leader(1, &all), Some(3), "far is better than lossy");
    }
}
