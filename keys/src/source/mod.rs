//! Where validator keys come from: keystore directories, Web3Signer's key configuration files, and
//! key services.
//!
//! Reading a source yields [`Candidate`]s and decrypts nothing; [`Loading`] turns them into
//! secrets. One bad key never fails the whole source: it becomes a failed candidate that carries
//! the reason.

mod definitions;
mod directory;
mod error;
mod files;
mod key_document;
mod layout;
mod leftovers;
mod loading;
mod lock;
mod passwords;
mod remote;
mod resolve;
#[cfg(test)]
mod tests;
mod wallet;
mod web3signer;

use crate::bls::SecretKey;
use crate::keystore::{Keystore, Password};
use consigner_rules::PublicKey;
pub use directory::DirectorySource;
pub use error::SourceError;
pub use files::{LoosePermissions, Warning};
pub use layout::{KEYSTORES_MAX, looks_like_history, looks_like_keystore};
pub use leftovers::{Leftover, LeftoverKind, LeftoverSearch};
pub use loading::{Loading, Progress};
pub use passwords::Passwords;
pub use remote::{
    AwsSecretCredentials, AwsSecretSpec, RemoteSecret, VaultSecretAuth, VaultSecretSpec,
};
pub use resolve::{Fetch, Loaded, Outcome};
pub use web3signer::KeyConfigSource;

/// One key, or one file of keys, that a source offers.
#[derive(Debug)]
pub struct Candidate {
    /// The file or the name of the secret, for display.
    pub origin: String,
    /// The validator, if known without decrypting. Unverified until the secret is loaded.
    pub public_key: Option<PublicKey>,
    /// The key material.
    pub material: Material,
    /// Problems to fix although the key is usable, such as a world-readable password file.
    pub warnings: Vec<Warning>,
}

/// The key material of a candidate.
#[derive(Debug)]
pub enum Material {
    /// An EIP-2335 keystore with its password.
    Keystore {
        keystore: Box<Keystore>,
        password: Password,
    },
    /// A wallet of Prysm: one keystore with many keys.
    Wallet {
        /// The keystore around the list of keys.
        keystore: Box<Keystore>,
        password: Password,
    },
    /// A plain secret.
    Raw(SecretKey),
    /// A secret that has to be fetched.
    Remote(RemoteSecret),
    /// Nothing usable.
    Failed(SourceError),
}

impl Candidate {
    /// A candidate without warnings.
    #[must_use]
    pub fn new(
        origin: impl Into<String>,
        public_key: Option<PublicKey>,
        material: Material,
    ) -> Self {
        Self {
            origin: origin.into(),
            public_key,
            material,
            warnings: Vec::new(),
        }
    }

    /// A plain secret of a source; its public key is derived (113 us).
    #[must_use]
    pub fn raw(origin: impl Into<String>, secret: SecretKey) -> Self {
        Self::new(origin, Some(secret.public_key()), Material::Raw(secret))
    }

    /// A key that could not be read.
    #[must_use]
    pub fn failed(
        origin: impl Into<String>,
        public_key: Option<PublicKey>,
        error: SourceError,
    ) -> Self {
        Self::new(origin, public_key, Material::Failed(error))
    }
}
