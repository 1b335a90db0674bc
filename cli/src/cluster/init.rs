//! `consigner cluster init`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::policy::FirstPolicy;
use crate::{durations, output};
use clap::Args;
use consigner_base::error::one_line;
use consigner_client::job::{JobError, failed, usage};
use consigner_client::{CallError, ClusterClient, QUICK_TIMEOUT, admin, retry};
use consigner_node::config::profile::{self, Profile};
use consigner_wire::{ClusterInitialised, ClusterStatus, InitMember, MemberStatus, path};
use http::StatusCode;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct InitArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// A member: ID,NAME,PEER-HOST:PORT[,API-URL]; once per node [default: `members` of the
    /// profile]
    #[arg(long = "member", value_name = "MEMBER", value_parser = profile::member)]
    members: Vec<InitMember>,
    /// Retry for up to this long (90s, 10m) until all endpoints and members answer; also succeed if
    /// they already form a cluster
    #[arg(long, value_name = "TIME", value_parser = durations::parse_seconds)]
    wait: Option<Duration>,
    /// The policy to start with; a cluster that has a policy or keys is left as it is [default:
    /// `policy` of the profile]
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Start without a policy: the clients may then sign everything, exits and deposits included
    #[arg(long, conflicts_with = "policy")]
    no_policy: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster init --profile cluster/admin/profile.yaml --wait 2m
  consigner cluster init --endpoint https://node1:9000 --ca ca.pem --cert admin.pem --key admin-key.pem \\
    --policy policy.yaml \\
    --member 1,node1,node1:9001,https://node1:9000 \\
    --member 2,node2,node2:9001,https://node2:9000 \\
    --member 3,node3,node3:9001,https://node3:9000

No cluster is formed if any endpoint or member already belongs to one.";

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

pub(super) async fn main(args: &InitArgs) -> CommandResult {
    let members = if args.members.is_empty() {
        args.access.initial_members()?
    } else {
        args.members.clone()
    };
    if members.is_empty() {
        return Err(usage(NO_MEMBERS));
    }

    let policy = policy_file(args)?.map(FirstPolicy::read).transpose()?;

    let client = args.access.admin_client()?;
    let outcome = match args.wait {
        _ if policy.is_none() && !may_lack_policy(args)? => {
            find_without_forming(args.wait, &client, &members).await?
        }
        Some(wait) => form_with_retry(wait, &client, &members).await?,
        None => {
            let all_must_answer = !args.access.initial_members()?.is_empty();
            form_without_retry(&client, &members, all_must_answer).await?
        }
    };
    let is_in_use = matches!(&outcome, Outcome::Found { status, .. } if holds_keys(status));
    let (cluster, state_text) = match outcome {
        Outcome::Formed(cluster) => (cluster, "is initialised"),
        Outcome::Found { url, status } if args.wait.is_some() => (
            check_existing_cluster(&client, &url, &status, &members).await?,
            "was initialised before",
        ),
        Outcome::Found { url, .. } => {
            return Err(failed(format!(
                "{url} already belongs to an initialised cluster, so no new cluster was formed. \
                 `consigner cluster status` shows the existing cluster. To join a node with an \
                 empty disk to it, use `cluster add` or `cluster replace`"
            )));
        }
    };

    if let Some(policy) = policy {
        policy.apply(&client, is_in_use).await?;
    }
    if let Some(dir) = args.access.init_directory() {
        consigner_directory::note_formed(&dir, &cluster.cluster_id);
    }

    if !args.access.print_if_json(&cluster) {
        output::line(&format!(
            "cluster {} of {} members {state_text}",
            cluster.cluster_id,
            cluster.members.len()
        ));
    }
    Ok(Exit::Done)
}

fn policy_file(args: &InitArgs) -> CommandResult<Option<PathBuf>> {
    if args.no_policy {
        return Ok(None);
    }

    let named = args.policy.clone().or(args.access.initial_policy_file()?);
    Ok(named.or_else(|| policy_written_with(args.access.cert.as_deref()?)))
}

/// The policy of the profile that `init` or `config from-web3signer` has written for this
/// certificate, so that naming the profile's files by flags forms the same cluster.
fn policy_written_with(certificate: &Path) -> Option<PathBuf> {
    let certificate = certificate.canonicalize().ok()?;
    certificate.ancestors().skip(1).take(2).find_map(|dir| {
        let file = dir.join("profile.yaml");
        let profile = Profile::default().complete(Some(&file), false, &|_| None);
        let Profile { cert, policy, .. } = profile.ok()?;
        policy.filter(|_| {
            cert.and_then(|file| file.canonicalize().ok()).as_ref() == Some(&certificate)
        })
    })
}

/// Whether the operator has ordered a cluster without a policy, now or when its files were written.
fn may_lack_policy(args: &InitArgs) -> CommandResult<bool> {
    if args.no_policy || args.access.dev_deployment()?.is_some() {
        return Ok(true);
    }

    let dir = args.access.init_directory();
    Ok(dir.is_some_and(|dir| consigner_directory::has_declined_policy(&dir)))
}

/// For a command that may form no cluster, since it has no policy. Deployments repeat the command
/// at every start, so it must still find the cluster that it formed with an earlier version.
async fn find_without_forming(
    wait: Option<Duration>,
    client: &ClusterClient,
    members: &[InitMember],
) -> CommandResult<Outcome> {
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
) -> CommandResult<Outcome> {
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
) -> CommandResult<Outcome> {
    let last_reason = RefCell::new(String::new());
    let is_transient = |error: &CallError| {
        let reason = one_line(error);
        if error.is_transient() && last_reason.replace(reason.clone()) != reason {
            output::stderr_line(&format!("waiting: {reason}"));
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
    // Nodes of the first release do not mark their responses as coming from an empty node, so check
    // for voters too.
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
) -> CommandResult<ClusterInitialised> {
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
            String::from_iter(lines)
        )));
    }

    let ids: Vec<u64> = status.nodes.iter().map(|node| node.id).collect();
    if let Some(non_member) = members
        .iter()
        .find(|member| !status.nodes.iter().any(|node| is_member(node, member)))
    {
        return Err(failed(format!(
            "{url} already belongs to an initialised cluster of the nodes {ids:?}, and {} at {} \
             is not among them. No new cluster was formed; `consigner cluster add` adds a node",
            non_member.name, non_member.peer_addr
        )));
    }

    for MemberStatus { id, error, .. } in &status.nodes {
        if let Some(reason) = error {
            output::stderr_line(&format!(
                "warning: node {id} is not participating: {reason}"
            ));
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
