//! Reads validator keys from key services.

#[cfg(feature = "aws")]
mod aws;
#[cfg(feature = "azure")]
mod azure;
#[cfg(feature = "cloud")]
mod cloud;
mod fetcher;
#[cfg(feature = "gcp")]
mod gcp;
#[cfg(any(feature = "aws", feature = "cloud"))]
mod paging;
#[cfg(feature = "services")]
mod secrets;
#[cfg(feature = "vault")]
mod vault;

use consigner_keys::remote::{AwsConfig, AzureVault, GcpProject, SecretText, VaultConfig};

pub use fetcher::fetcher;

/// All secrets of AWS Secrets Manager with certain names and tags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AwsSecretsSource {
    /// How AWS is reached.
    pub aws: AwsConfig,
    /// Id and secret to use instead of the standard chain.
    pub access_key: Option<(SecretText, SecretText)>,
    /// Name prefixes; if empty, any name matches.
    pub prefixes: Vec<String>,
    /// Tags that a secret must have, all of them.
    pub tags: Vec<(String, String)>,
}

/// All secrets below a folder of a Vault KV engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultKvSource {
    /// Server and login.
    pub vault: VaultConfig,
    /// Mount of the engine, `secret`.
    pub mount: String,
    /// The folder below it; empty: everything.
    pub path: String,
}

/// All secrets of an Azure Key Vault that have certain tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AzureVaultSource {
    pub vault: AzureVault,
    /// Tags that a secret must have, all of them.
    pub tags: Vec<(String, String)>,
}

/// All secrets of a GCP Secret Manager project that match a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcpSecretsSource {
    pub project: GcpProject,
    /// In Google's syntax, such as `labels.network=hoodi`.
    pub filter: Option<String>,
}
