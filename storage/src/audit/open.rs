//! Recovery at startup: checks the directory's owner, finds the end of the chain, and decides whether it can continue.
//!
//! Bytes after the head file's checkpoint that do not chain count as torn by a crash: they are cut and kept aside. Only
//! the cluster's anchor can distinguish them from tampering. Any other damage starts a new segment whose first line
//! gives the reason. A broken chain never stops a node, or an attacker could stop it with one byte.

use std::io;
use std::path::Path;

use super::error::{AuditError, failed, failed_on};
use super::files::{list, name};
use super::head::{self, HeadFile};
use super::key::{AuditKey, GROUP_READABLE};
use super::line::{Body, hash_of};
use super::options::{AuditOptions, BATCH_BYTES};
use super::scan::Scan;
use crate::disk::{self, Disk, OpenMode};
use crate::records::{ChainHead, files};

/// The writer's initial state.
pub(super) struct Recovered {
    pub(super) key: AuditKey,
    /// Numbers of the files of lines.
    pub(super) numbers: Vec<u64>,
    pub(super) start: Start,
}

pub(super) enum Start {
    /// Nothing was ever written.
    First,
    /// The chain continues in the newest file, first with a note for each torn tail.
    Continue { offset: u64, head: ChainHead, unsigned: u64, torn: Vec<Body> },
    /// The chain is broken; a new segment starts after line `after`.
    Segment { after: u64, reason: String },
}

/// Reads the directory, and cuts torn tails.
pub(super) fn recover(disk: &dyn Disk, options: &AuditOptions) -> Result<Recovered, AuditError> {
    let dir = &options.dir;
    files::remove_temporary(disk, dir).map_err(failed("removing temporary files"))?;
    let (key, why_new_key) = AuditKey::open(disk, dir)?;
    let mut numbers = list(disk, dir)?;
    let read = head::read(disk, dir)?;
    let head_file = read.unwrap_or_default();
    check_head_owner(options, &key, head_file)?;

    // The newest file with an intact line, and the files after it.
    let mut newest = Scan::default();
    let mut empty = Vec::new();
    for number in numbers.iter().rev() {
        let scan = Scan::of(disk, dir, *number, head_file.map(|head| head.seq))?;
        if scan.head.is_some() {
            newest = scan;
            break;
        }
        empty.push(scan);
    }
    let last = newest.head.map_or(0, |head| head.seq);
    let broken = match read {
        Ok(_) => why_broken(&key, why_new_key, head_file, &newest),
        Err(why) => Some(format!("the head file cannot be used: {why}")),
    };
    if let Some(reason) = broken {
        let lost = newest.lost + empty.iter().map(|scan| scan.lost).sum::<u64>();
        let after = last.max(head_file.map_or(0, |head| head.seq)).saturating_add(lost);
        return Ok(Recovered { key, numbers, start: Start::Segment { after, reason } });
    }

    let path = |scan: &Scan| dir.join(name(scan.number));
    let mut torn = Vec::new();
    for scan in &empty {
        torn.push(set_aside(disk, dir, scan.number, last + 1).map_err(failed_on("setting aside", &path(scan)))?);
        numbers.pop();
    }
    let Some(head) = newest.head else { return Ok(Recovered { key, numbers, start: Start::First }) };
    torn.extend(cut_tail(disk, dir, &newest, last + 1).map_err(failed_on("repairing the end of", &path(&newest)))?);
    let start = Start::Continue { offset: newest.intact_bytes, head, unsigned: newest.unsigned, torn };
    Ok(Recovered { key, numbers, start })
}

/// Fails if the directory is known to belong to another node. Takes no lock and changes nothing.
pub fn check_owner(disk: &dyn Disk, options: &AuditOptions) -> Result<(), AuditError> {
    match (AuditKey::read(disk, &options.dir), head::read(disk, &options.dir)) {
        (Ok(Some(key)), Ok(Ok(head))) => check_head_owner(options, &key, head),
        _ => Ok(()),
    }
}

