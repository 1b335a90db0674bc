//! Grows a running development cluster, and stops nodes that were removed with `consigner cluster remove --dir`.
//!
//! New nodes join as in production, with a join token and `cluster add`.

use super::layout::{Layout, Plan, node_name};
use super::supervisor::Supervisor;
use super::{CLUSTER_SIZES, DevError, Ended, io, node_config, say};
use consigner_api::client::{CallError, ClusterClient, admin};
use consigner_api::wire::{
    CreateJoinToken, MemberIds, MembershipChange, NewJoinToken, NewMember, PromoteMembers, path,
};
use consigner_node::files;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Pause before retrying after a transient failure.
const RETRY: Duration = Duration::from_millis(200);

/// How long a new node may take to answer.
const PROBE: Duration = Duration::from_secs(2);

/// Lifetime of a join token. It can be short, because the node is already running.
const TOKEN_LIFETIME_S: u64 = 600;

/// How long a node may take to catch up.
const CATCH_UP_S: u64 = 120;

/// Interval between membership checks.
const MEMBERSHIP_POLL: Duration = Duration::from_secs(1);

/// Consecutive checks in which the leader must omit a node before it counts as removed.
const ABSENT_CHECKS: u32 = 3;

/// Extends the plan to more nodes.
pub(super) fn extend(plan: &mut Plan, nodes: u64) -> Result<(), DevError> {
    if !CLUSTER_SIZES.contains(&nodes) {
        return Err(DevError::Usage(format!("--nodes {nodes}: a cluster has 1, 3, 5 or 7 nodes")));
    }
    plan.joined = Some(plan.joined.unwrap_or(plan.nodes));
    plan.nodes = nodes;
    if plan.ports_fit() { Ok(()) } else { Err(DevError::Usage("--nodes: not enough ports above the base port".into())) }
}

/// Adds the nodes that have not joined yet, one at a time.
pub(super) async fn join_missing(layout: &Layout, plan: &mut Plan, admin: &ClusterClient) -> Result<(), DevError> {
    let Some(joined) = plan.joined else { return Ok(()) };
    for id in joined + 1..=plan.nodes {
        say(&format!("node {id} joins"));
        join(layout, plan, admin, id).await?;
        plan.joined = Some(id);
        layout.write_plan(plan).map_err(io("dev.json"))?;
    }
    plan.joined = None;
    layout.write_plan(plan).map_err(io("dev.json"))
}

async fn join(layout: &Layout, plan: &Plan, admin: &ClusterClient, id: u64) -> Result<(), DevError> {
    let url = format!("https://{}", plan.api_addr(id));
    while admin.only(&url).probe("/upcheck", PROBE).await != Some(StatusCode::OK) {
        tokio::time::sleep(RETRY).await;
    }
    // Ask only members; the other nodes know nothing yet.
    let members = &members_client(layout, plan, admin, id)?;
    loop {
        let tried = match standing(members, id).await {
            Ok(Standing::Voter) => return Ok(()),
            Ok(Standing::Learner) => {
                members
                    .post(path::MEMBERS_PROMOTE, &PromoteMembers { id: MemberIds::One(id), catch_up_s: CATCH_UP_S })
                    .await
            }
            Ok(Standing::Stranger) => take_in(layout, plan, members, id).await?,
            Err(error) => Err(error),
        };
        match tried {
            Ok(made) => {
                made.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
                return Ok(());
            }
            Err(error) if error.may_pass() => tokio::time::sleep(RETRY).await,
            Err(error) => return Err(error.into()),
        }
    }
}

fn members_client(layout: &Layout, plan: &Plan, admin: &ClusterClient, id: u64) -> Result<ClusterClient, DevError> {
    let mut deployment = layout.deployment(plan);
    deployment.nodes.retain(|node| node.id < id);
    if deployment.nodes.is_empty() { Ok(admin.clone()) } else { Ok(deployment.admin()?) }
}

