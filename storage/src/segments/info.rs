//! The summary of a segment. Writing, recovery and verification all compute it from the rows in the
//! same way.

use consigner_rules::archive::{ArchiveCursor, archive_rows};
use consigner_rules::{Change, codec};

use super::error::SegmentError;

pub(super) const SUFFIX: &str = ".seg";

/// Bytes of the index and the length before each row.
pub(super) const ENTRY_HEADER: usize = 12;

/// The summary of a segment, which holds all rows of the entries `(after, upto]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    pub(crate) name: String,
    pub(crate) after: u64,
    pub(crate) upto: u64,
    /// Entries that have a row.
    pub(crate) entries: u64,
    /// When they were proposed, in milliseconds since the Unix epoch.
    pub(crate) oldest_ms: u64,
    pub(crate) newest_ms: u64,
    /// Size of the file.
    pub(crate) bytes: u64,
    /// Size of the rows before compression.
    pub(crate) plain_bytes: u64,
    /// The chain at its start and at its end.
    pub(crate) before: ArchiveCursor,
    pub(crate) end: ArchiveCursor,
}

impl SegmentInfo {
    pub(super) fn empty(name: &str, before: ArchiveCursor) -> Self {
        Self {
            name: name.to_owned(),
            after: before.index,
            upto: before.index,
            entries: 0,
            oldest_ms: 0,
            newest_ms: 0,
            bytes: 0,
            plain_bytes: 0,
            before,
            end: before,
        }
    }

    /// Adds the row of an entry to the chain and the counts.
    pub(super) fn add(&mut self, index: u64, row: &[u8]) -> Result<(), SegmentError> {
        let (proposed_at_ms, changes) = decode_row(index, row)?;
        archive_rows(index, proposed_at_ms, changes).for_each(|row| self.end.add(&row));
        self.end.pass(index);

        self.oldest_ms = if self.entries == 0 {
            proposed_at_ms
        } else {
            self.oldest_ms.min(proposed_at_ms)
        };
        self.newest_ms = self.newest_ms.max(proposed_at_ms);
        self.entries += 1;
        self.plain_bytes += (ENTRY_HEADER + row.len()) as u64;
        Ok(())
    }
}

/// Decodes an outbox row into its proposal time and its changes.
pub fn decode_row(index: u64, row: &[u8]) -> Result<(u64, Vec<Change>), SegmentError> {
    codec::decode(row).map_err(|source| SegmentError::Row { index, source })
}

/// The start of the name of the segment `(after, upto]`.
pub(super) fn name_stem(after: u64, upto: u64) -> String {
    format!("{after:020}-{upto:020}")
}

/// The entries that a file should hold, by its name.
pub(super) fn range_of(name: &str) -> Option<(u64, u64)> {
    let mut numbers = name.strip_suffix(SUFFIX)?.split('-').map(str::parse::<u64>);
    let after = numbers.next()?.ok()?;
    let upto = numbers.next()?.ok()?;
    (after <= upto).then_some((after, upto))
}
