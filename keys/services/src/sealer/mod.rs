//! The sealers whose master key is in a key service.

#[cfg(feature = "aws")]
pub(crate) mod aws_kms;
#[cfg(feature = "aws")]
mod aws_kms_calls;
#[cfg(any(feature = "aws", feature = "vault"))]
mod secret;
#[cfg(feature = "vault")]
pub(crate) mod vault_transit;
