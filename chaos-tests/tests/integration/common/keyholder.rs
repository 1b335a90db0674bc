//! The keyholders of a fleet's nodes: children, and processes on a socket that the test starts.

use super::harness::Harness;
use consigner_chaos::fleet::{NodeConfig, process};
use consigner_testkit::process::async_command;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::process::Stdio;
use tokio::process::Child;

const SOCKET: &str = "keyholder.sock";

/// A node whose keyholder is the one of [`listen`].
pub fn on_socket(harness: &Harness, config: NodeConfig) -> NodeConfig {
    config.with("keys.keyholder.address", harness.shelf(SOCKET).display())
}

/// Starts a keyholder on a socket, with its watermarks outside any data directory. It is killed
/// on drop.
pub fn listen(harness: &Harness) -> Child {
    let mut command = async_command(harness.fleet.binary());
    command
        .args(["keyholder", "run", "--listen"])
        .arg(harness.shelf(SOCKET));
    command.arg("--watermarks").arg(harness.shelf("watermarks"));
    command.stdin(Stdio::null()).spawn().unwrap()
}

/// The children that this process of a node has connected to, in order.
pub fn children(harness: &Harness, id: u64) -> Vec<u32> {
    let pid = |line: &str| {
        line.split_whitespace()
            .find_map(|word| word.strip_prefix("pid=")?.parse().ok())
    };
    harness
        .node(id)
        .said()
        .lines()
        .filter(|line| line.contains("keyholder connected"))
        .filter_map(pid)
        .collect()
}

/// The child that a ready node has now.
pub async fn child(harness: &Harness, id: u64) -> u32 {
    let mut found = None;
    until("a child in the log", async || {
        found = children(harness, id)
            .pop()
            .filter(|pid| runs(harness, *pid));
        found.is_some()
    })
    .await;
    found.unwrap()
}

/// Whether a keyholder of this fleet has this process id.
pub fn runs(harness: &Harness, pid: u32) -> bool {
    process::is_of(pid, harness.fleet.home())
}

/// Signals a keyholder of this fleet.
pub fn signal(harness: &Harness, pid: u32, signal: Signal) {
    process::signal(pid, harness.fleet.home(), signal).unwrap();
}

/// Waits until a node has another child than `old`, and is ready.
pub async fn until_replaced(harness: &Harness, id: u64, old: u32) {
    until("the end of the child", async || !runs(harness, old)).await;
    child(harness, id).await;
    harness.until_ready(&[id]).await;
}
