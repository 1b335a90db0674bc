//! The archive against a real Postgres, direct and through a real PgBouncer.
#![cfg(feature = "driver")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../support/archive_db.rs"]
mod archive_db;

mod common;
mod connect;
mod grants;
mod keys;
mod life;
mod migrate;
mod overlap;
mod read;
mod server;
mod tamper;
mod trouble;
mod verify;
mod views;
mod write;
