//! The audit log of a node: one JSON line per decision, in a hash chain with signed checkpoints.
//!
//! ```text
//! append -> bounded queue -> writer thread -> one write, one fdatasync -> callbacks, head file
//! open -> lock, key -> scan the newest file -> cut a torn tail, or start a new segment -> checkpoint
//! ```
//! `docs/FORMATS.md` has the format. An attacker with the disk and the key on it can rewrite
//! everything except the anchors, which the cluster keeps.

mod chain;
mod error;
mod files;
mod head;
mod key;
mod line;
mod log;
mod open;
mod options;
mod queue;
mod read;
mod report;
mod signer;
mod verify;
mod writer;

#[cfg(test)]
mod tests;

pub use error::{AuditError, LineLocation};
pub use log::AuditLog;
pub use open::check_owner;
pub use options::AuditOptions;
pub use queue::{AuditStats, Written};
pub use read::{Lookup, read_lines, search_backwards};
pub use report::{Expect, VerifyReport};
pub use verify::verify;
