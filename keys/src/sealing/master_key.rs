//! The key of a key file or passphrase, and the data keys that it wraps.
//!
//! Wrapped form, version 1, 85 bytes: version (1), fingerprint of the key file (8), cluster id
//! (16), nonce (12), encrypted data key (32), tag (16). The fingerprint and cluster id are
//! authenticated but not encrypted, so that a wrong key file or cluster can be distinguished from a
//! damaged record.

use super::PlainDataKey;
use super::cipher::{self, CIPHERTEXT_BYTES, Cipher, NONCE_BYTES};
use super::key_file::{self, KeyFileError};
use super::record::{self, UnwrapError};
use crate::locked::{Arena, Slot};
use crate::memory::scrubbed;
use crate::random::random;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::{ClusterId, Root};
use sha2::{Digest, Sha256};
use std::path::Path;
use zeroize::{Zeroize, Zeroizing};

/// Name of the local sealer in [`DataKey::sealer`].
pub const LOCAL_SEALER: &str = "local";

const WRAPPED_VERSION: u8 = 1;
const FINGERPRINT_BYTES: usize = 8;
const WRAPPED_BYTES: usize =
    1 + FINGERPRINT_BYTES + ClusterId::LENGTH + NONCE_BYTES + CIPHERTEXT_BYTES;
const DATA_KEY_LABEL: &[u8; 18] = b"consigner data key";
const CONTEXT_BYTES: usize = 18 + 1 + FINGERPRINT_BYTES + ClusterId::LENGTH + 16;

/// Names a master key without revealing it.
pub type Fingerprint = [u8; FINGERPRINT_BYTES];

/// A master key of the local sealer, in locked memory.
#[derive(Debug)]
pub struct MasterKey {
    key: Slot,
    fingerprint: Fingerprint,
}

impl MasterKey {
    pub(crate) fn new(key: &[u8; 32]) -> Self {
        Self {
            key: Arena::new().store(key),
            fingerprint: fingerprint(key),
        }
    }

    /// Reads a key file, as [`LocalSealer::from_key_file`](crate::LocalSealer::from_key_file) does.
    pub fn from_key_file(path: &Path) -> Result<Self, KeyFileError> {
        scrubbed(|| Ok(Self::new(&*key_file::read(path)?)))
    }

    #[must_use]
    pub const fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// A collision-resistant name for the key; the fingerprint is too short for that.
    #[must_use]
    pub fn digest(&self) -> Root {
        Root(
            Sha256::new()
                .chain_update(b"consigner master key digest")
                .chain_update(&self.key.read()[..])
                .finalize()
                .into(),
        )
    }

    /// The fingerprint of the master key that wrapped a data key.
    pub fn fingerprint_in(data_key: &DataKey) -> Result<Fingerprint, UnwrapError> {
        Ok(Wrapped::parse(data_key)?.fingerprint)
    }

    /// Generates a random data key for a cluster. Returns its wrapped record for the replicated
    /// state, and its plaintext.
    pub fn new_data_key(&self, cluster_id: &ClusterId) -> Result<(DataKey, PlainDataKey), Error> {
        let id: [u8; 16] = random()?;
        let secret = Zeroizing::new(random::<32>()?);
        let (nonce, ciphertext) = self
            .cipher()
            .encrypt(&self.context(cluster_id, &id), &secret)?;

        let mut wrapped = vec![0_u8; WRAPPED_BYTES];
        cipher::concatenate(
            &mut wrapped,
            &[
                &[WRAPPED_VERSION],
                &self.fingerprint,
                cluster_id.as_bytes(),
                &nonce,
                &ciphertext,
            ],
        );
        let data_key = DataKey {
            id,
            sealer: LOCAL_SEALER.to_owned(),
            wrapped,
        };

        Ok((data_key, PlainDataKey::new(id, *cluster_id, &secret)))
    }

    /// Decrypts a data key that this master key wrapped for the cluster.
    pub fn unwrap(
        &self,
        data_key: &DataKey,
        cluster_id: &ClusterId,
    ) -> Result<PlainDataKey, UnwrapError> {
        let id = data_key.id;
        let wrapped = Wrapped::parse(data_key)?;
        record::check_cluster(data_key, wrapped.cluster_id, *cluster_id)?;

        let secret = self.cipher().decrypt(
            &wrapped.nonce,
            &self.context(cluster_id, &id),
            &wrapped.ciphertext,
        );
        let secret = secret.ok_or(UnwrapError::Altered { data_key: id })?;
        Ok(PlainDataKey::new(id, *cluster_id, &secret))
    }

    pub(crate) fn secret(&self) -> Zeroizing<[u8; 32]> {
        self.key.read()
    }

    fn cipher(&self) -> Cipher {
        Cipher::new(&self.key.read())
    }

    /// Associated data of a wrapped data key; all parts have fixed lengths.
    fn context(&self, cluster_id: &ClusterId, data_key: &[u8; 16]) -> [u8; CONTEXT_BYTES] {
        let mut context = [0_u8; CONTEXT_BYTES];
        let parts: [&[u8]; 5] = [
            DATA_KEY_LABEL,
            &[WRAPPED_VERSION],
            &self.fingerprint,
            cluster_id.as_bytes(),
            data_key,
        ];
        cipher::concatenate(&mut context, &parts);
        context
    }
}

/// The parts of [`DataKey::wrapped`].
struct Wrapped {
    fingerprint: Fingerprint,
    cluster_id: ClusterId,
    nonce: [u8; NONCE_BYTES],
    ciphertext: [u8; CIPHERTEXT_BYTES],
}

impl Wrapped {
    fn parse(data_key: &DataKey) -> Result<Self, UnwrapError> {
        let body = record::checked_body(data_key, LOCAL_SEALER, WRAPPED_VERSION)?;
        Self::split(body).ok_or_else(|| record::length_error(data_key))
    }

    fn split(bytes: &[u8]) -> Option<Self> {
        let (fingerprint, bytes) = bytes.split_first_chunk()?;
        let (cluster_id, bytes) = bytes.split_first_chunk()?;
        let (nonce, bytes) = bytes.split_first_chunk()?;
        let ciphertext = bytes.try_into().ok()?;

        Some(Self {
            fingerprint: *fingerprint,
            cluster_id: ClusterId(*cluster_id),
            nonce: *nonce,
            ciphertext,
        })
    }
}

/// The first eight bytes of a hash of the key. They reveal nothing about a random 32-byte key.
pub(crate) fn fingerprint(key: &[u8; 32]) -> Fingerprint {
    let mut hash: [u8; 32] = Sha256::new()
        .chain_update(b"consigner key file fingerprint")
        .chain_update(key)
        .finalize()
        .into();

    let mut fingerprint = [0_u8; FINGERPRINT_BYTES];
    cipher::concatenate(&mut fingerprint, &[&hash[..FINGERPRINT_BYTES]]);
    hash.zeroize();
    fingerprint
}
