//! The Raft write-ahead log. It stores entries, votes, truncations, purges and the committed
//! position as opaque data, and calls back once they would survive a power cut.
//!
//! ```text
//! append/save_vote/... -> queue (bounded) -> writer thread -> one frame, one fdatasync -> callbacks
//!                     \-> index (memory)  -> read()
//! open -> recover (check every byte) -> cut a torn tail -> rewrite and fsync what is live -> serve
//! ```
//! Errors are never retried, and old segments are never reused.

mod error;
mod frame;
mod index;
mod options;
mod queue;
mod record;
mod recover;
mod repair;
mod replay;
mod segment;
mod stats;
mod tail;
mod wal;
mod writer;

#[cfg(test)]
mod tests;

pub use error::WalError;
pub use options::{Done, FatalHook, IndexRule, WalOptions};
pub use record::LogPosition;
pub use stats::{FSYNC_BUCKETS_US, WalStats};
pub use wal::Wal;

pub(crate) use record::{u32_at, u64_at};
pub(crate) use segment::holds_segments;
