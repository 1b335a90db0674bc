//! The record of a restore: what the operator has specified, and what the restore has found out.
//!
//! A restore may take several attempts, and none may forget a deleted key or an old member. So the record
//! is kept in the directory, and `consigner init restore` copies it to the next one.

mod migrate;

use crate::batch;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Result};
use consigner_rules::PublicKey;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::OldMember;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub const RECORD_FILE: &str = "restore.json";
/// The marker file that exists once the first node may have started. The script of 0.4.0 kept its flags in it.
pub const STARTED: &str = "restored-with";
pub const FINISHED: &str = "restore-finished";
/// The file beside the first node's configuration that tells `cluster restore` about the earlier clusters.
/// It is not a flag, because a host with an earlier release would refuse an unknown flag.
pub const PREDECESSORS_FILE: &str = "predecessors.json";

/// Room for 100,000 deleted keys in each of several restores.
const RECORD_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    #[serde(rename = "told")]
    pub flags: RememberedFlags,
    pub stage: Stage,
    /// The checksum of the backup from which the first node was restored.
    pub backup: Option<String>,
    /// The hosts whose disks were read to restore the first node.
    pub used_disks: BTreeSet<String>,
    /// The deleted keys that the operator named only after the first node was restored. Backups of the
    /// restored cluster may still have them.
    pub deleted_later: BTreeSet<PublicKey>,
    /// With threshold keys: the keys of the plan that the operator has confirmed for the first node. Any member
    /// can add a key to the new log, so the repair deals only these. `None` if 0.5.0 restored that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_keys: Option<BTreeSet<PublicKey>>,
    /// With threshold keys: whether the restore or the operator has resumed the cluster. The log cannot tell,
    /// because any member can write a resume.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub operator_has_resumed: bool,
    /// Every member of an earlier cluster that a directory or a source has named.
    pub members: BTreeSet<OldMember>,
    /// The directories before this one, the latest first.
    pub earlier: Vec<Earlier>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    #[default]
    Begun,
    Resumed,
    /// All nodes are dealt with. Only the clients' machines may still need an update.
    Complete,
}

/// The flags that stay in force for every further attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RememberedFlags {
    /// The keys that stay out of the new cluster, because the operator or a source says that they were deleted.
    pub deleted: BTreeSet<PublicKey>,
    /// Those of them that the operator has named. A source is one host's word, so only these go to the holders.
    pub deleted_by_operator: BTreeSet<PublicKey>,
    pub policy: Option<PathBuf>,
    pub interchanges: BTreeSet<PathBuf>,
    pub archive: bool,
    pub ignored_disks: BTreeSet<String>,
    pub former_clusters: BTreeSet<ClusterId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Earlier {
    pub cluster: ClusterId,
    pub dir: PathBuf,
    /// The nodes that were seen to leave that cluster.
    pub left: BTreeSet<u64>,
    /// The stage in that directory's own record, if its cluster was restored too.
    pub stage: Stage,
    pub backup: Option<String>,
    pub deleted: BTreeSet<PublicKey>,
}

impl RememberedFlags {
    pub fn add_deleted_by_operator(&mut self, keys: &[PublicKey]) {
        self.deleted.extend(keys);
        self.deleted_by_operator.extend(keys);
    }
}

impl Record {
    pub fn read(dir: &Path) -> Result<Self> {
        let file = dir.join(RECORD_FILE);
        if file.try_exists()? {
            let read = || -> Result<Self> {
                Ok(serde_json::from_str(&consigner_base::text::read(
                    &file,
                    RECORD_BYTES_MAX,
                )?)?)
            };
            return read().with_context(|| {
                format!(
                    "{} cannot be read. Take it from another copy, or delete it and name the deleted keys again",
                    file.display()
                )
            });
        }

        let mut record = Self::default();
        if dir.join(STARTED).try_exists()? {
            record.flags = migrate::flags_of_script(&batch::read(&dir.join(STARTED))?);
        }
        Ok(record)
    }

