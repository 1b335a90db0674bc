//! `consigner archive export`: every block and attestation as an interchange (EIP-3076), straight out of the archive.
//!
//! In: rows in log order, of one cluster or of those that followed each other. Out: a file, written as it comes, in
//! bounded memory; a validator is listed again when the records that are gathered at one time do not hold all of its own.
//! What stands for rows that are not there is added last, where nothing that was written covers it.

use super::maxima::Maxima;
use super::place::{Segments, Source, SourceArgs};
use super::segments::{Read, ReadError, Tail};
use super::{printed_json, segments};
use crate::history::{KeysArgs, Sink};
use crate::{Exit, fail, output};
use clap::Args;
use consigner_api::client::records::Which;
use consigner_api::wire::File;
use consigner_base::error::one_line;
use consigner_base::time;
use consigner_raft::restore;
use consigner_rules::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use consigner_rules::interchange::{Interchange, add_change, add_history};
use consigner_rules::{Change, PublicKey, Root};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

/// Records gathered before they are written: some 60 MB in memory.
const GATHERED_MAX: usize = 250_000;

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// File to write; stdout without it
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    keys: KeysArgs,
    /// The chain's genesis validators root, where segments do not hold it any more
    #[arg(long, value_name = "ROOT")]
    genesis_validators_root: Option<Root>,
    /// Print JSON for scripts
    #[arg(long, requires = "to")]
    json: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive export --config /etc/consigner/consigner.yaml --to everything.json
  consigner archive export --url postgres://archive_reader@db.example/consigner --db-ca ca.pem \\
    --db-password-file reader.password --keys 0x93247f.. --to one.json
  consigner archive export --data-dir /mnt/node1/data --to everything.json

Needs no running cluster. It has what the archive has: of a cluster that still runs, `history export --complete` has the
newest records too. Never give a file to another signer while this cluster can still sign.
The disk of a stopped node knows what every validator had signed at most, whether or not it still has the rows. Beside a
running node, only rows can be read.
Exit codes: 0 the file covers everything that was signed until the time that is named, 1 failed, 2 usage, 3 done, but
something is missing (it is named; where the archive knows what each validator had signed at most, the file has that).";

