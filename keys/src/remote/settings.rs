//! How each key service is reached and logged in to.

use serde::Deserialize;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

/// How AWS is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AwsConfig {
    /// Overrides the region of the default chain (`AWS_REGION`, profile, instance).
    pub region: Option<String>,
    /// Overrides the region's endpoint.
    pub endpoint: Option<String>,
    /// Profile of the shared configuration files, if not `AWS_PROFILE` or `default`.
    pub profile: Option<String>,
}

/// Which KMS key, and how KMS is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsKmsConfig {
    /// Id, ARN, alias name or alias ARN of a symmetric key.
    pub key_id: String,
    /// Region, endpoint, profile.
    pub aws: AwsConfig,
}

/// Which transit key, and how the server is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultTransitConfig {
    /// Server and login.
    pub vault: VaultConfig,
    /// Mount of the engine, `transit`.
    pub mount: String,
    /// Name of the key.
    pub key: String,
}

/// How a Vault server is reached and logged in to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultConfig {
    /// `https://host:port`, without a path. `http://` sends the token in clear; that is for this
    /// machine only.
    pub address: String,
    /// The namespace of all requests, including the login.
    pub namespace: Option<String>,
    /// A PEM file with the only CAs to trust; the system's CAs if `None`.
    pub ca: Option<PathBuf>,
    /// How to log in.
    pub auth: VaultAuth,
}

/// How to log in to Vault.
#[derive(Clone, PartialEq, Eq)]
pub enum VaultAuth {
    /// An existing token.
    Token {
        /// Its file; the variable `VAULT_TOKEN` if `None`.
        file: Option<PathBuf>,
    },
    /// A token that is already in memory.
    TokenText(Zeroizing<String>),
    /// `AppRole`.
    AppRole {
        /// Mount of the method, `approle`.
        mount: String,
        /// File with the role id.
        role_id_file: PathBuf,
        /// File with the secret id.
        secret_id_file: PathBuf,
    },
    /// The service account of a Kubernetes pod.
    Kubernetes {
        /// Mount of the method, `kubernetes`.
        mount: String,
        /// Role at the server.
        role: String,
        /// File with the service account's token.
        jwt_file: PathBuf,
    },
    /// A TLS client certificate.
    Certificate {
        /// Mount of the method, `cert`.
        mount: String,
        /// Role at the server, if several would fit.
        role: Option<String>,
        /// The certificate with its chain, PEM.
        cert: PathBuf,
        /// Its private key, PEM.
        key: PathBuf,
    },
}

impl VaultAuth {
    /// The files that a login reads.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::Token { file } => file.iter().cloned().collect(),
            Self::TokenText(_) => Vec::new(),
            Self::AppRole {
                role_id_file,
                secret_id_file,
                ..
            } => vec![role_id_file.clone(), secret_id_file.clone()],
            Self::Kubernetes { jwt_file, .. } => vec![jwt_file.clone()],
            Self::Certificate { cert, key, .. } => vec![cert.clone(), key.clone()],
        }
    }
}

impl fmt::Debug for VaultAuth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token { file } => write!(formatter, "Token({file:?})"),
            Self::TokenText(_) => formatter.write_str("Token(hidden)"),
            Self::AppRole { mount, .. } => write!(formatter, "AppRole({mount})"),
            Self::Kubernetes { mount, role, .. } => {
                write!(formatter, "Kubernetes({role} at {mount})")
            }
            Self::Certificate { mount, cert, .. } => {
                write!(formatter, "Certificate({} at {mount})", cert.display())
            }
        }
    }
}

/// An Azure Key Vault. Fields that are `None` come from Azure's standard environment variables.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AzureVault {
    /// The first label of its host name.
    pub name: String,
    /// Overrides `https://NAME.vault.azure.net`.
    pub endpoint: Option<String>,
    /// Overrides the address of the login.
    pub authority: Option<String>,
    /// CAs to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// How to log in.
    pub auth_mode: AzureAuthMode,
    /// The directory of the application.
    pub tenant_id: Option<String>,
    /// The application, or the user-assigned identity.
    pub client_id: Option<String>,
    /// The application's secret.
    pub client_secret: Option<ClientSecret>,
    /// Deadline of one request.
    pub timeout: Duration,
}

impl AzureVault {
    /// As in Web3Signer.
    pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
}

/// How to log in to Azure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AzureAuthMode {
    /// An application with a secret.
    ClientSecret,
    /// The identity of the machine.
    SystemAssignedManagedIdentity,
    /// An identity that was attached to the machine.
    UserAssignedManagedIdentity,
    /// The service account of a Kubernetes pod.
    WorkloadIdentity,
}

impl AzureAuthMode {
    /// The names of the modes; the first three are Web3Signer's.
    pub const NAMES: [&str; 4] = [
        "client_secret",
        "system_assigned_managed_identity",
        "user_assigned_managed_identity",
        "workload_identity",
    ];

    /// The mode of this name, in any case, with `_` or `-`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let modes = [
            Self::ClientSecret,
            Self::SystemAssignedManagedIdentity,
            Self::UserAssignedManagedIdentity,
            Self::WorkloadIdentity,
        ];
        let name = name.to_ascii_lowercase().replace('-', "_");

        Self::NAMES
            .into_iter()
            .zip(modes)
            .find_map(|(known, mode)| (known == name).then_some(mode))
    }
}

/// Where the secret of an Azure application is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClientSecret {
    /// In a file of its own.
    File(PathBuf),
    /// In a key configuration file, which was read already.
    Text(SecretText),
}

/// A project of Google Cloud. The login is that of the application default credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GcpProject {
    /// Its id or number.
    pub id: String,
    /// Overrides `https://secretmanager.googleapis.com`.
    pub endpoint: Option<String>,
}

/// Text that is never shown, and erased when dropped.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub struct SecretText(pub(crate) Zeroizing<String>);

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl From<Zeroizing<String>> for SecretText {
    fn from(text: Zeroizing<String>) -> Self {
        Self(text)
    }
}

impl SecretText {
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl std::hash::Hash for SecretText {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.as_str().hash(state);
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("hidden")
    }
}
