//! Identifies the cluster in every response, and refuses requests and health checks that are meant
//! for another cluster.
//!
//! Running `cluster init` on each machine by mistake creates several clusters with the same
//! `cluster.id`. Only their instance ids differ.

use crate::app::App;
use crate::error::ApiError;
use crate::query::values;
use consigner_net::wire::INSTANCE_HEADER;
use consigner_rules::State;
use consigner_rules::primitives::InstanceId;
use consigner_wire::{CLUSTER_HEADER, STALE_HEADER};
use http::{HeaderMap, HeaderValue};

/// The query parameter with which a health check names the cluster it expects.
const CLUSTER_PARAMETER: &str = "cluster";

/// Adds the cluster and instance headers to an answer.
pub(super) fn add_cluster_headers(app: &App, headers: &mut HeaderMap) {
    let instance = app
        .cluster
        .read(State::instance)
        .map(|instance| instance.to_string());
    let cluster = Some(app.identity.cluster_id.to_string());

    for (name, id) in [(CLUSTER_HEADER, cluster), (INSTANCE_HEADER, instance)] {
        if let Some(Ok(id)) = id.map(HeaderValue::try_from) {
            headers.insert(name, id);
        }
    }
}

/// Adds [`STALE_HEADER`] to a response if this node's state may be out of date.
pub(super) fn mark_stale(app: &App, headers: &mut HeaderMap) {
    if app.cluster.read(|state| state.identity().is_none()) {
        headers.insert(STALE_HEADER, 0.into());
    } else if !app.cluster.is_in_contact() {
        headers.insert(STALE_HEADER, app.cluster.applied_index().max(1).into());
    }
}

/// Refuses a request that names another instance. If this cluster has no instance id, every request
/// that names one is refused.
pub(super) fn check_instance_header(app: &App, headers: &HeaderMap) -> Result<(), ApiError> {
    let own_instance = app.cluster.read(State::instance);
    let is_own_instance = |requested: &HeaderValue| {
        let requested: Option<InstanceId> = requested
            .to_str()
            .ok()
            .and_then(|requested| requested.parse().ok());
        requested.is_some() && requested == own_instance
    };

    if headers.get_all(INSTANCE_HEADER).iter().all(is_own_instance) {
        Ok(())
    } else {
        Err(ApiError::OtherCluster(describe_cluster(app)))
    }
}

/// Checks that a health check names no cluster, or names this one by its cluster id or instance id.
pub(crate) fn check_cluster_query(app: &App, query: Option<&str>) -> Result<(), String> {
    let instance = app.cluster.read(State::instance);
    let names_this_cluster = |requested: &str| {
        requested.parse() == Ok(app.identity.cluster_id)
            || instance.is_some_and(|instance| requested.parse() == Ok(instance))
    };

    if values(query.unwrap_or_default(), CLUSTER_PARAMETER).all(names_this_cluster) {
        Ok(())
    } else {
        Err(format!(
            "{}, not to the cluster that the health check names",
            describe_cluster(app)
        ))
    }
}

fn describe_cluster(app: &App) -> String {
    let cluster = app.identity.cluster_id;
    match app.cluster.read(State::instance) {
        Some(instance) => format!("this node belongs to cluster {cluster}, instance {instance}"),
        None => format!("this node belongs to cluster {cluster}, which has no instance id yet"),
    }
}
