//! The input of a restore: the directory, the record of earlier attempts, and the flags of this run.
//!
//! A restore may take several attempts, and the lost cluster may itself have been restored. So a job knows a
//! chain of former clusters, the latest first.

use crate::backup::Backup;
use consigner_directory::goal::{Goal, Node};
use consigner_directory::restore_record::{Record, RememberedFlags, Stage};
use consigner_hosts::options::Options;
use consigner_operator_cluster::resume::ResumeRequest;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::ClusterId;
use consigner_safety::restore::sources::may_drop_holder_records;
use std::collections::BTreeSet;

pub struct Job {
    /// What the directory wants on each machine. In a trial, the host of a node is its folder.
    pub goal: Goal,
    pub options: Options,
    pub cluster: ClusterId,
    /// Whether this is a trial cluster, whose nodes run in local folders.
    pub is_trial: bool,
    pub has_shares: bool,
    /// The machines on which the old directories had nodes.
    pub former_hosts: Vec<String>,
    /// The directory's record of the restore, with the flags of this run added.
    pub record: Record,
    /// The flags that the record had before this run.
    pub flags_before: RememberedFlags,
    pub backup: Option<Backup>,
    /// The newest records of each interchange file, for the holders of shares.
    pub histories: Vec<Interchange>,
    /// The hosts that the operator says are switched off. They are never remembered, because a host can be
    /// switched on again.
    pub switched_off: BTreeSet<String>,
    /// Whether the operator allows replacing a cluster that still runs. This is not remembered for later runs.
    pub replaces_running: bool,
    pub allow_future: bool,
    pub resume: ResumeRequest,
    pub goes_back: bool,
}

impl Job {
    /// Whether the restore has yet to give the holders their shares.
    pub(crate) fn is_yet_to_repair(&self) -> bool {
        self.has_shares && self.goal.is_restore_unfinished && self.record.stage < Stage::Complete
    }

    /// The given backup, if the first node was restored without it.
    pub(crate) fn unused_backup(&self) -> Option<&Backup> {
        let used = self.record.backup.as_ref()?;
        self.backup
            .as_ref()
            .filter(|backup| backup.checksum != *used)
    }

    pub fn first(&self) -> &Node {
        &self.goal.nodes[0]
    }

    pub(crate) fn node_on(&self, host: &str) -> Option<u64> {
        let mut ids = self.goal.nodes.iter().map(|node| node.id);
        ids.find(|id| self.goal.host_of(*id) == host)
    }

    /// The clusters whose nodes no finished restore has stopped.
    pub(crate) fn unstopped(&self) -> BTreeSet<ClusterId> {
        self.former_clusters()
            .chain(self.record.flags.former_clusters.clone())
            .collect()
    }

    /// All clusters whose place the new one takes.
    pub(crate) fn replaced(&self) -> BTreeSet<ClusterId> {
        let earlier = self.record.earlier.iter().map(|earlier| earlier.cluster);
        earlier.chain(self.unstopped()).collect()
    }

    /// The last cluster that is known to have signed.
    pub(crate) fn lost(&self) -> Option<ClusterId> {
        let mut former = self.former_clusters();
        let has_signed = |id: &ClusterId| {
            self.record
                .earlier
                .iter()
                .any(|earlier| earlier.cluster == *id && earlier.stage >= Stage::Resumed)
        };
        former.find(has_signed).or(self.former_clusters().last())
    }

    /// The new cluster, and the clusters of earlier attempts to restore the lost one.
    pub(crate) fn attempts(&self) -> BTreeSet<ClusterId> {
        let earlier = self
            .former_clusters()
            .take_while(|cluster| Some(*cluster) != self.lost());
        earlier.chain([self.cluster]).collect()
    }

    /// Whether no later cluster is known to have signed in the place of `cluster`.
    pub(crate) fn is_current(&self, cluster: ClusterId) -> bool {
        self.lost() == Some(cluster)
            || self.attempts().contains(&cluster)
            || self.record.flags.former_clusters.contains(&cluster)
    }

    fn former_clusters(&self) -> impl Iterator<Item = ClusterId> {
        self.goal.former_clusters.iter().flat_map(|id| id.parse())
    }

    pub(crate) fn reads_disk_of(&self, host: &str) -> bool {
        !self.record.flags.ignored_disks.contains(host) && !self.switched_off.contains(host)
    }

    /// Whether the keyholder on this host goes on with its record of what was signed and deleted.
    pub fn keeps_keyholder_file(&self, host: &str) -> bool {
        let ignored = self.record.flags.ignored_disks.len();
        let is_needed = self.has_shares && !may_drop_holder_records(ignored, self.goal.nodes.len());
        self.reads_disk_of(host) || (is_needed && !self.switched_off.contains(host))
    }

    /// The hosts whose disks can still be ignored once the first node is restored. Those from earlier runs
    /// stay. A host that this run adds counts only if the first node was not restored from its disk, and the
    /// new cluster has no node on it.
    pub(crate) fn unused_ignored_disks(&self) -> BTreeSet<String> {
        let mut added = &self.record.flags.ignored_disks - &self.record.used_disks;
        added.retain(|name| self.node_on(name).is_none());
        &added | &self.flags_before.ignored_disks
    }
}
