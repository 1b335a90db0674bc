//! Calls about the cluster as a whole: its identity, status and formation, and the export and import of its
//! signing history. Each result is what one node says; see [`crate::cross_check`] for threshold keys.

use super::{CallError, ClusterClient, LONG_TIMEOUT, QUICK_TIMEOUT};
use bytes::Bytes;
use consigner_net::wire::INSTANCE_HEADER;
use consigner_wire::{
    CLUSTER_HEADER, ClusterInitialised, ClusterStatus, Data, ImportedHistory, InitCluster,
    InitMember, Overview, path,
};
use http::Method;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// An endpoint that takes longer than this to name its cluster is left out.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster that answers at an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    /// The URL as it was given.
    pub url: String,
    /// `cluster.id`; nodes of the first release do not send it.
    pub cluster: Option<String>,
    /// The cluster's instance id; new clusters, and those under older rules, have none.
    pub instance: Option<String>,
}

impl Endpoint {
    /// The endpoint's cluster and instance ids as text, if it reported any.
    #[must_use]
    pub fn ids(&self) -> Option<String> {
        let cluster = self.cluster.as_ref()?;
        let instance = self.instance.as_ref().map_or_else(
            || "no instance id yet".to_owned(),
            |id| format!("instance {id}"),
        );
        Some(format!("cluster {cluster}, {instance}"))
    }
}

/// Whether all endpoints could be nodes of one cluster. A node that reports no id matches any
/// cluster.
#[must_use]
pub fn are_one_cluster(endpoints: &[Endpoint]) -> bool {
    let cluster_ids: BTreeSet<&String> = endpoints
        .iter()
        .filter_map(|endpoint| endpoint.cluster.as_ref())
        .collect();
    let instance_ids: BTreeSet<&String> = endpoints
        .iter()
        .filter_map(|endpoint| endpoint.instance.as_ref())
        .collect();

    cluster_ids.len() <= 1 && instance_ids.len() <= 1
}

/// Asks for the status of all members.
pub async fn status(client: &ClusterClient) -> Result<ClusterStatus, CallError> {
    client
        .get_json(path::CLUSTER_STATUS, QUICK_TIMEOUT)
        .await?
        .json()
}

/// Fetches the status and the overview. If `alive` is not empty, only those endpoints are asked,
/// because a frozen one would hold up every call.
pub async fn overview(
    client: &ClusterClient,
    alive: &[Endpoint],
) -> Result<(ClusterStatus, Overview), CallError> {
    let mut client = client.clone();
    client
        .endpoints
        .retain(|url| alive.is_empty() || alive.iter().any(|endpoint| endpoint.url == *url));

    let answer = client
        .get_json(path::CLUSTER_OVERVIEW, QUICK_TIMEOUT)
        .await?;
    Ok((answer.json()?, answer.json()?))
}

/// Asks every endpoint for its cluster, all at once; those that do not answer are left out.
pub async fn endpoints(client: &ClusterClient) -> Vec<Endpoint> {
    let requests = client.endpoints().iter().map(async |url| {
        let answer = client
            .only(url)
            .call(Method::GET, "/upcheck", &[], Bytes::new(), IDENTIFY_TIMEOUT)
            .await
            .ok()?;
        let header = |name| Some(answer.response.headers.get(name)?.to_str().ok()?.to_owned());
        Some(Endpoint {
            url: url.clone(),
            cluster: header(CLUSTER_HEADER),
            instance: header(INSTANCE_HEADER),
        })
    });

    futures::future::join_all(requests)
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Forms a cluster of these members. The endpoint must be one of them. Fails with status 409 if there is a
/// cluster already.
pub async fn initialise(
    client: &ClusterClient,
    members: &[InitMember],
) -> Result<ClusterInitialised, CallError> {
    client
        .post(
            path::CLUSTER_INIT,
            &InitCluster {
                members: members.to_vec(),
            },
        )
        .await
}

/// Exports the signing history of all validators as an interchange file (EIP-3076).
pub async fn export(client: &ClusterClient) -> Result<Bytes, CallError> {
    Ok(client
        .get_json(path::HISTORY_EXPORT, LONG_TIMEOUT)
        .await?
        .response
        .body)
}

/// Merges a history file. One that ends far ahead of the clock is refused without `allow_future`.
///
/// An error means that the whole file was refused; failures of single validators are in the report.
pub async fn import(
    client: &ClusterClient,
    file: Bytes,
    allow_future: bool,
) -> Result<Data<ImportedHistory>, CallError> {
    let query = if allow_future {
        "?allow-future=true"
    } else {
        ""
    };

    client
        .post_json(
            &format!("{}{query}", path::HISTORY_IMPORT),
            file,
            LONG_TIMEOUT,
        )
        .await?
        .ok()?
        .json()
}
