//! Backups, and a new cluster from what is left of a lost one.
//!
//! ```text
//! backups, survivors' disks -> sources -> combine -> State (with a new identity)  -> write -> a data directory of one
//! interchange files, the archive ------------^            ^-- a floor from the clock
//! ```
//! Every watermark is the greatest of all sources (S3). The sources are never assumed to be
//! complete: the floor covers what they miss.

pub(crate) mod backup;
mod clock;
pub(crate) mod fence;
mod floor;
mod losses;
mod merge;
pub(crate) mod old_members;
pub(crate) mod predecessor_probe;
mod report;
pub(crate) mod resume_check;
mod source;
pub(crate) mod take_backup;
#[cfg(test)]
mod tests;
mod write;

pub use crate::consensus::digests::Divergence;
pub use clock::check_clock;
pub use floor::{Resumption, ahead, check_ahead, newest_epoch, resume_floor};
pub use merge::{
    Combined, Records, RecordsKind, Removal, SourceReport, combine, delete_keys, deleted_since,
};
pub use report::{FarAhead, FloorError};
pub use source::{Source, SourceKind};
pub use write::{NewNode, check_vacant, write};
