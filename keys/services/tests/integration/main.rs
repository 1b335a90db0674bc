//! Sealers and key sources. A test that needs its own environment runs again in a child process.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "test helpers report a failure by panicking or printing"
)]

mod sealers_support;

#[cfg(all(feature = "azure", feature = "gcp"))]
mod clouds;
#[cfg(feature = "aws")]
mod sealers_aws;
#[cfg(all(feature = "aws", feature = "vault"))]
mod sealers_fake;
#[cfg(all(feature = "aws", feature = "vault"))]
mod sealers_secrets;
#[cfg(feature = "vault")]
mod sealers_vault;
#[cfg(feature = "aws")]
mod source_aws;
#[cfg(feature = "vault")]
mod source_vault;
