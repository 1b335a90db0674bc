//! Which backups and old disks a restore takes its keys from, and whose deletions it heeds.
//!
//! A key that was deleted may sign elsewhere by now. So a restore that prefers an older source, or leaves
//! one unread, can bring such a key back beside its new signer.

use super::Clearance;
use crate::threshold::threshold;

/// How recently the cluster of a source has run. The greatest is the one to restore.
///
/// `is_current` is compared first, and `newest_ms` only breaks a tie. The time alone would mislead, because the
/// nodes of a replaced cluster may have come back and written later entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recency {
    /// Whether no later cluster is known to have signed in the place of the source's cluster.
    pub is_current: bool,
    pub newest_ms: u64,
}

/// Returns the source with the greatest [`Recency`], and so in effect picks the cluster to restore. The caller
/// merges all sources of that cluster, and takes only the deletions from the sources of other clusters.
///
/// If the chosen cluster came from a restore itself, its state already includes the sources of that restore.
pub fn choose<T>(sources: impl Iterator<Item = T>, recency: impl Fn(&T) -> Recency) -> Option<T> {
    sources.max_by_key(recency)
}

/// Whether a restore may go on with this backup.
///
/// A backup of another cluster than the chosen one may have deletions that the chosen one lacks, and the
/// reverse. Such a backup is known to be the older of the two only if an earlier restore has used it.
pub const fn may_use_backup(is_of_chosen_cluster: bool, was_restored_from: bool) -> bool {
    is_of_chosen_cluster || was_restored_from
}

/// Which sources' deletions still keep a key out of the new cluster, once the first node is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeededDeletions {
    /// Whether to heed the deletions in the sources of the cluster that [`choose`] picks now.
    pub of_chosen_sources: bool,
    /// Whether to heed the deletions in sources found since the first node was restored.
    pub of_late_sources: bool,
}

impl HeededDeletions {
    /// A deletion counts until the key has started. A whole key starts with the resume, and a threshold
    /// key with the repair. After that, only the operator knows whether it was imported again.
    pub const fn new(is_resumed: bool, awaits_repair: bool) -> Self {
        Self {
            of_chosen_sources: !is_resumed,
            of_late_sources: awaits_repair,
        }
    }
}

/// Whether the holders on the hosts whose disks are `ignored` may start without their records.
///
/// One member can spoil every log, and so force the operator to ignore all disks and to use an earlier backup. The
/// holders' records are then all that knows of the later deletions, so a threshold of holders must keep theirs.
pub const fn may_drop_holder_records(ignored: usize, holders: usize) -> bool {
    ignored + threshold(holders) <= holders
}

/// What is seen of a host that the operator says is switched off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sight {
    Silent,
    /// The host answers, but cannot be inspected, as when the login is refused.
    Unreadable,
    Seen {
        clearance: Clearance,
        has_old_disk: bool,
    },
}

impl Sight {
    /// Whether the restore would skip an old disk only because the operator says that its host is switched off.
    /// Such a disk may record deletions. `is_disk_ignored` says that the operator has also asked to ignore the
    /// disk.
    pub fn skips_disk(self, is_disk_ignored: bool) -> bool {
        let may_have_disk = match self {
            Self::Silent => false,
            Self::Unreadable => true,
            Self::Seen {
                clearance,
                has_old_disk,
            } => clearance == Clearance::SetAside && has_old_disk,
        };
        may_have_disk && !is_disk_ignored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_of_holders_keeps_its_records() {
        let most =
            |holders| (0..=holders).rfind(|ignored| may_drop_holder_records(*ignored, holders));
        assert_eq!([3, 4, 5, 6, 7].map(most), [1, 1, 1, 2, 2].map(Some));
    }

    #[test]
    fn a_replaced_cluster_is_the_last_choice() {
        let chosen = |sources: &[(bool, u64)]| {
            choose(sources.iter().copied(), |&(is_current, newest_ms)| {
                Recency {
                    is_current,
                    newest_ms,
                }
            })
        };
        assert_eq!(chosen(&[(true, 1), (false, 9), (true, 2)]), Some((true, 2)));
        assert_eq!(chosen(&[(false, 9), (false, 1)]), Some((false, 9)));
        assert_eq!(chosen(&[]), None);
    }

    #[test]
    fn another_clusters_backup_must_be_known() {
        assert!(may_use_backup(true, false) && may_use_backup(false, true));
        assert!(!may_use_backup(false, false));
    }

    #[test]
    fn deletions_count_until_a_key_starts() {
        let heeded = |is_resumed, awaits_repair| {
            let heeded = HeededDeletions::new(is_resumed, awaits_repair);
            [heeded.of_chosen_sources, heeded.of_late_sources]
        };
        assert_eq!(heeded(false, false), [true, false]);
        assert_eq!(heeded(true, true), [false, true]);
        assert_eq!(heeded(true, false), [false, false]);
    }

    #[test]
    fn only_the_operator_leaves_a_disk_unread() {
        let seen = |clearance, has_old_disk| Sight::Seen {
            clearance,
            has_old_disk,
        };
        for (sight, skips) in [
            (Sight::Silent, false),
            (Sight::Unreadable, true),
            (seen(Clearance::SetAside, true), true),
            (seen(Clearance::SetAside, false), false),
            (seen(Clearance::Restored, true), false),
        ] {
            assert_eq!(
                [false, true].map(|is_ignored| sight.skips_disk(is_ignored)),
                [skips, false],
                "{sight:?}"
            );
        }
    }
}
