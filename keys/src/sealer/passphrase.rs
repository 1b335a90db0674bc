//! A passphrase instead of a key file, stretched with scrypt.
//!
//! The salt is the cluster id, because every node must derive the same key without contacting
//! another, and no two clusters may share a salt.

use crate::sealing::key_file::{self, KeyFileError};
use crate::secret_file::{SecretFile, Variants};
use consigner_rules::primitives::ClusterId;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use zeroize::Zeroizing;

/// The scrypt parameters: 128 MiB and about 0.4 s on one core. An attacker pays this for each
/// guess, and a node once at startup.
//= OWASP Password Storage Cheat Sheet: scrypt with N=2^17, r=8, p=1
const LOG_N: u8 = 17;
const R: u32 = 8;
const P: u32 = 1;

/// Bytes of memory that stretching a passphrase takes.
pub const PASSPHRASE_MEMORY_BYTES: u64 = (128 * R as u64) << LOG_N;

/// Below this length, scrypt alone does not protect a stolen backup: use at least four words.
const PASSPHRASE_BYTES_MIN: usize = 16;
/// Nobody types a longer passphrase, so a longer file must be something else.
const PASSPHRASE_BYTES_MAX: usize = 1024;

const SALT_LABEL: &[u8; 29] = b"consigner passphrase, scrypt:";

/// A passphrase file. Its master key is derived from the file's raw bytes, including anything that
/// an editor added, because stored data keys are wrapped under that key. The other variants are
/// used only to unwrap.
pub(super) struct Passphrase {
    pub(super) variants: Variants,
    /// Whether the file is exactly one line of text, or is not text at all.
    pub(super) is_plain: bool,
}

impl Passphrase {
    pub(super) fn read(path: &Path) -> Result<Self, KeyFileError> {
        let file = SecretFile::new(key_file::read_private_file(path, PASSPHRASE_BYTES_MAX)?);
        let raw_bytes = without_line_end(file.bytes());
        if !(PASSPHRASE_BYTES_MIN..=PASSPHRASE_BYTES_MAX).contains(&raw_bytes.len()) {
            return Err(KeyFileError::Unusable(format!(
                "the passphrase in {} is shorter than {PASSPHRASE_BYTES_MIN} bytes, or too long \
                 to be a passphrase",
                path.display()
            )));
        }

        let is_plain = file.text().is_err()
            || file
                .single_line()
                .is_ok_and(|typed| typed.as_bytes() == raw_bytes);
        Ok(Self {
            variants: file.passphrase_variants(None, raw_bytes),
            is_plain,
        })
    }

    /// A fast hash for detecting a changed passphrase without running scrypt. It must be kept as
    /// secret as the passphrase.
    pub(super) fn digest(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(Sha256::digest(self.variants.first()).into())
    }
}

/// Derives the key of one variant. Takes half a second and 128 MiB, so call it on a blocking
/// thread.
pub(super) fn derive_key(variant: &[u8], cluster_id: &ClusterId) -> Zeroizing<[u8; 32]> {
    stretch(variant, cluster_id, LOG_N)
}

fn without_line_end(content: &[u8]) -> &[u8] {
    let content = content.strip_suffix(b"\n").unwrap_or(content);
    content.strip_suffix(b"\r").unwrap_or(content)
}

fn stretch(passphrase: &[u8], cluster_id: &ClusterId, log_n: u8) -> Zeroizing<[u8; 32]> {
    let salt = [SALT_LABEL.as_slice(), cluster_id.as_bytes()].concat();
    let mut key = Zeroizing::new([0_u8; 32]);

    #[expect(
        clippy::expect_used,
        reason = "constants; every start with a passphrase runs this line"
    )]
    let parameters = scrypt::Params::new(log_n, R, P).expect("parameters in scrypt's range");
    #[expect(
        clippy::expect_used,
        reason = "scrypt refuses outputs of no bytes and of more than 128 GiB only"
    )]
    scrypt::scrypt(passphrase, &salt, &parameters, key.as_mut_slice()).expect("32 bytes");
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_depends_on_passphrase_and_cluster_and_on_nothing_else() {
        let key = |text: &[u8], cluster: u8| {
            hex::encode(stretch(text, &ClusterId([cluster; 16]), 4).as_slice())
        };
        assert_eq!(
            key(b"correct horse battery", 1),
            key(b"correct horse battery", 1)
        );
        assert_ne!(
            key(b"correct horse battery", 1),
            key(b"correct horse battery", 2)
        );
        assert_ne!(
            key(b"correct horse battery", 1),
            key(b"correct horse batterz", 1)
        );
    }

    #[test]
    fn only_one_line_end_is_not_part_of_the_passphrase() {
        for (content, passphrase) in [
            ("a b", "a b"),
            ("a b\n", "a b"),
            ("a b\r\n", "a b"),
            (" a b \n\n", " a b \n"),
        ] {
            assert_eq!(without_line_end(content.as_bytes()), passphrase.as_bytes());
        }
    }
}
