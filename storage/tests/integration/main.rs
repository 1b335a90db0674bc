//! Data directory, log, snapshots and state store.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

mod data_dir;
mod real_disk;
mod snapshots;
mod start;
mod state_store;
