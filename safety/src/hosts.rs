//! What an operator's command may do to the hosts: stop a node, install one, or form a cluster.
//!
//! A host that does not answer is never taken for stopped or empty.

use crate::quorum::majority;
use crate::threshold::agreement::WITNESSES;
use std::collections::BTreeSet;

/// What the members can do at present, by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capacity {
    pub voters: BTreeSet<u64>,
    /// The members that are known to serve.
    pub ready: BTreeSet<u64>,
    /// One entry for all threshold keys that have the same holders.
    pub splits: BTreeSet<Split>,
    /// For each sidecar or balancer that is known to run, the members that it reaches.
    pub paths: BTreeSet<BTreeSet<u64>>,
}

/// The holders of a threshold key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Split {
    /// The members that are known to sign with a share of one dealing.
    pub holders: BTreeSet<u64>,
    pub needed: usize,
}

/// Why some key would stop signing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortfall {
    #[error("a quorum takes {needed} of the voters, and {left} would be ready")]
    Voters { left: usize, needed: usize },
    #[error("a key takes {needed} of its holders, and {left} would sign")]
    Holders { left: usize, needed: usize },
    #[error("a sidecar or balancer reaches node {node}, and none that would be left")]
    Paths { node: u64 },
}

impl Capacity {
    /// Whether the other members sign with every key while these are stopped.
    pub fn may_stop(&self, stopping: &[u64]) -> Result<(), Shortfall> {
        let stays = |id: &&u64| !stopping.contains(id);

        let left = self.voters.intersection(&self.ready).filter(stays).count();
        let needed = majority(self.voters.len());
        if left < needed {
            return Err(Shortfall::Voters { left, needed });
        }

        for split in &self.splits {
            let left = split.holders.iter().filter(stays).count();
            let needed = split.needed;
            if left < needed {
                return Err(Shortfall::Holders { left, needed });
            }
        }
        self.keeps_paths(stopping)
    }

    /// Whether each client that reaches a serving member now still reaches one while these are stopped.
    pub fn keeps_paths(&self, stopping: &[u64]) -> Result<(), Shortfall> {
        for reached in &self.paths {
            let serving = reached & &self.ready;
            if let Some(&node) = serving.first()
                && serving.iter().all(|id| stopping.contains(id))
            {
                return Err(Shortfall::Paths { node });
            }
        }
        Ok(())
    }

    /// What remains once a member has left for good, if that still signs with every key.
    pub fn without(&self, leaving: u64) -> Result<Self, Shortfall> {
        let mut rest = self.clone();
        rest.voters.remove(&leaving);
        rest.ready.remove(&leaving);
        let splits = rest.splits.into_iter().map(|mut split| {
            split.holders.remove(&leaving);
            split
        });
        rest.splits = splits.collect();

        rest.may_stop(&[])?;
        self.keeps_paths(&[leaving])?;
        Ok(rest)
    }

    /// What remains of one node's report once two `witnesses` must agree on each part of it. With threshold
    /// keys any one host may lie, and its word must not let another host stop.
    ///
    /// Each witness is the report of a different host, which may be the same node's.
    #[must_use]
    pub fn confirmed_by(&self, witnesses: &[Self]) -> Self {
        let is_confirmed = |agrees: &dyn Fn(&Self) -> bool| {
            witnesses.iter().filter(|witness| agrees(witness)).count() >= WITNESSES
        };
        let has_true_voters = is_confirmed(&|witness| witness.voters == self.voters);
        let mut ready = self.ready.clone();
        ready.retain(|id| has_true_voters && is_confirmed(&|witness| witness.ready.contains(id)));

        // A node could hide that there are holders, or understate how many a key takes.
        let reported = || {
            witnesses
                .iter()
                .chain([self])
                .flat_map(|report| &report.splits)
        };
        let signs = |id: &u64| {
            is_confirmed(&|witness| {
                witness
                    .splits
                    .iter()
                    .any(|split| split.holders.contains(id))
            })
        };
        let split = reported()
            .map(|split| split.needed)
            .max()
            .map(|needed| Split {
                holders: reported()
                    .flat_map(|split| &split.holders)
                    .copied()
                    .filter(signs)
                    .collect(),
                needed,
            });
        Self {
            voters: self.voters.clone(),
            ready,
            splits: split.into_iter().collect(),
            paths: self.paths.clone(),
        }
    }

