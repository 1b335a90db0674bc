//! Sealed keys: the only form in which a validator key is stored on disk or sent between nodes.
//!
//! ```text
//! key file (or KMS, Vault) --wraps--> data key --seals--> validator keys
//! ```
//!
//! This module holds the formats and the encryption. [`crate::sealer`] holds what wraps data keys.

pub(crate) mod cipher;
pub(crate) mod key_file;
pub(crate) mod master_key;
pub mod record;
#[cfg(test)]
pub(crate) mod tests;

use crate::bls::SecretKey;
use crate::locked::{Arena, Slot};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::command::SealedKey;
use consigner_rules::primitives::{ClusterId, PublicKey};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use zeroize::Zeroizing;

pub(crate) use cipher::Cipher;
pub use cipher::concatenate;
pub use key_file::KeyFileError;
pub use master_key::{Fingerprint, LOCAL_SEALER, MasterKey};
pub use record::UnwrapError;

/// The version of the layout of associated data and ciphertext. This release writes and reads only
/// this version.
pub const SEALED_KEY_FORMAT: u8 = 1;

/// The most keys that a data key may seal each time it is unwrapped.
//= NIST SP 800-38D section 8.3: at most 2^32 invocations per key with random nonces of 96 bits.
// The count restarts whenever a node unwraps the data key, so 2^20 leaves room for 4,096 unwraps
// (restarts times nodes).
pub const SEALS_PER_DATA_KEY_MAX: u64 = 1 << 20;

const SEALED_KEY_LABEL: &[u8; 20] = b"consigner sealed key";
const SEALED_KEY_CONTEXT_BYTES: usize = 20 + 1 + ClusterId::LENGTH + PublicKey::LENGTH + 16;

/// An unwrapped data key, in locked memory, bound to its cluster.
pub struct PlainDataKey {
    id: [u8; 16],
    cluster_id: ClusterId,
    secret: Slot,
    seals: AtomicU64,
}

impl PlainDataKey {
    /// Copies the secret into locked memory.
    #[must_use]
    pub fn new(id: [u8; 16], cluster_id: ClusterId, secret: &[u8; 32]) -> Self {
        Self {
            id,
            cluster_id,
            secret: Arena::new().store(secret),
            seals: AtomicU64::new(0),
        }
    }

    #[must_use]
    pub const fn id(&self) -> &[u8; 16] {
        &self.id
    }

    #[must_use]
    pub const fn cluster_id(&self) -> &ClusterId {
        &self.cluster_id
    }

    pub(crate) fn secret(&self) -> Zeroizing<[u8; 32]> {
        self.secret.read()
    }

    /// Expands the AES key schedule. Keep the result when unsealing many records; it is erased when
    /// dropped.
    pub(crate) fn cipher(&self) -> Cipher {
        Cipher::new(&self.secret.read())
    }
}

impl fmt::Debug for PlainDataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "PlainDataKey({})", hex::encode(self.id))
    }
}

/// Seals a secret key for a cluster; derives the public key, so the record names the right
/// validator.
pub fn seal(
    data_key: &PlainDataKey,
    cluster_id: &ClusterId,
    secret: &SecretKey,
) -> Result<SealedKey, Error> {
    if data_key.cluster_id != *cluster_id {
        bail!(
            "data key {} belongs to cluster {}, not to {cluster_id}",
            hex::encode(data_key.id),
            data_key.cluster_id
        );
    }
    if data_key.seals.fetch_add(1, Ordering::Relaxed) >= SEALS_PER_DATA_KEY_MAX {
        let id = hex::encode(data_key.id);
        bail!(
            "data key {id} has sealed {SEALS_PER_DATA_KEY_MAX} keys, its limit; create a new data key"
        );
    }

    seal_as(secret.public_key(), data_key, secret)
}

