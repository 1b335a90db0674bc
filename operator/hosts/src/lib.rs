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

pub mod act;
pub mod cluster;
pub mod facts;
pub mod findings;
pub mod options;
pub mod package;
pub mod plan;
pub mod remote;
mod run;
pub mod survey;
mod tools;

pub use run::{Operator, Outcome, Stop, run};
pub use tools::{RepairJob, StepConsole, StepResult, Tools, await_health};
