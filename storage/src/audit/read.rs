//! Reads lines back without verifying the chain.

use std::ops::ControlFlow;
use std::path::Path;

use serde::de::DeserializeOwned;

use super::error::AuditError;
use super::files::{self, LineReader};
use super::line::{CheckpointCause, Hash, RawLine};
use crate::disk::RealDisk;
use crate::records::Directory;

/// Times are not monotonic: an entry carries the time of its event, and clocks get adjusted.
const CLOCK_SLACK_MS: u64 = 60_000;

/// How much of a file is held at once while it is read backwards.
const WINDOW_BYTES: usize = 256 << 10;

/// The result of looking for a line by its number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// It is here, with this hash.
    Here(Hash),
    /// The line precedes the oldest retained file or a recorded break in the chain.
    Behind,
    /// It should be here and is not.
    Missing,
}

/// Passes each line to `visit`, parsed and as text, oldest first, until `visit` returns `Break`.
/// Files that end before `since_ms` are skipped.
///
/// Returns how many lines were withheld because they are unreadable or do not match their own hash.
pub fn read_lines<T: DeserializeOwned>(
    dir: &Path,
    since_ms: Option<u64>,
    mut visit: impl FnMut(T, &str) -> ControlFlow<()>,
) -> Result<u64, AuditError> {
    let dir = Directory::new(&RealDisk, dir);
    let mut withheld = 0;
    for number in files_since(dir, since_ms)? {
        for raw in LineReader::open(dir, number)? {
            if pass_on(&raw?, &mut visit, &mut withheld).is_break() {
                return Ok(withheld);
            }
        }
    }
    Ok(withheld)
}

/// Like [`read_lines`], but newest first, and only the lines that contain `wanted`. The others are not checked,
/// because that takes eight times as long as the search.
pub fn search_backwards<T: DeserializeOwned>(
    dir: &Path,
    since_ms: Option<u64>,
    wanted: &str,
    mut visit: impl FnMut(T, &str) -> ControlFlow<()>,
) -> Result<u64, AuditError> {
    let dir = Directory::new(&RealDisk, dir);
    let is_wanted =
        |raw: &&RawLine| str::from_utf8(&raw.bytes).map_or(true, |text| text.contains(wanted));
    let mut withheld = 0;
    for number in files_since(dir, since_ms)?.into_iter().rev() {
        let mut file = LineReader::open(dir, number)?;
        let mut end = file.len;
        while end > 0 {
            let start = end.saturating_sub(WINDOW_BYTES as u64);
            for raw in file
                .lines_within(start..end)?
                .iter()
                .rev()
                .filter(is_wanted)
            {
                if pass_on(raw, &mut visit, &mut withheld).is_break() {
                    return Ok(withheld);
                }
            }
            end = start;
        }
    }
    Ok(withheld)
}

fn pass_on<T: DeserializeOwned>(
    raw: &RawLine,
    visit: &mut impl FnMut(T, &str) -> ControlFlow<()>,
    withheld: &mut u64,
) -> ControlFlow<()> {
    if let Ok(record) = raw.parse()
        && let Ok(line) = serde_json::from_str(record.text)
    {
        return visit(line, record.text);
    }
    *withheld += 1;
    ControlFlow::Continue(())
}

/// The numbers of the files that may have lines from `since_ms` on, oldest first.
fn files_since(dir: Directory<'_>, since_ms: Option<u64>) -> Result<Vec<u64>, AuditError> {
    let numbers = if dir.path.is_dir() {
        files::list(dir)?
    } else {
        Vec::new()
    };
    if numbers.is_empty() {
        return Err(AuditError::Nothing(dir.path.to_owned()));
    }

    let mut numbers = numbers.as_slice();
    // Skip a file if the next one starts before `since`, allowing for clock adjustments.
    while let (Some(since), [_, second, ..]) = (since_ms, numbers) {
        let first = files::first_line(dir, *second)?;
        let start_ms = first.and_then(|raw| Some(raw.parse().ok()?.fields.time_ms));
        if start_ms.is_none_or(|start_ms| start_ms.saturating_add(CLOCK_SLACK_MS) > since) {
            break;
        }
        numbers = &numbers[1..];
    }

    Ok(numbers.to_vec())
}

/// Looks for the line `sequence`, from the newest file backwards.
pub(super) fn find(dir: Directory<'_>, sequence: u64) -> Result<Lookup, AuditError> {
    let numbers = files::list(dir)?;
    let mut may_be_in_deleted_file = numbers.first().is_some_and(|oldest| *oldest > 1);

    for number in numbers.into_iter().rev() {
        for raw in LineReader::open(dir, number)? {
            let raw = raw?;
            if raw.claimed_seq() == Some(sequence) {
                return Ok(raw
                    .parse()
                    .map_or(Lookup::Missing, |record| Lookup::Here(record.hash)));
            }

            // Only the first line of a file shows whether the wanted line belongs in an older file.
            if raw.number > 1 {
                continue;
            }
            if raw.claimed_seq() > Some(sequence) {
                let starts_segment = raw
                    .parse()
                    .is_ok_and(|record| record.fields.why == Some(CheckpointCause::Break));
                if starts_segment {
                    return Ok(Lookup::Behind);
                }
                break;
            }
            may_be_in_deleted_file = false;
        }
    }

    Ok(if may_be_in_deleted_file {
        Lookup::Behind
    } else {
        Lookup::Missing
    })
}
