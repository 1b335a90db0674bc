//! Forms a cluster from running nodes, unless one of them belongs to a cluster already.
//!
//! A second cluster would lack the slashing history of the first, so the nodes are asked before anything is formed.

use crate::policy::FirstPolicy;
use crate::{Notice, Notify};
use consigner_base::error::{Context as _, one_line};
use consigner_client::job::{JobError, JobResult, failed, usage};
use consigner_client::{
    CallError, CheckedClient, ClusterClient, QUICK_TIMEOUT, admin, cross_check, retry,
};
use consigner_wire::{ClusterInitialised, ClusterStatus, InitMember, MemberStatus, path};
use http::StatusCode;
use std::cell::RefCell;
use std::time::Duration;

/// How long a new cluster may take to elect a leader, and so to reach a second node.
const ELECTION_TIME: Duration = Duration::from_secs(30);

pub struct FormRequest {
    pub members: Vec<InitMember>,
    pub policy: Option<FirstPolicy>,
    /// Whether the operator has chosen to go without a policy.
    pub may_lack_policy: bool,
    /// How long to retry until all nodes answer. If this is set, finding an existing cluster is no error.
    pub wait: Option<Duration>,
    /// Whether an unreachable endpoint prevents forming. Set this if the endpoints are the members, as in a
    /// profile of `init`.
    pub all_must_answer: bool,
}

pub struct Formed {
    pub cluster: ClusterInitialised,
    /// Whether this call has formed the cluster. It is false if the cluster existed before.
    pub is_new: bool,
}

pub async fn form(
    checked: &CheckedClient,
    request: &FormRequest,
    notify: Notify<'_>,
) -> JobResult<Formed> {
    let members = &request.members;
    if members.is_empty() {
        return Err(usage(NO_MEMBERS));
    }

    let client =
        &checked.unchecked("any node's word prevents forming, and the result is confirmed");
    let outcome = match request.wait {
        _ if request.policy.is_none() && !request.may_lack_policy => {
            find_without_forming(request.wait, client, members).await?
        }
        Some(wait) => form_with_retry(wait, client, members, notify).await?,
        None => form_without_retry(client, members, request.all_must_answer).await?,
    };
    let is_in_use = matches!(&outcome, Outcome::Found { status, .. } if holds_keys(status));
    let is_new = matches!(outcome, Outcome::Formed(_));
    let cluster = match outcome {
        Outcome::Formed(cluster) => cluster,
        Outcome::Found { url, status } if request.wait.is_some() => {
            check_existing_cluster(client, &url, &status, members, notify).await?
        }
        Outcome::Found { url, .. } => {
            return Err(failed(format!(
                "{url} already belongs to an initialised cluster, so no new cluster was formed. \
                 `consigner cluster status` shows the existing cluster. To join a node with an \
                 empty disk to it, use `cluster add` or `cluster replace`"
            )));
        }
    };

    let has_members = |status: &ClusterStatus| find_non_member(status, members).is_none();
    let confirm = || cross_check::confirm_status(checked, has_members);
    let confirmed = retry(ELECTION_TIME, |_| true, confirm).await;
    confirmed.context("the cluster may not be formed")?;

    if let Some(policy) = &request.policy {
        policy.apply(checked, is_in_use, notify).await?;
    }
    Ok(Formed { cluster, is_new })
}

const NO_MEMBERS: &str = "no members specified: use --member ID,NAME,PEER-HOST:PORT[,API-URL] once per node, or \
     --profile with the profile that `consigner init` wrote";

const NO_POLICY: &str = "a new cluster needs a policy, so none was formed. Give --policy FILE \
     (docs/reference/access.md#the-policy-document), or --no-policy to let every client sign \
     everything, exits and deposits included";

/// Whether the command formed a new cluster or found an existing one.
enum Outcome {
    /// The cluster that this command formed.
    Formed(ClusterInitialised),
    /// An existing cluster, with the status reported by the node at `url`.
    Found { url: String, status: ClusterStatus },
}

/// Looks for an existing cluster, for a request that may form none because it has no policy. Deployments repeat
/// the command at every start, so it must still find a cluster that was formed without a policy.
async fn find_without_forming(
    wait: Option<Duration>,
    client: &ClusterClient,
    members: &[InitMember],
) -> JobResult<Outcome> {
    let found = retry(wait.unwrap_or_default(), CallError::is_transient, || {
        find_existing_cluster(client, members)
    });
    found.await?.ok_or_else(|| usage(NO_POLICY))
}

fn holds_keys(status: &ClusterStatus) -> bool {
    status.reports().any(|node| node.keys > 0)
}

/// Forms the cluster without retrying.
///
/// Like every command, this skips unreachable endpoints. But if the endpoints are the members that
/// a profile lists, the caller sets `all_must_answer`, because an unreachable member may already
/// belong to a cluster.
async fn form_without_retry(
    client: &ClusterClient,
    members: &[InitMember],
    all_must_answer: bool,
) -> JobResult<Outcome> {
    match find_existing_cluster(client, members).await {
        Ok(Some(found)) => Ok(found),
        Err(error) if all_must_answer => Err(failed(format!(
            "{}. That node may already belong to a cluster, so no new cluster was formed: start \
             every node, then retry",
            one_line(&error)
        ))),
        Ok(None) | Err(_) => Ok(Outcome::Formed(admin::initialise(client, members).await?)),
    }
}

