//! The policy as stored in the log: plain values in a fixed order.

use super::operation::{Grant, Operation};
use crate::primitives::{Address, PublicKey, Root};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Upper bound of an encoded policy, in bytes: with its envelope it must fit into one command.
pub const POLICY_BYTES_MAX: usize = 224 * 1024;

const _: () = assert!(POLICY_BYTES_MAX + 16 * 1024 <= crate::codec::COMMAND_BYTES_MAX);

/// The cluster-wide access policy. Everything that is not granted is denied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Allowed `Host` values on every listener, in lower case; narrows the nodes' own lists.
    pub hosts: Option<Vec<String>>,
    /// Allowed client addresses; narrows the nodes' own lists.
    pub addresses: Addresses,
    /// How many slots ahead of the clock a message may be. An admission check only; safety does not
    /// depend on it.
    pub future_slots: Option<u64>,
    /// The tags, each with the keys that belong to it whatever their own tag.
    pub tags: BTreeMap<String, BTreeSet<PublicKey>>,
    /// Named sets of rights.
    pub roles: BTreeMap<String, Role>,
    /// The clients and their roles, in document order.
    pub clients: Vec<PolicyClient>,
}

impl Policy {
    /// Whether any of these roles grants the operation, ignoring keys.
    #[must_use]
    pub fn grants(&self, roles: &BTreeSet<String>, operation: Operation) -> bool {
        let mut known_roles = roles.iter().filter_map(|role| self.roles.get(role));
        known_roles.any(|role| role.includes(operation))
    }
}

/// Allowed addresses and networks (`10.0.0.1`, `10.0.0.0/8`, `fd00::/8`) per listener; `None` adds
/// no restriction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The signing API.
    pub sign: Option<Vec<String>>,
    /// The key manager API.
    pub keymanager: Option<Vec<String>>,
    /// The administrators' API.
    pub admin: Option<Vec<String>>,
    /// Metrics.
    pub metrics: Option<Vec<String>>,
}

impl Addresses {
    /// Each list with its name in a policy.
    pub(super) const fn by_listener(&self) -> [(&'static str, &Option<Vec<String>>); 4] {
        let Self {
            sign,
            keymanager,
            admin,
            metrics,
        } = self;
        [
            ("sign", sign),
            ("keymanager", keymanager),
            ("admin", admin),
            ("metrics", metrics),
        ]
    }
}

/// A set of operations and the keys that they apply to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The keys that its operations may use. `None` means any, and is valid only without signing
    /// operations.
    pub keys: Option<KeyScope>,
    /// The granted operations.
    pub operations: BTreeSet<Grant>,
    /// The only fee recipients that registrations and proposer preferences of this role may name.
    pub fee_recipients: Option<BTreeSet<Address>>,
    /// The only withdrawal credentials that deposits of this role may name. Left out if it is not set, so
    /// that the role is encoded as under rules 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawal_credentials: Option<BTreeSet<Root>>,
}

impl Role {
    /// Whether one of its `operations` includes this one, ignoring keys.
    #[must_use]
    pub fn includes(&self, operation: Operation) -> bool {
        self.operations
            .iter()
            .any(|grant| grant.includes(operation))
    }
}

/// A set of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyScope {
    /// Every key, including those added later.
    All,
    /// The listed keys.
    Keys(BTreeSet<PublicKey>),
    /// The keys of these tags.
    Tags(BTreeSet<String>),
    /// The keys that have no tag of their own.
    Untagged,
}

/// A client entry. A caller that matches all of its credentials gets its roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyClient {
    /// Its name in records, limits and the audit log.
    pub name: String,
    /// The required certificate.
    pub certificate: Option<CertificateMatch>,
    /// The required JWT.
    pub jwt: Option<JwtMatch>,
    pub roles: BTreeSet<String>,
    pub rate: Option<Rate>,
}

impl PolicyClient {
    /// Whether this is the entry's name, or the common name that it requires.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        let certificate = self.certificate.as_ref();
        self.name == name
            || certificate.and_then(|certificate| certificate.common_name.as_deref()) == Some(name)
    }
}

/// Conditions on a certificate, all of which must hold. Names are compared in full; there are no
/// patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateMatch {
    /// The subject's common name, exactly.
    pub common_name: Option<String>,
    /// One of the DNS names, ignoring case.
    pub dns: Option<String>,
    /// One of the URIs (SPIFFE ids among them), exactly.
    pub uri: Option<String>,
    /// SHA-256 of the certificate.
    #[serde(with = "serde_bytes")]
    pub fingerprint: Option<[u8; 32]>,
}

/// Conditions on a JWT, all of which must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwtMatch {
    /// `iss`, exactly.
    pub issuer: String,
    /// `sub`, exactly.
    pub subject: Option<String>,
    /// Claims, each of which must hold all the values named.
    pub claims: BTreeMap<String, BTreeSet<String>>,
}

/// A rate limit: a token bucket of size `burst`, refilled at `per_second`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// Requests per second in the long run.
    pub per_second: u32,
    /// Requests at once.
    pub burst: u32,
}
