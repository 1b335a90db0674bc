//! What all tests share: one way to get ports, to wait, to run a program, to make certificates and
//! to start a cluster.
//!
//! This crate depends on no other crate of the workspace, so every test can use it, and the oracle
//! of the chaos tests shares no code with the product through it.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

pub mod capacity;
pub mod cluster;
pub mod files;
pub mod init;
pub mod manual;
pub mod need;
pub mod pgbouncer;
pub mod pki;
pub mod ports;
pub mod postgres;
pub mod process;
pub mod seed;
pub mod server;
pub mod settings;
pub mod wait;

/// Whether this process was asked to run ignored tests.
fn is_full_suite() -> bool {
    std::env::args().any(|argument| argument == "--ignored" || argument == "--include-ignored")
}
