//! Hostile clients. These tests measure the memory of their process, so they are a program of their
//! own.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../support/mod.rs"]
mod support;

mod http1;
mod http2;
