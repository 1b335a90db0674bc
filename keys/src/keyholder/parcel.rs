//! A parcel is a secret encrypted to one keyholder. The kind of secret is authenticated, so a data
//! key cannot be decrypted as a master key, for example.
//!
//! X25519 with an ephemeral key, SHA-256 over the shared secret and both public keys, then
//! AES-256-GCM. The sender is not authenticated.

use crate::bls::SecretKey;
use crate::sealing::{Cipher, MasterKey, PlainDataKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use consigner_base::error::{Context as _, Result};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

const MASTER_KEY_CONTEXT: &[u8] = b"master key";

/// The public key that parcels are encrypted to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient(pub Root);

/// An encrypted secret: the sender's public key (32), nonce (12), secret (32), tag (16).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parcel(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl Parcel {
    /// Encrypts the secret key of this validator.
    pub fn of_secret(
        public_key: &PublicKey,
        secret: &SecretKey,
        recipient: &Recipient,
    ) -> Result<Self> {
        Self::new(
            &validator_context(public_key),
            &secret.to_bytes(),
            recipient,
        )
    }

    /// Encrypts a data key.
    pub fn of_data_key(data_key: &PlainDataKey, recipient: &Recipient) -> Result<Self> {
        Self::new(
            &data_key_context(data_key.cluster_id(), data_key.id()),
            &data_key.secret(),
            recipient,
        )
    }

    /// Encrypts a master key.
    pub fn of_master_key(master_key: &MasterKey, recipient: &Recipient) -> Result<Self> {
        Self::new(MASTER_KEY_CONTEXT, &master_key.secret(), recipient)
    }

    fn new(context: &[u8], secret: &[u8; 32], recipient: &Recipient) -> Result<Self> {
        let sender = ParcelKey::generate()?;
        let cipher = sender
            .derive_cipher(recipient, [&sender.public, recipient])
            .context("the keyholder's public key is not valid")?;
        let (nonce, ciphertext) = cipher.encrypt(context, secret)?;
        Ok(Self(
            [sender.public.0.0.as_slice(), &nonce, &ciphertext].concat(),
        ))
    }
}

/// The private key of a [`Recipient`].
pub struct ParcelKey {
    private: PrivateKey,
    public: Recipient,
}

impl ParcelKey {
    /// Makes a random key.
    pub fn generate() -> Result<Self> {
        let private = PrivateKey::generate(&X25519).context("cannot generate an X25519 key")?;
        let public = Recipient(Root(private.compute_public_key()?.as_ref().try_into()?));
        Ok(Self { private, public })
    }

    #[must_use]
    pub const fn recipient(&self) -> Recipient {
        self.public
    }

    /// Decrypts a parcel from [`Parcel::of_secret`]. Does not check that the secret matches
    /// `public_key`.
    #[must_use]
    pub fn open_secret(&self, public_key: &PublicKey, parcel: &Parcel) -> Option<SecretKey> {
        let secret = self.decrypt_parcel(&validator_context(public_key), parcel)?;
        SecretKey::from_bytes(&secret).ok()
    }

    /// Decrypts a parcel from [`Parcel::of_data_key`].
    #[must_use]
    pub fn open_data_key(
        &self,
        cluster_id: ClusterId,
        id: [u8; 16],
        parcel: &Parcel,
    ) -> Option<PlainDataKey> {
        let secret = self.decrypt_parcel(&data_key_context(&cluster_id, &id), parcel)?;
        Some(PlainDataKey::new(id, cluster_id, &secret))
    }

    /// Decrypts a parcel from [`Parcel::of_master_key`].
    #[must_use]
    pub fn open_master_key(&self, parcel: &Parcel) -> Option<MasterKey> {
        let secret = self.decrypt_parcel(MASTER_KEY_CONTEXT, parcel)?;
        Some(MasterKey::new(&secret))
    }

    fn decrypt_parcel(&self, context: &[u8], parcel: &Parcel) -> Option<Zeroizing<[u8; 32]>> {
        let (sender, rest) = parcel.0.split_first_chunk()?;
        let (nonce, ciphertext) = rest.split_first_chunk()?;
        let sender = Recipient(Root(*sender));
        self.derive_cipher(&sender, [&sender, &self.public])?
            .decrypt(nonce, context, ciphertext.try_into().ok()?)
    }

    fn derive_cipher(
        &self,
        peer: &Recipient,
        [sender, recipient]: [&Recipient; 2],
    ) -> Option<Cipher> {
        let derive = |shared_secret: &[u8]| {
            let hash = Sha256::new()
                .chain_update(b"consigner parcel")
                .chain_update(shared_secret);
            let key = Zeroizing::new(
                hash.chain_update(sender.0.0)
                    .chain_update(recipient.0.0)
                    .finalize()
                    .into(),
            );
            Ok(Cipher::new(&key))
        };

        agree(
            &self.private,
            UnparsedPublicKey::new(&X25519, peer.0.0),
            (),
            derive,
        )
        .ok()
    }
}

fn validator_context(public_key: &PublicKey) -> Vec<u8> {
    [b"validator key".as_slice(), public_key.as_bytes()].concat()
}

fn data_key_context(cluster_id: &ClusterId, id: &[u8; 16]) -> Vec<u8> {
    [b"data key".as_slice(), cluster_id.as_bytes(), id].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::development::interop_secret;

    #[test]
    fn a_parcel_opens_for_its_recipient_as_what_it_is_and_unaltered() {
        let key = ParcelKey::generate().unwrap();
        let secret = interop_secret(0);
        let public_key = secret.public_key();
        let parcel = Parcel::of_secret(&public_key, &secret, &key.recipient()).unwrap();

        assert_eq!(
            key.open_secret(&public_key, &parcel).unwrap().public_key(),
            public_key
        );

        assert!(
            ParcelKey::generate()
                .unwrap()
                .open_secret(&public_key, &parcel)
                .is_none()
        );
        assert!(
            key.open_secret(&interop_secret(1).public_key(), &parcel)
                .is_none()
        );
        assert!(key.open_master_key(&parcel).is_none());
        assert!(
            key.open_data_key(ClusterId([0; 16]), [0; 16], &parcel)
                .is_none()
        );

        for position in 0..parcel.0.len() {
            let mut altered = parcel.clone();
            altered.0[position] ^= 0x80;
            assert!(
                key.open_secret(&public_key, &altered).is_none(),
                "{position}"
            );
            assert!(
                key.open_secret(&public_key, &Parcel(parcel.0[..position].to_vec()))
                    .is_none()
            );
        }

        // A point of small order would make the shared secret public.
        assert!(Parcel::of_secret(&public_key, &secret, &Recipient(Root([0; 32]))).is_err());
    }
}
