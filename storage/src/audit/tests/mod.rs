//! Tests of the audit log on the simulated disk.

mod behaviour;
mod crash;
mod failures;
mod restart;
mod tamper;

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use consigner_rules::AuditEntry;
use consigner_rules::command::AuditAnchor;

use super::files::{self, name};
use super::report::{Expect, VerifyReport};
use super::verify::{verify, verify_on};
use super::{AuditError, AuditLog, AuditOptions, LineLocation, Lookup};
use crate::disk::{Disk, SimDisk, read_file};
use crate::records::{Directory, Finding};

/// Timeout for expected events.
const DEADLINE: Duration = Duration::from_secs(60);

const FILE_GONE: &str = "this file is missing, and the log has no record of its deletion. If you removed the file, \
     restore it or verify --from a later line. To delete old files, set audit.files-max";

const NODE: u64 = 3;
const CLUSTER: [u8; 16] = [7; 16];

fn dir() -> &'static Path {
    Path::new("/audit")
}

fn dir_on(disk: &SimDisk) -> Directory<'_> {
    Directory::new(disk, dir())
}

/// Small files and frequent checkpoints, so that a short test has many of both.
fn small() -> AuditOptions {
    AuditOptions {
        rotate_bytes: 16 * 1024,
        checkpoint_lines: 10,
        // Checkpoints by count only, so that timing does not matter.
        checkpoint_every: Duration::from_secs(3600),
        retry_pause: Duration::from_millis(1),
        ..AuditOptions::new(dir().to_path_buf(), NODE, CLUSTER)
    }
}

fn open(disk: &SimDisk) -> Result<AuditLog, AuditError> {
    AuditLog::open(Arc::new(disk.clone()), small())
}

fn entry(number: u64) -> AuditEntry {
    AuditEntry {
        time_ms: 1_700_000_000_000 + number,
        door: Some("api"),
        identity: format!("vc-{}", number % 3),
        proof: "certificate",
        address: Some("10.0.0.1:4711".parse().unwrap()),
        operation: "BLOCK_V2",
        key: Some(format!("0x{:096x}", number % 5).parse().unwrap()),
        log_index: Some(number),
        outcome: if number.is_multiple_of(4) {
            "refused"
        } else {
            "done"
        },
        reason: format!("reason {number}"),
        ..AuditEntry::default()
    }
}

/// Writes a line and waits for it.
fn durably(log: &AuditLog, entry: AuditEntry) -> Result<u64, AuditError> {
    let (answer, answered) = mpsc::channel();
    log.append_durably(entry, Box::new(move |result| answer.send(result).unwrap()));
    answered
        .recv_timeout(DEADLINE)
        .expect("no answer within the deadline")
}

/// Writes this many lines, waiting for each.
fn fill(log: &AuditLog, lines: u64) {
    for number in 0..lines {
        durably(log, entry(number)).unwrap();
    }
}

/// Writes and closes a log of this many lines.
fn written(disk: &SimDisk, lines: u64) {
    let log = open(disk).unwrap();
    fill(&log, lines);
}

fn check(disk: &SimDisk, expect: &Expect) -> Result<VerifyReport, AuditError> {
    verify_on(dir_on(disk), expect, &mut |_, _| {})
}

fn verified(disk: &SimDisk) -> VerifyReport {
    check(disk, &Expect::default()).unwrap()
}

fn broken_with(disk: &SimDisk, expect: &Expect) -> Finding<LineLocation> {
    match check(disk, expect) {
        Err(AuditError::Broken(failure)) => failure,
        Err(error) => panic!("could not be read: {error}"),
        Ok(report) => panic!("must not hold: {report:?}"),
    }
}

fn broken(disk: &SimDisk) -> Finding<LineLocation> {
    broken_with(disk, &Expect::default())
}

fn path(number: u64) -> PathBuf {
    dir().join(name(number))
}

fn numbers(disk: &SimDisk) -> Vec<u64> {
    files::list(dir_on(disk)).unwrap()
}

/// The lines of a file, each with its newline.
fn lines(disk: &SimDisk, number: u64) -> Vec<String> {
    let text = String::from_utf8(read_file(disk, &path(number)).unwrap()).unwrap();
    text.split_inclusive('\n').map(str::to_owned).collect()
}

/// Changes the lines of a file.
fn rewrite(disk: &SimDisk, number: u64, change: impl FnOnce(&mut Vec<String>)) {
    let mut changed = lines(disk, number);
    change(&mut changed);
    disk.corrupt(&path(number), |bytes| {
        *bytes = changed.concat().into_bytes()
    })
    .unwrap();
}

/// A field of a line.
fn field(line: &str, field: &str) -> serde_json::Value {
    serde_json::from_str::<serde_json::Value>(line).unwrap()[field].clone()
}

fn seq(line: &str) -> u64 {
    field(line, "seq").as_u64().unwrap()
}

/// Waits until something holds.
fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    consigner_testkit::wait::eventually(what, || holds().then_some(()));
}
