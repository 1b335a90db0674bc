//! Azure Key Vault and GCP Secret Manager over their REST APIs: an access token, then requests with it.

#[cfg(feature = "azure")]
pub(crate) mod azure;
#[cfg(feature = "gcp")]
pub(crate) mod gcp;
#[cfg(any(feature = "azure", feature = "gcp"))]
pub(crate) mod http;
#[cfg(any(feature = "azure", feature = "gcp"))]
pub(crate) mod session;
mod settings;

pub use settings::{AzureAuthMode, AzureVault, ClientSecret, GcpProject, SecretText};
