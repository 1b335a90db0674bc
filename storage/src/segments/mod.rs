//! Segments: compressed, checksummed and chained files of outbox rows; the archive of a node
//! without a database.
//!
//! A segment is written whole, made durable, named, and never changed. One that is damaged or
//! belongs to another cluster is reported and kept, and its rows count as missing.
//! `docs/FORMATS.md` has the format.

mod base;
mod catalog;
mod error;
mod format;
mod info;
mod page;
mod ranges;
mod reader;
mod segment;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub(crate) use base::write_base;
pub(crate) use catalog::Catalog;
pub use error::{SegmentError, SegmentFault};
pub use format::Row;
pub use info::decode_row;
pub(crate) use page::Page;
pub use ranges::Ranges;
pub use reader::SegmentReader;
pub(crate) use segment::Segment;
#[cfg(test)]
pub(crate) use verify::verify_on;
pub use verify::{SegmentsReport, verify_segments};
pub(crate) use writer::SegmentWriter;
