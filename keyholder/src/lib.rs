//! The keyholder: a program that holds the keys of one node and signs for it, in a sandboxed process or an enclave.

pub mod attestation;
#[cfg(test)]
mod attestation_tests;
pub mod connection;
pub mod enclave;
pub mod envelope;
#[cfg(test)]
mod envelope_tests;
pub mod identity;
pub mod image;
mod kms;
#[cfg(test)]
mod kms_tests;
pub mod nsm;
pub mod sandbox;
mod secrets;
mod server;
#[cfg(test)]
mod server_tests;
mod service;
mod settings;
pub mod socket;
#[doc(hidden)]
pub mod test_kms;
#[doc(hidden)]
pub mod test_nsm;
pub mod tls;
mod watermarks;

pub use server::{Parts, serve};
pub use settings::Settings;
pub use watermarks::Watermarks;
