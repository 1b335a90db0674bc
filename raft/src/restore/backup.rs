//! The summary inside a backup, and reading a backup with every check that it allows.

use consigner_rules::codec::{self, DecodeError};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::state::CorruptRecord;
use consigner_rules::{Epoch, Root, Slot, State};
use consigner_storage::LogPosition;
use consigner_storage::backup::{self, ContentError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a backup says about itself; written into it, and compared with it when it is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// The cluster.
    pub identity: ClusterIdentity,
    /// Last applied entry; everything before it is in the backup.
    pub position: Option<LogPosition>,
    /// [`State::digest`] over the records.
    pub digest: Root,
    /// The rules by which the cluster judged.
    pub rules_version: u32,
    /// The members at that entry.
    pub members: BTreeMap<u64, BackupMember>,
    /// The node that made it.
    pub node: u64,
    /// When, milliseconds since the Unix epoch by that node's clock: information, never part of a decision.
    pub taken_at_ms: u64,
    /// Version of the binary.
    pub version: String,
    /// How many records.
    pub records: u64,
    /// Validators with a key.
    pub keys: u64,
    /// The greatest marks of all validators.
    pub maxima: Maxima,
}

/// A member as it advertised itself; of its own, so that what a member is may grow without changing old backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMember {
    /// Name in its certificate.
    pub name: String,
    /// `host:port` between the nodes.
    pub peer_addr: String,
    /// `https://host:port`, or empty.
    pub api_url: String,
    /// Whether it voted.
    pub voter: bool,
}

/// The greatest slot and epochs that any validator has signed or imported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maxima {
    /// Validators with a history.
    pub validators: u64,
    /// Greatest block slot.
    pub slot: Option<Slot>,
    /// Greatest source epoch.
    pub source: Option<Epoch>,
    /// Greatest target epoch.
    pub target: Option<Epoch>,
}

impl Maxima {
    /// Of all validators of a state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        state.histories().fold(Self::default(), |maxima, history| {
            let signed = history.block.is_some() || history.attestation.is_some();
            Self {
                validators: maxima.validators + u64::from(signed),
                slot: maxima.slot.max(history.block.map(|block| block.slot)),
                source: maxima.source.max(history.attestation.map(|vote| vote.max_source_epoch)),
                target: maxima.target.max(history.attestation.map(|vote| vote.max_target_epoch)),
            }
        })
    }
}

/// Why the content of a backup is not used.
#[derive(Debug, thiserror::Error)]
pub enum ReadBackupError {
    /// Damaged, or another form.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The description cannot be decoded.
    #[error("the description in the backup cannot be read by this version")]
    Summary(#[from] DecodeError),
    /// A record cannot be decoded, or asks for a newer binary.
    #[error("a record in the backup cannot be read by this version")]
    Record(#[from] CorruptRecord),
    /// The parts do not belong together.
    #[error("the backup does not hold what it says about itself: {0}")]
    Mismatch(String),
}

/// Reads the content of a backup and compares it with what it says about itself.
///
/// # Errors
/// [`ReadBackupError`]; nothing of a refused backup is used.
pub fn read_backup(content: &[u8]) -> Result<(BackupSummary, State), ReadBackupError> {
    let content = backup::decode(content)?;
    let summary: BackupSummary = codec::decode(&content.meta)?;
    let mismatch = |what: String| Err(ReadBackupError::Mismatch(what));
    if content.records.len() as u64 != summary.records {
        return mismatch(format!("{} records instead of {}", content.records.len(), summary.records));
    }
    let state = State::from_records(content.records)?;
    if state.digest() != summary.digest {
        return mismatch(format!("its records have digest {}, not {}", state.digest(), summary.digest));
    }
    if state.identity() != Some(&summary.identity) {
        return mismatch("its records belong to another cluster".to_owned());
    }
    if Maxima::of(&state) != summary.maxima {
        return mismatch("its greatest slots and epochs are others".to_owned());
    }
    Ok((summary, state))
}
