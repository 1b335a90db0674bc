//! The table of endpoints: path, permission, deadline and handler.

use crate::admin::cluster::{accept_restart, init, join_tokens, members, status};
use crate::admin::policy::{apply, check, show, tokens};
use crate::admin::{
    archive, audit_anchors, backup, data_keys, history_explain, history_export, history_import,
    history_recorded, holder, keyholder, keys, keys_idle, keys_list, keys_tags, reload, resume,
    rewrap, watermarks,
};
use crate::admission::authorize::Requirement;
use crate::admission::middleware::Deadline;
use crate::app::ListenerState;
use crate::eth2::commit_boost;
use crate::keymanager::{keystores, remotekeys};
use crate::{eth2, health, key_delete, page};
use axum::routing::{MethodRouter, delete, get, post};
use consigner_rules::policy::{AdminVerb, KeyManagerVerb, Operation};
use consigner_wire::path;
use std::sync::Arc;
use std::time::Duration;

/// For signing and for quick reads. Teku gives up after 5 s and Nimbus after 3 s, but a large body
/// on a slow link may need longer.
const SHORT: Deadline = Deadline::from_secs(10);

/// For changes that an operator waits for: a file of hundreds of MiB must be transferred, or every
/// node must confirm.
const LONG: Deadline = Deadline::from_secs(300);

/// For calls that change keys: hundreds of scrypt keystores take minutes to decrypt. The listener
/// closes an HTTP/1.1 connection that is silent for 120 s, so there the deadline is shorter and the
/// client gets "try again" first. Keys that were already imported are not decrypted again.
const KEYS: Deadline = Deadline {
    http1: Duration::from_secs(110),
    http2: Duration::from_secs(600),
};

const KEYSTORES: &str = "/eth/v1/keystores";
const REMOTE_KEYS: &str = "/eth/v1/remotekeys";

type Handler = MethodRouter<Arc<ListenerState>>;

/// One method on one path.
pub(crate) struct Endpoint {
    pub(crate) path: &'static str,
    pub(crate) requirement: Requirement,
    pub(crate) deadline: Deadline,
    pub(crate) handler: Handler,
}

const fn endpoint(
    path: &'static str,
    requirement: Requirement,
    deadline: Deadline,
    handler: Handler,
) -> Endpoint {
    Endpoint {
        path,
        requirement,
        deadline,
        handler,
    }
}

/// All endpoints. The API port refuses those that it is not configured to offer.
pub(crate) fn all() -> Vec<Endpoint> {
    [validator_clients(), key_manager(), administration()]
        .into_iter()
        .flatten()
        .collect()
}

/// The path of every endpoint, for tests that must leave none out.
#[doc(hidden)]
pub fn endpoint_paths() -> impl Iterator<Item = &'static str> {
    all().into_iter().map(|endpoint| endpoint.path)
}

pub(crate) fn validator_clients() -> Vec<Endpoint> {
    let list_keys = Requirement::Operation(Operation::ListKeys);
    let commitments = Requirement::Operation(commit_boost::OPERATION);

    vec![
        endpoint(
            "/api/v1/eth2/sign/{identifier}",
            Requirement::Signing,
            SHORT,
            post(eth2::sign::post),
        ),
        endpoint(
            "/api/v1/eth2/sign",
            Requirement::Signing,
            SHORT,
            post(eth2::batch::post),
        ),
        endpoint(
            "/api/v1/eth2/publicKeys",
            list_keys,
            SHORT,
            get(eth2::list::public_keys),
        ),
        endpoint(
            "/api/v1/eth2/highWatermark",
            list_keys,
            SHORT,
            get(eth2::list::high_watermark),
        ),
        endpoint(
            "/signer/v1/request_signature",
            Requirement::Signing,
            SHORT,
            post(commit_boost::request_signature),
        ),
        endpoint(
            "/signer/v1/get_pubkeys",
            commitments,
            SHORT,
            get(commit_boost::get_pubkeys),
        ),
        endpoint(
            "/signer/v1/generate_proxy_key",
            commitments,
            SHORT,
            post(commit_boost::generate_proxy_key),
        ),
        endpoint(
            health::UPCHECK,
            Requirement::Nothing,
            SHORT,
            get(health::upcheck),
        ),
        endpoint(
            health::HEALTHCHECK,
            Requirement::Nothing,
            SHORT,
            get(health::healthcheck),
        ),
        endpoint(
            health::LEADER,
            Requirement::Nothing,
            SHORT,
            get(health::leader),
        ),
        endpoint(
            health::READINESS,
            Requirement::Nothing,
            SHORT,
            get(health::ready),
        ),
    ]
}

