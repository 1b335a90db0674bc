//! `consigner restore`: stops a lost cluster for good, and starts the directory's in its place.
//!
//! ```text
//! set the old nodes aside -> restore the first node -> let the others join -> resume -> clients, repair
//! '---------------- nothing signs, and `--go-back` undoes it ---------------'
//! ```
//!
//! The plans are pure, and leave what could make a second signer to [`consigner_safety::restore`].

mod act;
mod facts;
mod folders;
mod go_back;
mod job;
mod machines;
mod plan;
mod run;
mod site;
mod step;
mod survey;
#[cfg(test)]
mod tests;

pub use job::{Backup, Job};
pub use plan::Plan;
pub use run::{End, Operator, run};
pub use step::Step;
