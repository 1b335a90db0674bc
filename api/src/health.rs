//! Answers for load balancers and monitors. Any accepted certificate may ask; nothing here waits
//! for the cluster.
//!
//! With `?cluster=ID`, all but `/upcheck` answer 503 on a node of another cluster or instance.

use crate::admission::instance::check_cluster_query;
use crate::admission::order::NO_HOLDER;
use crate::app::{App, KEYS_ARRIVING, ListenerState, NodeReadiness};
use crate::error::ApiError;
use crate::json::Json;
use crate::metrics::{READY, SIGNERS_LOADED};
use crate::reload::BulkLoad;
use axum::extract::{RawQuery, State};
use axum::response::IntoResponse;
use consigner_net::wire::TEXT;
use consigner_raft::Leadership;
use http::header::{CONTENT_TYPE, HeaderName};
use metrics::gauge;
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) const UPCHECK: &str = "/upcheck";
pub(crate) const HEALTHCHECK: &str = "/healthcheck";
pub(crate) const LEADER: &str = "/leader";
pub(crate) const READINESS: &str = "/ready";
pub(crate) const PATHS: [&str; 4] = [UPCHECK, HEALTHCHECK, LEADER, READINESS];

/// The leader's id, or `none`. With it, a balancer finds the leader without a second check.
const LEADER_HEADER: HeaderName = HeaderName::from_static("x-consigner-leader");

/// Liveness: answers as long as the process does. Only a stand-in holds it back until its list of keys is complete,
/// because launchers then start the validator client, and some clients ask for the keys only once.
pub(crate) async fn upcheck(
    State(shared): State<Arc<ListenerState>>,
) -> Result<impl IntoResponse, ApiError> {
    let reloader = shared.app.reload.as_ref();
    if reloader.is_some_and(|reloader| reloader.delays_launcher()) {
        return Err(ApiError::Unavailable(KEYS_ARRIVING.to_owned()));
    }
    Ok(([(CONTENT_TYPE, TEXT)], "OK"))
}

