//! The REST APIs of Azure Key Vault and GCP Secret Manager, with their OAuth logins.

#[cfg(feature = "azure")]
pub(crate) mod azure;
#[cfg(feature = "gcp")]
pub(crate) mod gcp;
pub(crate) mod request;
pub(crate) mod session;
