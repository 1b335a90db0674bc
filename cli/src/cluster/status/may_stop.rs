//! `consigner cluster status --may-stop`: whether the others sign every key without some hosts.

use super::StatusArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::overview::join_escaped;
use consigner_base::host;
use consigner_client::cross_check::wait_before_stop;
use consigner_client::job::usage;
use consigner_client::{CallError, CheckedClient, retry};
use consigner_hosts::cluster::Cluster;
use consigner_operator_cluster::health::{POLL_INTERVAL, Status, fetch_with_verdict};
use serde_json::json;
use std::time::Instant;

pub(super) async fn main(args: &StatusArgs, client: &CheckedClient) -> CommandResult {
    let wait = args.wait.unwrap_or_default();
    let deadline = Instant::now() + wait;
    let status = retry(wait, CallError::is_transient, || fetch_with_verdict(client)).await?;
    let mut nodes = Vec::new();
    for name in &args.may_stop {
        nodes.extend(find_nodes(&status, name)?);
    }

    let obstacle = loop {
        let obstacle = match Cluster::ask(client).await.may_stop(&nodes) {
            Ok(()) => wait_before_stop(client, &nodes)
                .await
                .map(|wait| wait.to_string()),
            Err(error) => Some(error.to_string()),
        };
        if obstacle.is_none() || Instant::now() >= deadline {
            break obstacle;
        }
        // Nodes do not announce that they are ready.
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    let names = args.may_stop.join(" and ");
    let answer = json!({"may_stop": obstacle.is_none(), "nodes": nodes, "reason": obstacle});
    if !args.access.print_if_json(&answer) {
        output::line(&match &obstacle {
            None => format!("{names} may stop now: the other nodes sign with every key"),
            Some(reason) => join_escaped(&[format!("{names} must not stop now: {reason}")]),
        });
    }
    Ok(obstacle.map_or(Exit::Done, |_| Exit::Partly))
}

/// An unknown name may be another one for a member's host, so it never gets a yes.
fn find_nodes(status: &Status, wanted: &str) -> CommandResult<Vec<u64>> {
    let wanted = host::unbracketed(wanted.trim()).trim_end_matches('.');
    let hosts = status.hosts();
    let mut ids: Vec<_> = status.cluster.nodes.iter().map(|node| node.id).collect();
    ids.retain(|id| {
        let mut names = hosts.get(id).into_iter().flatten();
        id.to_string() == wanted || names.any(|name| name.eq_ignore_ascii_case(wanted))
    });

    if ids.is_empty() {
        return Err(usage(format!(
            "--may-stop {wanted}: give the host, name or id of a member; {}",
            super::describe_hosts(status)
        )));
    }
    Ok(ids)
}
