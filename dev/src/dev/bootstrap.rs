//! Initialises the started nodes as a cluster, once, and waits until all are ready.

use super::DevOptions;
use super::layout::{Layout, Plan, node_name};
use super::supervisor::Supervisor;
use crate::faults::{POLL, unready_reasons, wait_until_up};
use crate::output::{self, say};
use consigner_base::error::Result;
use consigner_client::{CallError, ClusterClient, admin};
use consigner_wire::InitMember;
use http::StatusCode;
use std::time::{Duration, Instant};

/// Interval between progress messages while waiting.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until `/ready` is 200 on every node, then prints a line that starts with `ready`.
///
/// Fails if initialisation is refused or a file cannot be written. Keeps waiting for unresponsive
/// nodes.
pub async fn until_ready(
    options: &DevOptions,
    layout: &Layout,
    plan: &mut Plan,
    supervisor: &Supervisor,
) -> Result<()> {
    let started = Instant::now();
    let admin = supervisor.deployment().admin()?;

    if !plan.initialised {
        initialise(plan, &admin).await?;
        plan.initialised = true;
        layout.write_plan(plan)?;
    }

    super::growth::join_missing(layout, plan, &admin).await?;

    until_nodes_are_ready(&admin).await;
    if plan.threshold {
        super::shares::import_missing(options, &admin).await?;
        until_nodes_are_ready(&admin).await;
    }

    let deployment = supervisor.deployment();
    output::line(&format!(
        "ready: {} nodes after {:.1} s: {}",
        deployment.nodes.len(),
        started.elapsed().as_secs_f64(),
        deployment.endpoints().join(" ")
    ));
    Ok(())
}

async fn until_nodes_are_ready(admin: &ClusterClient) {
    let mut last_report = Instant::now();
    loop {
        let unready_nodes = unready_reasons(admin).await;
        if unready_nodes.is_empty() {
            break;
        }
        if last_report.elapsed() > PROGRESS_INTERVAL {
            last_report = Instant::now();
            say(&format!("waiting for {}", unready_nodes.join("; ")));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Initialises the cluster through node 1, once all nodes respond.
async fn initialise(plan: &Plan, admin: &ClusterClient) -> Result<()> {
    for endpoint in admin.endpoints() {
        wait_until_up(admin, endpoint).await;
    }

    let members: Vec<InitMember> = (1..=plan.nodes)
        .map(|id| InitMember {
            id,
            name: node_name(id),
            peer_addr: plan.peer_addr(id),
            api_url: plan.api_url(id),
        })
        .collect();

    let Some(first) = admin.endpoints().first() else {
        return Err(CallError::NoEndpoint.into());
    };
    let first = admin.only(first);

    loop {
        match admin::initialise(&first, &members).await {
            Ok(_) => return Ok(()),
            // The node may have died since /upcheck; the supervisor restarts it.
            Err(CallError::Unreachable(_)) => tokio::time::sleep(POLL).await,
            // An earlier call committed, but its response or our record of it was lost.
            Err(CallError::Status {
                status: StatusCode::CONFLICT,
                ..
            }) => return Ok(()),
            // No quorum yet; the call is safe to retry.
            Err(CallError::Status {
                status: StatusCode::SERVICE_UNAVAILABLE,
                ..
            }) => tokio::time::sleep(POLL).await,
            Err(error) => return Err(error.into()),
        }
    }
}
