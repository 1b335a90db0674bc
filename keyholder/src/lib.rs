//! The keyholder: a program that holds the keys of one node and signs for it, in a sandboxed process or an enclave.

pub mod sandbox;
