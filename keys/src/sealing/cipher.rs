//! AES-256-GCM over 32-byte secrets, with random nonces.

use crate::random::random;
use aes_gcm::aead::{AeadInOut, KeyInit};
use aes_gcm::{Aes256Gcm, Key, Nonce, Tag};
use consigner_base::error::Error;
use zeroize::Zeroizing;

/// The encrypted secret (32 bytes) and the authentication tag (16 bytes).
pub(super) const CIPHERTEXT_BYTES: usize = 48;
pub(super) const NONCE_BYTES: usize = 12;
const SECRET_BYTES: usize = 32;

/// An expanded AES-256 key, erased when dropped.
pub(crate) struct Cipher(Aes256Gcm);

impl Cipher {
    pub(crate) fn new(key: &[u8; 32]) -> Self {
        let key: &Key<Aes256Gcm> = key.into();
        Self(Aes256Gcm::new(key))
    }

    pub(crate) fn encrypt(
        &self,
        context: &[u8],
        secret: &[u8; SECRET_BYTES],
    ) -> Result<([u8; NONCE_BYTES], [u8; CIPHERTEXT_BYTES]), Error> {
        let nonce: [u8; NONCE_BYTES] = random()?;
        let mut body = Zeroizing::new(*secret);
        let tag = self
            .0
            .encrypt_inout_detached(&Nonce::from(nonce), context, body.as_mut_slice().into())
            .map_err(|_| Error::new("AES-GCM could not encrypt"))?;

        let mut ciphertext = [0_u8; CIPHERTEXT_BYTES];
        concatenate(&mut ciphertext, &[body.as_slice(), &tag]);
        Ok((nonce, ciphertext))
    }

    /// Returns the secret, or `None` if key, nonce, context and ciphertext do not belong together.
    pub(crate) fn decrypt(
        &self,
        nonce: &[u8; NONCE_BYTES],
        context: &[u8],
        ciphertext: &[u8; CIPHERTEXT_BYTES],
    ) -> Option<Zeroizing<[u8; SECRET_BYTES]>> {
        let (body, tag) = ciphertext.split_first_chunk::<SECRET_BYTES>()?;
        let mut secret = Zeroizing::new(*body);
        let tag: Tag = tag.try_into().ok()?;

        self.0
            .decrypt_inout_detached(
                &Nonce::from(*nonce),
                context,
                secret.as_mut_slice().into(),
                &tag,
            )
            .ok()?;
        Some(secret)
    }
}

/// Fills `target` with `parts`, one after another. Their total length must equal the length of
/// `target`.
pub fn concatenate(target: &mut [u8], parts: &[&[u8]]) {
    debug_assert_eq!(
        target.len(),
        parts.iter().map(|part| part.len()).sum::<usize>()
    );
    for (byte, value) in target.iter_mut().zip(parts.iter().copied().flatten()) {
        *byte = *value;
    }
}
