//! Turns sealed keys into signatures.
//!
//! Only a [`Keyring`] signs, and a [`threshold::ShareSigner`] with shares. The two exceptions sign
//! nothing of the caller's choice with a real key: [`development::ReferenceSigner`] uses a key that
//! everybody knows, and [`generate`] signs the deposit of a key that it has just derived.
//!
//! A keyring takes no bare root,
//! ```compile_fail,E0308
//! async fn unchecked(keyring: consigner_keys::Keyring, root: consigner_rules::Root) {
//!     let _ = keyring.sign(root).await;
//! }
//! ```
//! and a secret key by itself signs nothing:
//! ```compile_fail,E0603
//! use consigner_keys::bls::sign_hashed;
//! ```

pub mod backup;
pub mod bls;
pub mod development;
mod file;
mod file_user;
pub mod generate;
pub mod keyholder;
pub mod keyring;
pub mod keystore;
pub mod loader;
mod locked;
pub mod memory;
#[cfg(target_os = "linux")]
pub mod nsm_ioctl;
pub mod random;
pub mod remote;
mod root_cache;
pub mod sealer;
pub mod sealing;
pub mod secret_file;
mod sign_queue;
pub mod source;
pub mod threshold;
#[cfg(test)]
mod vectors;

pub use bls::{BadSecret, HashedRoot, SecretKey, verify};
pub use file_user::FileUser;
pub use keyholder::Keyholder;
pub use keyring::{Keyring, KeyringOptions, SignError};
pub use keystore::{DecryptPool, Keystore, KeystoreError, Password};
pub use loader::{DataKeyStatus, KeyLoader, KeyLoaderError, KeyLoaderStatus};
pub use locked::locked_bytes;
pub use memory::harden_process;
pub use remote::{AwsKmsConfig, VaultTransitConfig};
pub use sealer::{KeyholderSealer, LocalSealer, Sealer, SealerError, Sealers};
pub use sealing::{MasterKey, PlainDataKey, seal, unseal};
pub use sign_queue::SignPriority;
pub use source::{Candidate, Material, SourceError};
