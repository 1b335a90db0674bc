//! The keyholder: a program that holds the keys of one node and signs for it, in a sandboxed
//! process or an enclave.
//!
//! The server exists only on Linux, because its sandbox does. Building images and verifying
//! attestations is portable.
#![cfg_attr(
    not(target_os = "linux"),
    allow(
        dead_code,
        reason = "the portable modules also hold parts of the server"
    )
)]

pub mod attestation;
pub mod connection;
#[cfg(target_os = "linux")]
pub mod enclave;
pub mod envelope;
mod holder;
pub mod identity;
pub mod image;
mod kms;
pub mod nsm;
#[cfg(target_os = "linux")]
pub mod sandbox;
mod secrets;
#[cfg(target_os = "linux")]
mod server;
mod service;
mod settings;
mod share_records;
mod slot_file;
pub mod socket;
mod stored_shares;
pub mod testing;
pub mod tls;
mod watermarks;

#[cfg(any(test, feature = "fuzzing"))]
pub use holder::fuzzing;
#[cfg(target_os = "linux")]
pub use server::{Resources, serve};
pub use settings::Settings;
pub use stored_shares::StoredShares;
pub use watermarks::Watermarks;
