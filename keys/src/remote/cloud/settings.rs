//! Which vault or project holds the secrets, and how to log in there.

use serde::Deserialize;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

/// An Azure Key Vault. What is `None` comes from Azure's standard variables.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AzureVault {
    /// The first label of its host name.
    pub name: String,
    /// Another address than `https://NAME.vault.azure.net`.
    pub endpoint: Option<String>,
    /// Another address of the login.
    pub authority: Option<String>,
    /// Other CAs than the system's.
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
    pub const NAMES: [&str; 4] =
        ["client_secret", "system_assigned_managed_identity", "user_assigned_managed_identity", "workload_identity"];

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
        Self::NAMES.into_iter().zip(modes).find_map(|(known, mode)| (known == name).then_some(mode))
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
    /// Another address than `https://secretmanager.googleapis.com`.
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
