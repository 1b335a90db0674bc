//! Calls below `/admin/v1/keyholder`. Each node has its own keyholder, so a call must reach one particular
//! node, even through a load balancer.

use super::{Answer, CallError, ClusterClient, LONG_TIMEOUT, admin};
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_rules::Root;
use consigner_wire::{KeyholderReport, KeyholderStatus, MemberStatus, Unlock, path};
use futures::future::join_all;
use http::StatusCode;
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// How many connections it takes for a load balancer to reach every node of the largest cluster.
pub const BALANCER_TRIES: usize = 8;

/// A node's report on its keyholder.
#[derive(Debug, Clone)]
pub struct KeyholderEvidence {
    /// The nonce that the attestation document must contain.
    pub nonce: Root,
    pub report: KeyholderReport,
}

/// Asks a node for the report on its keyholder. A new nonce keeps it from replaying an old attestation.
pub async fn show(node: &ClusterClient) -> Result<KeyholderEvidence, CallError> {
    let mut nonce = Root([0; Root::LENGTH]);
    getrandom::fill(&mut nonce.0)
        .map_err(|error| CallError::Crypto(format!("cannot get random bytes: {error}")))?;

    let report = node
        .get(&format!("{}?nonce={nonce}", path::KEYHOLDER))
        .await?;
    Ok(KeyholderEvidence { nonce, report })
}

/// Gives a keyholder a master key, and returns its status once the keys are unsealed.
pub async fn unlock(node: &ClusterClient, request: &Unlock) -> Result<KeyholderStatus, CallError> {
    post_parcels(
        node,
        path::KEYHOLDER_UNLOCK,
        json!(request).to_string().into(),
    )
    .await?
    .json()
}

/// Posts a request that only one keyholder can decrypt. If a load balancer routes it to another
/// node, it is sent again on a new connection. If every try reaches the wrong node, the result is a
/// 421.
pub(super) async fn post_parcels(
    node: &ClusterClient,
    path: &str,
    body: Bytes,
) -> Result<Answer, CallError> {
    let mut tries = 1;
    loop {
        let answer = node.post_json(path, body.clone(), LONG_TIMEOUT).await?;
        if answer.response.status != StatusCode::MISDIRECTED_REQUEST || tries == BALANCER_TRIES {
            return answer.ok();
        }

        tries += 1;
        node.reconnect();
    }
}

/// The result of [`visit_all`] for one node.
#[derive(Debug)]
pub struct Visit<T> {
    /// The node's id, if it is known.
    pub node: Option<u64>,
    /// The URL that was tried; `None` for a member without a known address.
    pub url: Option<String>,
    /// The result of the visit, or why the node was not reached.
    pub outcome: Result<T, String>,
}

/// Calls `visit` once for each node: those at the endpoints, and the other members at the URLs that
/// they advertise or behind the same load balancer. Sorted by node.
pub async fn visit_all<T>(
    client: &ClusterClient,
    visit: impl AsyncFn(&ClusterClient, KeyholderEvidence) -> T,
) -> Vec<Visit<T>> {
    // Without permission to list the members, only the endpoints are visited.
    let members = admin::status(client)
        .await
        .map(|status| status.nodes)
        .unwrap_or_default();
    let visited_nodes = RefCell::new(BTreeSet::new());

    // Returns `None` if the node at `url` has been visited already.
    let visit_url = async |url: String, member: Option<u64>| {
        let node_client = client.for_member(&url);
        let evidence = match show(&node_client).await {
            Ok(evidence) => evidence,
            Err(error) => {
                return Some(Visit {
                    node: member,
                    url: Some(url),
                    outcome: Err(one_line(&error)),
                });
            }
        };

        let node = evidence.report.node;
        if !visited_nodes.borrow_mut().insert(node) {
            return None;
        }

        Some(Visit {
            node: Some(node),
            url: Some(url),
            outcome: Ok(visit(&node_client, evidence).await),
        })
    };

    let endpoints = client.endpoints();
    let mut visits: Vec<_> =
        join_all(endpoints.iter().map(|url| visit_url(url.clone(), None))).await;

    let responsive_endpoints: Vec<&String> = endpoints
        .iter()
        .zip(&visits)
        .filter_map(|(url, visit)| {
            visit
                .as_ref()
                .is_none_or(|visit| visit.node.is_some())
                .then_some(url)
        })
        .collect();

    // Visit the remaining members at their advertised URLs, unless those were tried as endpoints.
    let advertised = unseen_members(&members, &visited_nodes)
        .into_iter()
        .filter_map(|member| Some((advertised_url(member)?, member.id)));
    let (already_tried, untried): (Vec<_>, Vec<_>) =
        advertised.partition(|(url, _)| endpoints.contains(url));
    visits.extend(
        join_all(
            untried
                .into_iter()
                .map(|(url, id)| visit_url(url, Some(id))),
        )
        .await,
    );

    // An endpoint may be a load balancer, so a new connection may reach another member.
    for url in responsive_endpoints
        .into_iter()
        .flat_map(|url| [url; BALANCER_TRIES])
    {
        let has_unvisited_live_member = unseen_members(&members, &visited_nodes)
            .iter()
            .any(|member| member.status.is_some());
        if has_unvisited_live_member {
            client.for_member(url).reconnect();
            visits.push(
                visit_url(url.clone(), None)
                    .await
                    .filter(|visit| visit.node.is_some()),
            );
        }
    }

    one_visit_per_node(
        visits.into_iter().flatten().collect(),
        &unseen_members(&members, &visited_nodes),
        already_tried.into_iter().collect(),
    )
}

fn unseen_members<'a>(
    members: &'a [MemberStatus],
    seen: &RefCell<BTreeSet<u64>>,
) -> Vec<&'a MemberStatus> {
    members
        .iter()
        .filter(|member| !seen.borrow().contains(&member.id))
        .collect()
}

/// Reduces the visits to one per node. Failed attempts at a node that was reached in the end are
/// dropped, and `unseen` members that were never tried are added. `members_by_url` holds the
/// members whose advertised URL is an endpoint.
fn one_visit_per_node<T>(
    mut visits: Vec<Visit<T>>,
    unseen: &[&MemberStatus],
    members_by_url: BTreeMap<String, u64>,
) -> Vec<Visit<T>> {
    for visit in &mut visits {
        visit.node = visit
            .node
            .or_else(|| members_by_url.get(visit.url.as_ref()?).copied());
    }

    let is_unseen = |node| unseen.iter().any(|member| member.id == node);
    visits.retain(|visit| visit.outcome.is_ok() || visit.node.is_none_or(is_unseen));

    for member in unseen {
        if visits.iter().all(|visit| visit.node != Some(member.id)) {
            let reason = member
                .error
                .as_deref()
                .unwrap_or("not reachable through any endpoint; pass its URL with --endpoint");
            visits.push(Visit {
                node: Some(member.id),
                url: None,
                outcome: Err(reason.to_owned()),
            });
        }
    }

    visits.sort_by_key(|visit| (visit.node.is_none(), visit.node));
    visits
}

fn advertised_url(member: &MemberStatus) -> Option<String> {
    let url = member.status.as_ref()?.member.api_url.trim_end_matches('/');
    (!url.is_empty()).then(|| url.to_owned())
}
