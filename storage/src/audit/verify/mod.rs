//! Verifies that no line was removed, altered, moved or added; also while the log is being written.
//!
//! Without the cluster's anchors it cannot detect a rewrite by someone who holds the node's key. Nothing proves lines
//! after both the last checkpoint and the last anchor.

mod chain;
mod report;
mod walk;

pub use report::{Anchor, Expect, LineLocation, VerifyError, VerifyReport};

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use super::error::{AuditError, failed};
use super::files;
use super::head::{self, HEAD, HeadFile};
use super::key::{AuditKey, KEY, PUBLIC_KEY, public_text};
use crate::disk::{Disk, RealDisk};
use crate::records::Progress;
use crate::records::files::read_optional;
use chain::{CLUSTER_WITNESS, Chain, HEAD_WITNESS, rewritten};
use walk::Walk;

/// Verifies the log in `dir`, up to its first fault. Progress is in bytes.
pub fn verify(dir: &Path, expect: &Expect, progress: Progress<'_>) -> Result<VerifyReport, VerifyError> {
    if dir.is_dir() { verify_on(&RealDisk, dir, expect, progress) } else { no_lines(dir, expect, None) }
}

pub(super) fn verify_on(
    disk: &dyn Disk,
    dir: &Path,
    expect: &Expect,
    progress: Progress<'_>,
) -> Result<VerifyReport, VerifyError> {
    // The head file is read first, because the lines may grow meanwhile.
    let damaged = |why| LineLocation::of_file(dir.join(HEAD), None).fault(format!("damaged: {why}"));
    let head_file = head::read(disk, dir)?.or_else(damaged)?;
    let numbers = files::list(disk, dir)?;
    let mut chain = Chain::new(expect, head_file);
    Walk { disk, dir, numbers: &numbers }.feed(&mut chain, progress)?;
    if chain.head.is_none() {
        return match expect.from.filter(|_| !numbers.is_empty()) {
            Some(from) => Err(AuditError::Options(format!("there is no checkpoint at or after line {from}")).into()),
            None => no_lines(dir, expect, head_file),
        };
    }
    chain.finish()?;
    check_head_file(dir, &chain)?;
    check_key_files(disk, dir, &mut chain)?;
    check_anchors(dir, &mut chain)?;
    Ok(chain.report)
}

/// A log without lines is a fault only if an anchor or the head file names some.
fn no_lines(dir: &Path, expect: &Expect, head: Option<HeadFile>) -> Result<VerifyReport, VerifyError> {
    let node = expect.node.or(head.map(|head| head.node));
    let anchors = expect.anchors.iter().flatten().filter(|anchor| Some(anchor.node) == node);
    let end = LineLocation::of_file(dir.to_owned(), Some(1));
    match (anchors.map(|anchor| anchor.sequence).max(), head) {
        (Some(upto), _) => end.fault(cut_off(1, upto, CLUSTER_WITNESS)),
        (None, Some(head)) => end.fault(cut_off(1, head.seq, HEAD_WITNESS)),
        (None, None) => Err(AuditError::Nothing(dir.to_owned()).into()),
    }
}

fn cut_off(from: u64, upto: u64, witness: &str) -> String {
    format!("cut off: lines {from} to {upto} are missing at the end; {witness} names line {upto}")
}

fn check_reaches(chain: &Chain, seq: u64, witness: &str) -> Result<(), VerifyError> {
    let next = chain.report.last_seq + 1;
    if seq < next {
        return Ok(());
    }
    LineLocation { line: chain.last.line + 1, ..chain.last.with_seq(Some(next)) }.fault(cut_off(next, seq, witness))
}

fn key_replaced(found: &str, chain: &Chain) -> String {
    format!("replaced: it holds the key {found}; the checkpoints are signed with {}", chain.report.public_key)
}

fn check_head_file(dir: &Path, chain: &Chain) -> Result<(), VerifyError> {
    let at = |seq| LineLocation::of_file(dir.join(HEAD), Some(seq));
    let Some(head) = chain.head_file else { return at(chain.report.last_seq).fault("this file is missing") };
    if Some(head.public_key) != chain.key {
        return at(head.seq).fault(key_replaced(&hex::encode(head.public_key), chain));
    }
    let found = head::owner(head.node, &hex::encode(head.cluster));
    let expected = head::owner(chain.report.node, &chain.report.cluster);
    if found != expected {
        return at(head.seq).fault(format!("foreign: this is the log of {found}, not of {expected}"));
    }
    check_reaches(chain, head.seq, HEAD_WITNESS)
}

/// The key files must hold the key that signed. A copy of the lines may come without them.
fn check_key_files(disk: &dyn Disk, dir: &Path, chain: &mut Chain) -> Result<(), VerifyError> {
    let at = |file| LineLocation::of_file(dir.join(file), chain.first.seq);
    let signer = chain.key.unwrap_or_default();
    match AuditKey::read(disk, dir) {
        Ok(Some(key)) if key.public == signer => {}
        Ok(Some(key)) => return at(KEY).fault(key_replaced(&hex::encode(key.public), chain)),
        Ok(None) => return at(KEY).fault("damaged: it holds no key"),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            chain.report.notices.push(chain.first.finding(format!("the key file was not compared: {error}")));
        }
        Err(error) => return Err(failed("reading the key file")(error).into()),
    }
    match read_optional(disk, &dir.join(PUBLIC_KEY)).map_err(failed("reading key.pub"))? {
        Some(found) if found == public_text(&signer) => {}
        Some(found) => {
            let found: String = String::from_utf8_lossy(&found).trim().chars().take(64).collect();
            return at(PUBLIC_KEY).fault(key_replaced(&found, chain));
        }
        None => chain.report.notices.push(chain.first.finding("key.pub was not compared: it is not here")),
    }
    Ok(())
}

/// Checks the anchors that no line was compared with.
fn check_anchors(dir: &Path, chain: &mut Chain) -> Result<(), VerifyError> {
    let Some(all) = &chain.expect.anchors else { return Ok(()) };
    let node = chain.report.node;
    let nodes: BTreeSet<u64> = all.iter().map(|anchor| anchor.node).collect();
    let whole_log = LineLocation::of_file(dir.to_owned(), None);
    if nodes.is_empty() {
        chain.report.notices.push(whole_log.finding(format!("the cluster holds no anchor of node {node} yet")));
    } else if !nodes.contains(&node) {
        let known = nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ");
        return chain.first.with_seq(None).fault(format!(
            "foreign: the cluster remembers logs of {known}, and none of node {node} (a node that began just now is \
             remembered after its audit.anchor-interval)"
        ));
    }
    for (seq, anchor) in std::mem::take(&mut chain.anchors) {
        check_reaches(chain, seq, CLUSTER_WITNESS)?;
        if seq >= chain.report.first_seq {
            // No line has this number: it falls between a failed write and the fresh file.
            return chain.last.with_seq(Some(seq)).fault(rewritten(CLUSTER_WITNESS, anchor.hash));
        }
        let what = format!("the cluster knows line {seq}, which is before the first line that is here");
        chain.report.notices.push(whole_log.finding(what));
    }
    Ok(())
}
