//! Recovery at startup: checks the directory's owner, finds the end of the chain, and decides
//! whether it can continue.
//!
//! Bytes after the head file's checkpoint that do not continue the chain are treated as a write
//! torn by a crash: they are cut off and saved in a separate file. Only the cluster's anchor can
//! distinguish this from tampering. Any other damage starts a new segment whose first line gives
//! the reason. A broken chain never stops a node; otherwise an attacker could stop the node by
//! changing one byte.

use super::chain::LineChain;
use super::error::{AuditError, LineLocation};
use super::files::{LineReader, list, name};
use super::head::{self, HeadFile};
use super::key::{AuditKey, GROUP_READABLE};
use super::line::{Body, RawLine, hash_of};
use super::options::{AuditOptions, BATCH_BYTES};
use crate::disk::Disk;
use crate::progress::Phase;
use crate::records::{ChainHead, Directory, FileError, FileWriter, numbered};

/// The writer's initial state.
pub(super) struct Recovered {
    pub(super) key: AuditKey,
    /// The numbers of the log files, ascending.
    pub(super) numbers: Vec<u64>,
    pub(super) start: Start,
}

pub(super) enum Start {
    /// Nothing was ever written.
    First,
    /// The chain continues in the newest file. `torn` holds one record per torn tail, to be written
    /// first.
    Continue {
        file: FileWriter,
        head: ChainHead,
        unsigned: u64,
        torn: Vec<Body>,
    },
    /// The chain is broken; a new segment starts after line `after`.
    Segment { after: u64, reason: String },
}

/// The intact prefix of a file.
#[derive(Default)]
struct Scan {
    number: u64,
    /// The last intact line; `None` if even the first line is damaged.
    head: Option<ChainHead>,
    bytes: u64,
    /// The key that signed the newest checkpoint, and the number of lines after that checkpoint.
    signer: Option<[u8; 32]>,
    unsigned: u64,
    contradicts_head_file: bool,
    /// The number of lines after the intact prefix, and the first fault among them.
    lost: u64,
    damage: Option<AuditError>,
}

impl Scan {
    fn of(dir: Directory<'_>, number: u64, head_file: Option<HeadFile>) -> Result<Self, FileError> {
        let mut chain = LineChain::new(head_file);
        let mut scan = Self {
            number,
            ..Self::default()
        };

        for raw in LineReader::open(dir, number)? {
            let raw = raw?;
            Phase::Audit.step();
            scan.lost += 1;
            if scan.damage.is_none() {
                scan.damage = scan.add(&mut chain, &raw).err();
            }
        }

        scan.damage = scan.damage.or(chain.check_deletion_signed().err());
        Ok(scan)
    }

    fn add(&mut self, chain: &mut LineChain, raw: &RawLine) -> Result<(), AuditError> {
        let location = LineLocation {
            file: name(self.number).into(),
            line: raw.number,
            seq: None,
        };
        let record = chain.parse(raw, &location)?;
        let seq = record.fields.seq;

        chain.add(
            &record,
            LineLocation {
                seq: Some(seq),
                ..location
            },
            None,
        )?;

        // The head file may name the last line of the file before this one.
        let predecessor_mismatch = chain.verifier.compare(
            seq.saturating_sub(1)..seq,
            record.link().prev.unwrap_or_default(),
        );
        let line_mismatch = chain.verifier.compare(seq..=seq, record.hash);
        self.contradicts_head_file |= predecessor_mismatch.is_some() || line_mismatch.is_some();

        // A deletion is intact only together with its checkpoint.
        if !record.is_deletion() {
            self.head = chain.verifier.head;
            self.bytes = raw.end;
            self.signer = chain.signer;
            self.unsigned = chain.unsigned;
            self.lost = 0;
        }

        Ok(())
    }
}

