//! Grows a running development cluster, and stops nodes that were removed with
//! `consigner cluster remove --dir`.
//!
//! New nodes join as in production, with a join token and `cluster add`.

use super::layout::{Layout, Plan};
use super::supervisor::Supervisor;
use crate::faults::wait_until_up;
use crate::output::say;
use consigner_base::durable;
use consigner_base::error::{Context as _, Result};
use consigner_client::{CallError, ClusterClient, admin};
use consigner_wire::{
    CreateJoinToken, MemberIds, MembershipChange, NewJoinToken, NewMember, PromoteMembers, path,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pause before retrying after a transient failure.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Lifetime of a join token. It can be short, because the node is already running.
const TOKEN_LIFETIME_S: u64 = 600;

/// How long a node may take to catch up.
const CATCH_UP_S: u64 = 120;

/// Interval between membership checks.
const MEMBERSHIP_POLL: Duration = Duration::from_secs(1);

/// Consecutive checks in which the leader must omit a node before it counts as removed.
const ABSENT_CHECKS: u32 = 3;

type CallResult<T> = std::result::Result<T, CallError>;

/// Adds the nodes that have not joined yet, one at a time.
pub(super) async fn join_missing(
    layout: &Layout,
    plan: &mut Plan,
    admin: &ClusterClient,
) -> Result<()> {
    let Some(joined) = plan.joined else {
        return Ok(());
    };

    for id in joined + 1..=plan.nodes {
        say(&format!("node {id} joins"));
        join(layout, plan, admin, id).await?;
        plan.joined = Some(id);
        layout.write_plan(plan)?;
    }

    plan.joined = None;
    layout.write_plan(plan)
}

async fn join(layout: &Layout, plan: &Plan, admin: &ClusterClient, id: u64) -> Result<()> {
    wait_until_up(admin, &plan.api_url(id)).await;

    // Ask only the nodes that are already members; the others have no cluster state yet.
    let mut deployment = layout.deployment(plan);
    deployment.nodes.retain(|node| node.id < id);
    let members = if deployment.nodes.is_empty() {
        admin.clone()
    } else {
        deployment.admin()?
    };

    loop {
        let membership = membership_at_leader(&members)
            .await
            .map(Option::unwrap_or_default);
        let result = match membership {
            Ok((voters, _)) if voters.contains(&id) => return Ok(()),
            Ok((_, learners)) if learners.contains(&id) => {
                let promote = PromoteMembers {
                    id: MemberIds::One(id),
                    catch_up_s: CATCH_UP_S,
                };
                members.post(path::MEMBERS_PROMOTE, &promote).await
            }
            Ok(_) => add_member(layout, plan, &members, id).await?,
            Err(error) => Err(error),
        };

        match result {
            Ok(change) => {
                change
                    .warnings
                    .iter()
                    .for_each(|warning| say(&format!("warning: {warning}")));
                return Ok(());
            }
            // The cause, such as an election, ends without any notification, so poll.
            Err(error) if error.is_transient() => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Gives the node a join token and adds it. The inner error comes from the cluster, and may be
/// transient.
async fn add_member(
    layout: &Layout,
    plan: &Plan,
    members: &ClusterClient,
    id: u64,
) -> Result<CallResult<MembershipChange>> {
    let request = CreateJoinToken {
        node: id,
        expires_in_s: TOKEN_LIFETIME_S,
    };
    let join_token: NewJoinToken = match members.post(path::JOIN_TOKENS, &request).await {
        Ok(join_token) => join_token,
        Err(error) => return Ok(Err(error)),
    };

    durable::replace(
        &layout.join_token(id),
        join_token.token.0.as_bytes(),
        durable::SECRET,
    )
    .context("the join token file cannot be written")?;

    let peer_addr = Some(plan.peer_addr(id));
    let new_member = NewMember {
        id,
        peer_addr,
        api_url: plan.api_url(id),
        promote: true,
        catch_up_s: CATCH_UP_S,
    };
    Ok(members.post(path::MEMBERS_ADD, &new_member).await)
}

/// Voters and learners according to the leader, if one is known.
async fn membership_at_leader(
    client: &ClusterClient,
) -> CallResult<Option<(BTreeSet<u64>, BTreeSet<u64>)>> {
    let status = admin::status(client).await?;
    let leader = status.leader();
    let leader_status = status
        .nodes
        .into_iter()
        .find(|node| Some(node.id) == leader)
        .and_then(|node| node.status);
    Ok(leader_status.map(|leader_status| {
        (
            leader_status.voters.into_iter().collect(),
            leader_status.learners.into_iter().collect(),
        )
    }))
}

/// Stops nodes as they are removed from the membership, for as long as the cluster runs.
pub(super) async fn stop_removed_nodes(
    layout: &Layout,
    plan: &mut Plan,
    supervisor: &Supervisor,
) -> Result<()> {
    let mut known_members = BTreeSet::new();
    let mut absences_by_node: BTreeMap<u64, u32> = BTreeMap::new();
    loop {
        tokio::time::sleep(MEMBERSHIP_POLL).await;
        let deployment = supervisor.deployment();
        let Ok(Some((voters, learners))) = membership_at_leader(&deployment.admin()?).await else {
            continue;
        };

        let members: BTreeSet<u64> = voters.union(&learners).copied().collect();
        absences_by_node.retain(|node, _| !members.contains(node));
        known_members.extend(members.iter().copied());

        for node in deployment
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|node| known_members.contains(node))
        {
            if members.contains(&node) {
                continue;
            }

            let absences = absences_by_node.entry(node).or_default();
            *absences += 1;
            if *absences >= ABSENT_CHECKS {
                say(&format!(
                    "node {node} was removed from the cluster and is stopped"
                ));
                supervisor.remove(node);
                plan.removed.insert(node);
                layout.write_plan(plan)?;
            }
        }
    }
}