/// A wrong path in a configuration must not break another node's chain. Only a head file that was signed with the key
/// beside it proves ownership.
fn check_head_owner(options: &AuditOptions, key: &AuditKey, head: Option<HeadFile>) -> Result<(), AuditError> {
    let Some(head) = head.filter(|head| head.public_key == key.public) else { return Ok(()) };
    let found = head::owner(head.node, &hex::encode(head.cluster));
    let wanted = head::owner(options.node_id, &hex::encode(options.cluster_id));
    if found == wanted {
        return Ok(());
    }
    Err(AuditError::Foreign(format!("{} holds the lines of {found}, not of {wanted}", options.dir.display())))
}

fn why_broken(key: &AuditKey, why_new_key: Option<String>, head: Option<HeadFile>, newest: &Scan) -> Option<String> {
    let last = newest.head.map(|head| head.seq);
    if why_new_key.is_some() && (head.is_some() || last.is_some()) {
        return why_new_key;
    }
    let signers = [head.map(|head| head.public_key), newest.signer];
    if signers.into_iter().flatten().any(|signer| signer != key.public) {
        return Some("the key file holds another key than the one that signed before".to_owned());
    }
    let Some(HeadFile { seq, hash, .. }) = head else {
        return (last > Some(1)).then(|| "the head file is gone".to_owned());
    };
    let Some(last) = last else { return Some(format!("the lines are gone: the last checkpoint was line {seq}")) };
    if seq > last {
        let damage = newest.damage.as_ref().map(|why| format!(" ({} {why})", name(newest.number))).unwrap_or_default();
        return Some(format!("the lines end at {last}, but the last checkpoint was line {seq}{damage}"));
    }
    let differs = seq + 1 >= newest.first_seq && newest.wanted_hash != Some(hash);
    differs.then(|| format!("line {seq} is not the one that the head file names"))
}

/// Cuts a torn tail, and makes the rest durable before anything is chained to it.
fn cut_tail(disk: &dyn Disk, dir: &Path, scan: &Scan, next_seq: u64) -> io::Result<Option<Body>> {
    let file = disk.open(&dir.join(name(scan.number)), OpenMode::ReadWrite)?;
    let read = |from: u64, to: u64| {
        let mut bytes = vec![0; usize::try_from(to - from).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, from).map(|()| bytes)
    };
    let mut note = None;
    if scan.intact_bytes < scan.file_bytes {
        let bytes = read(scan.intact_bytes, scan.file_bytes)?;
        let kept = torn_name(disk, dir, scan.number, next_seq)?;
        files::replace(disk, dir, &kept, &bytes, GROUP_READABLE)?;
        file.set_len(scan.intact_bytes)?;
        note = Some(torn_note(scan.number, next_seq, &bytes, kept));
    }
    // After a failed fsync the kernel marks pages clean that never reached the disk. Rewriting the last batches makes
    // this fsync cover them.
    let from = scan.intact_bytes.saturating_sub(2 * BATCH_BYTES as u64);
    file.write_all_at(&read(from, scan.intact_bytes)?, from)?;
    file.sync_data()?;
    Ok(note)
}

/// Renames a file whose first line a crash left incomplete.
fn set_aside(disk: &dyn Disk, dir: &Path, number: u64, next_seq: u64) -> io::Result<Body> {
    let bytes = disk::read_file(disk, &dir.join(name(number)))?;
    let kept = torn_name(disk, dir, number, next_seq)?;
    files::rename(disk, dir, &name(number), &kept)?;
    Ok(torn_note(number, next_seq, &bytes, kept))
}

fn torn_name(disk: &dyn Disk, dir: &Path, number: u64, next_seq: u64) -> io::Result<String> {
    files::free_name(disk, dir, &format!("{}.torn-{next_seq}", name(number)), "")
}

fn torn_note(number: u64, before: u64, bytes: &[u8], kept: String) -> Body {
    let file = name(number);
    tracing::warn!(file, before, bytes = bytes.len(), kept, "cut a torn tail from the audit log");
    Body::Torn { file, before, bytes: bytes.len() as u64, kept, sha256: hex::encode(hash_of(bytes)) }
}