/// Reads the directory, and cuts torn tails.
pub(super) fn recover(dir: Directory<'_>, options: &AuditOptions) -> Result<Recovered, AuditError> {
    dir.remove_temporary()?;
    let (key, new_key_reason) = AuditKey::open(dir)?;
    let mut numbers = list(dir)?;
    let head_result = head::read(dir)?;
    let head_file = head_result.unwrap_or_default();
    check_head_owner(options, &key, head_file)?;

    // Find the newest file with an intact line, and collect the newer files that have none.
    let mut newest = Scan::default();
    let mut without_intact_line = Vec::new();
    for number in numbers.iter().rev() {
        let scan = Scan::of(dir, *number, head_file)?;
        if scan.head.is_some() {
            newest = scan;
            break;
        }
        without_intact_line.push(scan);
    }

    let last_seq = newest.head.map_or(0, |head| head.seq);
    let break_reason = match head_result {
        Ok(_) => break_cause(&key, new_key_reason, head_file, &newest),
        Err(why) => Some(format!("the head file cannot be used: {why}")),
    };
    if let Some(reason) = break_reason {
        let lost_in_newer_files: u64 = without_intact_line.iter().map(|scan| scan.lost).sum();
        let lost = newest.lost + lost_in_newer_files;
        let head_file_seq = head_file.map_or(0, |head| head.seq);
        let after = last_seq.max(head_file_seq).saturating_add(lost);
        return Ok(Recovered {
            key,
            numbers,
            start: Start::Segment { after, reason },
        });
    }

    let mut torn = Vec::new();
    for scan in &without_intact_line {
        // A crash left even the first line of this file incomplete.
        let (saved_as, torn_record) = torn_tail_record(
            dir,
            scan.number,
            last_seq + 1,
            &dir.read(&name(scan.number))?,
        )?;
        dir.rename(&name(scan.number), &saved_as)?;
        torn.push(torn_record);
        numbers.pop();
    }

    let Some(head) = newest.head else {
        return Ok(Recovered {
            key,
            numbers,
            start: Start::First,
        });
    };

    let file = FileWriter::resume(
        dir,
        &name(newest.number),
        newest.bytes,
        2 * BATCH_BYTES as u64,
        |tail| {
            let (saved_as, torn_record) = torn_tail_record(dir, newest.number, last_seq + 1, tail)?;
            torn.push(torn_record);
            dir.replace(&saved_as, tail, GROUP_READABLE)
        },
    )?;

    Ok(Recovered {
        key,
        numbers,
        start: Start::Continue {
            file,
            head,
            unsigned: newest.unsigned,
            torn,
        },
    })
}

/// Fails if the directory is known to belong to another node. Takes no lock and changes nothing.
pub fn check_owner(disk: &dyn Disk, options: &AuditOptions) -> Result<(), AuditError> {
    let dir = Directory::new(disk, &options.dir);
    match (AuditKey::read(dir), head::read(dir)) {
        (Ok(Some(key)), Ok(Ok(head))) => check_head_owner(options, &key, head),
        _ => Ok(()),
    }
}

/// Refuses a directory that belongs to another node, so that a wrong path in a configuration cannot
/// break that node's chain. Only a head file signed by the key in the same directory proves
/// ownership.
fn check_head_owner(
    options: &AuditOptions,
    key: &AuditKey,
    head: Option<HeadFile>,
) -> Result<(), AuditError> {
    let Some(head) = head.filter(|head| head.public_key == key.public) else {
        return Ok(());
    };

    let found = head::owner(head.node, &hex::encode(head.cluster));
    let expected = head::owner(options.node_id, &hex::encode(options.cluster_id));
    if found == expected {
        return Ok(());
    }

    Err(AuditError::Foreign(format!(
        "{} holds the lines of {found}, not of {expected}",
        options.dir.display()
    )))
}

/// Why the chain cannot continue from `newest`, the newest file with an intact line; `None` if it
/// can.
fn break_cause(
    key: &AuditKey,
    new_key_reason: Option<String>,
    head: Option<HeadFile>,
    newest: &Scan,
) -> Option<String> {
    let last_seq = newest.head.map(|head| head.seq);
    if new_key_reason.is_some() && (head.is_some() || last_seq.is_some()) {
        return new_key_reason;
    }

    let signers = [head.map(|head| head.public_key), newest.signer];
    if signers
        .into_iter()
        .flatten()
        .any(|signer| signer != key.public)
    {
        return Some(
            "the key file holds another key than the one that signed the earlier lines".to_owned(),
        );
    }

    let Some(HeadFile { seq, .. }) = head else {
        return (last_seq > Some(1)).then(|| "the head file is gone".to_owned());
    };
    let Some(last_seq) = last_seq else {
        return Some(format!(
            "all lines are missing, although the last checkpoint shows that the log had reached \
             line {seq}"
        ));
    };

    if seq > last_seq {
        let damage = newest
            .damage
            .as_ref()
            .map(|error| format!(" ({error})"))
            .unwrap_or_default();
        return Some(format!(
            "the lines end at {last_seq}, but the last checkpoint was line {seq}{damage}"
        ));
    }

    newest
        .contradicts_head_file
        .then(|| format!("line {seq} is not the one that the head file names"))
}

/// Returns the file name under which to save the torn bytes, and the audit line that records the
/// cut.
fn torn_tail_record(
    dir: Directory<'_>,
    number: u64,
    before: u64,
    torn_bytes: &[u8],
) -> Result<(String, Body), FileError> {
    let file = name(number);
    let saved_as = dir.first_unused_name(numbered(&format!("{file}.torn-{before}"), ""))?;
    let bytes = torn_bytes.len() as u64;

    tracing::warn!(
        file,
        before,
        bytes,
        kept = saved_as,
        "cutting a torn tail from the audit log"
    );

    Ok((
        saved_as.clone(),
        Body::Torn {
            file,
            before,
            bytes,
            kept: saved_as,
            sha256: hex::encode(hash_of(torn_bytes)),
        },
    ))
}