/// Whether a load balancer should send requests here.
pub(crate) async fn ready(
    State(shared): State<Arc<ListenerState>>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse, ApiError> {
    readiness(&shared, query.as_deref())
        .map_err(|reason| ApiError::NotServing(json!({"ready": false, "error": reason})))?;

    let leader = match shared.app.cluster.leadership() {
        Leadership::This => shared.app.cluster.node_id().to_string(),
        Leadership::Other { id, .. } => id.to_string(),
        Leadership::Unknown => "none".to_owned(),
    };
    Ok(([(LEADER_HEADER, leader)], Json(json!({"ready": true}))))
}

/// 200 on the serving leader only. Never a redirect, which load balancers count as up.
pub(crate) async fn leader(
    State(shared): State<Arc<ListenerState>>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, ApiError> {
    let node = shared.app.cluster.node_id();
    let (leader, problem) = match shared.app.cluster.leadership() {
        Leadership::This => (
            json!({"id": node}),
            readiness(&shared, query.as_deref()).err(),
        ),
        Leadership::Other { id, member } => {
            let problem = Some("this node is not the leader".to_owned());
            (
                json!({"id": id, "name": member.name, "api_url": member.api_url}),
                problem,
            )
        }
        Leadership::Unknown => (Value::Null, Some("no leader is known".to_owned())),
    };

    match problem {
        None => Ok(Json(json!({"node": node, "leader": leader}))),
        Some(problem) => Err(ApiError::NotServing(
            json!({"node": node, "leader": leader, "error": problem}),
        )),
    }
}

/// Readiness in Web3Signer's format and with its check ids, which monitors look for (Vero polls it
/// every second).
pub(crate) async fn healthcheck(
    State(shared): State<Arc<ListenerState>>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, ApiError> {
    let app = &shared.app;
    let slashing_protection = app
        .cluster
        .ready_to_sign()
        .map_err(|unavailable| unavailable.reason);
    let node_status =
        check_cluster_query(app, query.as_deref()).and_then(|()| (shared.node_ready)());
    let ready = readiness(&shared, query.as_deref());

    let reload = app
        .reload
        .as_ref()
        .map(|reloader| reloader.status())
        .unwrap_or_default();
    let missing_keys = app.signer.keys().status().closed_keys() + reload.failures;

    let mut body = healthcheck_body(
        &node_status,
        &slashing_protection,
        ready.is_ok(),
        app.signer.keys().open_count(),
        missing_keys,
        &reload.bulk_loads,
    );

    let Err(reason) = ready else {
        return Ok(Json(body));
    };
    body["error"] = json!(reason);
    Err(ApiError::NotServing(body))
}

/// Sets the gauge that mirrors `/ready`; call before each scrape.
pub fn record_ready(app: &App, node_ready: &NodeReadiness) {
    gauge!(READY).set(f64::from(check_ready(app, node_ready).is_ok()));
}

/// Sets the gauges that have no event of their own; call before each scrape.
pub fn record_gauges(app: &App) {
    gauge!(SIGNERS_LOADED).set(app.signer.keys().open_count() as f64);

    // Use NaN if there is no recent client: a gauge cannot be removed, and the expiry date of a
    // client that has left must not raise an alert.
    let ends = app.recent_callers.certificate_ends();
    let first_expiry = ends.into_iter().map(|(_, end)| end).min();
    gauge!("consigner_tls_certificate_expiry_seconds", "door" => "api", "what" => "client")
        .set(first_expiry.map_or(f64::NAN, |seconds| seconds as f64));
}

fn readiness(shared: &ListenerState, query: Option<&str>) -> Result<(), String> {
    check_cluster_query(&shared.app, query)?;
    check_ready(&shared.app, &shared.node_ready)
}

/// What `/ready` says, on every listener.
///
/// A key that cannot be unsealed fails on every node alike, so it must not take the nodes out of
/// service. A node is not ready, however, if it has unsealed no key at all.
pub fn check_ready(app: &App, node_ready: &NodeReadiness) -> Result<(), String> {
    node_ready()?;
    app.cluster
        .ready_to_sign()
        .map_err(|unavailable| unavailable.reason)?;

    let (all_keys, shared_keys) = app
        .cluster
        .read(|state| (state.key_count(), state.shared_key_count()));
    let key_count = all_keys - shared_keys;
    if key_count == 0 && shared_keys > 0 && app.signer.keys().share_counts().is_none() {
        return Err(format!("all keys are threshold keys, and {NO_HOLDER}"));
    }
    if key_count > 0 && app.signer.keys().open_count() == 0 {
        let reason = app
            .signer
            .keys()
            .status()
            .unavailable_reason()
            .unwrap_or_else(|| "the keys are still being unsealed".to_owned());
        return Err(format!(
            "none of the {key_count} keys is open on this node: {reason}"
        ));
    }

    Ok(())
}

/// Slashing protection is the cluster itself: its "database" is healthy when this node can serve.
fn healthcheck_body(
    node_status: &Result<(), String>,
    protection: &Result<(), String>,
    is_up: bool,
    loaded: usize,
    missing: usize,
    bulk_loads: &[BulkLoad],
) -> Value {
    // Keys that are missing while others serve are reported as errors, but do not take the node out
    // of service.
    let keys_status = up_or_down(loaded > 0 || missing == 0);
    let mut loads = vec![key_loading_entry(
        "config-files-loading",
        keys_status,
        loaded,
        missing,
    )];
    loads.extend(bulk_loads.iter().map(|load| {
        key_loading_entry(
            load.id,
            up_or_down(load.errors == 0),
            load.loaded,
            load.errors,
        )
    }));

    json!({
        "status": up_or_down(is_up),
        "checks": [
            check_entry("default-check", node_status),
            check_entry("slashing-protection-db-health-check", protection),
            {"id": "keys-check", "status": keys_status, "checks": loads},
        ],
        "outcome": up_or_down(is_up),
    })
}

fn key_loading_entry(id: &str, status: &str, loaded: usize, errors: usize) -> Value {
    json!({"id": id, "status": status, "data": {"keys-loaded": loaded, "error-count": errors}})
}

fn check_entry(id: &str, result: &Result<(), String>) -> Value {
    match result {
        Ok(()) => json!({"id": id, "status": up_or_down(true)}),
        Err(reason) => json!({"id": id, "status": up_or_down(false), "data": {"reason": reason}}),
    }
}

const fn up_or_down(is_up: bool) -> &'static str {
    if is_up { "UP" } else { "DOWN" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_the_shape_that_monitors_read() {
        let body = healthcheck_body(&Ok(()), &Ok(()), true, 4, 0, &[]);

        assert_eq!(
            (&body["status"], &body["outcome"]),
            (&json!("UP"), &json!("UP"))
        );
        assert_eq!(
            body["checks"][0],
            json!({"id": "default-check", "status": "UP"})
        );
        assert_eq!(
            body["checks"][1],
            json!({"id": "slashing-protection-db-health-check", "status": "UP"})
        );
        assert_eq!(body["checks"][2]["id"], "keys-check");
        let loading = json!({"id": "config-files-loading", "status": "UP", "data": {"keys-loaded": 4, "error-count": 0}});
        assert_eq!(body["checks"][2]["checks"][0], loading);
    }

    #[test]
    fn says_what_is_down() {
        let body = healthcheck_body(
            &Err("stopping".to_owned()),
            &Err("no quorum".to_owned()),
            false,
            0,
            4,
            &[],
        );

        assert_eq!(
            (&body["status"], &body["outcome"]),
            (&json!("DOWN"), &json!("DOWN"))
        );
        let node = json!({"id": "default-check", "status": "DOWN", "data": {"reason": "stopping"}});
        assert_eq!(body["checks"][0], node);
        assert_eq!(body["checks"][1]["data"]["reason"], "no quorum");
        assert_eq!(body["checks"][2]["status"], "DOWN");
        assert_eq!(body["checks"][2]["checks"][0]["data"]["error-count"], 4);
    }
}
