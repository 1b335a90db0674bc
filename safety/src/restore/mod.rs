//! What a restore may conclude from the remains of a cluster, and when it may be taken back.

pub mod sources;

use crate::primitives::ClusterId;
use crate::quorum::majority;
use crate::timeline::LONG_GAP_MS;
use std::collections::BTreeSet;

/// Whether the disks of these nodes hold every deletion that the members have committed. `age_ms`
/// is that of the newest disk: after a long outage, a key may have moved without a deletion.
pub fn knows_all_deletions(members: &BTreeSet<u64>, disks: &BTreeSet<u64>, age_ms: u64) -> bool {
    has_majority(members, disks) && age_ms < LONG_GAP_MS
}

pub fn has_majority(members: &BTreeSet<u64>, nodes: &BTreeSet<u64>) -> bool {
    members.intersection(nodes).count() >= majority(members.len())
}

/// Whether a key that one source holds would be lost, because the restored state lacks it.
///
/// Along one log, a key leaves only by a deletion. So if no source has counted more deletions than
/// this one, the restored state comes from another branch of the log, as on disks that were rolled
/// back and have elected a leader since.
pub const fn loses_key(is_restored: bool, deletions: u64, deletions_of_any_source: u64) -> bool {
    !is_restored && deletions >= deletions_of_any_source
}

/// Whether the `running` nodes may form a quorum and sign. A restore then needs a special flag to stop them. A
/// running node that is not among the known `members` counts as a possible quorum, because it shows that the
/// list is outdated.
pub fn may_have_quorum(members: &BTreeSet<u64>, running: &BTreeSet<u64>) -> bool {
    has_majority(members, running) || !running.is_subset(members)
}

/// What a machine shows of the clusters that have used it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traces {
    /// The cluster named in the configuration of the machine's node.
    pub installed: Option<ClusterId>,
    pub is_running: bool,
    /// The cluster that the latest leftover files of a node belong to. Those are a disk without a
    /// configuration, or files that were moved away.
    pub remains: Option<ClusterId>,
    /// The clusters whose restores have stopped a node on this machine.
    pub successors: Vec<ClusterId>,
}

/// What a restore does about a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clearance {
    /// The machine has a node of the new cluster.
    Restored,
    /// The machine's node is to be stopped for good, and its files moved away.
    SetAside,
    /// No old node is found, although one may run there unseen, as in a container.
    NotFound,
    /// A cluster that this restore does not know may have the same keys.
    Rival(ClusterId),
}

impl Traces {
    /// Decides what the restore does about this machine. `replaced` are the clusters whose place the `new` one takes.
    pub fn clearance(self, new: ClusterId, replaced: &BTreeSet<ClusterId>) -> Clearance {
        if self.installed == Some(new) {
            return Clearance::Restored;
        }

        let running = self.installed.filter(|_| self.is_running);
        let is_unknown = |id: &ClusterId| *id != new && !replaced.contains(id);
        if let Some(rival) = self.successors.into_iter().chain(running).find(is_unknown) {
            return Clearance::Rival(rival);
        }

        match self.installed.or(self.remains) {
            Some(old) if replaced.contains(&old) => Clearance::SetAside,
            Some(_) | None => Clearance::NotFound,
        }
    }
}

/// Whether a cluster may be restored under the id `new`. Each id may be used only once, because the fence that
/// stops a replaced cluster cannot tell two clusters with the same id apart.
pub fn may_restore(
    new: ClusterId,
    was_resumed: bool,
    mut ids_in_use: impl Iterator<Item = ClusterId>,
) -> bool {
    !was_resumed && ids_in_use.all(|cluster| cluster != new)
}

/// Whether a restore may resume although it could not stop an old node.
///
/// Nobody can tell whether the fence will reach that node. So the new cluster must hold its keys in case
/// the old one still runs, and the old one must hold its keys in case it returns.
pub const fn may_resume_beside_lost_node(old_is_protected: bool, new_is_protected: bool) -> bool {
    old_is_protected && new_is_protected
}

/// What shows that a node of an old cluster will not run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    None,
    /// A source says that it has left, or another host than its own has its files.
    OfAnyHost,
    /// The operator's directory has seen it leave, or its own host has its files.
    FirstHand,
}

impl Proof {
    /// With threshold keys any one host may lie, so it can speak only for its own node.
    pub fn is_enough(self, has_shares: bool) -> bool {
        self == Self::FirstHand || (self == Self::OfAnyHost && !has_shares)
    }
}

/// Whether a resume in the new log shows that the operator has accepted the risk of a lost node. With threshold keys
/// any member may have written it, so it counts only if it `is_wanted` according to the operator's directory.
pub const fn is_resume_accepted(is_resumed: bool, awaits_shares: bool, is_wanted: bool) -> bool {
    is_resumed && (is_wanted || !awaits_shares)
}