    /// Whether all voters serve, and yet are too few to spare one.
    pub fn is_too_small(&self) -> bool {
        self.voters.len() == majority(self.voters.len()) && self.voters.is_subset(&self.ready)
    }
}

/// What is installed on a node's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occupant {
    /// The host has not answered.
    Unknown,
    Nobody,
    /// A node's data without its configuration.
    Remains,
    /// A node of this cluster.
    Node(u64),
    /// A node of another cluster, or one that cannot be identified.
    ForeignNode,
}

/// What to do on the host of a node that is not a member yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    Install,
    /// The former node must stop first, and its files be moved away.
    SetAside,
    Refuse,
}

/// Decides whether node `id` may be installed on a host with this `occupant`. `dismissed` are the nodes that
/// the operator wants to be replaced or removed.
pub fn place(id: u64, occupant: Occupant, dismissed: &BTreeSet<u64>) -> Placement {
    match occupant {
        Occupant::Nobody => Placement::Install,
        Occupant::Node(other) if other == id => Placement::Install,
        Occupant::Node(other) if dismissed.contains(&other) => Placement::SetAside,
        // An interrupted run leaves data without a configuration, because it moves the configuration first.
        Occupant::Remains => Placement::SetAside,
        Occupant::Node(_) | Occupant::ForeignNode | Occupant::Unknown => Placement::Refuse,
    }
}

/// How far a directory has come in forming its cluster. Each stage is recorded before it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Formation {
    /// The directory is a copy, or comes from an earlier release, so it may have had a cluster.
    Unknown,
    /// The directory was just written, which counts as the request to form a cluster.
    New,
    Installing,
    /// All nodes were installed, and the cluster may exist.
    Forming,
    Formed,
}

/// The host of one of a cluster's first members, while no node reports a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founder {
    Empty,
    /// The host's node runs, and says that it is in no cluster.
    Waiting,
    /// The expected node is installed, but has not said that it is in no cluster.
    Silent,
    /// The host does not answer, or has another node or leftover data.
    Doubtful,
}

impl Founder {
    pub fn of(id: u64, occupant: Occupant, says_no_cluster: bool) -> Self {
        match occupant {
            Occupant::Nobody => Self::Empty,
            Occupant::Node(own) if own == id && says_no_cluster => Self::Waiting,
            Occupant::Node(own) if own == id => Self::Silent,
            Occupant::Node(_) | Occupant::Remains | Occupant::ForeignNode | Occupant::Unknown => {
                Self::Doubtful
            }
        }
    }
}

/// Whether a cluster may be formed on these hosts. That must happen only once, because a second cluster would
/// lack the slashing history of the first. `is_requested` is the operator's assurance that there never was a
/// cluster; it counts only if nothing contradicts it.
pub fn may_form(formation: Formation, is_requested: bool, founders: &[Founder]) -> bool {
    let has = |founder| founders.contains(&founder);
    if has(Founder::Doubtful) {
        return false;
    }

    match formation {
        // Whoever has installed nodes by other means may have formed them too.
        Formation::New => !has(Founder::Silent) && (is_requested || !has(Founder::Waiting)),
        Formation::Unknown => !has(Founder::Silent) && is_requested,
        Formation::Installing => true,
        Formation::Forming => !has(Founder::Empty),
        Formation::Formed => false,
    }
}

/// The revision of the directory that a machine was last given, compared with this copy's revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GivenRevision {
    /// The machine records no revision, and has no node of another cluster.
    Unrecorded,
    Latest,
    /// The machine has an earlier revision of this copy, or belongs to another cluster.
    Superseded,
    /// The machine has a revision of this cluster that this copy lacks, so another copy has made it.
    Unknown,
}

/// Why a copy of the directory must not reach the machines: it could bring back a revoked certificate, or
/// take away a master key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outdated {
    ByRevision,
    ByFile,
}

impl GivenRevision {
    /// Why the machine shows this copy of the directory to be outdated, if it does.
    ///
    /// `has_newer_file` says that the machine has a revocation list or a master key that this copy lacks. That
    /// proves nothing if this copy has a later revision than the machine, because it may have dropped the key.
    pub const fn outdates_copy(self, has_newer_file: bool) -> Option<Outdated> {
        match self {
            Self::Unknown => Some(Outdated::ByRevision),
            Self::Unrecorded | Self::Latest if has_newer_file => Some(Outdated::ByFile),
            Self::Unrecorded | Self::Latest | Self::Superseded => None,
        }
    }
}