pub(crate) fn key_manager() -> Vec<Endpoint> {
    let manager_endpoint = |path, verb, handler| {
        endpoint(
            path,
            Requirement::Operation(Operation::KeyManager(verb)),
            KEYS,
            handler,
        )
    };

    vec![
        manager_endpoint(KEYSTORES, KeyManagerVerb::List, get(keystores::list)),
        manager_endpoint(KEYSTORES, KeyManagerVerb::Import, post(keystores::import)),
        manager_endpoint(KEYSTORES, KeyManagerVerb::Delete, delete(keystores::delete)),
        manager_endpoint(REMOTE_KEYS, KeyManagerVerb::List, get(remotekeys::list)),
        manager_endpoint(
            REMOTE_KEYS,
            KeyManagerVerb::Import,
            post(remotekeys::import),
        ),
        manager_endpoint(
            REMOTE_KEYS,
            KeyManagerVerb::Delete,
            delete(remotekeys::delete),
        ),
    ]
}

pub(crate) fn administration() -> Vec<Endpoint> {
    [
        cluster_administration(),
        keyholder_administration(),
        content_administration(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

const fn admin(
    path: &'static str,
    verb: AdminVerb,
    deadline: Deadline,
    handler: Handler,
) -> Endpoint {
    endpoint(
        path,
        Requirement::Operation(Operation::Admin(verb)),
        deadline,
        handler,
    )
}

/// Reloads, the status, members and backups.
fn cluster_administration() -> Vec<Endpoint> {
    use AdminVerb::{Backup, Cluster, Reload, Status};
    let membership = |path, parse_body: members::BodyParser| {
        admin(
            path,
            Cluster,
            LONG,
            post(move |admin, request| members::change(admin, request, parse_body)),
        )
    };

    vec![
        // Validator clients may ask how the last reload went, as in Web3Signer.
        endpoint(
            "/reload",
            Requirement::AnyOf(&[Operation::ListKeys, Operation::Admin(Reload)]),
            SHORT,
            get(reload::get),
        ),
        admin("/reload", Reload, SHORT, post(reload::post)),
        admin(path::CLUSTER_STATUS, Status, SHORT, get(status::get)),
        endpoint(
            path::CLUSTER_OVERVIEW,
            Requirement::Overview,
            SHORT,
            get(status::overview),
        ),
        endpoint(
            path::STATUS_PAGE,
            Requirement::Overview,
            SHORT,
            get(page::get),
        ),
        admin(path::CLUSTER_INIT, Cluster, LONG, post(init::post)),
        membership(path::MEMBERS_ADD, members::parse_add),
        membership(path::MEMBERS_PROMOTE, members::parse_promote),
        membership(path::MEMBERS_REMOVE, members::parse_remove),
        membership(path::MEMBERS_REPLACE, members::parse_replace),
        membership(path::MEMBERS_MOVE, members::parse_move),
        membership(path::TRANSFER_LEADER, members::parse_transfer),
        // Safe without a barrier, because it changes nothing on a node that has a quorum.
        endpoint(
            path::ACCEPT_RESTART,
            Requirement::WithoutQuorum(Operation::Admin(Cluster)),
            LONG,
            post(accept_restart::post),
        ),
        admin(path::JOIN_TOKENS, Cluster, LONG, get(join_tokens::list)),
        admin(path::JOIN_TOKENS, Cluster, LONG, post(join_tokens::create)),
        admin(
            path::JOIN_TOKENS_REVOKE,
            Cluster,
            LONG,
            post(join_tokens::revoke),
        ),
        admin(path::BACKUP, Backup, LONG, get(backup::get)),
        admin(path::RESUME, Cluster, LONG, post(resume::post)),
    ]
}

/// These work on a node without a quorum or a cluster.
fn keyholder_administration() -> Vec<Endpoint> {
    use AdminVerb::{Cluster, KeysImport, Status};
    use Operation::Admin;
    // Key imports, unlocks and `doctor` all verify the keyholder first, so any of their permissions
    // suffices.
    let any_verifier = Requirement::AnyOf(&[Admin(Status), Admin(KeysImport), Admin(Cluster)]);

    vec![
        endpoint(path::KEYHOLDER, any_verifier, SHORT, get(keyholder::get)),
        endpoint(
            path::KEYHOLDER_UNLOCK,
            Requirement::WithoutQuorum(Admin(Cluster)),
            LONG,
            post(keyholder::unlock),
        ),
        endpoint(path::HOLDER, Requirement::Order, LONG, post(holder::order)),
        endpoint(
            path::HOLDER_HOLDS,
            Requirement::Order,
            LONG,
            post(holder::hold),
        ),
        endpoint(
            path::HOLDER_KEYS,
            Requirement::Order,
            LONG,
            post(holder::list),
        ),
        endpoint(
            path::HOLDER_OWN_KEY,
            Requirement::Order,
            LONG,
            post(holder::renew_own_key),
        ),
    ]
}

/// Histories, keys, the policy, the audit and the archive.
fn content_administration() -> Vec<Endpoint> {
    use AdminVerb::{
        Audit, Cluster, HistoryExport, HistoryImport, KeysDelete, KeysImport, KeysList, KeysRewrap,
        PolicyRead, PolicyWrite, Status, Tokens,
    };
    vec![
        admin(
            path::HISTORY_EXPORT,
            HistoryExport,
            LONG,
            get(history_export::get),
        ),
        admin(
            path::HISTORY_IMPORT,
            HistoryImport,
            LONG,
            post(history_import::post),
        ),
        admin(
            path::HISTORY_RECORDED,
            HistoryExport,
            LONG,
            get(history_recorded::get),
        ),
        admin(
            path::HISTORY_EXPLAIN,
            HistoryExport,
            LONG,
            get(history_explain::get),
        ),
        admin(
            path::EXPLAIN_PAGE,
            HistoryExport,
            LONG,
            get(history_explain::page),
        ),
        admin(path::WATERMARKS, HistoryExport, LONG, get(watermarks::show)),
        admin(
            path::WATERMARKS_RAISE,
            HistoryImport,
            LONG,
            post(watermarks::raise::post),
        ),
        // Needs `Cluster`: these are the only history calls that can allow what was refused before.
        admin(
            path::HIGH_WATERMARK,
            Cluster,
            LONG,
            post(watermarks::high::set),
        ),
        admin(
            path::HIGH_WATERMARK_CLEAR,
            Cluster,
            LONG,
            post(watermarks::high::clear),
        ),
        admin(path::KEYS, KeysList, SHORT, get(keys_list::list)),
        admin(path::KEYS_IDLE, KeysList, SHORT, get(keys_idle::get)),
        admin(path::KEYS_TAGS, KeysList, SHORT, get(keys_tags::list)),
        // Needs `PolicyWrite`: it changes who may use the keys.
        admin(path::KEYS_TAGS, PolicyWrite, KEYS, post(keys_tags::change)),
        admin(path::KEYS_IMPORT, KeysImport, KEYS, post(keys::import)),
        admin(
            path::KEYS_DELETE,
            KeysDelete,
            KEYS,
            post(key_delete::delete),
        ),
        admin(path::KEYS_REWRAP, KeysRewrap, KEYS, post(rewrap::post)),
        // Needs `KeysRewrap`: only a rewrap uses this list, and it reveals the names of master
        // keys.
        admin(path::DATA_KEYS, KeysRewrap, KEYS, get(data_keys::list)),
        admin(path::DATA_KEYS, KeysRewrap, KEYS, post(data_keys::create)),
        admin(
            path::DATA_KEYS_REMOVE,
            KeysRewrap,
            KEYS,
            post(data_keys::remove),
        ),
        admin(
            path::DATA_KEYS_ERASE,
            KeysRewrap,
            KEYS,
            post(data_keys::erase),
        ),
        admin(path::POLICY, PolicyRead, SHORT, get(show::get)),
        admin(path::POLICY_CHECK, PolicyRead, SHORT, post(check::post)),
        admin(path::POLICY_APPLY, PolicyWrite, LONG, post(apply::post)),
        admin(path::TOKENS, Tokens, LONG, get(tokens::list)),
        admin(path::TOKENS, Tokens, LONG, post(tokens::create)),
        admin(path::TOKENS_REVOKE, Tokens, LONG, post(tokens::revoke)),
        admin(path::AUDIT_ANCHORS, Audit, SHORT, get(audit_anchors::get)),
        admin(path::ARCHIVE, Status, SHORT, get(archive::show)),
        // Needs `Cluster`: it can declare rows lost for good.
        admin(
            path::ARCHIVE_BACKFILL,
            Cluster,
            LONG,
            post(archive::backfill),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::collections::BTreeSet;

    #[test]
    fn only_health_is_for_everybody() {
        let free = all()
            .into_iter()
            .filter(|endpoint| endpoint.requirement == Requirement::Nothing);
        let free: BTreeSet<&str> = free.map(|endpoint| endpoint.path).collect();

        assert_eq!(
            free,
            BTreeSet::from(["/healthcheck", "/leader", "/ready", "/upcheck"])
        );
        assert_eq!(free, BTreeSet::from(health::PATHS));
    }

    #[test]
    fn the_openapi_document_has_the_paths_and_permissions_of_the_admin_api() {
        let document: Value =
            serde_saphyr::from_str(include_str!("../../docs/reference/admin-api.yaml")).unwrap();
        let mut documented = BTreeSet::new();
        for (path, operations) in document["paths"].as_object().unwrap() {
            for operation in operations.as_object().unwrap().values() {
                let names = operation["x-permission"].as_array().unwrap().iter();
                documented.insert((
                    path.as_str(),
                    names.map(|name| name.as_str().unwrap()).collect::<Vec<_>>(),
                ));
            }
        }

        let permissions = |requirement: Requirement| {
            if requirement == Requirement::Order {
                return Vec::new();
            }
            let Requirement::AnyOf(operations) = requirement else {
                return vec![requirement.operation().unwrap().name()];
            };
            operations
                .iter()
                .map(|operation| operation.name())
                .collect()
        };
        let served: BTreeSet<_> = administration()
            .iter()
            .map(|endpoint| (endpoint.path, permissions(endpoint.requirement)))
            .collect();

        assert_eq!(
            documented.symmetric_difference(&served).collect::<Vec<_>>(),
            Vec::<&(&str, Vec<&str>)>::new()
        );
    }

    #[test]
    fn every_verb_is_asked_for_by_some_endpoint() {
        let required: BTreeSet<Operation> = all()
            .iter()
            .filter_map(|endpoint| endpoint.requirement.operation())
            .collect();
        let verbs = Operation::all().filter(|operation| !matches!(operation, Operation::Sign(_)));
        assert_eq!(
            verbs
                .chain([commit_boost::OPERATION])
                .collect::<BTreeSet<_>>(),
            required
        );
    }
}