async fn form_with_retry(
    wait: Duration,
    client: &ClusterClient,
    members: &[InitMember],
    notify: Notify<'_>,
) -> JobResult<Outcome> {
    let last_reason = RefCell::new(String::new());
    let is_transient = |error: &CallError| {
        let reason = one_line(error);
        if error.is_transient() && last_reason.replace(reason.clone()) != reason {
            notify(Notice::Waiting(reason));
        }
        error.is_transient()
    };

    retry(wait, is_transient, || try_to_form(client, members))
        .await
        .map_err(|error| {
            if !error.is_transient() {
                return JobError::from(error);
            }
            failed(format!(
                "could not form a cluster within {} s: {}. Start every node, then retry",
                wait.as_secs(),
                one_line(&error)
            ))
        })
}

async fn try_to_form(client: &ClusterClient, members: &[InitMember]) -> Result<Outcome, CallError> {
    if let Some(found) = find_existing_cluster(client, members).await? {
        return Ok(found);
    }

    // Always use the same node, because only the node that began an interrupted attempt can finish
    // it.
    let first_url = client.endpoints().first().ok_or(CallError::NoEndpoint)?;
    let first_node = client.only(first_url);
    match admin::initialise(&first_node, members).await {
        // Another run of this command may have been faster.
        Err(
            error @ CallError::Status {
                status: StatusCode::CONFLICT | StatusCode::BAD_REQUEST,
                ..
            },
        ) => find_existing_cluster(client, members).await?.ok_or(error),
        formed => formed.map(Outcome::Formed),
    }
}

/// Checks all endpoints and members for an existing cluster.
///
/// The node that forms a cluster checks only the members, so the endpoints must be checked here. If
/// no cluster is found but an endpoint is unreachable, this fails: that endpoint may belong to one.
async fn find_existing_cluster(
    client: &ClusterClient,
    members: &[InitMember],
) -> Result<Option<Outcome>, CallError> {
    let endpoints = client.endpoints();
    let other_member_urls = members
        .iter()
        .map(|member| &member.api_url)
        .filter(|url| !url.is_empty() && !endpoints.contains(url));
    let requests = endpoints
        .iter()
        .chain(other_member_urls)
        .map(async |url| (url, fetch_cluster_status(&client.only(url)).await));

    let mut first_error = None;
    for (url, result) in futures::future::join_all(requests).await {
        match result {
            Ok(Some(status)) => {
                return Ok(Some(Outcome::Found {
                    url: url.clone(),
                    status,
                }));
            }
            Err(error) if endpoints.contains(url) => first_error = first_error.or(Some(error)),
            Ok(None) | Err(_) => {}
        }
    }

    first_error.map_or(Ok(None), Err)
}

async fn fetch_cluster_status(node: &ClusterClient) -> Result<Option<ClusterStatus>, CallError> {
    let response = node.get_json(path::CLUSTER_STATUS, QUICK_TIMEOUT).await?;
    let status: ClusterStatus = response.json()?;
    // A node that waits to join knows no voters yet.
    let has_voters = status.reports().any(|node| !node.voters.is_empty());
    Ok((has_voters && !response.is_from_empty_node()).then_some(status))
}

/// Checks that the existing cluster is the only one and contains all of `members`. Additional
/// members are allowed, because the cluster may have grown since it was formed.
async fn check_existing_cluster(
    client: &ClusterClient,
    url: &str,
    status: &ClusterStatus,
    members: &[InitMember],
    notify: Notify<'_>,
) -> JobResult<ClusterInitialised> {
    let mut endpoints = admin::endpoints(&client.only(url)).await;
    endpoints.extend(
        admin::endpoints(client)
            .await
            .into_iter()
            .filter(|endpoint| endpoint.url != url),
    );
    if !admin::are_one_cluster(&endpoints) {
        let lines = endpoints
            .iter()
            .filter_map(|endpoint| Some(format!("\n{}: {}", endpoint.url, endpoint.ids()?)));
        return Err(failed(format!(
            "the nodes belong to several clusters; keep only one:{}",
            lines.into_iter().collect::<String>()
        )));
    }

    let ids: Vec<u64> = status.nodes.iter().map(|node| node.id).collect();
    if let Some(non_member) = find_non_member(status, members) {
        return Err(failed(format!(
            "{url} already belongs to an initialised cluster of the nodes {ids:?}, and {} at {} \
             is not among them. No new cluster was formed; `consigner cluster add` adds a node",
            non_member.name, non_member.peer_addr
        )));
    }

    for MemberStatus { id, error, .. } in &status.nodes {
        if let Some(reason) = error {
            notify(Notice::SilentMember {
                id: *id,
                reason: reason.clone(),
            });
        }
    }

    let cluster_id = endpoints
        .into_iter()
        .find_map(|endpoint| endpoint.cluster)
        .unwrap_or_default();
    Ok(ClusterInitialised {
        cluster_id,
        members: ids,
    })
}

fn find_non_member<'a>(
    status: &ClusterStatus,
    members: &'a [InitMember],
) -> Option<&'a InitMember> {
    members
        .iter()
        .find(|member| !status.nodes.iter().any(|node| is_member(node, member)))
}

/// Matches by name and address, because a replacement node has a new ID. For a node that is down,
/// only the ID is available.
fn is_member(node: &MemberStatus, member: &InitMember) -> bool {
    match &node.status {
        Some(status) => {
            status.member.name == member.name && status.member.peer_addr == member.peer_addr
        }
        None => node.id == member.id,
    }
}
