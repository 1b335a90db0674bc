//! `consigner restore`: stops a lost cluster for good, and starts the directory's in its place.
//!
//! ```text
//! set the old nodes aside -> restore the first node -> let the others join -> resume -> clients, repair
//! '---------------- nothing signs, and `--go-back` undoes it ---------------'
//! ```
//!
//! [`run()`] surveys the hosts, plans and acts. `plan.rs` chooses the *sources*: the backups and old disks to
//! restore from. The planners do no I/O, and leave each decision that could make a second signer to
//! [`consigner_safety::restore`]. [`first_node`] writes the data of the first node from those sources, on that
//! node's machine.

mod act;
pub mod backup;
mod facts;
pub mod first_node;
mod folders;
mod go_back;
mod job;
mod machines;
mod plan;
mod problem;
mod run;
mod site;
mod step;
mod survey;
#[cfg(test)]
mod tests;

pub use job::Job;
pub use plan::Plan;
pub use problem::{Notice, Notify, Origin, Problem, Trace, Warning};
pub use run::{End, Operator, Stop, run};
pub use site::FirstNodeReport;
pub use step::Step;
