//! Initialises the started nodes as a cluster, once, and waits until all are ready.

use super::layout::{Layout, Plan, node_name};
use super::supervisor::Supervisor;
use super::{DevError, say};
use crate::output;
use bytes::Bytes;
use consigner_api::client::{CallError, ClusterClient, admin};
use consigner_api::wire::InitMember;
use http::{Method, StatusCode};
use std::time::{Duration, Instant};

/// Polling interval for nodes that are not ready.
const POLL: Duration = Duration::from_millis(50);

/// Probe timeout. A slower node on loopback is still starting.
const PROBE: Duration = Duration::from_secs(2);

/// Interval between progress messages while waiting.
const EXPLAIN: Duration = Duration::from_secs(10);

/// Waits until `/ready` is 200 on every node, then prints a line that starts with `ready`.
///
/// Fails if initialisation is refused or a file cannot be written. Keeps waiting for unresponsive nodes.
pub async fn until_ready(layout: &Layout, plan: &mut Plan, supervisor: &Supervisor) -> Result<(), DevError> {
    let begun = Instant::now();
    let admin = supervisor.deployment().admin()?;
    if !plan.initialised {
        initialise(plan, &admin).await?;
        plan.initialised = true;
        layout.write_plan(plan).map_err(super::io("dev.json"))?;
    }
    super::growth::join_missing(layout, plan, &admin).await?;
    let mut explained = Instant::now();
    loop {
        let missing = not_ready(&admin).await;
        if missing.is_empty() {
            break;
        }
        if explained.elapsed() > EXPLAIN {
            explained = Instant::now();
            say(&format!("waiting for {}", missing.join("; ")));
        }
        tokio::time::sleep(POLL).await;
    }
    let deployment = supervisor.deployment();
    output::line(&format!(
        "ready: {} nodes after {:.1} s: {}",
        deployment.nodes.len(),
        begun.elapsed().as_secs_f64(),
        deployment.endpoints().join(" ")
    ));
    Ok(())
}

/// The nodes that are not ready, each with its reason.
async fn not_ready(admin: &ClusterClient) -> Vec<String> {
    let mut missing = Vec::new();
    for endpoint in admin.endpoints() {
        let answer = admin.only(endpoint).call(Method::GET, "/ready", &[], Bytes::new(), PROBE).await;
        match answer {
            Ok(answer) if answer.response.status == StatusCode::OK => {}
            Ok(answer) => missing.push(format!("{endpoint}: {}", answer.message())),
            Err(error) => missing.push(consigner_base::error::one_line(&error)),
        }
    }
    missing
}

/// Initialises the cluster through node 1, once all nodes respond.
async fn initialise(plan: &Plan, admin: &ClusterClient) -> Result<(), DevError> {
    for endpoint in admin.endpoints() {
        let node = admin.only(endpoint);
        while node.probe("/upcheck", PROBE).await != Some(StatusCode::OK) {
            tokio::time::sleep(POLL).await;
        }
    }
    let members: Vec<InitMember> = (1..=plan.nodes)
        .map(|id| InitMember {
            id,
            name: node_name(id),
            peer_addr: plan.peer_addr(id),
            api_url: format!("https://{}", plan.api_addr(id)),
        })
        .collect();
    let Some(first) = admin.endpoints().first() else { return Err(CallError::NoEndpoint.into()) };
    let first = admin.only(first);
    loop {
        match admin::initialise(&first, &members).await {
            Ok(_) => return Ok(()),
            // The node may have died since /upcheck; the supervisor restarts it.
            Err(CallError::Unreachable(_)) => tokio::time::sleep(POLL).await,
            // An earlier call committed, but its response or our record of it was lost.
            Err(CallError::Status { status: StatusCode::CONFLICT, .. }) => return Ok(()),
            // No quorum yet; the call is safe to retry.
            Err(CallError::Status { status: StatusCode::SERVICE_UNAVAILABLE, .. }) => tokio::time::sleep(POLL).await,
            Err(error) => return Err(error.into()),
        }
    }
}
