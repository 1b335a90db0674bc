//! `consigner archive export`: every block and attestation of an archive as an interchange file
//! (EIP-3076).
//!
//! The file is streamed in bounded memory, so a validator may be listed more than once. Where rows
//! are missing, the validator's highest slot and epochs are written in their place, at the end of
//! the file.

use super::local::{Tail, read_rows};
use super::source::{LocalArchive, Source, SourceArgs};
use crate::exit::CommandResult;
use crate::history::{Exporter, KeysArgs, Totals, WEB3SIGNER_NOTE, floor_note};
use crate::records::print_if_json;
use crate::{Exit, output};
use clap::Args;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::format_ms;
use consigner_client::job::usage;
use consigner_client::records::KeySelection;
use consigner_raft::restore;
use consigner_rules::{Change, Root, State};
use serde_json::json;
use std::path::PathBuf;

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

This command needs no running cluster, and exports only what is archived. For a running cluster,
`history export --complete` also includes the newest records. Never give the file to another
signer while this cluster can still sign.
The disk of a stopped node has every validator's highest slot and epochs, even if the rows are
gone. From the disk of a running node, only rows can be read.
Exit codes: 0 the file covers everything that was signed up to the reported time, 1 failed,
2 usage, 3 done, but something is missing (it is listed; the file has each validator's highest
slot and epochs where the archive knows them).";

const NO_ROOT: &str = "the archive segments do not record which chain they belong to: give \
     --genesis-validators-root (for a running chain: `curl BEACON-NODE/eth/v1/beacon/genesis`)";

struct Export {
    exporter: Exporter,
    /// Descriptions of the records that the file lacks.
    missing: Vec<String>,
    /// Notes on how recent the records are.
    notes: Vec<String>,
}

pub(super) async fn main(args: &ExportArgs) -> CommandResult {
    let source = args.source.locate()?;
    let selection = args.keys.selection().map_err(usage)?;

    let Export {
        exporter,
        missing,
        notes,
    } = match source {
        #[cfg(feature = "postgres")]
        Source::Database(config) => export_database(args, &config, &selection).await?,
        Source::Local(archive) => export_local(args, &archive, &selection)?,
    };
    let Totals {
        validators,
        records,
    } = exporter.finish()?;

    notes
        .iter()
        .chain(&missing)
        .for_each(|text| output::stderr_line(text));
    output::stderr_line(WEB3SIGNER_NOTE);

    let complete = missing.is_empty();
    if let Some(file) = &args.to {
        let report = json!({"file": file, "validators": validators, "records": records, "complete": complete,
            "missing": missing, "notes": notes});
        if !print_if_json(args.json, &report) {
            output::line(&format!(
                "{}: {records} records of {validators} validators",
                file.display()
            ));
        }
    }

    Ok(if complete { Exit::Done } else { Exit::Partly })
}

