//! Clusters in one process, over real sockets and disks.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../support/mod.rs"]
mod support;

mod cluster;
mod disk;
mod doubt;
mod elections;
mod erase;
mod gaps;
mod keys;
mod links;
mod membership;
mod outbox;
mod policy;
mod restore;
mod rollback;
mod rules;
mod stability;
