//! Calls to services that hold keys: AWS KMS, AWS Secrets Manager, Azure Key Vault, GCP Secret Manager, Vault.
//!
//! In: what is to be called, and for which key. Out: the answer, or an error that names call, key and cure. Deliberately
//! absent: what the calls are for (sealers, sources).

#[cfg(feature = "aws")]
pub(crate) mod aws;
#[cfg(feature = "services")]
mod breaker;
pub(crate) mod cloud;
mod config;
mod failure;
#[cfg(feature = "services")]
pub(crate) mod guard;
#[cfg(all(test, feature = "services"))]
mod guard_tests;
#[cfg(feature = "vault")]
pub(crate) mod vault;

#[cfg(feature = "aws")]
pub use aws::AwsConfig;
pub use cloud::{AzureAuthMode, AzureVault, ClientSecret, GcpProject, SecretText};
pub use config::ConfigError;
pub use failure::{CallError, Failure};
#[cfg(feature = "vault")]
pub use vault::{VaultAuth, VaultConfig};
