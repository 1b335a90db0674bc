//! `consigner archive export`: every block and attestation of an archive as an interchange file
//! (EIP-3076).
//!
//! The file is streamed in bounded memory, so a validator may be listed more than once. Where rows
//! are missing, the validator's highest slot and epochs are written in their place, at the end of
//! the file.

use super::local::{Tail, read_rows};
use super::source::{LocalArchive, Source, SourceArgs};
use crate::exit::{CommandResult, usage};
use crate::history::maxima::{Marks, Maxima};
use crate::history::{KeysArgs, Sink, floor_note};
use crate::records::printed_json;
use crate::{Exit, output};
use clap::Args;
use consigner_api::client::records::KeySelection;
use consigner_api::wire::File;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::format_ms;
use consigner_raft::restore;
use consigner_rules::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use consigner_rules::interchange::{
    Floors, Interchange, add_change, add_history, for_other_signers,
};
use consigner_rules::{Change, PublicKey, Root, State};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Records gathered before they are written: some 60 MB in memory.
const BUFFERED_RECORDS_MAX: usize = 250_000;

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// File to write; stdout without it
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    keys: KeysArgs,
    /// The chain's genesis validators root, if the segments no longer hold it
    #[arg(long, value_name = "ROOT")]
    genesis_validators_root: Option<Root>,
    /// Print JSON for scripts
    #[arg(long, requires = "to")]
    json: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive export --config /etc/consigner/consigner.yaml --to everything.json
  consigner archive export --url postgres://archive_reader@db.example/consigner --db-ca ca.pem \\
    --db-password-file reader.password --pubkey 0x93247f.. --to one.json
  consigner archive export --data-dir /mnt/node1/data --to everything.json

