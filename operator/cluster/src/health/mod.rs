//! Fetches a cluster's status, and judges whether the cluster is healthy enough for a node to restart.

mod holders;

use consigner_base::host;
use consigner_client::admin::{self, Endpoint};
use consigner_client::{CallError, CheckedClient};
use consigner_wire::{ClusterStatus, Finding, Level, Overview};
use http::StatusCode;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often to ask again while waiting, or watching.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

const CHECKED_IF_HEALTHY: &str =
    "a status counts as healthy only once the holders have confirmed it";

/// The members' reports, with the findings of checking them against the other hosts.
#[derive(serde::Serialize)]
pub struct Status {
    #[serde(flatten)]
    pub cluster: ClusterStatus,
    /// Which cluster answers at each endpoint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<Endpoint>,
    /// The overview of the status page, if it was fetched. JSON output includes it only with `--watch`.
    #[serde(flatten)]
    pub overview: Option<Overview>,
    /// The findings that come from checking the report with the holders of threshold keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holder_findings: Vec<Finding>,
}

impl Status {
    /// The name and the host of each member. Those of a silent member are known only from the overview.
    pub fn hosts(&self) -> BTreeMap<u64, [&str; 2]> {
        let rows = self.overview.iter().flat_map(|overview| &overview.members);
        let known = rows.filter_map(|row| Some((row.id, [row.name.as_str(), row.host.as_ref()?])));
        let reported = self.cluster.reports();
        let reported = reported.map(|node| {
            (
                node.id,
                [node.member.name.as_str(), host::of(&node.member.peer_addr)],
            )
        });
        known.chain(reported).collect()
    }

    pub fn add_holder_findings(&mut self, findings: Vec<Finding>) {
        if let Some(overview) = &mut self.overview {
            if let Some(worst) = findings
                .first()
                .filter(|finding| finding.level > Level::Notice)
            {
                let verdict = &mut overview.verdict;
                // Replace the nodes' summary, which would still say how many nodes may fail.
                "The holders do not confirm the nodes' report, so stop no node yet."
                    .clone_into(&mut verdict.summary);
                if worst.level >= verdict.level {
                    verdict.level = worst.level;
                    verdict.headline = format!("The nodes are ready, but {}", worst.what);
                }
            }
            overview
                .findings
                .retain(|known| findings.iter().all(|finding| finding.what != known.what));
            overview.findings.splice(0..0, findings.iter().cloned());
            overview
                .findings
                .sort_by_key(|finding| Reverse(finding.level));
        }
        self.holder_findings = findings;
    }
}

pub fn is_healthy(status: &Status) -> bool {
    holders::are_nodes_healthy(&status.cluster)
        && status
            .holder_findings
            .iter()
            .all(|finding| finding.level <= Level::Notice)
        && admin::are_one_cluster(&status.endpoints)
}

/// Polls until the status is healthy, the deadline passes, or a permanent error occurs.
pub async fn poll_until_healthy(
    client: &CheckedClient,
    needs_verdict: bool,
    wait: Duration,
) -> Result<Status, CallError> {
    let deadline = Instant::now() + wait;
    loop {
        let mut fetched = if needs_verdict {
            fetch_with_verdict(client).await
        } else {
            fetch_status(client).await
        };
        // Ask the holders only about a healthy status. They cannot improve an unhealthy one, and a silent
        // holder would delay it.
        if let Ok(status) = &mut fetched
            && is_healthy(status)
        {
            status.add_holder_findings(holders::check(client, &status.cluster).await);
        }
        let is_final = match &fetched {
            Ok(status) => is_healthy(status),
            Err(error) => !error.is_transient(),
        };
        if is_final || Instant::now() >= deadline {
            return fetched;
        }

        // Polling is needed because nodes do not announce readiness. A shorter interval would
        // exhaust the overview's rate limit.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch_status(client: &CheckedClient) -> Result<Status, CallError> {
    let client = &client.unchecked(CHECKED_IF_HEALTHY);
    Ok(Status {
        endpoints: admin::endpoints(client).await,
        cluster: admin::status(client).await?,
        overview: None,
        holder_findings: Vec::new(),
    })
}

/// Fetches the status with the overview, or without it when rate-limited. Open status pages share
/// the overview's rate limit and must not make this command fail.
pub async fn fetch_with_verdict(client: &CheckedClient) -> Result<Status, CallError> {
    match fetch_overview(client).await {
        Err(CallError::Status {
            status: StatusCode::TOO_MANY_REQUESTS,
            ..
        }) => fetch_status(client).await,
        fetched => fetched,
    }
}

pub async fn fetch_overview(client: &CheckedClient) -> Result<Status, CallError> {
    let client = &client.unchecked(CHECKED_IF_HEALTHY);
    let endpoints = admin::endpoints(client).await;
    let (cluster, overview) = admin::overview(client, &endpoints).await?;
    Ok(Status {
        cluster,
        endpoints,
        overview: Some(overview),
        holder_findings: Vec::new(),
    })
}