    /// The record for a directory that takes the place of `dir`.
    pub fn for_successor(
        dir: &Path,
        cluster: ClusterId,
        members: Vec<OldMember>,
        left: BTreeSet<u64>,
    ) -> Result<Self> {
        let mut record = Self::read(dir)?;
        let is_complete = record.is_complete(dir);
        let mut earlier = Earlier {
            cluster,
            dir: dir.canonicalize()?,
            left,
            stage: std::mem::take(&mut record.stage),
            backup: record.backup.take(),
            deleted: BTreeSet::new(),
        };
        record.used_disks.clear();
        record.planned_keys = None;
        record.operator_has_resumed = false;
        let deleted_later = std::mem::take(&mut record.deleted_later);
        if is_complete {
            // The state of a completely restored cluster shows what has become of the keys that its restore
            // left out. So carry over only the deletions that were named later.
            let remembered = std::mem::take(&mut record.flags);
            record.flags.deleted = &remembered.deleted & &deleted_later;
            record.flags.deleted_by_operator = &remembered.deleted_by_operator & &deleted_later;
            earlier.deleted = remembered.deleted;
            record.flags.former_clusters = remembered.former_clusters;
        }
        record.earlier.insert(0, earlier);
        record.members.extend(members);
        Ok(record)
    }

    /// Whether the script of 0.4.0 restored the first node. Meaningful only once that node has started. The
    /// script set the floor at once, and recorded no backup.
    pub const fn was_restored_by_script(&self) -> bool {
        self.backup.is_none()
    }

    /// Whether the restore into `dir` has dealt with all nodes, old and new.
    pub fn is_complete(&self, dir: &Path) -> bool {
        self.stage == Stage::Complete || dir.join(FINISHED).exists()
    }

    /// Notes deleted keys in the directory's record.
    pub fn add_deleted(dir: &Path, keys: &[PublicKey]) -> Result<()> {
        Self::update(dir, |record| {
            let is_complete = record.is_complete(dir);
            for key in keys {
                // A repeated attempt names the same keys again. The first node has never had those, so they
                // do not count as deleted later.
                let is_new = !record.flags.deleted.contains(key);
                if is_complete || (is_new && dir.join(STARTED).exists()) {
                    record.deleted_later.insert(*key);
                }
            }
            record.flags.add_deleted_by_operator(keys);
        })
    }

    /// Notes that the operator has resumed the cluster, if `dir` has a restore under way.
    pub fn note_resume(dir: &Path) -> Result<()> {
        let is_under_way = dir.join(STARTED).exists() && !dir.join(FINISHED).exists();
        if !is_under_way {
            return Ok(());
        }
        Self::update(dir, |record| record.operator_has_resumed = true)
    }

    /// Changes the directory's record, and writes it if it differs.
    pub fn update(dir: &Path, change: impl FnOnce(&mut Self)) -> Result<()> {
        let before = Self::read(dir)?;
        let mut record = before.clone();
        change(&mut record);
        if record == before {
            return Ok(());
        }
        write_file(&dir.join(RECORD_FILE), &record.to_json()?)
    }

    pub fn to_json(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// The keys that the operator has named as deleted since the cluster `source` was lost.
    pub fn deleted_since(&self, source: ClusterId) -> BTreeSet<PublicKey> {
        let later = self
            .earlier
            .iter()
            .take_while(|earlier| earlier.cluster != source);
        later
            .flat_map(|earlier| &earlier.deleted)
            .chain(&self.flags.deleted)
            .copied()
            .collect()
    }
}

pub fn write_file(file: &Path, text: &str) -> Result<()> {
    durable::replace(file, text.as_bytes(), PUBLIC)
        .with_context(|| batch::write_error_context(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_keys_stay_out_of_every_restore_from_older_sources() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let [lost, restored] = [1, 2].map(|byte| ClusterId([byte; 16]));
        let key = PublicKey([7; 48]);
        let next = || Record::for_successor(dir, restored, Vec::new(), [].into()).unwrap();

        let flags = format!("'--policy' '/it'\\''s' '--deleted' '{key},{key}' --ignore-disk a b\n");
        write_file(&dir.join(STARTED), &flags).unwrap();
        assert_eq!(next().deleted_since(restored), [key].into());
        assert_eq!(next().flags.policy, Some("/it's".into()));
        assert_eq!(
            next().flags.ignored_disks.into_iter().collect::<Vec<_>>(),
            ["a", "b"]
        );

        let later = PublicKey([8; 48]);
        Record::add_deleted(dir, &[key, later]).unwrap();
        write_file(&dir.join(FINISHED), "").unwrap();
        assert_eq!(next().deleted_since(lost), [key, later].into());
        assert_eq!(next().deleted_since(restored), [later].into());
        assert_eq!(next().flags.deleted_by_operator, [later].into());

        Record::add_deleted(dir, &[key]).unwrap();
        assert_eq!(next().deleted_since(restored), [key, later].into());
    }
}
