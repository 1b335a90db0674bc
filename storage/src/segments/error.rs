//! Errors and faults of segments.

use std::fmt;
use std::io;

use consigner_rules::codec;
use thiserror::Error;

use crate::records::FileError;

/// Why rows could not be written to or read from segments.
#[derive(Debug, Error)]
pub enum SegmentError {
    /// The file system failed.
    #[error("archive: {0}")]
    Io(#[from] FileError),
    /// A segment is damaged.
    #[error("archive: {0}")]
    Fault(#[from] SegmentFault),
    /// Two rows of one log index differ.
    #[error("archive: there are two different rows of log index {0}")]
    Conflict(u64),
    /// A row cannot be read by this version, so it cannot go into the chain.
    #[error("archive: the row of log index {index} cannot be read by this version")]
    Row {
        /// Its log index.
        index: u64,
        /// The cause.
        #[source]
        source: codec::DecodeError,
    },
    /// A row is longer than any that this version writes.
    #[error("archive: the row of log index {0} is too long for a segment")]
    TooLong(u64),
    /// A row is out of order, or outside its range.
    #[error(
        "archive: the row of log index {index} is out of order or out of range: expected an \
         index above {after} and at most {upto}"
    )]
    Misplaced {
        /// The row's log index.
        index: u64,
        /// The start of the range, exclusive.
        after: u64,
        /// The end of the range, inclusive.
        upto: u64,
    },
}

impl SegmentError {
    /// Whether the file is gone: a running node removes old segments while others read.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Io(error) if error.source.kind() == io::ErrorKind::NotFound)
    }
}

/// A damaged file, or a damaged part of one. The file is kept.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct SegmentFault {
    /// Name of the file.
    pub name: String,
    /// The entries `(after, upto]` cannot be read from it.
    pub after: u64,
    /// Equal to `after` if it is not known which entries are affected.
    pub upto: u64,
    /// The reason.
    pub why: String,
}

impl fmt::Display for SegmentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            after,
            upto,
            why,
        } = self;
        write!(f, "{name} is not used: {why}")?;
        if upto > after {
            write!(
                f,
                " (entries after log index {after}, up to and including {upto})"
            )?;
        }
        Ok(())
    }
}
