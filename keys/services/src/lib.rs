//! AWS, Azure, GCP and Vault, as sealers and as sources of keys.
//!
//! The crates that sign know them only as a [`consigner_keys::Sealer`] or by the
//! [`consigner_keys::Candidate`]s that they yield, and so depend on none of their SDKs.

mod remote;
mod sealer;
mod source;

#[cfg(feature = "aws")]
pub use remote::aws::http_client::new as aws_http_client;
#[cfg(feature = "aws")]
pub use sealer::aws_kms::AwsKmsSealer;
#[cfg(feature = "vault")]
pub use sealer::vault_transit::VaultTransitSealer;
pub use source::{AwsSecretsSource, AzureVaultSource, GcpSecretsSource, VaultKvSource, fetcher};
