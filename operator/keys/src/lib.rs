//! Jobs on validator keys: import, repair, deletion, rewrap, and moves from and to Web3Signer.
//!
//! These jobs open keystores on the operator's machine, and can take hours. So besides returning a report,
//! each tells a [`Console`] how far it is, and asks it before a step that could give a key two signers.

mod console;
pub mod delete;
pub mod history;
pub mod import;
pub mod interrupt;
#[cfg(feature = "postgres")]
pub mod moves;
pub mod rewrap;
pub mod trust;

pub use console::{Console, Event, KeyOutcome, MoveOutcome, Question, Stage};