async fn take_in(
    layout: &Layout,
    plan: &Plan,
    members: &ClusterClient,
    id: u64,
) -> Result<Result<MembershipChange, CallError>, DevError> {
    let request = CreateJoinToken { node: id, expires_in_s: TOKEN_LIFETIME_S };
    let made: NewJoinToken = match members.post(path::JOIN_TOKENS, &request).await {
        Ok(made) => made,
        Err(error) => return Ok(Err(error)),
    };
    files::replace(&layout.join_token(id), made.token.0.as_bytes(), files::SECRET).map_err(io("a join token"))?;
    let new = NewMember {
        id,
        peer_addr: Some(plan.peer_addr(id)),
        api_url: format!("https://{}", plan.api_addr(id)),
        promote: true,
        catch_up_s: CATCH_UP_S,
    };
    Ok(members.post(path::MEMBERS_ADD, &new).await)
}

enum Standing {
    Voter,
    Learner,
    Stranger,
}

/// A node's membership status according to the leader.
async fn standing(members: &ClusterClient, id: u64) -> Result<Standing, CallError> {
    let (voters, learners) = leaders_view(members).await?.unwrap_or_default();
    Ok(match (voters.contains(&id), learners.contains(&id)) {
        (true, _) => Standing::Voter,
        (false, true) => Standing::Learner,
        (false, false) => Standing::Stranger,
    })
}

/// Voters and learners according to the leader, if one is known.
async fn leaders_view(client: &ClusterClient) -> Result<Option<(BTreeSet<u64>, BTreeSet<u64>)>, CallError> {
    let status = admin::status(client).await?;
    let leader = status.leader();
    let view = status.nodes.into_iter().find(|node| Some(node.id) == leader).and_then(|node| node.status);
    Ok(view.map(|view| (view.voters.into_iter().collect(), view.learners.into_iter().collect())))
}

/// Stops nodes as they are removed from the membership, for as long as the cluster runs.
pub(super) async fn stop_removed_nodes(
    layout: &Layout,
    plan: &mut Plan,
    supervisor: &Supervisor,
) -> Result<Ended, DevError> {
    let mut known = BTreeSet::new();
    let mut missed: BTreeMap<u64, u32> = BTreeMap::new();
    loop {
        tokio::time::sleep(MEMBERSHIP_POLL).await;
        let deployment = supervisor.deployment();
        let Ok(Some((voters, learners))) = leaders_view(&deployment.admin()?).await else { continue };
        let members: BTreeSet<u64> = voters.union(&learners).copied().collect();
        missed.retain(|node, _| !members.contains(node));
        known.extend(members.iter().copied());
        for node in deployment.nodes.iter().map(|node| node.id).filter(|node| known.contains(node)) {
            if members.contains(&node) {
                continue;
            }
            let looks = missed.entry(node).or_default();
            *looks += 1;
            if *looks >= ABSENT_CHECKS {
                say(&format!("node {node} was removed from the cluster and is stopped"));
                supervisor.dismiss(node);
                plan.removed.insert(node);
                layout.write_plan(plan).map_err(io("dev.json"))?;
            }
        }
    }
}

/// Prepares an extra node, configured like node 1, in an existing `consigner dev` directory: its certificate, join
/// token and configuration. Returns the configuration's path. The caller starts `consigner run --config` and adds the
/// node.
pub fn prepare_node(dir: &Path, id: u64, join_token: &str) -> Result<PathBuf, DevError> {
    let layout = Layout::open(dir).map_err(io(&format!("directory {}", dir.display())))?;
    let plan = layout.read_plan().map_err(io("dev.json"))?;
    let plan = plan.ok_or_else(|| DevError::Usage(format!("{} holds no cluster", dir.display())))?;
    layout.certificates().ensure([node_name(id).as_str()].into_iter())?;
    node_config::write_like_first(&layout, &plan, id).map_err(io(&format!("configuration of node {id}")))?;
    files::replace(&layout.join_token(id), join_token.as_bytes(), files::SECRET).map_err(io("the join token"))?;
    Ok(layout.config(id))
}
