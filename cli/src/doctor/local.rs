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
pub async fn examine_machine(host: &Host) -> Vec<Finding> {
    vec![
        machine::check_swap(host.swaps().as_deref(), |area| host.is_encrypted(area))
            .into_finding(&catalog::SWAP, MACHINE),
        machine::check_clock(&host.clock_sync().await).into_finding(&catalog::CLOCK, MACHINE),
    ]
}

/// The volume of a node's data directory, and its process.
pub fn examine_node(host: &Host, node: &NodeSetup, pid: Option<u32>) -> Vec<Finding> {
    let volume = match node.data_dir() {
        Some(dir) if is_in_memory(dir) => CheckResult::fail(
            format!(
                "{} is on an in-memory file system (tmpfs or ramfs): the signing history is lost \
                 on a restart",
                dir.display()
            ),
            "use a directory on a persistent disk",
        ),
        Some(dir) => machine::check_volume(&dir.display().to_string(), host.volume(dir).as_ref()),
        None => CheckResult::skip("node.data-dir is not set"),
    };

    let mut findings = examine_process(host, &node.name, pid);
    findings.push(volume.into_finding(&catalog::VOLUME, &node.name));
    findings
}

/// Checks the node's running process or, if there is no PID, the limits that a node started from
/// here would inherit.
fn examine_process(host: &Host, node: &str, pid: Option<u32>) -> Vec<Finding> {
    let running_pid = pid.filter(|pid| {
        host.process_name(*pid)
            .is_some_and(|name| name.starts_with("consigner"))
    });
    let info = running_pid.and_then(|pid| host.process(pid));
    let pattern = host.core_pattern();

    match (info, pid) {
        (Some(info), _) => vec![
            process::check_core_dumps(info, pattern.as_deref())
                .into_finding(&catalog::CORE_DUMPS, node),
            process::check_memory_lock(info, true).into_finding(&catalog::MEMORY_LOCK, node),
        ],
        (None, Some(pid)) => {
            let reason = format!("process {pid} of {node} is not running");
            [&catalog::CORE_DUMPS, &catalog::MEMORY_LOCK]
                .map(|check| CheckResult::skip(reason.clone()).into_finding(check, node))
                .into()
        }
        (None, None) => {
            let reason = "the node's process id is not known; at startup, a node sets its core limit to 0 \
                 and makes itself undumpable";
            vec![
                CheckResult::skip(reason).into_finding(&catalog::CORE_DUMPS, node),
                process::check_memory_lock(host.own_limits(), false)
                    .into_finding(&catalog::MEMORY_LOCK, node),
            ]
        }
    }
}
