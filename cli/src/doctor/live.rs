//! Examines a running cluster: queries it as an operator, and probes its listeners without
//! credentials.

use super::catalog;
use super::checks::cluster::{self, ClockOffset};
use super::checks::{access, archive, beacon, certificates, keyholder, keys, tools};
use super::probe::{self, judge};
use super::report::{CheckResult, Finding};
use consigner_base::error::one_line;
use consigner_client::keyholder::{Visit, show, visit_all};
use consigner_client::{CallError, ClusterClient, QUICK_TIMEOUT, admin};
use consigner_operator_cluster::beacons::answered_at;
use consigner_operator_keys::trust::Trust;
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::{ClusterStatus, CurrentPolicy, Data, DataKeys, SealerEntry, TokenEntry, path};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const UPCHECK: &str = "/upcheck";

/// The scope of findings about the whole cluster.
pub const CLUSTER: &str = "cluster";

/// The findings about a cluster, and its policy version, which other checks need.
#[derive(Debug, Default)]
pub struct ClusterFindings {
    /// The version of the applied policy: 0 if there is none, `None` if it could not be read.
    pub policy: Option<u64>,
    pub findings: Vec<Finding>,
}

/// A listener to probe.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    node: String,
    listener: &'static str,
    /// `host:port`.
    address: String,
}

/// Queries the cluster and probes its listeners.
pub async fn examine(client: &ClusterClient) -> ClusterFindings {
    let mut findings = Vec::new();
    let status = match admin::status(client).await {
        Ok(status) => status,
        Err(error) => {
            let result = CheckResult::fail(
                one_line(&error),
                "specify endpoints of running nodes, and a certificate with admin rights",
            );
            return ClusterFindings {
                policy: None,
                findings: vec![result.into_finding(&catalog::REACHED, CLUSTER)],
            };
        }
    };

    findings.extend(check_members(&ClusterHealth::of(&status)));
    findings.push(
        cluster::check_single_cluster(&admin::endpoints(client).await)
            .into_finding(&catalog::ONE_CLUSTER, CLUSTER),
    );

    let policy = fetch::<CurrentPolicy>(client, path::POLICY, "policy").await;
    let (applied, fees) = match &policy {
        Ok(current) => (
            access::check_policy(applied_version(current)),
            access::check_fee_recipients(current.policy.as_deref()),
        ),
        Err(reason) => (
            CheckResult::skip(reason.clone()),
            CheckResult::skip(reason.clone()),
        ),
    };
    findings.push(applied.into_finding(&catalog::POLICY, CLUSTER));
    findings.push(fees.into_finding(&catalog::FEE_RECIPIENTS, CLUSTER));
    findings.extend(check_tools_and_tokens(client, policy.as_ref()).await);
    findings.push(
        check_data_keys(client)
            .await
            .into_finding(&catalog::ROTATION, CLUSTER),
    );
    findings.push(
        check_key_sources(client)
            .await
            .into_finding(&catalog::IN_SOURCES, CLUSTER),
    );
    findings.push(
        check_clocks(client, &status)
            .await
            .into_finding(&catalog::CLOCKS, CLUSTER),
    );
    findings.extend(check_archives(client, &status).await);

    for listener in probe_targets(client, &status) {
        findings.extend(probe_listener(&listener).await);
    }

    ClusterFindings {
        policy: policy.as_ref().ok().map(applied_version),
        findings,
    }
}

/// Has each node's keyholder attest itself.
pub async fn check_keyholders(client: &ClusterClient, trust: &Trust) -> Vec<Finding> {
    let to_finding = |Visit { node, url, outcome }| {
        let result =
            Result::unwrap_or_else(outcome, |error: String| unreachable_result(&error, trust));
        let scope = node
            .map(|id| format!("node {id}"))
            .or(url)
            .unwrap_or_default();
        result.into_finding(&catalog::KEYHOLDER, scope)
    };

    visit_all(client, async |_, evidence| {
        keyholder::check_running(trust, &evidence)
    })
    .await
    .into_iter()
    .map(to_finding)
    .collect()
}

/// Has one node's keyholder attest itself.
pub async fn check_keyholder(node: &ClusterClient, trust: &Trust) -> CheckResult {
    match show(node).await {
        Ok(evidence) => keyholder::check_running(trust, &evidence),
        Err(error) => unreachable_result(&one_line(&error), trust),
    }
}

