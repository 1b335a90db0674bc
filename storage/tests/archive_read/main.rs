//! Reading from a real Postgres: rows, verification, maxima, views. Visibly skipped without one.
#![cfg(feature = "postgres")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

#[path = "../archive/common.rs"]
#[allow(dead_code, reason = "written for the tests of the writer")]
mod common;
mod keys;
mod life;
mod read;
#[path = "../support/mod.rs"]
mod support;
mod tamper;
mod verify;
mod views;
