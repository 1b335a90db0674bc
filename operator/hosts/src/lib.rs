//! `consigner apply`: brings the hosts in line with a directory of `consigner init`.
//!
//! ```text
//! directory -> goal --.
//!                      +-> plan -> act -.
//! hosts, cluster -> facts <-------------'   until no step is left
//! ```
//!
//! The *goal* is what the directory wants on each machine, and the *facts* are what a survey finds there. Only
//! the planner decides, and it does no I/O. It leaves each decision that could stop the signing or make a
//! second cluster to [`consigner_safety::hosts`]. The scripts on the hosts only report facts and carry out
//! steps.

pub mod act;
pub mod cluster;
mod connections;
pub mod facts;
pub mod findings;
pub mod options;
pub mod package;
pub mod plan;
pub mod remote;
mod repair;
mod run;
pub mod survey;
mod tools;

pub use repair::SharePlace;
pub use run::{Operator, Outcome, Stop, run};
pub use tools::{RepairJob, StepConsole, StepResult, Tools, await_health};
