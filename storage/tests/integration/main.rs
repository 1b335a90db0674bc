//! Data directory, log, snapshots and state store. No test here starts a process: until its `exec`, a child would hold
//! sled's file lock, and a store could not be reopened.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

mod data_dir;
mod real_disk;
mod snapshots;
mod start;
mod state_store;