/// Whether a run that has locked `reached` of the members' hosts can be sure that no other run is active. That
/// takes a majority, because any two majorities share a host.
pub fn excludes_other_runs(reached: usize, members: usize) -> bool {
    reached >= majority(members)
}

/// Whether the host has the files of an earlier node that was set aside. They must be moved out of the way
/// before another node is set aside.
///
/// A node's configuration is moved first, and its data last. So if there is old data but no configuration, a
/// move was interrupted and must be finished. If there is a configuration too, the old data is an earlier
/// node's: a node was installed since, or the operator went back.
pub const fn has_earlier_node_aside(has_configuration: bool, has_old_data: bool) -> bool {
    has_configuration && has_old_data
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report of a cluster of four voters, whose keys take three holders.
    fn report(ready: &[u64]) -> Capacity {
        let ready: BTreeSet<_> = ready.iter().copied().collect();
        Capacity {
            voters: [1, 2, 3, 4].into(),
            splits: [Split {
                holders: ready.clone(),
                needed: 3,
            }]
            .into(),
            ready,
            paths: BTreeSet::new(),
        }
    }

    #[test]
    fn two_witnesses_confirm_a_report() {
        let all = report(&[1, 2, 3, 4]);
        assert_eq!(
            all.confirmed_by(&[all.clone(), all.clone(), Capacity::default()]),
            all
        );
        assert_eq!(
            all.confirmed_by(std::slice::from_ref(&all)).ready,
            [].into()
        );
    }

    #[test]
    fn no_lie_of_one_node_lets_another_stop() {
        let truth = report(&[1, 2, 4]);
        let all = report(&[1, 2, 3, 4]);
        let few_needed = Split {
            holders: all.ready.clone(),
            needed: 1,
        };
        for lie in [
            all.clone(),
            Capacity {
                voters: [1].into(),
                ..all.clone()
            },
            Capacity {
                voters: [1, 2, 4].into(),
                splits: [].into(),
                ..truth.clone()
            },
            Capacity {
                splits: [few_needed].into(),
                ..all.clone()
            },
        ] {
            let confirmed = lie.confirmed_by(&[lie.clone(), truth.clone(), truth.clone()]);
            assert!(confirmed.may_stop(&[2]).is_err(), "{lie:?}");
        }
    }

    #[test]
    fn a_ready_node_is_no_holder_on_one_nodes_word() {
        let all = report(&[1, 2, 3, 4]);
        let truth = Capacity {
            splits: report(&[1, 2, 4]).splits,
            ..all.clone()
        };
        for lie in [
            all.clone(),
            Capacity {
                splits: [].into(),
                ..all
            },
        ] {
            let confirmed = lie.confirmed_by(&[lie.clone(), truth.clone(), truth.clone()]);
            assert_eq!(confirmed, truth);
        }
    }

    #[test]
    fn only_a_newer_copy_outdates_this_one() {
        let verdicts =
            |given: GivenRevision| [false, true].map(|is_newer| given.outdates_copy(is_newer));
        assert_eq!(
            verdicts(GivenRevision::Unknown),
            [Some(Outdated::ByRevision); 2]
        );
        assert_eq!(
            verdicts(GivenRevision::Latest),
            [None, Some(Outdated::ByFile)]
        );
        assert_eq!(
            verdicts(GivenRevision::Unrecorded),
            [None, Some(Outdated::ByFile)]
        );
        assert_eq!(verdicts(GivenRevision::Superseded), [None; 2]);
    }

    #[test]
    fn half_of_the_hosts_exclude_no_run() {
        assert!(
            !excludes_other_runs(2, 4) && excludes_other_runs(3, 4) && excludes_other_runs(2, 3)
        );
    }

    #[test]
    fn an_interrupted_move_is_finished_in_place() {
        assert!(has_earlier_node_aside(true, true));
        assert!(!has_earlier_node_aside(false, true) && !has_earlier_node_aside(true, false));
    }

    #[test]
    fn a_node_stops_only_if_quorum_and_holders_remain() {
        let mut five = Capacity {
            voters: (1..=5).collect(),
            ready: (2..=6).collect(),
            ..Capacity::default()
        };
        assert_eq!(five.may_stop(&[2]), Ok(()));
        assert_eq!(
            five.may_stop(&[2, 3]),
            Err(Shortfall::Voters { left: 2, needed: 3 })
        );

        five.splits.insert(Split {
            holders: (2..=5).collect(),
            needed: 4,
        });
        let too_few = Shortfall::Holders { left: 3, needed: 4 };
        assert_eq!(five.may_stop(&[1]), Ok(()));
        assert_eq!(five.may_stop(&[2]), Err(too_few));
        assert_eq!(five.without(2), Err(too_few));
        assert!(Capacity::default().may_stop(&[]).is_err());
    }

    #[test]
    fn a_cluster_is_too_small_only_if_all_its_few_voters_serve() {
        for (voters, ready, expected) in [(1, 1, true), (2, 2, true), (2, 1, false), (3, 3, false)]
        {
            let capacity = Capacity {
                voters: (1..=voters).collect(),
                ready: (1..=ready).collect(),
                ..Capacity::default()
            };
            assert_eq!(capacity.is_too_small(), expected, "{capacity:?}");
        }
    }

    #[test]
    fn a_new_node_displaces_only_one_that_was_dismissed() {
        let dismissed = BTreeSet::from([1]);
        for (occupant, expected) in [
            (Occupant::Nobody, Placement::Install),
            (Occupant::Node(4), Placement::Install),
            (Occupant::Node(1), Placement::SetAside),
            (Occupant::Remains, Placement::SetAside),
            (Occupant::Node(2), Placement::Refuse),
            (Occupant::ForeignNode, Placement::Refuse),
            (Occupant::Unknown, Placement::Refuse),
        ] {
            assert_eq!(place(4, occupant, &dismissed), expected, "{occupant:?}");
        }
    }

    #[test]
    fn a_founder_waits_only_if_its_own_node_says_so() {
        use Founder::{Doubtful, Empty, Silent, Waiting};

        for (occupant, if_silent, if_it_says_so) in [
            (Occupant::Nobody, Empty, Empty),
            (Occupant::Node(1), Silent, Waiting),
            (Occupant::Node(2), Doubtful, Doubtful),
            (Occupant::Remains, Doubtful, Doubtful),
            (Occupant::ForeignNode, Doubtful, Doubtful),
            (Occupant::Unknown, Doubtful, Doubtful),
        ] {
            let founders = [false, true].map(|is_waiting| Founder::of(1, occupant, is_waiting));
            assert_eq!(founders, [if_silent, if_it_says_so], "{occupant:?}");
        }
    }

    #[test]
    fn empty_hosts_are_no_reason_to_form() {
        use Founder::{Doubtful, Empty, Silent, Waiting};

        for (formation, founder, unasked, requested) in [
            (Formation::New, Empty, true, true),
            (Formation::New, Waiting, false, true),
            (Formation::New, Silent, false, false),
            (Formation::Unknown, Empty, false, true),
            (Formation::Unknown, Silent, false, false),
            (Formation::Installing, Doubtful, false, false),
            (Formation::Forming, Waiting, false, false),
            (Formation::Formed, Empty, false, false),
        ] {
            let verdicts = [false, true]
                .map(|is_requested| may_form(formation, is_requested, &[Empty, founder]));
            assert_eq!(verdicts, [unasked, requested], "{formation:?}, {founder:?}");
        }
    }

    #[test]
    fn a_client_keeps_its_last_node() {
        let five = |reached: &[u64], ready: &[u64]| Capacity {
            voters: (1..=5).collect(),
            ready: ready.iter().copied().collect(),
            splits: [].into(),
            paths: [(1..=5).collect(), reached.iter().copied().collect()].into(),
        };
        let all = [1, 2, 3, 4, 5];
        let without_2 = [1, 3, 4, 5];
        let last = Err(Shortfall::Paths { node: 1 });

        assert_eq!(five(&[1], &all).may_stop(&[1]), last);
        assert_eq!(five(&[1], &all).without(1).map(drop), last);
        assert_eq!(five(&[1, 2], &all).may_stop(&[1, 2]), last);
        assert_eq!(five(&[1, 2], &without_2).may_stop(&[1]), last);
        assert_eq!(
            five(&[1, 2], &all)
                .without(2)
                .map(|rest| rest.may_stop(&[1])),
            Ok(last)
        );

        assert_eq!(five(&[1], &all).may_stop(&[2, 3]), Ok(()));
        assert_eq!(five(&[1, 2], &all).may_stop(&[1]), Ok(()));
        // A client that is cut off already has nothing to lose.
        assert_eq!(five(&[2], &without_2).may_stop(&[2]), Ok(()));
    }
}
