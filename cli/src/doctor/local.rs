//! Examines the machine that a node runs on, or will run on, and the node's process.

use super::catalog;
use super::checks::{machine, process};
use super::host::Host;
use super::report::{CheckResult, Finding};
use super::setup::NodeSetup;
use consigner_node::serve::preflight::is_in_memory;

/// The scope of findings about the machine.
pub const MACHINE: &str = "machine";

/// Swap and clock: the same for all nodes of a machine.
pub async fn machine_of(host: &Host) -> Vec<Finding> {
    vec![
        machine::swap(host.swaps().as_deref(), |area| host.is_encrypted(area))
            .on(&catalog::SWAP, MACHINE),
        machine::clock(&host.clock().await).on(&catalog::CLOCK, MACHINE),
    ]
}

/// The volume of a node's data directory, and its process.
pub fn node_on(host: &Host, node: &NodeSetup, pid: Option<u32>) -> Vec<Finding> {
    let volume = match node.data_dir() {
        Some(dir) if is_in_memory(dir) => CheckResult::fail(
            format!(
                "{} lies in memory (tmpfs or ramfs): the signing history is lost on a restart",
                dir.display()
            ),
            "use a directory on a persistent disk",
        ),
        Some(dir) => machine::volume(&dir.display().to_string(), host.volume(dir).as_ref()),
        None => CheckResult::skip("node.data-dir is not set"),
    };

    let mut findings = process_of(host, &node.name, pid);
    findings.push(volume.on(&catalog::VOLUME, &node.name));
    findings
}

/// Checks the node's running process or, if there is no PID, the limits that a node started from
/// here would inherit.
fn process_of(host: &Host, node: &str, pid: Option<u32>) -> Vec<Finding> {
    let running = pid.filter(|pid| {
        host.command(*pid)
            .is_some_and(|name| name.starts_with("consigner"))
    });
    let info = running.and_then(|pid| host.process(pid));
    let pattern = host.core_pattern();

    match (info, pid) {
        (Some(info), _) => vec![
            process::core_dumps(info, pattern.as_deref()).on(&catalog::CORE_DUMPS, node),
            process::memory_lock(info, true).on(&catalog::MEMORY_LOCK, node),
        ],
        (None, Some(pid)) => {
            let reason = format!("process {pid} of {node} is not running");
            [&catalog::CORE_DUMPS, &catalog::MEMORY_LOCK]
                .map(|check| CheckResult::skip(reason.clone()).on(check, node))
                .into()
        }
        (None, None) => {
            let reason = "no process is named; a node sets its core limit to 0 and makes itself undumpable at its start";
            vec![
                CheckResult::skip(reason).on(&catalog::CORE_DUMPS, node),
                process::memory_lock(host.own_limits(), false).on(&catalog::MEMORY_LOCK, node),
            ]
        }
    }
}