impl Export {
    fn new(args: &ExportArgs, root: Root, selection: &KeySelection) -> Result<Self> {
        Ok(Self {
            exporter: Exporter::new(args.to.as_deref(), root, selection)?,
            missing: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// Raises the exported histories to the floors in force, and adds a note if that changes any.
    fn cover_floors(&mut self, state: Option<&State>) -> Result<()> {
        let raised = self.exporter.cover_floors(state)?;
        if raised > 0 {
            self.notes.push(floor_note(
                raised,
                "after an import, an outage or a restore",
            ));
        }
        Ok(())
    }
}

#[cfg(feature = "postgres")]
async fn export_database(
    args: &ExportArgs,
    config: &consigner_postgres::archive::ArchiveDb,
    selection: &KeySelection,
) -> Result<Export> {
    use super::database::{Database, read_rows};
    use consigner_postgres::archive::filter::RowFilter;

    let Database {
        mut archive,
        clusters,
    } = Database::open(config, args.source.lineage).await?;

    let mut export = Export::new(
        args,
        clusters.first().context(NO_ROOT)?.genesis_validators_root,
        selection,
    )?;

    let mut origins = super::origin::Origins::default();
    for archived in &clusters {
        let cluster = &archived.cluster_id;
        // Asked first, so that the file covers at least the time that it names.
        let newest = RowFilter {
            max: 1,
            ..RowFilter::default()
        };
        let newest_row = archive.show(archived, &newest).await?.pop();
        let gaps = read_rows(&mut archive, archived, selection, |row| {
            origins.add(&row.change);
            export.exporter.add_change(&row.change)
        })
        .await?;

        export.missing.extend(gaps.iter().map(|gap| {
            let from = gap.after.saturating_add(1);
            format!(
                "cluster {cluster}: the rows for log indexes {from} to {} are lost ({})",
                gap.upto, gap.reason
            )
        }));

        // Skip this check after a gap: a validator may then be known only from the gap's baseline.
        if export.missing.is_empty() {
            let missing_histories =
                origins.describe_missing(cluster, |key| export.exporter.is_selected(key));
            export.missing.extend(missing_histories);
        }

        export.notes.extend(newest_row.map(|row| {
            format!(
                "cluster {cluster}: the newest row is from {}; later signatures are not included",
                format_ms(row.proposed_at_ms)
            )
        }));
    }

    export.exporter.end_rows()?;
    let only_cluster = clusters.first().filter(|_| args.source.lineage.is_some());
    let maxima = match selection {
        KeySelection::All => archive.maxima(only_cluster).await?,
        KeySelection::These(keys) => archive.maxima_of(only_cluster, keys).await?,
    };
    for history in maxima {
        export.exporter.cover(&history)?;
    }

    export.cover_floors(None)?;
    Ok(export)
}

fn export_local(
    args: &ExportArgs,
    archive: &LocalArchive,
    selection: &KeySelection,
) -> Result<Export> {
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
    let known_root = disk_root
        .or(args.genesis_validators_root)
        .or(archive.genesis);
    let root = match known_root {
        Some(root) => root,
        None => read_genesis_root(archive)?,
    };

    let mut export = Export::new(args, root, selection)?;

    // Failing to write is fatal, whereas the node's state can stand in for rows that cannot be
    // read.
    let mut write_result = Ok(());
    let read_result = read_rows(archive, |row| {
        write_result = export.exporter.add_change(&row.change);
        write_result.clone()
    });
    write_result?;
    export.exporter.end_rows()?;

    match read_result {
        Ok(summary) => {
            let has_newest_rows =
                summary.tail == Tail::Read || (disk.is_ok() && summary.tail == Tail::Absent);
            let missing_tail = (!has_newest_rows).then(|| summary.tail_note());
            export
                .missing
                .extend(summary.faults.into_iter().chain(missing_tail));
        }
        Err(error) if disk.is_ok() => export.missing.push(error.to_string()),
        Err(error) => return Err(error),
    }

    match &disk {
        Ok(disk) => {
            disk.state
                .histories()
                .try_for_each(|history| export.exporter.cover(&history))?;
            export.missing.extend(disk_caveats(disk));
            export.notes.push(format!(
                "{} was last written at {}, according to its file times, which copying may have \
                 changed. Later signatures are not included; other nodes' disks may have them",
                disk.name,
                format_ms(disk.restored.newest_ms)
            ));
        }
        Err(reason) => export.missing.push(format!(
            "the export lacks any signatures that predate a restore or whose rows were removed, \
             because the node's state cannot be read: {reason}"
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
            "{}: the cluster was restored and never resumed. The export therefore lacks whatever \
             the predecessor cluster signed after its newest backup. Also export from the \
             predecessor's disks or archive, or raise the watermarks of the next signer",
            disk.name
        )
    });

    diverged.into_iter().chain(never_resumed).collect()
}

/// The genesis validators root in the cluster's first row.
fn read_genesis_root(archive: &LocalArchive) -> Result<Root> {
    let mut root = None;
    read_rows(archive, |row| {
        if let Change::ClusterInitialised(identity) = &row.change {
            root = Some(identity.genesis_validators_root);
        }
        Ok(())
    })?;

    root.context(NO_ROOT)
}
