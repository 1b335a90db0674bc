//! Code shared by the audit log and the archive: chain links, findings, and durable file operations.
//!
//! The encodings are separate. An audit line hashes its own bytes and is appended; an archive row is hashed as a value,
//! so that it has the same chain in a segment and in the database.

mod chain;
pub(crate) mod files;
mod finding;

pub(crate) use chain::{ChainHead, Link};
pub use finding::{FINDINGS_MAX, Finding, Progress};