/// A machine on which a restore has put a node, or would have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NewHost {
    /// The machine has no node of the new cluster, or one that still waits for the resume.
    NeverSigned,
    /// The machine does not answer, or its disk cannot be read.
    Unknown,
    Resumed,
}

/// Whether this host allows the restore to be taken back. A host that was resumed does not, because the old
/// cluster knows nothing of what the new one has signed or deleted.
pub fn may_go_back(host: NewHost, is_switched_off: bool) -> bool {
    match host {
        NewHost::NeverSigned => true,
        NewHost::Resumed => false,
        NewHost::Unknown => is_switched_off,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: ClusterId = ClusterId([1; 16]);
    const NEW: ClusterId = ClusterId([2; 16]);
    const OTHER: ClusterId = ClusterId([3; 16]);

    #[test]
    fn only_fresh_disks_of_most_members_know_all_deletions() {
        let members = [1, 2, 3].into();
        assert!(knows_all_deletions(&members, &[1, 3].into(), 0));
        assert!(!knows_all_deletions(&members, &[1, 4].into(), 0));
        assert!(!knows_all_deletions(&members, &members, LONG_GAP_MS));
    }

    #[test]
    fn with_shares_no_host_speaks_for_another_hosts_node() {
        let proofs = [Proof::None, Proof::OfAnyHost, Proof::FirstHand];
        assert_eq!(
            proofs.map(|proof| proof.is_enough(false)),
            [false, true, true]
        );
        assert_eq!(
            proofs.map(|proof| proof.is_enough(true)),
            [false, false, true]
        );
    }

    #[test]
    fn keys_that_await_shares_need_the_operators_own_resume() {
        assert!(is_resume_accepted(true, false, false));
        assert!(is_resume_accepted(true, true, true));
        assert!(!is_resume_accepted(true, true, false));
        assert!(!is_resume_accepted(false, false, true));
    }

    #[test]
    fn a_key_is_lost_unless_it_is_restored_or_was_deleted_later() {
        assert!(loses_key(false, 0, 0));
        assert!(loses_key(false, 1, 1));
        assert!(!loses_key(false, 1, 2));
        assert!(!loses_key(true, 0, 0));
    }

    #[test]
    fn only_a_minority_of_the_known_members_surely_has_no_quorum() {
        let members = [1, 2, 3].into();
        assert!(may_have_quorum(&members, &[1, 3].into()));
        assert!(may_have_quorum(&members, &[4].into()));
        assert!(may_have_quorum(&[].into(), &[1].into()));
        assert!(!may_have_quorum(&members, &[1].into()));
        assert!(!may_have_quorum(&[].into(), &[].into()));
    }

    #[test]
    fn only_a_replaced_cluster_is_set_aside_and_an_unknown_one_at_work_is_a_rival() {
        use Clearance::{NotFound, Restored, Rival, SetAside};

        for (installed, is_running, remains, successor, expected) in [
            (Some(NEW), true, Some(OLD), Some(NEW), Restored),
            (Some(OLD), true, None, None, SetAside),
            (None, false, Some(OLD), Some(NEW), SetAside),
            (None, false, Some(OLD), Some(OTHER), Rival(OTHER)),
            (Some(OTHER), true, Some(OLD), None, Rival(OTHER)),
            (Some(OTHER), false, Some(OLD), None, NotFound),
            (None, false, None, None, NotFound),
        ] {
            let traces = Traces {
                installed,
                is_running,
                remains,
                successors: successor.into_iter().collect::<Vec<_>>(),
            };
            let clearance = traces.clone().clearance(NEW, &[OLD].into());
            assert_eq!(clearance, expected, "{traces:?}");
        }
    }

    #[test]
    fn an_id_that_was_resumed_or_is_in_use_is_not_restored_again() {
        assert!(may_restore(NEW, false, [OLD].into_iter()));
        assert!(!may_restore(NEW, true, [OLD].into_iter()));
        assert!(!may_restore(NEW, false, [OLD, NEW].into_iter()));
    }

    #[test]
    fn the_operators_word_counts_only_for_a_host_that_tells_nothing() {
        for (host, expected) in [
            (NewHost::NeverSigned, [true, true]),
            (NewHost::Unknown, [false, true]),
            (NewHost::Resumed, [false, false]),
        ] {
            let verdicts = [false, true].map(|is_off| may_go_back(host, is_off));
            assert_eq!(verdicts, expected, "{host:?}");
        }
    }

    #[test]
    fn a_lost_node_delays_the_resume_unless_both_clusters_hold_their_keys() {
        assert!(may_resume_beside_lost_node(true, true));
        assert!(!may_resume_beside_lost_node(true, false));
        assert!(!may_resume_beside_lost_node(false, true));
    }
}
