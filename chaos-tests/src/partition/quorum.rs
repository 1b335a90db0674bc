//! Which nodes must sign, and how soon: derived from the injected faults, never from what the nodes
//! report.

use crate::namespaces::network::Links;
use crate::oracle::Quorum;
use std::collections::BTreeSet;
use std::time::Duration;

/// A lease passes before a silent leader is suspected; then L1 gives a second.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// New connections, an election and a forwarded request.
const ROUND_TRIPS: u32 = 10;

/// TCP waits up to a second for each lost packet.
const LOSS: Duration = Duration::from_secs(4);

/// A process starts, rejoins and catches up; or a faulty leader notices and transfers leadership.
const RESTART: Duration = Duration::from_secs(3);

/// Nodes for which nobody can vouch wait for a gap, whose floor reaches 12 s ahead of the clock.
pub(super) const FLOOR: Duration = Duration::from_secs(33);

/// A floor reaches 12 s ahead of the clock, and to the end of that epoch.
pub(super) const MARGIN: Duration = Duration::from_secs(13);

/// An outage of this length is a gap in the log.
pub(super) const GAP: Duration = Duration::from_secs(12);

/// After a gap the leader waits for absent voters, and is elected again.
const BRANCH: Duration = Duration::from_secs(4);

pub(super) type Nodes = BTreeSet<u64>;

#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// The voters; two sets while the outcome of a change is unknown.
    pub voters: Vec<Nodes>,
    pub links: Links,
    pub healthy: Nodes,
    /// Those that have not signed since their start.
    pub starting: Nodes,
    /// Those that were in a quorum until now, and can vouch for others.
    pub witnesses: Nodes,
    /// Whether a node runs whose clock or disk misbehaves.
    pub has_sick_node: bool,
    /// Those whose clocks have jumped in this episode.
    pub jumped: Nodes,
    /// How long no quorum has had to sign.
    pub outage: Duration,
    /// `None` with whole keys.
    pub holders: Option<Holders>,
}

#[derive(Debug, Default)]
pub(super) struct Holders {
    pub with_shares: Nodes,
    /// How many of them must sign.
    pub needed: usize,
    /// Those whose keyholders have just been killed.
    pub killed: Nodes,
}

impl Conditions {
    pub fn quorum(&self) -> Option<Quorum> {
        let mut quorum = self.quorum_of_voters()?;
        let Some(holders) = &self.holders else {
            return Some(quorum);
        };

        let reaches_enough = |node: &u64, among: &Nodes| {
            let reached = among
                .iter()
                .filter(|holder| self.can_reach(*node, **holder));
            reached.count() >= holders.needed
        };
        let available = &holders.with_shares & &quorum.nodes.clone().into_iter().collect::<Nodes>();
        quorum.nodes.retain(|node| reaches_enough(node, &available));

        let settled = &(&available - &self.starting) - &holders.killed;
        if !quorum
            .nodes
            .iter()
            .any(|node| reaches_enough(node, &settled))
        {
            quorum.silence_max += RESTART;
        }
        (!quorum.nodes.is_empty()).then_some(quorum)
    }

    /// Those that would have to sign if they had whole keys.
    pub fn quorum_of_voters(&self) -> Option<Quorum> {
        let nodes = self.connected(&self.healthy)?;

        let delay = self
            .links
            .values()
            .map(|link| link.delay)
            .max()
            .unwrap_or_default();
        let mut silence_max = SILENCE_MAX + delay * 2 * ROUND_TRIPS;
        if self.links.values().any(|link| link.loss_percent > 0) {
            silence_max += LOSS;
        }

        let needs_starting = self.connected(&(&self.healthy - &self.starting)).is_none();
        if needs_starting || self.has_sick_node {
            silence_max += RESTART;
        }

        let has_witness = !nodes.is_disjoint(&(&self.witnesses - &self.starting));
        if needs_starting
            && !has_witness
            && !self.voters.iter().all(|voters| voters.is_subset(&nodes))
        {
            // A wrong clock or a full disk keeps a floor from being raised.
            if self.has_sick_node {
                return None;
            }
            silence_max += FLOOR;
        } else if self.outage + silence_max > GAP
            && self
                .connected(&(&(&self.healthy - &self.starting) - &self.jumped))
                .is_none()
        {
            silence_max += BRANCH + MARGIN;
        }

        // A node that is joining or leaving need not sign.
        let stays = |node: &u64| self.voters.iter().all(|voters| voters.contains(node));
        Some(Quorum {
            nodes: nodes.into_iter().filter(stays).collect(),
            silence_max,
        })
    }

    /// Those of these voters that reach a quorum of them, directly or through one other.
    fn connected(&self, nodes: &Nodes) -> Option<Nodes> {
        let mut connected = Nodes::new();
        for voters in &self.voters {
            let present = voters & nodes;
            let neighbours_of = |hub: &u64| {
                present
                    .iter()
                    .copied()
                    .filter(|node| self.can_talk(*hub, *node))
                    .collect::<Nodes>()
            };
            let served: Nodes = present
                .iter()
                .map(neighbours_of)
                .filter(|near| near.len() > voters.len() / 2)
                .flatten()
                .collect();
            if served.is_empty() {
                return None;
            }
            connected.extend(served);
        }

        Some(connected).filter(|connected| !connected.is_empty())
    }

