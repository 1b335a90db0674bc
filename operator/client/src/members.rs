//! Finds the API URL of each member, for jobs that must call every node. It is the endpoint that answers
//! with the member's id, or else the URL that the member advertises.

use super::{CallError, ClusterClient, admin};
use consigner_wire::{ClusterStatus, MemberStatus};
use std::collections::BTreeMap;

/// URL per member, or why there is none.
pub type Members = BTreeMap<u64, Result<String, String>>;

/// Asks the cluster for its members and finds the API URL of each.
pub async fn find(client: &ClusterClient) -> Result<Members, CallError> {
    let mut endpoints = BTreeMap::new();
    let mut statuses = Vec::new();
    let mut failure = CallError::NoEndpoint;
    for (url, status) in client.ask_each(admin::status).await {
        match status {
            Ok(status) => {
                endpoints.insert(status.node, url.clone());
                statuses.push(status);
            }
            Err(error) => failure = failure.or(error),
        }
    }

    // A node that was wiped or removed has an outdated member list, so use the list of the node
    // with the highest applied index.
    let status = statuses
        .into_iter()
        .max_by_key(applied_index)
        .ok_or(failure)?;

    Ok(status
        .nodes
        .iter()
        .map(|node| (node.id, api_url(node, &endpoints)))
        .collect())
}

/// The applied index of the node that reported `status`.
fn applied_index(status: &ClusterStatus) -> Option<u64> {
    let reporter = status.nodes.iter().find(|node| node.id == status.node)?;
    reporter.status.as_ref()?.applied_index
}

/// The endpoint at which `node` answered, or else the URL that it advertises.
fn api_url(node: &MemberStatus, endpoints: &BTreeMap<u64, String>) -> Result<String, String> {
    if let Some(url) = endpoints.get(&node.id) {
        return Ok(url.clone());
    }
    let Some(status) = &node.status else {
        return Err(node.error.clone().unwrap_or_else(|| "no answer".into()));
    };
    match status.member.api_url.as_str() {
        "" => Err(
            "the node advertises no API URL; pass its URL with --endpoint or set \
                 api.advertise-url"
                .to_owned(),
        ),
        url => Ok(url.to_owned()),
    }
}

/// Returns a client for the endpoint that answers as `node`. Returns `None` if none does, or if there is
/// only one endpoint to choose from.
pub async fn endpoint_of(client: &ClusterClient, node: u64) -> Option<ClusterClient> {
    if client.endpoints().len() == 1 {
        return None;
    }

    let requests = client.endpoints().iter().map(|url| {
        let node_client = client.only(url);
        Box::pin(async move {
            match admin::status(&node_client).await {
                Ok(status) if status.node == node => Ok(node_client),
                Ok(_) | Err(_) => Err(()),
            }
        })
    });

    futures::future::select_ok(requests)
        .await
        .ok()
        .map(|(node_client, _)| node_client)
}
