//! Nodes that join and leave a running cluster, by the commands of an operator.

use super::harness::Harness;
use consigner_chaos::fleet::{DEADLINE, NodeConfig};
use consigner_testkit::wait::until;
use rustix::process::Signal;
use serde_json::Value;

/// Starts node `id` with a join token and adds it through `members`, until it is a voter.
pub async fn add(harness: &Harness, members: &[u64], id: u64) {
    let node_config = newcomer(harness, members, id, None).await;

    let (peer, url) = (node_config.peer_addr(), node_config.api_url());
    let number = id.to_string();
    let more = [
        "--id",
        &number,
        "--peer-addr",
        &peer,
        "--api-url",
        &url,
        "--json",
    ];
    harness.command(members, &["cluster", "add"], &more).await;

    let mut all = members.to_vec();
    all.push(id);
    harness.until_ready(&all).await;
    is_voter(harness, members, id).await;
    harness.fleet.check_mode(&[id]).await.unwrap();
}

/// Puts node `new` in the place of `old`, which is gone.
pub async fn replace(harness: &Harness, rest: &[u64], old: u64, new: u64) {
    let node_config = newcomer(harness, rest, new, Some(old)).await;

    let (peer, url) = (node_config.peer_addr(), node_config.api_url());
    let (old, number) = (old.to_string(), new.to_string());
    let more = [
        "--id",
        &old,
        "--with",
        &number,
        "--peer-addr",
        &peer,
        "--api-url",
        &url,
        "--json",
    ];
    harness.command(rest, &["cluster", "replace"], &more).await;

    let mut all = rest.to_vec();
    all.push(new);
    harness.until_ready(&all).await;
    is_voter(harness, rest, new).await;
    harness.fleet.check_mode(&[new]).await.unwrap();
}

/// Removes node `id` through `rest`, those that stay, and stops its process.
pub async fn remove(harness: &Harness, rest: &[u64], id: u64) {
    harness
        .command(
            rest,
            &["cluster", "remove"],
            &["--id", &id.to_string(), "--json"],
        )
        .await;

    let gone = async || {
        members(harness, rest)
            .await
            .iter()
            .all(|member| member["id"].as_u64() != Some(id))
    };
    until("the removal in the status", gone).await;

    // It may have learnt of its removal and exited.
    let node = harness.node(id);
    let _over_already = node.signal(Signal::TERM);
    node.ended(DEADLINE).await.unwrap();
}

/// A fresh node that waits to be added, with a token of its own.
async fn newcomer(
    harness: &Harness,
    members: &[u64],
    id: u64,
    replaces: Option<u64>,
) -> NodeConfig {
    let node_config = harness.fleet.init_node(id, replaces).await.unwrap();
    let token = node_config.dir.join("join-token");
    let flags = ["--id", &id.to_string(), "--to", token.to_str().unwrap()];
    harness
        .command(members, &["cluster", "join-token"], &flags)
        .await;
    harness.start_at(&node_config);

    let url = node_config.api_url();
    let recorder = harness.recorder.clone();
    until("the newcomer's listener", async || {
        recorder.look(&url, "/upcheck").await.is_ok()
    })
    .await;

    node_config
}

/// The members, as a node of the cluster reports them.
pub async fn members(harness: &Harness, through: &[u64]) -> Vec<Value> {
    let output = harness
        .fleet
        .cli(through)
        .run(&["cluster", "status"], &["--json"])
        .await
        .unwrap();
    let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    status["nodes"].as_array().cloned().unwrap_or_default()
}

async fn is_voter(harness: &Harness, through: &[u64], id: u64) {
    let is_voter = async || {
        let members = members(harness, through).await;
        let member = members
            .iter()
            .find(|member| member["id"].as_u64() == Some(id));
        member.is_some_and(|member| {
            member["status"]["role"]
                .as_str()
                .is_some_and(|role| role != "learner")
        })
    };
    until("the newcomer's vote", is_voter).await;
}
