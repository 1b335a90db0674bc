//! Scrapes the nodes' metrics and computes counter deltas.

use crate::deployment::Deployment;
use bytes::Bytes;
use consigner_net::HttpsClient;
use consigner_net::tls::{ALPN_API, client_config};
use http::{Method, StatusCode};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for scraping a node on loopback.
const DEADLINE: Duration = Duration::from_secs(5);

const FSYNCS: &str = "consigner_log_fsyncs_total";
const ENTRIES: &str = "consigner_log_entries_total";
const APPENDS: &str = "consigner_raft_append_rpcs_total";

/// The samples of each node, by name with labels.
pub type Scraped = BTreeMap<u64, BTreeMap<String, f64>>;

/// Counter deltas between two scrapes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Counters {
    /// fsyncs of the leader's log.
    pub leader_fsyncs: f64,
    /// Entries appended to the leader's log.
    pub leader_entries: f64,
    /// Non-empty append RPCs sent by all nodes.
    pub append_rpcs: f64,
}

/// Scrapes every node, skipping those that do not respond.
pub async fn all(deployment: &Deployment) -> Scraped {
    let Ok(tls) = client_config(&deployment.signer_tls(), ALPN_API) else {
        return Scraped::new();
    };

    let client = HttpsClient::new(tls, 1);
    let mut scraped = Scraped::new();
    for node in &deployment.nodes {
        let response = client
            .request(Method::GET, &node.metrics_url, &[], Bytes::new(), DEADLINE)
            .await;
        if let Ok(response) = response
            && response.status == StatusCode::OK
        {
            scraped.insert(node.id, samples(&String::from_utf8_lossy(&response.body)));
        }
    }

    scraped
}

/// `name{labels} value` per line.
pub fn samples(text: &str) -> BTreeMap<String, f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.rsplit_once(' '))
        .filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
        .collect()
}

/// `None` if a node did not respond or lacks these counters.
#[must_use]
pub fn difference(before: &Scraped, after: &Scraped, leader: u64) -> Option<Counters> {
    let append_rpcs = after
        .keys()
        .filter_map(|node| increase(before, after, *node, is_append_with_entries))
        .sum();

    Some(Counters {
        leader_fsyncs: increase(before, after, leader, |name| name == FSYNCS)?,
        leader_entries: increase(before, after, leader, |name| name == ENTRIES)?,
        append_rpcs,
    })
}

/// The total increase of the counters of `node` whose names match, or `None` if it has none.
fn increase(
    before: &Scraped,
    after: &Scraped,
    node: u64,
    matches: fn(&str) -> bool,
) -> Option<f64> {
    let before = before.get(&node)?;
    let after = after.get(&node)?;
    let mut total = 0.0;
    let mut found = false;
    for (name, value) in after.iter().filter(|(name, _)| matches(name)) {
        found = true;
        total += value - before.get(name).copied().unwrap_or(0.0);
    }
    found.then_some(total)
}

fn is_append_with_entries(name: &str) -> bool {
    name.starts_with(APPENDS) && !name.contains("heartbeat")
}
