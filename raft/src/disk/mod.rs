//! The data directory: recovering it at a start, and what happens when it fills up.

pub mod guard;
pub mod recover;
pub mod watch;
