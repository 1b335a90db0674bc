//! Encrypts backup files, and seals the keys of a lost cluster for a restored one.

mod container;
#[cfg(test)]
mod container_tests;
mod reseal;
#[cfg(test)]
mod reseal_tests;

pub use container::{BackupFileError, BackupPassphrase, decrypt, encrypt};
pub use reseal::{ResealError, Resealed, Side, reseal_for};