/// Why there is no file.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[cfg(feature = "postgres")]
    #[error(transparent)]
    Database(#[from] super::database::DatabaseError),
    #[error(transparent)]
    Segments(#[from] ReadError),
    #[error("the file cannot be written")]
    Write(#[from] std::io::Error),
    #[error("a part of the interchange is not understood")]
    Part(#[from] serde_json::Error),
    #[error(
        "the segments do not say of which chain they are: give --genesis-validators-root (for a running chain: `curl \
         BEACON-NODE/eth/v1/beacon/genesis`)"
    )]
    NoRoot,
}

/// A file on its way.
struct Export {
    sink: Sink,
    only: Option<BTreeSet<PublicKey>>,
    waiting: Interchange,
    root: Root,
    count: usize,
    written: u64,
    known: Maxima,
}

/// What came of it.
struct Exported {
    validators: usize,
    records: u64,
    missing: Vec<String>,
    /// Until when it is known what was signed.
    notes: Vec<String>,
}

pub(super) async fn main(args: &ExportArgs) -> Exit {
    let source = match args.source.find() {
        Ok(source) => source,
        Err(exit) => return exit,
    };
    let only = match args.keys.which() {
        Ok(Which::All) => None,
        Ok(Which::These(keys)) => Some(keys.into_iter().collect()),
        Err(complaint) => {
            output::complain(&complaint);
            return Exit::Usage;
        }
    };
    let exported = match source {
        #[cfg(feature = "postgres")]
        Source::Database(database) => of_database(args, &database, only).await,
        Source::Segments(segments) => of_segments(args, &segments, only),
    };
    match exported {
        Ok(exported) => told(args, &exported),
        Err(error) => fail(&error),
    }
}

fn told(args: &ExportArgs, exported: &Exported) -> Exit {
    for told in exported.notes.iter().chain(&exported.missing) {
        output::complain(told);
    }
    let complete = exported.missing.is_empty();
    if let Some(file) = &args.to {
        let (validators, records) = (exported.validators, exported.records);
        let report = json!({"file": file, "validators": validators, "records": records, "complete": complete,
            "missing": exported.missing, "notes": exported.notes});
        if !printed_json(args.json, &report) {
            output::line(&format!("{}: {records} records of {validators} validators", file.display()));
        }
    }
    if complete { Exit::Done } else { Exit::Partly }
}

impl Export {
    fn new(args: &ExportArgs, root: Root, only: Option<BTreeSet<PublicKey>>) -> Result<Self, ExportError> {
        let waiting = Interchange::new(root);
        let empty: File = serde_json::from_str(&waiting.to_json())?;
        let sink = Sink::new(args.to.as_deref(), &empty.metadata)?;
        Ok(Self { sink, only, waiting, root, count: 0, written: 0, known: Maxima::default() })
    }

    fn wants(&self, key: &PublicKey) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(key))
    }

    fn change(&mut self, change: &Change) -> Result<(), ExportError> {
        let mut whose = change.signed().map(|signed| signed.public_key);
        if let Change::HistoryMerged(HistoryImport { public_key, .. }) | Change::KeyAdded(public_key) = change {
            whose = Some(*public_key);
        }
        if whose.is_some_and(|key| !self.wants(&key)) {
            return Ok(());
        }
        self.known.add_change(change);
        self.count += add_change(&mut self.waiting, change);
        if self.count > GATHERED_MAX { self.write() } else { Ok(()) }
    }

    /// Adds what stands for rows that are not there, where it says more than what is.
    fn cover(&mut self, history: &HistoryImport) -> Result<(), ExportError> {
        if !self.wants(&history.public_key) {
            return Ok(());
        }
        let [slot, source, target] = self.known.get(&history.public_key);
        let is_news = |votes: &ImportedAttestation| {
            Some(votes.max_source_epoch) > source || Some(votes.max_target_epoch) > target
        };
        // Some signers take no second record of a slot or target.
        let missing = HistoryImport {
            public_key: history.public_key,
            block: history.block.filter(|block| Some(block.slot) > slot),
            attestation: history.attestation.filter(is_news),
        };
        self.known.add_history(&missing);
        self.count += add_history(&mut self.waiting, &missing.for_other_signers());
        if self.count > GATHERED_MAX { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), ExportError> {
        let part = std::mem::replace(&mut self.waiting, Interchange::new(self.root));
        let file: File = serde_json::from_str(&part.to_json())?;
        self.written += self.count as u64;
        self.count = 0;
        file.data.iter().try_for_each(|validator| self.sink.add(validator))?;
        Ok(())
    }

    fn finish(mut self, missing: Vec<String>, notes: Vec<String>) -> Result<Exported, ExportError> {
        self.write()?;
        self.sink.finish()?;
        Ok(Exported { validators: self.known.len(), records: self.written, missing, notes })
    }

    /// A floor after a restore speaks for every validator that was named, and lies in no row of its own. To be called
    /// before anything else is covered, which a floor that is not written yet would hide.
    fn floors(&mut self) -> Result<(), ExportError> {
        let histories: Vec<HistoryImport> = self.known.iter().map(|(key, marks)| history(key, marks)).collect();
        self.known = std::mem::take(&mut self.known).without_floor();
        histories.iter().try_for_each(|history| self.cover(history))
    }
}

fn history(public_key: PublicKey, [slot, source, target]: super::maxima::Marks) -> HistoryImport {
    HistoryImport {
        public_key,
        block: slot.map(|slot| ImportedBlock { slot, signing_root: None }),
        attestation: source.zip(target).map(|(max_source_epoch, max_target_epoch)| ImportedAttestation {
            max_source_epoch,
            max_target_epoch,
            at_max_target: None,
        }),
    }
}

/// For people; milliseconds since the Unix epoch.
fn moment(ms: u64) -> String {
    time::format(UNIX_EPOCH + Duration::from_millis(ms))
}

