//! Encrypts backup files, and seals the keys of a lost cluster for a restored one.

mod container;
#[cfg(test)]
mod container_tests;
mod reseal;
#[cfg(test)]
mod reseal_tests;

pub use container::{BackupPassphrase, decrypt, encrypt};
pub use reseal::{ClusterSealers, Resealed, check_keys, reseal_for};
