//! Encrypts backup files, and seals the keys of a lost cluster for a restored one.

mod container;
mod reseal;

pub use container::{BackupPassphrase, decrypt, encrypt};
pub use reseal::{ClusterSealers, Resealed, check_keys, reseal_for};
