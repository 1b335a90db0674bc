//! What each endpoint is in the words of a policy: one table, which a test compares with the router's routes.
//!
//! In: the method and the path of a route. Out: what the caller needs. A route that does not stand here serves nobody
//! who must be permitted: the proofs that its handler asks for are refused with 500. Deliberately absent: who has what.

use crate::wire::path;
use consigner_rules::policy::{AdminVerb, KeyManagerVerb, Operation};
use http::Method;

/// What the caller of an endpoint needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// No permission: to have come through the door is enough.
    Nothing,
    /// To be known: what may be signed and with which key is judged when the request is understood.
    Signing,
    /// This operation.
    Operation(Operation),
    /// One of these operations, from wherever either may be asked.
    Either(Operation, Operation),
}

impl Needs {
    /// By which the endpoint's group of addresses is found; `None`: it has none.
    pub(crate) const fn operation(self) -> Option<Operation> {
        match self {
            Self::Nothing | Self::Either(..) => None,
            Self::Signing => Some(Operation::ListKeys),
            Self::Operation(operation) => Some(operation),
        }
    }
}

/// One route.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoint {
    /// `HEAD` goes with `GET`.
    pub(super) method: &'static str,
    /// As the router has it.
    pub(super) path: &'static str,
    pub(super) needs: Needs,
}

/// What the caller of this route needs; `None` if the table does not know it.
pub(crate) fn needs(method: &Method, path: &str) -> Option<Needs> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    ENDPOINTS.iter().find(|known| known.path == path && known.method == method).map(|known| known.needs)
}

/// All of them, the most frequent first.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    post("/api/v1/eth2/sign/{identifier}", Needs::Signing),
    get("/api/v1/eth2/publicKeys", LIST_KEYS),
    get("/api/v1/eth2/highWatermark", LIST_KEYS),
    get("/upcheck", Needs::Nothing),
    get("/healthcheck", Needs::Nothing),
    get("/leader", Needs::Nothing),
    get("/ready", Needs::Nothing),
    // How the last reading of the key sources went: for validator clients, as Web3Signer has it, and for who starts one.
    get("/reload", Needs::Either(Operation::ListKeys, Operation::Admin(AdminVerb::Reload))),
    post("/reload", admin(AdminVerb::Reload)),
    get("/eth/v1/keystores", keymanager(KeyManagerVerb::List)),
    post("/eth/v1/keystores", keymanager(KeyManagerVerb::Import)),
    delete("/eth/v1/keystores", keymanager(KeyManagerVerb::Delete)),
    get("/eth/v1/remotekeys", keymanager(KeyManagerVerb::List)),
    post("/eth/v1/remotekeys", keymanager(KeyManagerVerb::Import)),
    delete("/eth/v1/remotekeys", keymanager(KeyManagerVerb::Delete)),
    get(path::CLUSTER_STATUS, admin(AdminVerb::Status)),
    post(path::CLUSTER_INIT, admin(AdminVerb::Cluster)),
    post(path::MEMBERS_ADD, admin(AdminVerb::Cluster)),
    post(path::MEMBERS_PROMOTE, admin(AdminVerb::Cluster)),
    post(path::MEMBERS_REMOVE, admin(AdminVerb::Cluster)),
    post(path::MEMBERS_REPLACE, admin(AdminVerb::Cluster)),
    post(path::MEMBERS_MOVE, admin(AdminVerb::Cluster)),
    post(path::TRANSFER_LEADER, admin(AdminVerb::Cluster)),
    post(path::ACCEPT_RESTART, admin(AdminVerb::Cluster)),
    get(path::JOIN_TOKENS, admin(AdminVerb::Cluster)),
    post(path::JOIN_TOKENS, admin(AdminVerb::Cluster)),
    post(path::JOIN_TOKENS_REVOKE, admin(AdminVerb::Cluster)),
    get(path::BACKUP, admin(AdminVerb::Cluster)),
    post(path::RESUME, admin(AdminVerb::Cluster)),
    get(path::HISTORY_EXPORT, admin(AdminVerb::HistoryExport)),
    post(path::HISTORY_IMPORT, admin(AdminVerb::HistoryImport)),
    get(path::HISTORY_RECORDED, admin(AdminVerb::HistoryExport)),
    get(path::WATERMARKS, admin(AdminVerb::HistoryExport)),
    post(path::WATERMARKS_RAISE, admin(AdminVerb::HistoryImport)),
    // The one call about histories that allows again what was refused.
    post(path::HIGH_WATERMARK, admin(AdminVerb::Cluster)),
    post(path::HIGH_WATERMARK_CLEAR, admin(AdminVerb::Cluster)),
    get(path::KEYS, admin(AdminVerb::KeysList)),
    get(path::KEYS_IDLE, admin(AdminVerb::KeysList)),
    post(path::KEYS_IMPORT, admin(AdminVerb::KeysImport)),
    post(path::KEYS_DELETE, admin(AdminVerb::KeysDelete)),
    post(path::KEYS_REWRAP, admin(AdminVerb::KeysRewrap)),
    // Of use to a rewrap alone, and it names master keys.
    get(path::DATA_KEYS, admin(AdminVerb::KeysRewrap)),
    post(path::DATA_KEYS, admin(AdminVerb::KeysRewrap)),
    post(path::DATA_KEYS_REMOVE, admin(AdminVerb::KeysRewrap)),
    get(path::POLICY, admin(AdminVerb::PolicyRead)),
    post(path::POLICY_CHECK, admin(AdminVerb::PolicyRead)),
    post(path::POLICY_APPLY, admin(AdminVerb::PolicyWrite)),
    get(path::TOKENS, admin(AdminVerb::Tokens)),
    post(path::TOKENS, admin(AdminVerb::Tokens)),
    post(path::TOKENS_REVOKE, admin(AdminVerb::Tokens)),
    get(path::AUDIT_ANCHORS, admin(AdminVerb::Audit)),
    get(path::ARCHIVE, admin(AdminVerb::Status)),
    // It says for ever that rows are lost.
    post(path::ARCHIVE_BACKFILL, admin(AdminVerb::Cluster)),
];

const LIST_KEYS: Needs = Needs::Operation(Operation::ListKeys);

const fn get(path: &'static str, needs: Needs) -> Endpoint {
    Endpoint { method: "GET", path, needs }
}

const fn post(path: &'static str, needs: Needs) -> Endpoint {
    Endpoint { method: "POST", path, needs }
}

const fn delete(path: &'static str, needs: Needs) -> Endpoint {
    Endpoint { method: "DELETE", path, needs }
}

const fn admin(verb: AdminVerb) -> Needs {
    Needs::Operation(Operation::Admin(verb))
}

const fn keymanager(verb: KeyManagerVerb) -> Needs {
    Needs::Operation(Operation::KeyManager(verb))
}
