//! What the audit log and the archive share: how records link up, how faults are reported, how files are published.
//!
//! The encodings stay apart. An audit line hashes its own bytes and is appended; an archive row is hashed as a value,
//! so that it has the same chain in a segment and in the database.

mod chain;
pub(crate) mod files;
mod finding;

pub(crate) use chain::{ChainHead, Link};
pub use finding::{FINDINGS_MAX, Finding, Progress};
