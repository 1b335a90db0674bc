//! Nodes that join and leave a running cluster, by the commands of an operator.

use super::harness::Harness;
use consigner_chaos::fleet::NodeConfig;
use consigner_testkit::wait::until;
use serde_json::Value;

/// Starts node `id` with a join token and adds it through `members`, until it is a voter.
pub async fn add(harness: &mut Harness, members: &[u64], id: u64) {
    let node_config = newcomer(harness, members, id).await;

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
}

/// Puts node `new` in the place of `old`, which is gone.
pub async fn replace(harness: &mut Harness, rest: &[u64], old: u64, new: u64) {
    let node_config = newcomer(harness, rest, new).await;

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
}

/// Removes node `id` through `rest`, those that stay, and stops its process.
pub async fn remove(harness: &mut Harness, rest: &[u64], id: u64) {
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

    harness.dismiss(id).await;
}

/// A fresh node that waits to be added, with a token of its own.
async fn newcomer(harness: &mut Harness, members: &[u64], id: u64) -> NodeConfig {
    let issued = harness
        .command(
            members,
            &["cluster", "join-token"],
            &["--id", &id.to_string(), "--json"],
        )
        .await;
    let issued: Value = serde_json::from_str(&issued.stdout).unwrap();

    let file = harness.shelf(&format!("join-{id}.token"));
    let token = issued["token"]
        .as_str()
        .unwrap_or_else(|| panic!("no token in {issued}"));
    private(&file, token);

    let node_config = harness.node_config(id).joining_by(&file);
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

fn private(file: &std::path::Path, content: &str) {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = std::fs::File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(file);
    std::io::Write::write_all(&mut opened.unwrap(), content.as_bytes()).unwrap();
}
