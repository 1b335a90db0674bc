//! `consigner doctor`: compares a configuration or a running cluster with the security guidelines,
//! check by check.
//!
//! `offline` examines a configuration, `local` the machine, `live` a cluster. A check that
//! cannot be made is reported as SKIP with the reason, never as a pass. Nothing is changed.

pub(crate) mod catalog;
mod checks;
pub mod command;
mod host;
mod live;
mod local;
mod offline;
mod probe;
mod render;
mod report;
mod setup;

use crate::exit::CommandResult;
use catalog::{CHECKS, Group};
use checks::{access, cluster, keyholder};
use consigner_client::ClusterClient;
use consigner_client::job::usage;
use consigner_dev::deployment::Deployment;
use consigner_node::config::ConfigError;
use consigner_node::config::keyholder::Measurements;
use consigner_node::user::User;
use consigner_operator_keys::trust::Trust;
use host::Host;
use report::{CheckResult, DoctorReport, Finding, Status};
use setup::NodeSetup;
use std::path::Path;

/// Name of a node's configuration beside its data, as `consigner dev` lays it out.
const DEV_CONFIG: &str = "config.yaml";

/// Examines one configuration as the node's user (detected if none is given), and this machine.
async fn examine_configuration(
    file: &Path,
    variables: &[(String, String)],
    user: Option<User>,
    expected: &Measurements,
    host: &Host,
) -> Result<DoctorReport, ConfigError> {
    let node = NodeSetup::read(file, variables, user)?;
    let pid = node
        .config
        .node
        .pid_file
        .as_ref()
        .and_then(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok());

    let mut findings = offline::examine(&node, None);
    findings.push(
        keyholder::check_configured(&node.config, expected)
            .into_finding(&catalog::KEYHOLDER, &node.name),
    );
    findings.extend(local::examine_node(host, &node, pid));
    findings.extend(local::examine_machine(host).await);
    findings.push(check_lease(std::slice::from_ref(&node)));
    findings.push(
        checks::cluster::check_configured_clock_protection(&node.config)
            .into_finding(&catalog::CLOCK_PROTECTION, &node.name),
    );
    findings.push(
        access::check_audit_log(&node.config, None)
            .await
            .into_finding(&catalog::AUDIT_VERIFIED, &node.name),
    );

    let reason = "the policy is stored in the cluster: query the cluster with --dir or --endpoint";
    findings.extend(
        [
            catalog::POLICY,
            catalog::FEE_RECIPIENTS,
            catalog::TOOLS,
            catalog::TOKENS,
        ]
        .map(|check| CheckResult::skip(reason).into_finding(&check, &node.name)),
    );

    let reason =
        "cannot be checked from a configuration: query the cluster with --endpoint or --dir";
    add_skips_for_unchecked(&mut findings, |group| group == Group::Cluster, reason);

    Ok(DoctorReport::new(file.display().to_string(), findings))
}

/// Examines a running cluster through its endpoints alone.
async fn examine_endpoints(client: &ClusterClient, trust: &Trust) -> DoctorReport {
    let mut findings = live::examine(client).await.findings;
    findings.extend(live::check_keyholders(client, trust).await);

    let reason = "the machine and its configuration cannot be checked remotely: run doctor on each node \
         with --config";
    add_skips_for_unchecked(&mut findings, |_| true, reason);
    DoctorReport::new(client.endpoints().join(","), findings)
}

/// Examines a cluster of `consigner dev`: configurations, machine, processes, and the running
/// nodes.
async fn examine_dev_cluster(
    dir: &Path,
    deployment: &Deployment,
    client: &ClusterClient,
    expected: &Measurements,
    host: &Host,
) -> CommandResult<DoctorReport> {
    let live::ClusterFindings {
        policy,
        mut findings,
    } = live::examine(client).await;
    // The certificate files show more than the probes of the listeners.
    findings.retain(|finding| finding.id != catalog::LIFETIMES.id);

    let anchors = crate::audit::anchors::fetch_anchors(client)
        .await
        .ok()
        .map(|found| found.anchors);

    let mut nodes = Vec::new();
    for entry in &deployment.nodes {
        let node = NodeSetup::read(&entry.data_dir.with_file_name(DEV_CONFIG), &[], None)
            .map_err(usage)?;
        findings.push(
            keyholder::check_configured(&node.config, expected)
                .into_finding(&catalog::KEYHOLDER, &node.name),
        );
        if let Some(configured) = &node.config.keys.keyholder {
            let configured_measurements = configured.enclave.clone().unwrap_or_default();
            let trust = Trust::new(&expected.clone().or(configured_measurements))?;
            findings.push(
                live::check_keyholder(&client.for_member(&entry.api_url), &trust)
                    .await
                    .into_finding(&catalog::KEYHOLDER, &node.name),
            );
        }

        findings.extend(offline::examine(&node, policy));
        findings.extend(local::examine_node(host, &node, Some(entry.pid)));
        findings.push(
            access::check_audit_log(&node.config, anchors.clone())
                .await
                .into_finding(&catalog::AUDIT_VERIFIED, &node.name),
        );
        nodes.push(node);
    }

    findings.extend(local::examine_machine(host).await);
    findings.push(check_lease(&nodes));
    Ok(DoctorReport::new(dir.display().to_string(), findings))
}

/// Adds a SKIP for each check of these groups that has no finding.
fn add_skips_for_unchecked(
    findings: &mut Vec<Finding>,
    is_wanted: fn(Group) -> bool,
    reason: &str,
) {
    for check in CHECKS.iter().filter(|check| is_wanted(check.group)) {
        if findings.iter().all(|finding| finding.id != check.id) {
            findings.push(CheckResult::skip(reason).into_finding(check, live::CLUSTER));
        }
    }
}

/// Checks that `raft.lease` is the same on all nodes, because a key deletion or policy change has
/// to wait for the longest lease.
fn check_lease(nodes: &[NodeSetup]) -> Finding {
    let leases = nodes
        .iter()
        .map(|node| (node.name.clone(), format!("{:?}", node.config.raft.lease)))
        .collect();

    let mut result = cluster::check_equal(
        "raft.lease",
        &leases,
        "set the same raft.lease on all nodes",
    );
    if result.status == Status::Pass && nodes.len() < 2 {
        result = CheckResult::skip(format!(
            "{} here; it must be the same on all nodes",
            result.reason
        ));
    }
    result.into_finding(&catalog::LEASE, live::CLUSTER)
}