#[cfg(feature = "postgres")]
async fn of_database(
    args: &ExportArgs,
    database: &super::place::Database,
    only: Option<BTreeSet<PublicKey>>,
) -> Result<Exported, ExportError> {
    use super::database::{maxima, open, rows};
    let (mut archive, lineages) = open(database).await?;
    let root = lineages.first().map(|lineage| lineage.genesis_validators_root).ok_or(ExportError::NoRoot)?;
    let mut export = Export::new(args, root, only)?;
    let mut origins = super::origin::Origins::default();
    let mut missing = Vec::new();
    let mut notes = Vec::new();
    for lineage in &lineages {
        let cluster = &lineage.cluster_id;
        let mut last_ms = None;
        let gaps = rows(&mut archive, lineage, |row| {
            last_ms = Some(row.proposed_at_ms);
            origins.add(&row.change);
            export.change(&row.change)
        })
        .await?;
        missing.extend(gaps.iter().map(|gap| {
            let from = gap.after.saturating_add(1);
            format!("cluster {cluster}: the rows of log indexes {from} to {} are lost ({})", gap.upto, gap.reason)
        }));
        // Behind a gap, validators may be known from its baselines alone.
        if missing.is_empty() {
            missing.extend(origins.missing(cluster, |key| export.wants(key)));
        }
        notes.extend(last_ms.map(|ms| {
            format!("cluster {cluster}: the newest row is of {}; what it signed later is not here", moment(ms))
        }));
    }
    export.floors()?;
    let whose = lineages.first().filter(|_| database.lineage.is_some());
    for history in maxima(&mut archive, whose).await? {
        export.cover(&history)?;
    }
    export.finish(missing, notes)
}

fn of_segments(
    args: &ExportArgs,
    place: &Segments,
    only: Option<BTreeSet<PublicKey>>,
) -> Result<Exported, ExportError> {
    let disk = match &place.data_dir {
        Some(dir) => restore::Source::from_diverged_survivor(dir).map_err(|error| error.to_string()),
        None => Err("a copy of segments alone has none".to_owned()),
    };
    let known = disk.as_ref().ok().map(|disk| disk.identity.genesis_validators_root);
    let root = match known.or(args.genesis_validators_root).or(place.genesis) {
        Some(root) => root,
        None => root_of(place)?.ok_or(ExportError::NoRoot)?,
    };
    let mut export = Export::new(args, root, only)?;
    let mut failure = None;
    let read = segments::rows(place, |row| {
        if failure.is_none() {
            failure = export.change(&row.change).err();
        }
    });
    if let Some(error) = failure {
        return Err(error);
    }
    export.floors()?;
    let mut missing = lacking(read, disk.is_ok())?;
    let mut notes = Vec::new();
    match disk {
        Ok(disk) => {
            disk.state.histories().try_for_each(|history| export.cover(&history))?;
            missing.extend(doubts(&disk));
            notes.push(format!(
                "{} was last written at {}, if no copy changed the times of its files: what was signed later is not \
                 here; the disks of other nodes may know more",
                disk.name,
                moment(disk.restored.newest_ms)
            ));
        }
        Err(reason) => missing.push(format!(
            "what was signed before a restore, or stood in rows that were removed, is missing: the node's state, which \
             has it, cannot be read: {reason}"
        )),
    }
    export.finish(missing, notes)
}

/// What the rows of a disk lack, in words. Its state covers the newest ones, and all that cannot be read.
fn lacking(read: Result<Read, ReadError>, is_covered: bool) -> Result<Vec<String>, ReadError> {
    match read {
        Ok(read) => {
            let is_read = read.tail == Tail::Read || is_covered && read.tail == Tail::None;
            let tail = (!is_read).then(|| read.tail_text());
            Ok(read.faults.into_iter().chain(tail).collect())
        }
        Err(error) if is_covered => Ok(vec![one_line(&error)]),
        Err(error) => Err(error),
    }
}

/// Why the state of a disk may not know everything that was signed before its newest time.
fn doubts(disk: &restore::Source) -> Vec<String> {
    let diverged = disk.diverged.map(|diverged| format!("{}: {diverged}: its snapshot or log was altered", disk.name));
    let awaits = disk.state.awaiting_floor().then(|| {
        format!(
            "{}: the cluster was restored and never resumed; what the one before it signed after the newest backup is \
             missing: export from its disks or its archive, too, or raise the watermarks of the next signer",
            disk.name
        )
    });
    diverged.into_iter().chain(awaits).collect()
}

/// Out of the change with which the cluster began.
fn root_of(place: &Segments) -> Result<Option<Root>, ExportError> {
    let mut root = None;
    segments::rows(place, |row| {
        if let Change::ClusterInitialised(identity) = &row.change {
            root = Some(identity.genesis_validators_root);
        }
    })?;
    Ok(root)
}