/// The result for an unreachable node. It is a failure if an enclave is expected, so that an
/// unverified node is never taken for one.
fn unreachable_result(error: &str, trust: &Trust) -> CheckResult {
    let reason = format!("could not query the node's keyholder status: {error}");
    if trust.wants_enclave {
        CheckResult::fail(reason, "specify the node's admin port with --endpoint")
    } else {
        CheckResult::skip(reason)
    }
}

fn check_members(health: &ClusterHealth<'_>) -> Vec<Finding> {
    let reached = format!(
        "{} of {} nodes report their status",
        health.reports().count(),
        health.members.len()
    );
    let time_statuses = health
        .reports()
        .filter_map(|node| node.description.time.clone());

    vec![
        CheckResult::pass(reached).into_finding(&catalog::REACHED, CLUSTER),
        cluster::check_other_signers(health).into_finding(&catalog::OTHER_SIGNERS, CLUSTER),
        cluster::check_size(health).into_finding(&catalog::SIZE, CLUSTER),
        cluster::check_ready(health).into_finding(&catalog::READY, CLUSTER),
        keys::check_unsealing(health).into_finding(&catalog::OPENING, CLUSTER),
        keys::check_same_master_key(health).into_finding(&catalog::MASTER_KEY, CLUSTER),
        cluster::check_versions(health).into_finding(&catalog::VERSIONS, CLUSTER),
        cluster::check_clock_protection(time_statuses)
            .into_finding(&catalog::CLOCK_PROTECTION, CLUSTER),
        beacon::check(health).into_finding(&catalog::BEACON_NODES, CLUSTER),
        cluster::check_state(health).into_finding(&catalog::STATE, CLUSTER),
    ]
}