/// Seals a secret under the given public key without checking that they match. A share does not.
pub(crate) fn seal_as(
    public_key: PublicKey,
    data_key: &PlainDataKey,
    secret: &SecretKey,
) -> Result<SealedKey, Error> {
    let format = SEALED_KEY_FORMAT;
    let context = sealed_key_context(format, &data_key.cluster_id, &public_key, &data_key.id);
    let (nonce, ciphertext) = data_key.cipher().encrypt(&context, &secret.to_bytes())?;

    Ok(SealedKey {
        format,
        public_key,
        data_key: data_key.id,
        nonce,
        ciphertext: ciphertext.to_vec(),
    })
}

/// Decrypts a sealed key. The public key is not derived here, which saves 113 us; the keyring
/// checks it before the first signature.
pub fn unseal(
    data_key: &PlainDataKey,
    cluster_id: &ClusterId,
    sealed: &SealedKey,
) -> Result<SecretKey, Error> {
    unseal_with(&data_key.cipher(), data_key, cluster_id, sealed)
}

/// [`unseal`] with an already expanded cipher.
pub(crate) fn unseal_with(
    cipher: &Cipher,
    data_key: &PlainDataKey,
    cluster_id: &ClusterId,
    sealed: &SealedKey,
) -> Result<SecretKey, Error> {
    let public_key = sealed.public_key;
    if sealed.format != SEALED_KEY_FORMAT {
        bail!(
            "the sealed key of {public_key} has format {}; this version reads {SEALED_KEY_FORMAT}",
            sealed.format
        );
    }
    if sealed.data_key != data_key.id {
        return Err(missing_data_key(sealed));
    }
    if data_key.cluster_id != *cluster_id {
        bail!(
            "the data key of {public_key} belongs to cluster {}, not to {cluster_id}",
            data_key.cluster_id
        );
    }

    let Ok(ciphertext) = sealed.ciphertext.as_slice().try_into() else {
        let length = sealed.ciphertext.len();
        bail!(
            "the sealed key of {public_key} has {length} bytes instead of {}",
            cipher::CIPHERTEXT_BYTES
        );
    };

    let context = sealed_key_context(sealed.format, cluster_id, &public_key, &sealed.data_key);
    let Some(secret) = cipher.decrypt(&sealed.nonce, &context, ciphertext) else {
        bail!(
            "the sealed key of {public_key} was altered, or belongs to another validator or \
             cluster"
        );
    };

    SecretKey::from_bytes(&secret)
        .with_context(|| format!("the data sealed for {public_key} is not a secret key"))
}

pub(crate) fn missing_data_key(sealed: &SealedKey) -> Error {
    let data_key = hex::encode(sealed.data_key);
    Error::new(format!(
        "the sealed key of {} needs data key {data_key}, which has not been unwrapped",
        sealed.public_key
    ))
}

/// Re-encrypts a key under another data key, which may belong to another cluster. The new record is
/// verified by unsealing it, because the old one will be discarded.
pub fn reseal(
    sealed: &SealedKey,
    from: &PlainDataKey,
    to: &PlainDataKey,
) -> Result<SealedKey, Error> {
    let public_key = sealed.public_key;
    let secret = unseal(from, &from.cluster_id, sealed)?;
    let resealed = seal(to, &to.cluster_id, &secret)
        .with_context(|| format!("the key of {public_key} cannot be sealed"))?;

    if resealed.public_key != public_key
        || unseal(to, &to.cluster_id, &resealed)?.to_bytes() != secret.to_bytes()
    {
        bail!("the record of {public_key} holds the secret key of another validator");
    }

    Ok(resealed)
}

/// The associated data of a sealed key. All parts have fixed lengths, so different inputs never
/// produce the same bytes.
fn sealed_key_context(
    format: u8,
    cluster_id: &ClusterId,
    public_key: &PublicKey,
    data_key: &[u8; 16],
) -> [u8; SEALED_KEY_CONTEXT_BYTES] {
    let mut context = [0_u8; SEALED_KEY_CONTEXT_BYTES];
    cipher::concatenate(
        &mut context,
        &[
            SEALED_KEY_LABEL,
            &[format],
            cluster_id.as_bytes(),
            public_key.as_bytes(),
            data_key,
        ],
    );
    context
}
