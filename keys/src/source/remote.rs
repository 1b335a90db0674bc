//! References to secrets in key services.

use crate::remote::{AzureVault, GcpProject, SecretText};
use std::path::PathBuf;
use std::time::Duration;

/// The location of a secret that has to be fetched.
#[derive(Debug, Clone)]
pub enum RemoteSecret {
    /// In a vault.
    Vault(Box<VaultSecretSpec>),
    /// In AWS Secrets Manager.
    Aws(Box<AwsSecretSpec>),
    /// In an Azure Key Vault, under this name (`type: azure-secret`).
    Azure(Box<AzureVault>, String),
    /// In GCP Secret Manager, under this name (`type: gcp-secret`).
    Gcp(Box<GcpProject>, String),
}

impl RemoteSecret {
    /// The name or path of the secret in its service.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Vault(spec) => &spec.key_path,
            Self::Aws(spec) => &spec.secret_name,
            Self::Azure(_, name) | Self::Gcp(_, name) => name,
        }
    }
}

/// A secret in a HashiCorp Vault compatible server, KV version 2 (`type: hashicorp`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VaultSecretSpec {
    /// Host name or address.
    pub server_host: String,
    /// Port; 8200 unless given.
    pub server_port: u16,
    /// Path of the HTTP API with its leading `/v1/`, such as `/v1/secret/data/validator`.
    pub key_path: String,
    /// Name of the value inside the secret; `value` unless given.
    pub key_name: String,
    /// Deadline of one call; 10 s unless given.
    pub timeout: Duration,
    /// Whether the server speaks TLS; false unless given, as in Web3Signer's code.
    pub tls_enabled: bool,
    /// Servers to trust by the fingerprint of their certificate (lines `host:port fingerprint`);
    /// the system's authorities if not given.
    pub tls_known_servers_path: Option<PathBuf>,
    /// How to authenticate.
    pub auth: VaultSecretAuth,
}

/// How to authenticate towards a vault.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum VaultSecretAuth {
    /// A token written in the file.
    Token(SecretText),
    /// The service account of a Kubernetes pod.
    Kubernetes {
        /// Role at the vault.
        role: String,
        /// Where the method is mounted; `kubernetes` unless given.
        auth_path: String,
        /// The pod's token; `/var/run/secrets/kubernetes.io/serviceaccount/token` unless given.
        token_path: PathBuf,
    },
}

/// A secret in AWS Secrets Manager (`type: aws-secret`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AwsSecretSpec {
    pub region: String,
    /// Name or ARN of the secret.
    pub secret_name: String,
    /// Credentials written in the file; the standard chain if not given
    /// (`authenticationMode: ENVIRONMENT`).
    pub credentials: Option<AwsSecretCredentials>,
    /// Overrides the region's endpoint.
    pub endpoint_override: Option<String>,
}

/// Credentials of `authenticationMode: SPECIFIED`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AwsSecretCredentials {
    /// Access key id; no secret.
    pub access_key_id: String,
    pub secret_access_key: SecretText,
}
