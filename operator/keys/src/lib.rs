//! Jobs on validator keys: import, repair, deletion, rewrap, and moves from and to Web3Signer.
//!
//! Some of these jobs open keystores on the operator's machine, and can take hours. So every job but the
//! deletion tells a [`Console`] how far it is. Imports and moves also ask it before a step that could give a
//! key two signers.

mod console;
pub mod delete;
pub mod gather;
pub mod history;
pub mod import;
pub mod interrupt;
#[cfg(feature = "postgres")]
pub mod moves;
pub mod rewrap;
pub mod trust;

pub use console::{Console, Event, KeyOutcome, MoveOutcome, Question, Stage};
