//! Clients of the key services: AWS KMS and Secrets Manager, Azure Key Vault, GCP Secret Manager,
//! and Vault.

mod arn;
#[cfg(feature = "aws")]
pub(crate) mod aws;
#[cfg(feature = "services")]
mod breaker;
#[cfg(feature = "cloud")]
pub(crate) mod cloud;
mod failure;
#[cfg(feature = "rest")]
mod files;
#[cfg(feature = "services")]
pub(crate) mod guard;
#[cfg(feature = "rest")]
pub(crate) mod http;
mod settings;
#[cfg(feature = "services")]
mod transport;
#[cfg(feature = "vault")]
pub(crate) mod vault;

pub use arn::KeyArn;
pub use failure::{CallError, Failure};
pub use settings::{
    AwsConfig, AwsKmsConfig, AzureAuthMode, AzureVault, ClientSecret, GcpProject, SecretText,
    VaultAuth, VaultConfig, VaultTransitConfig,
};
