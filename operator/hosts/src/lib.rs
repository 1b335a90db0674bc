//! `consigner apply`: brings the hosts in line with a directory of `consigner init`.
//!
//! ```text
//! directory -> goal --.
//!                      +-> plan -> act -.
//! hosts, cluster -> facts <-------------'   until no step is left
//! ```
//!
//! Only the planner decides, and it is pure. What could stop the signing or make a second cluster
//! it leaves to [`consigner_safety::hosts`]. The scripts report facts and move files.

mod act;
pub mod cluster;
mod facts;
pub mod formation;
pub mod goal;
pub mod package;
pub mod plan;
pub mod remote;
pub mod restore;
pub mod revisions;
mod run;
pub mod settings;
mod survey;
mod tools;

pub use run::{Operator, Outcome, Stop, run};
pub use tools::Tools;

use sha2::{Digest as _, Sha256};

/// The SHA-256 of `content`, as `sha256sum` prints it.
pub fn checksum(content: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(content))
}
