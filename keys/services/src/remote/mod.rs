//! Clients of the key services: AWS KMS and Secrets Manager, Azure Key Vault, GCP Secret Manager,
//! and Vault.

#[cfg(feature = "aws")]
pub(crate) mod aws;
#[cfg(feature = "services")]
mod breaker;
#[cfg(feature = "cloud")]
pub(crate) mod cloud;
#[cfg(feature = "rest")]
mod files;
#[cfg(feature = "services")]
pub(crate) mod guard;
#[cfg(feature = "rest")]
pub(crate) mod http;
#[cfg(feature = "services")]
mod transport;
#[cfg(feature = "vault")]
pub(crate) mod vault;

/// A service's message as one bounded line without control characters.
#[cfg(feature = "services")]
fn printable(text: &str, characters_max: usize) -> String {
    let words = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty());
    words
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(characters_max)
        .collect()
}