    /// Directly or through one other.
    fn can_reach(&self, one: u64, other: u64) -> bool {
        self.healthy
            .iter()
            .any(|hub| self.can_talk(one, *hub) && self.can_talk(*hub, other))
    }

    fn can_talk(&self, one: u64, other: u64) -> bool {
        let directions = [(one, other), (other, one)]
            .map(|ends| self.links.get(&ends).copied().unwrap_or_default());
        directions.iter().all(|link| link.is_up())
            && directions.iter().any(|link| !link.is_port_closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespaces::network::Link;

    fn three() -> Conditions {
        Conditions {
            voters: vec![[1, 2, 3].into()],
            healthy: [1, 2, 3].into(),
            ..Conditions::default()
        }
    }

    #[test]
    fn whoever_reaches_a_quorum_through_one_member_must_sign() {
        let serving = |link: Link, ways: &[(u64, u64)]| {
            let links = ways.iter().map(|ends| (*ends, link)).collect();
            Conditions { links, ..three() }
                .quorum()
                .map(|quorum| quorum.nodes)
        };
        let (cut, closed) = (
            Link {
                is_cut: true,
                ..Link::default()
            },
            Link {
                is_port_closed: true,
                ..Link::default()
            },
        );

        assert_eq!(serving(cut, &[(1, 2)]), Some(vec![1, 2, 3]));
        assert_eq!(serving(cut, &[(1, 2), (3, 1)]), Some(vec![2, 3]));
        assert_eq!(serving(cut, &[(1, 2), (2, 3), (3, 1)]), None);
        assert_eq!(
            serving(closed, &[(1, 2), (2, 3), (3, 1)]),
            Some(vec![1, 2, 3])
        );
    }

    #[test]
    fn with_shares_a_node_must_sign_only_if_it_reaches_enough_holders() {
        let serving = |with_shares: Nodes, cuts: &[(u64, u64)]| {
            let cut = Link {
                is_cut: true,
                ..Link::default()
            };
            let conditions = Conditions {
                voters: vec![[1, 2, 3, 4].into()],
                healthy: [1, 2, 3, 4].into(),
                links: cuts.iter().map(|ends| (*ends, cut)).collect(),
                holders: Some(Holders {
                    with_shares,
                    needed: 3,
                    ..Holders::default()
                }),
                ..Conditions::default()
            };
            conditions.quorum().map(|quorum| quorum.nodes)
        };
        let chain = [(1, 3), (1, 4), (2, 4)];
        let without_first = [(1, 2), (1, 3), (1, 4)];

        assert_eq!(serving([1, 2, 3].into(), &[]), Some(vec![1, 2, 3, 4]));
        assert_eq!(serving([1, 2, 3].into(), &chain), Some(vec![1, 2, 3]));
        assert_eq!(
            serving([2, 3, 4].into(), &without_first),
            Some(vec![2, 3, 4])
        );
        assert_eq!(serving([1, 2, 3].into(), &without_first), None);
    }

    #[test]
    fn an_open_change_needs_a_quorum_of_the_old_and_of_the_new_voters() {
        let voters = vec![[1, 2, 3].into(), [1, 2, 4].into()];
        assert!(
            Conditions {
                voters: voters.clone(),
                healthy: [1, 3].into(),
                ..three()
            }
            .quorum()
            .is_none()
        );
        assert!(
            Conditions {
                voters,
                healthy: [1, 3, 4].into(),
                ..three()
            }
            .quorum()
            .is_some()
        );
    }

    #[test]
    fn a_long_outage_is_free_for_a_quorum_that_ran_throughout() {
        let allowed = |starting: Nodes, jumped: Nodes| {
            Conditions {
                starting,
                jumped,
                outage: GAP,
                ..three()
            }
            .quorum()
            .unwrap()
            .silence_max
                - SILENCE_MAX
        };

        assert_eq!(allowed([1].into(), [].into()), Duration::ZERO);
        assert_eq!(allowed([1].into(), [2].into()), BRANCH + MARGIN);
    }

    #[test]
    fn only_a_quorum_for_which_nobody_can_vouch_may_wait_for_a_floor() {
        let allowed = |conditions: Conditions| {
            conditions
                .quorum()
                .map(|quorum| quorum.silence_max - SILENCE_MAX)
        };
        let two = || Conditions {
            healthy: [1, 2].into(),
            starting: [2].into(),
            ..three()
        };

        assert_eq!(
            allowed(Conditions {
                starting: [2].into(),
                ..three()
            }),
            Some(Duration::ZERO)
        );
        assert_eq!(
            allowed(Conditions {
                starting: [1, 2, 3].into(),
                ..three()
            }),
            Some(RESTART)
        );
        assert_eq!(
            allowed(Conditions {
                witnesses: [1].into(),
                ..two()
            }),
            Some(RESTART)
        );
        assert_eq!(allowed(two()), Some(RESTART + FLOOR));
    }
}
