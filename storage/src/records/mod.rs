//! The record log behind the audit log and the archive: a hash chain, its verifier, and the files
//! that hold it.
//!
//! Audit lines, segments and database batches are three encodings of such a log. Each encoding
//! defines how its records are hashed, and what a break in the chain means.

mod chain;
mod directory;
mod finding;

pub use chain::{Break, ChainHead, Link, Verifier, Witness};
pub use directory::FileError;
pub(crate) use directory::{Directory, FileWriter, failed, numbered};
pub use finding::{FINDINGS_MAX, Finding, Progress};