Needs no running cluster, and exports only what is archived. For a running cluster, `history export --complete` has the
newest records too. Never give a file to another signer while this cluster can still sign.
The disk of a stopped node has every validator's highest slot and epochs, even if the rows are gone. From the disk of a
running node, only rows can be read.
Exit codes: 0 the file covers everything that was signed until the time that is named, 1 failed, 2 usage, 3 done, but
something is missing (it is listed; the file has each validator's highest slot and epochs where the archive knows them).";

const NO_ROOT: &str = "the segments do not identify their chain: give --genesis-validators-root (for a running \
     chain: `curl BEACON-NODE/eth/v1/beacon/genesis`)";
const UNWRITABLE: &str = "the file cannot be written";

/// The validators to export; `None` for all.
type Selection = Option<BTreeSet<PublicKey>>;

struct Export {
    sink: Sink,
    only: Selection,
    root: Root,
    /// Records not yet written; `count` is their number.
    waiting: Interchange,
    count: usize,
    written: u64,
    known: Maxima,
    floors: Floors,
    /// Descriptions of the records that the file lacks.
    missing: Vec<String>,
    /// Notes on how recent the records are.
    notes: Vec<String>,
}

pub(super) async fn main(args: &ExportArgs) -> CommandResult {
    let source = args.source.find()?;
    let only = match args.keys.selection().map_err(usage)? {
        KeySelection::All => None,
        KeySelection::These(keys) => Some(keys.into_iter().collect()),
    };

    let mut export = match source {
        #[cfg(feature = "postgres")]
        Source::Database(config) => export_database(args, &config, only).await?,
        Source::Local(archive) => export_local(args, &archive, only)?,
    };
    export.write()?;

    let Export {
        sink,
        known,
        written: records,
        missing,
        notes,
        ..
    } = export;
    sink.finish().context(UNWRITABLE)?;

    notes
        .iter()
        .chain(&missing)
        .for_each(|text| output::complain(text));

    let complete = missing.is_empty();
    if let Some(file) = &args.to {
        let validators = known.len();
        let report = json!({"file": file, "validators": validators, "records": records, "complete": complete,
            "missing": missing, "notes": notes});
        if !printed_json(args.json, &report) {
            output::line(&format!(
                "{}: {records} records of {validators} validators",
                file.display()
            ));
        }
    }

    Ok(if complete { Exit::Done } else { Exit::Partly })
}

impl Export {
    fn new(args: &ExportArgs, root: Root, only: Selection) -> Result<Self> {
        let waiting = Interchange::new(root);
        let empty: File = serde_json::from_str(&waiting.to_json())?;
        let sink = Sink::new(args.to.as_deref(), &empty.metadata).context(UNWRITABLE)?;
        let known = Maxima::default();

        Ok(Self {
            sink,
            only,
            root,
            waiting,
            count: 0,
            written: 0,
            known,
            floors: Floors::default(),
            missing: Vec::new(),
            notes: Vec::new(),
        })
    }

    fn wants(&self, key: &PublicKey) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(key))
    }

    fn change(&mut self, change: &Change) -> Result<()> {
        let mut validator = change.signed().map(|signed| signed.public_key);
        if let Change::HistoryMerged(HistoryImport { public_key, .. })
        | Change::KeyAdded(public_key) = change
        {
            validator = Some(*public_key);
        }

        if validator.is_some_and(|key| !self.wants(&key)) {
            return Ok(());
        }

        self.known.add_change(change);
        self.floors.add(change);
        self.count += add_change(&mut self.waiting, change);

        if self.count > BUFFERED_RECORDS_MAX {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Adds the highest slot and epochs of `history`, unless the records exported so far already
    /// reach them.
    fn cover(&mut self, history: &HistoryImport) -> Result<()> {
        if !self.wants(&history.public_key) {
            return Ok(());
        }

        let [slot, source, target] = self.known.get(&history.public_key);
        let is_newer = |attestation: &ImportedAttestation| {
            Some(attestation.max_source_epoch) > source
                || Some(attestation.max_target_epoch) > target
        };
        // Some signers reject a second record for a slot or target.
        let missing = HistoryImport {
            public_key: history.public_key,
            block: history.block.filter(|block| Some(block.slot) > slot),
            attestation: history.attestation.filter(is_newer),
        };

        self.known.add_history(&missing);
        self.count += add_history(&mut self.waiting, &for_other_signers(missing));

        if self.count > BUFFERED_RECORDS_MAX {
            self.write()
        } else {
            Ok(())
        }
    }

    fn write(&mut self) -> Result<()> {
        let part = std::mem::replace(&mut self.waiting, Interchange::new(self.root));
        let file: File = serde_json::from_str(&part.to_json())?;

        self.written += self.count as u64;
        self.count = 0;

        file.data
            .iter()
            .try_for_each(|validator| self.sink.add(validator))
            .context(UNWRITABLE)
    }

    /// Adds the floors currently in force; call it after all records were added. A node's `state`
    /// is preferred if available, because its floors are newer than the ones in the rows.
    fn cover_floors(&mut self, state: Option<&State>) -> Result<()> {
        let floors: Vec<HistoryImport> = match state {
            Some(state) => state.covered_histories().collect(),
            None => self
                .known
                .iter()
                .filter_map(|(key, _)| self.floors.of(key))
                .collect(),
        };

        let mut raised = 0;
        for floor in floors {
            let before = self.known.get(&floor.public_key);
            self.cover(&floor)?;
            raised += usize::from(self.known.get(&floor.public_key) != before);
        }

        self.notes.extend(
            (raised > 0).then(|| floor_note(raised, "after an import, an outage or a restore")),
        );
        Ok(())
    }

    /// Writes the floor that rules versions 2 to 4 merged into every history without producing
    /// rows.
    ///
    /// Call this before [`Self::cover`]. Otherwise `cover` would treat the unwritten floor as
    /// already exported and skip the records below it.
    fn write_merged_floor(&mut self) -> Result<()> {
        let histories: Vec<HistoryImport> = self
            .known
            .iter()
            .map(|(key, marks)| history(key, marks))
            .collect();

        self.known = std::mem::take(&mut self.known).without_floor();
        histories.iter().try_for_each(|history| self.cover(history))
    }
}

fn history(public_key: PublicKey, [slot, source, target]: Marks) -> HistoryImport {
    HistoryImport {
        public_key,
        block: slot.map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        }),
        attestation: source
            .zip(target)
            .map(|(max_source_epoch, max_target_epoch)| ImportedAttestation {
                max_source_epoch,
                max_target_epoch,
                at_max_target: None,
            }),
    }
}

