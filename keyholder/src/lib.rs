//! The keyholder: a program that holds the keys of one node and signs for it, in a sandboxed process or an enclave.

pub mod attestation;
#[cfg(test)]
mod attestation_tests;
pub mod enclave;
pub mod envelope;
#[cfg(test)]
mod envelope_tests;
pub mod image;
pub mod nsm;
pub mod sandbox;
#[doc(hidden)]
pub mod test_nsm;
