//! A new cluster out of what is left of a lost one (DESIGN 9).
//!
//! ```text
//! backups, survivors' disks -> sources -> combine -> State (reborn by the caller) -> write -> a data directory of one
//! interchange files, the archive ------------^            ^-- a floor from the clock
//! ```
//! In: sources, each checked by itself. Out: a state in which every watermark is the greatest of all sources (S3), and a
//! data directory in which a cluster of one node starts with it. Deliberately absent: keys (sealed anew by `keys`),
//! any belief that the sources know everything: that is what the floor is for.

pub(crate) mod backup;
mod clock;
mod floor;
mod merge;
pub(crate) mod old_members;
mod source;
#[cfg(test)]
mod survivor_tests;
pub(crate) mod take_backup;
#[cfg(test)]
mod tests;
mod write;

pub use clock::{ClockBehind, check_clock};
pub use floor::{
    AHEAD_MAX, Ahead, FarAhead, FloorError, RESUME_MARGIN, ResumeAt, Resumption, Wait, ahead, check_ahead,
    floor_before, floor_of_running_epoch, newest_epoch, resume_floor,
};
pub use merge::{Combined, MergeError, Records, RecordsKind, Removal, SourceReport, combine, delete_keys};
pub use source::{Divergence, Source, SourceError, SourceKind};
pub use write::{NewNode, WriteError, check_vacant, write};