/// Fetches `path` from the cluster. The error is a message that says why `what` cannot be examined.
async fn fetch<T: DeserializeOwned>(
    client: &ClusterClient,
    path: &str,
    what: &str,
) -> Result<T, String> {
    match client
        .get_json(path, QUICK_TIMEOUT)
        .await
        .and_then(|response| response.json())
    {
        Ok(response) => Ok(response),
        Err(CallError::Status {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Err(format!("this cluster has no {what}")),
        Err(error) => Err(format!("{what}: {}", one_line(&error))),
    }
}

/// A cluster without a policy can still report a version, so this is 0 for it.
fn applied_version(current: &CurrentPolicy) -> u64 {
    current.policy.as_ref().map_or(0, |_| current.version)
}

async fn check_tools_and_tokens(
    client: &ClusterClient,
    policy: Result<&CurrentPolicy, &String>,
) -> [Finding; 2] {
    let (tokens, expiry) = match fetch::<Data<TokenEntry>>(client, path::TOKENS, "tokens").await {
        Ok(Data { data }) => {
            let expiry = access::check_tokens(&data, SystemTime::now());
            (data, expiry)
        }
        Err(reason) => (Vec::new(), CheckResult::skip(reason)),
    };
    let reach = match policy {
        Ok(current) => tools::check_tools(current.policy.as_deref(), &tokens),
        Err(reason) => CheckResult::skip(reason.clone()),
    };
    [
        reach.into_finding(&catalog::TOOLS, CLUSTER),
        expiry.into_finding(&catalog::TOKENS, CLUSTER),
    ]
}

async fn check_key_sources(client: &ClusterClient) -> CheckResult {
    match consigner_client::keys::list(client).await {
        Ok(list) => keys::check_key_sources(&list),
        Err(error) => CheckResult::skip(format!("keys: {}", one_line(&error))),
    }
}

async fn check_data_keys(client: &ClusterClient) -> CheckResult {
    match fetch(client, path::DATA_KEYS, "data keys").await {
        Ok(DataKeys {
            in_use,
            sealers,
            data,
        }) => match sealers.iter().find(|sealer| sealer.kind == in_use) {
            Some(SealerEntry {
                error: Some(reason),
                ..
            }) => CheckResult::fail(
                format!("sealer {in_use} fails: {reason}"),
                "fix it before a node restarts",
            ),
            Some(_) | None => keys::check_data_keys(&in_use, &data),
        },
        Err(reason) => CheckResult::skip(reason),
    }
}

/// Checks that all nodes have the same archive, and that it keeps up.
async fn check_archives(client: &ClusterClient, status: &ClusterStatus) -> [Finding; 2] {
    let mut views = Vec::new();
    let mut locations = BTreeMap::new();

    for (node, url) in api_urls(client, status) {
        let view = consigner_client::archive::view_of_node(&client.only(&url))
            .await
            .ok();
        if let Some(view) = &view {
            let database = view
                .exporter
                .as_ref()
                .map(|exporter| exporter.database.clone());
            locations.insert(node.clone(), database.unwrap_or_else(|| view.mode.clone()));
        }
        views.push((node, view));
    }

    let fix = "set the same archive.postgres.url on all nodes, because whichever node is the leader \
         writes to it";
    [
        cluster::check_equal("archive", &locations, fix)
            .into_finding(&catalog::ARCHIVE_EQUAL, CLUSTER),
        archive::check_export_keeps_up(&views).into_finding(&catalog::ARCHIVE_LAG, CLUSTER),
    ]
}

/// Compares each node's clock with this machine's. Uses the advertised URLs, so that a load
/// balancer's clock is not mistaken for a node's.
async fn check_clocks(client: &ClusterClient, status: &ClusterStatus) -> CheckResult {
    let mut offsets = BTreeMap::new();
    for (node, url) in api_urls(client, status) {
        let unix_seconds = |time: SystemTime| {
            time.duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs_f64()
        };
        let node_client = client.only(&url);
        // The second request reuses the connection, so that no handshake is timed.
        for _ in 0..2 {
            let sent_at = unix_seconds(SystemTime::now());
            let Ok(response) = node_client
                .call(
                    Method::GET,
                    UPCHECK,
                    &[],
                    bytes::Bytes::new(),
                    QUICK_TIMEOUT,
                )
                .await
            else {
                continue;
            };

            if let Some(date) = answered_at(&response) {
                offsets.insert(
                    node.clone(),
                    ClockOffset::from_date_header(
                        unix_seconds(date),
                        sent_at,
                        unix_seconds(SystemTime::now()),
                    ),
                );
            }
        }
    }

    cluster::check_clock_skew(&offsets)
}

/// The name and advertised API URL of each member. If no member advertises a URL, returns the given
/// endpoints instead.
fn api_urls(client: &ClusterClient, status: &ClusterStatus) -> Vec<(String, String)> {
    let urls: Vec<_> = status
        .reports()
        .filter(|node| !node.member.api_url.is_empty())
        .map(|node| (node.member.name.clone(), node.member.api_url.clone()))
        .collect();
    if urls.is_empty() {
        client
            .endpoints()
            .iter()
            .map(|url| (url.clone(), url.clone()))
            .collect()
    } else {
        urls
    }
}

fn probe_targets(client: &ClusterClient, status: &ClusterStatus) -> Vec<Target> {
    let api = api_urls(client, status)
        .into_iter()
        .filter_map(|(node, url)| {
            let authority = url.strip_prefix("https://")?.trim_end_matches('/');
            let address = consigner_base::host::with_default_port(authority, 443);
            Some(Target {
                node,
                listener: "api",
                address,
            })
        });

    let peers = status.reports().map(|node| Target {
        node: node.member.name.clone(),
        listener: "peer",
        address: node.member.peer_addr.clone(),
    });
    api.chain(peers).collect()
}

/// Probes one listener without credentials.
async fn probe_listener(target: &Target) -> Vec<Finding> {
    let Target {
        node,
        listener,
        address,
    } = target;
    let name = format!("{listener} listener (from outside)");

    let result = match probe::probe_address(address, consigner_base::host::of(address)).await {
        Ok(result) => result,
        Err(error) => {
            let skipped = CheckResult::skip(format!(
                "{name}: {address} cannot be reached from here: {error}"
            ));
            return vec![skipped.into_finding(&catalog::MUTUAL_TLS, node)];
        }
    };

    let mut findings = vec![
        judge::check_mutual_tls(&name, &result).into_finding(&catalog::MUTUAL_TLS, node),
        judge::check_tls_versions(&name, &result).into_finding(&catalog::TLS_VERSIONS, node),
        judge::check_plain_http(&name, &result).into_finding(&catalog::PLAIN_HTTP, node),
    ];
    if let Some(certificate) = &result.certificate {
        findings.push(
            certificates::check_presented(&name, certificate)
                .into_finding(&catalog::LIFETIMES, node),
        );
    }
    findings
}
