//! Messages below `/admin/v1/policy`.

use super::cluster::TokenText;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The policy that a node enforces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentPolicy {
    /// The policy version. Revoking a token raises it too.
    pub version: u64,
    /// The version at which the document was applied.
    pub since: Option<u64>,
    /// The YAML document, if one was applied.
    pub policy: Option<String>,
}

/// Replaces the policy.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApplyPolicy {
    /// The YAML document.
    pub policy: String,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Refuse unless the policy is still at this version.
    pub replaces: Option<u64>,
}

/// The response to [`ApplyPolicy`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyApplied {
    /// The version afterwards; in a dry run, the one that would be replaced.
    pub version: u64,
    /// Lines that begin with `+`, `-` or `~`.
    pub changes: Vec<String>,
    /// Parts of the policy that are probably not intended.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Asks whether the policy allows some caller an operation.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckPolicy {
    /// The caller's credentials, such as `cn:vc-1` or `token:ID`.
    pub r#as: Vec<String>,
    /// The validator's public key.
    pub key: Option<String>,
    /// The name of the operation, as written in a policy.
    pub operation: String,
}

/// The response to [`CheckPolicy`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChecked {
    pub allowed: bool,
    /// The client whose role allows the operation.
    pub client: Option<String>,
    /// That role.
    pub role: Option<String>,
    /// That client's rate limit.
    pub rate: Option<ClientRate>,
    /// Why the operation is denied, or allowed only in part.
    pub reason: Option<String>,
}

/// A client's rate limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRate {
    /// Sustained requests per second.
    pub per_second: u32,
    /// The most requests in one burst.
    pub burst: u32,
}

/// Creates a bearer token.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// The token's name in lists and in the audit log.
    pub name: String,
    /// Roles of the policy.
    pub roles: BTreeSet<String>,
    /// The token's lifetime in seconds; by default it never expires.
    pub expires_in_s: Option<u64>,
}

/// The response to [`CreateToken`].
#[derive(Debug, Serialize, Deserialize)]
pub struct NewToken {
    /// The public part of the token.
    pub id: String,
    /// The token itself, which is never shown again.
    pub token: TokenText,
    /// Unix time in milliseconds.
    pub expires_ms: Option<u64>,
}

/// A bearer token of the cluster, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenEntry {
    /// The public part of the token.
    pub id: String,
    /// The token's name in lists and in the audit log.
    pub name: String,
    /// Roles of the policy.
    pub roles: Vec<String>,
    /// Unix time in milliseconds.
    pub created_ms: u64,
    /// Unix time in milliseconds.
    pub expires_ms: Option<u64>,
    /// Judged by the clock of the responding node.
    #[serde(default)]
    pub expired: bool,
}

/// Revokes a bearer token or a join token.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeToken {
    /// The public part of the token.
    pub id: String,
}

/// The response to [`RevokeToken`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRevoked {
    /// The public part of the token.
    pub id: String,
    /// `revoked` or `not_found`.
    pub status: String,
    /// The policy version afterwards; absent for a join token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}
