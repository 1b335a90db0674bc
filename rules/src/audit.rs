//! An entry of the audit log, as `api` produces it and `storage` writes it. The order of its fields
//! is part of format 1.

use crate::primitives::{Epoch, PublicKey, Slot};
use serde::Serialize;
use std::net::SocketAddr;

/// One decision. It must never hold a secret, because the audit log is shipped elsewhere and widely
/// read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct AuditEntry {
    /// When it happened, in milliseconds since 1970 by this machine's clock; information only.
    #[serde(skip)]
    pub time_ms: u64,
    /// The listener that the request came through.
    pub door: Option<&'static str>,
    /// The caller.
    pub identity: String,
    /// How the caller authenticated: `certificate`, `token`, `node`, ...
    pub proof: &'static str,
    /// The caller's address.
    pub address: Option<SocketAddr>,
    /// What was requested.
    pub operation: &'static str,
    /// The validator, if the entry is about one.
    pub key: Option<PublicKey>,
    /// The index of the Raft entry that decided it.
    pub log_index: Option<u64>,
    /// `done`, `refused`, ...
    pub outcome: &'static str,
    /// Human-readable details.
    pub reason: String,
    /// The slot of the message to sign, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<Slot>,
    /// The epoch of a message that has no slot, and of an attestation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
}
