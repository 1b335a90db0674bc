//! The rules against vectors, oracles and random input.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]
#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "vectors are files"
)]

mod message_support;
mod slashing_common;

mod brute_force;
mod eip3076;
mod format_1;
mod importers;
mod interchange_malformed;
mod lodestar_types;
mod message_fuzz;
mod message_requests;
mod network_files;
mod properties;
mod signing_kat;
