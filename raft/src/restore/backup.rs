//! The summary inside a backup, and reading a backup with every check that it allows.

use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::{Epoch, Root, Slot, State, codec};
use consigner_storage::{LogPosition, backup};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MISMATCH: &str = "the backup does not match its own summary";

/// The summary written into a backup, and checked against its content on reading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// The cluster.
    pub identity: ClusterIdentity,
    /// Last applied entry; everything before it is in the backup.
    pub position: Option<LogPosition>,
    /// [`State::digest`] over the records.
    pub digest: Root,
    /// The cluster's rules version.
    pub rules_version: u32,
    /// The members at that entry.
    pub members: BTreeMap<u64, BackupMember>,
    /// The node that made it.
    pub node: u64,
    /// When the backup was taken, in milliseconds since the Unix epoch by that node's clock.
    /// Informational only; no decision depends on it.
    pub taken_at_ms: u64,
    /// Version of the binary.
    pub version: String,
    /// How many records.
    pub records: u64,
    /// Validators with a key.
    pub keys: u64,
    /// The highest watermarks of all validators.
    pub maxima: Maxima,
}

/// A member as it advertised itself. A separate type, so that `Member` can grow without changing
/// old backups.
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
    /// The maxima over all validators of a state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        state.histories().fold(Self::default(), |maxima, history| {
            let signed = history.block.is_some() || history.attestation.is_some();
            Self {
                validators: maxima.validators + u64::from(signed),
                slot: maxima.slot.max(history.block.map(|block| block.slot)),
                source: maxima
                    .source
                    .max(history.attestation.map(|vote| vote.max_source_epoch)),
                target: maxima
                    .target
                    .max(history.attestation.map(|vote| vote.max_target_epoch)),
            }
        })
    }
}

/// Reads the content of a backup and checks it against its summary.
pub fn read_backup(content: &[u8]) -> Result<(BackupSummary, State), Error> {
    let content = backup::decode(content)?;
    let summary: BackupSummary = codec::decode(&content.meta)
        .context("the backup's summary cannot be read by this version")?;
    if content.records.len() as u64 != summary.records {
        bail!(
            "{MISMATCH}: {} records instead of {}",
            content.records.len(),
            summary.records
        );
    }

    let state = State::from_records(content.records)
        .context("a record in the backup cannot be read by this version")?;
    if state.digest() != summary.digest {
        bail!(
            "{MISMATCH}: its records have digest {}, not {}",
            state.digest(),
            summary.digest
        );
    }
    if state.identity() != Some(&summary.identity) {
        bail!("{MISMATCH}: its records belong to another cluster");
    }
    if Maxima::of(&state) != summary.maxima {
        bail!("{MISMATCH}: its highest slots and epochs differ");
    }

    Ok((summary, state))
}
