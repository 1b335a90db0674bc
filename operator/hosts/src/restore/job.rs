//! What a restore is to do: the directory, and the flags of this run.

use crate::options::Orders;
use consigner_base::output::shell_path;
use consigner_directory::goal::{Goal, Node};
use consigner_directory::restore_record::{Record, Stage, Told};
use consigner_raft::restore::Source;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::ClusterId;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

pub struct Job {
    /// In a trial, the host of a node is its folder.
    pub goal: Goal,
    pub orders: Orders,
    pub cluster: ClusterId,
    pub is_trial: bool,
    pub has_shares: bool,
    /// The machines on which the old directories had nodes.
    pub former_hosts: Vec<String>,
    /// It includes what this run is told.
    pub record: Record,
    pub told_before: Told,
    pub backup: Option<Backup>,
    /// The newest records of each interchange file, for the holders of shares.
    pub histories: Vec<Interchange>,
    /// Never remembered, because a host can be switched on again.
    pub switched_off: BTreeSet<String>,
    /// Whether the operator has ordered the restore of a cluster that runs. It is not remembered either.
    pub replaces_running: bool,
    pub allow_future: bool,
    pub resume_flags: Vec<OsString>,
    pub goes_back: bool,
}

pub struct Backup {
    pub file: PathBuf,
    pub passphrase_file: PathBuf,
    pub checksum: String,
    pub source: Source,
}

impl Job {
    /// Whether the restore has yet to give the holders their shares.
    pub(super) fn is_yet_to_repair(&self) -> bool {
        self.has_shares && self.goal.is_restore_unfinished && self.record.stage < Stage::Complete
    }

    /// The given backup, if the first node was restored without it.
    pub(super) fn unused_backup(&self) -> Option<&Backup> {
        let used = self.record.backup.as_ref()?;
        self.backup.as_ref().filter(|it| it.checksum != *used)
    }

    pub(super) fn first(&self) -> &Node {
        &self.goal.nodes[0]
    }

    pub(super) fn node_on(&self, host: &str) -> Option<u64> {
        let mut ids = self.goal.nodes.iter().map(|it| it.id);
        ids.find(|id| self.goal.host_of(*id) == host)
    }

    /// The clusters whose nodes no finished restore has stopped.
    pub(super) fn unstopped(&self) -> BTreeSet<ClusterId> {
        self.former_clusters()
            .chain(self.record.told.former_clusters.clone())
            .collect()
    }

    /// All clusters whose place this one takes.
    pub(super) fn replaced(&self) -> BTreeSet<ClusterId> {
        let earlier = self.record.earlier.iter().map(|it| it.cluster);
        earlier.chain(self.unstopped()).collect()
    }

    /// The last cluster that is known to have signed.
    pub(super) fn lost(&self) -> Option<ClusterId> {
        let mut former = self.former_clusters();
        let has_signed = |id: &ClusterId| {
            self.record
                .earlier
                .iter()
                .any(|it| it.cluster == *id && it.stage >= Stage::Resumed)
        };
        former.find(has_signed).or(self.former_clusters().last())
    }

    /// This cluster, and those of the other attempts to restore that one.
    pub(super) fn attempts(&self) -> BTreeSet<ClusterId> {
        let earlier = self
            .former_clusters()
            .take_while(|it| Some(*it) != self.lost());
        earlier.chain([self.cluster]).collect()
    }

    /// Whether no later cluster is known to have signed in this one's place.
    pub(super) fn is_current(&self, cluster: ClusterId) -> bool {
        self.lost() == Some(cluster)
            || self.attempts().contains(&cluster)
            || self.record.told.former_clusters.contains(&cluster)
    }

    fn former_clusters(&self) -> impl Iterator<Item = ClusterId> {
        self.goal.former_clusters.iter().flat_map(|it| it.parse())
    }

    pub(super) fn reads_disk_of(&self, host: &str) -> bool {
        !self.record.told.ignored_disks.contains(host) && !self.switched_off.contains(host)
    }

    /// The ignored disks of which a restored first node has nothing.
    pub(super) fn unused_ignored_disks(&self) -> BTreeSet<String> {
        let mut added = &self.record.told.ignored_disks - &self.record.used_disks;
        added.retain(|it| self.node_on(it).is_none());
        &added | &self.told_before.ignored_disks
    }

    pub fn how_to_start_again(&self) -> String {
        let dir = shell_path(&self.goal.dir);
        format!("To start again, run `consigner init restore --dir {dir} --to NEW`")
    }
}
