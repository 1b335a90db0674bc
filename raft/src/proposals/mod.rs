//! The way of a command into the log, from any node, and reads that are not stale.

pub mod authorize;
pub mod batcher;
pub mod forward;
pub mod propose;
pub mod rules_version;
pub mod single_flight;
