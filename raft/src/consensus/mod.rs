//! openraft with our log and state machine. Its types do not leave the crate.

#[cfg(test)]
mod conformance_tests;
pub mod log_store;
pub mod raft_types;
pub mod runtime;
pub mod snapshot_body;
pub mod state_machine;
#[cfg(test)]
mod state_machine_tests;
