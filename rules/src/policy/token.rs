//! Stored bearer tokens. The cluster keeps a token's hash and roles, never the token itself.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of tokens; each is a caller that an operator must keep track of.
pub const TOKENS_MAX: usize = 1_024;

/// Maximum number of roles per token or client.
pub(super) const ROLES_PER_CALLER_MAX: usize = 64;

/// Maximum bytes in the name of a role, tag, client or token. Names appear in every audit line.
pub(super) const NAME_BYTES_MAX: usize = 64;

/// A stored token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Random public part of the token.
    #[serde(with = "serde_bytes")]
    pub id: [u8; 8],
    pub name: String,
    /// SHA-256 of the whole token text.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; 32],
    pub roles: BTreeSet<String>,
    /// Creation time in milliseconds since the Unix epoch; informational.
    pub created_ms: u64,
    /// Expiry in milliseconds since the Unix epoch. Checked on admission.
    pub expires_ms: Option<u64>,
}

/// An invalid token record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BadToken {
    /// The name of the token or of a role is invalid.
    #[error("\"{0}\" is not a valid name: use 1 to 64 letters, digits and . _ - @ /")]
    Name(String),
    /// It has no role, or too many.
    #[error("a token must have 1 to {ROLES_PER_CALLER_MAX} roles, not {0}")]
    Roles(u64),
}

impl TokenRecord {
    /// Whether the token is expired at `now_ms` (milliseconds since the Unix epoch).
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires| expires <= now_ms)
    }

    /// Validates the record.
    pub fn check(&self) -> Result<(), BadToken> {
        let names = std::iter::once(&self.name).chain(&self.roles);
        if let Some(invalid_name) = names.into_iter().find(|name| !is_valid_name(name)) {
            return Err(BadToken::Name(
                invalid_name.chars().take(NAME_BYTES_MAX).collect(),
            ));
        }

        if (1..=ROLES_PER_CALLER_MAX).contains(&self.roles.len()) {
            Ok(())
        } else {
            Err(BadToken::Roles(self.roles.len() as u64))
        }
    }
}

/// Whether this is a valid name for a role, tag, client or token. Valid names need no quotes in
/// YAML, logs or shells.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-' | b'@' | b'/');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}