#[cfg(feature = "postgres")]
async fn export_database(
    args: &ExportArgs,
    config: &consigner_storage::archive::ArchiveDb,
    only: Selection,
) -> Result<Export> {
    use super::database::{Database, read_rows};
    let Database {
        mut archive,
        clusters,
    } = Database::open(config, args.source.lineage).await?;

    let mut export = Export::new(
        args,
        clusters.first().context(NO_ROOT)?.genesis_validators_root,
        only,
    )?;

    let mut origins = super::origin::Origins::default();
    for archived in &clusters {
        let cluster = &archived.cluster_id;
        let mut last_ms = None;
        let gaps = read_rows(&mut archive, archived, |row| {
            last_ms = Some(row.proposed_at_ms);
            origins.add(&row.change);
            export.change(&row.change)
        })
        .await?;

        export.missing.extend(gaps.iter().map(|gap| {
            let from = gap.after.saturating_add(1);
            format!(
                "cluster {cluster}: the rows of log indexes {from} to {} are lost ({})",
                gap.upto, gap.reason
            )
        }));

        // After a gap, validators may be known only from its baselines.
        if export.missing.is_empty() {
            let unknown = origins.missing(cluster, |key| export.wants(key));
            export.missing.extend(unknown);
        }

        export.notes.extend(last_ms.map(|ms| {
            format!(
                "cluster {cluster}: the newest row is from {}; later signatures are not included",
                format_ms(ms)
            )
        }));
    }

    export.write_merged_floor()?;
    let only_cluster = clusters.first().filter(|_| args.source.lineage.is_some());
    for history in archive.maxima(only_cluster).await? {
        export.cover(&history)?;
    }

    export.cover_floors(None)?;
    Ok(export)
}

fn export_local(args: &ExportArgs, archive: &LocalArchive, only: Selection) -> Result<Export> {
    let disk = match &archive.data_dir {
        Some(dir) => {
            restore::Source::from_diverged_survivor(dir).map_err(|error| error.to_string())
        }
        None => Err("a copy of the segments does not include it".to_owned()),
    };

    let disk_root = disk
        .as_ref()
        .ok()
        .map(|disk| disk.identity.genesis_validators_root);
    let root = match disk_root
        .or(args.genesis_validators_root)
        .or(archive.genesis)
    {
        Some(root) => root,
        None => root_of(archive)?,
    };

    let mut export = Export::new(args, root, only)?;

    // Failing to write is fatal, whereas the node's state can stand in for rows that cannot be
    // read.
    let mut write_result = Ok(());
    let read_result = read_rows(archive, |row| {
        write_result = export.change(&row.change);
        write_result.clone()
    });
    write_result?;
    export.write_merged_floor()?;

    match read_result {
        Ok(summary) => {
            let has_newest_rows =
                summary.tail == Tail::Read || disk.is_ok() && summary.tail == Tail::Absent;
            let tail = (!has_newest_rows).then(|| summary.tail_note());
            export
                .missing
                .extend(summary.faults.into_iter().chain(tail));
        }
        Err(error) if disk.is_ok() => export.missing.push(error.to_string()),
        Err(error) => return Err(error),
    }

    match &disk {
        Ok(disk) => {
            disk.state
                .histories()
                .try_for_each(|history| export.cover(&history))?;
            export.missing.extend(disk_caveats(disk));
            export.notes.push(format!(
                "{} was last written at {}, unless copying changed its file times: later \
                 signatures are not included; other nodes' disks may have them",
                disk.name,
                format_ms(disk.restored.newest_ms)
            ));
        }
        Err(reason) => export.missing.push(format!(
            "signatures from before a restore or in removed rows are missing, because the node's \
             state cannot be read: {reason}"
        )),
    }

    export.cover_floors(disk.as_ref().ok().map(|disk| &disk.state))?;
    Ok(export)
}

/// Reasons why a disk's state may lack signatures from before its last write.
fn disk_caveats(disk: &restore::Source) -> Vec<String> {
    let diverged = disk
        .diverged
        .map(|diverged| format!("{}: {diverged}: its snapshot or log was altered", disk.name));
    let never_resumed = disk.state.awaits_first_resume().then(|| {
        format!(
            "{}: the cluster was restored and never resumed; what its predecessor signed after \
             the newest backup is missing: also export from the predecessor's disks or archive, \
             or raise the watermarks of the next signer",
            disk.name
        )
    });

    diverged.into_iter().chain(never_resumed).collect()
}

/// The genesis validators root in the cluster's first row.
fn root_of(archive: &LocalArchive) -> Result<Root> {
    let mut root = None;
    read_rows(archive, |row| {
        if let Change::ClusterInitialised(identity) = &row.change {
            root = Some(identity.genesis_validators_root);
        }
        Ok(())
    })?;

    root.context(NO_ROOT)
}
