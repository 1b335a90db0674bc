//! A backup that a node has just sent, and the part of it that another node must confirm.

use super::backup_newer::NewerBackup;
use bytes::Bytes;
use consigner_base::error::Result;
use consigner_client::cross_check::backup::Backup;
use consigner_raft::{BackupSummary, read_backup};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::{Policy, PublicKey, State};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct Fetched {
    pub content: Bytes,
    pub reading: Reading,
}

pub(super) enum Reading {
    Complete(BackupSummary, Box<State>),
    Newer(NewerBackup),
}

/// What a restore takes from a backup and cannot make up for with a floor.
#[derive(Clone, PartialEq)]
pub(super) struct Claim {
    identity: ClusterIdentity,
    policy: Option<Arc<Policy>>,
    keys: BTreeMap<PublicKey, KeyClaim>,
}

#[derive(Clone, Default, PartialEq)]
struct KeyClaim {
    is_held: bool,
    is_whole: bool,
    deletions: u64,
}

impl Backup for Fetched {
    /// `None` for a backup that is too new to be read.
    type Claim = Option<Claim>;

    fn read(content: Bytes) -> Result<Self> {
        let reading = if let Some(newer) = NewerBackup::detect(&content)? {
            Reading::Newer(newer)
        } else {
            let (summary, state) = read_backup(&content)?;
            Reading::Complete(summary, Box::new(state))
        };
        Ok(Self { content, reading })
    }

    fn claim(&self) -> Option<Claim> {
        let Reading::Complete(summary, state) = &self.reading else {
            return None;
        };
        let keys = state.validators().map(|(key, _)| {
            let claim = KeyClaim {
                is_held: state.holds(key),
                is_whole: state.holds_whole(key),
                deletions: state.deletions(key),
            };
            (*key, claim)
        });
        Some(Claim {
            identity: summary.identity.clone(),
            policy: state.policy().cloned(),
            keys: keys
                .filter(|(_, claim)| *claim != KeyClaim::default())
                .collect(),
        })
    }

    fn has_threshold_keys(&self) -> bool {
        matches!(&self.reading, Reading::Complete(_, state) if state.shared_key_count() > 0)
    }
}
