//! Keeps the connections to every node warm, and learns how far each node is, whether it is ready, and
//! for which cluster.
//!
//! Without these probes, a duty would be the first to notice a frozen node.

use super::connections::Lane;
use super::dispatch::Dispatcher;
use super::pin::InstancePin;
use futures::future::join_all;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The time between two probes of one node.
const INTERVAL: Duration = Duration::from_secs(2);

/// A node that takes longer to answer a probe is asked last.
const DEADLINE: Duration = Duration::from_secs(1);

/// How often a request is sent to keep a connection open. A node closes one that has carried no
/// request for 100 s.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_secs(30);

/// Probes every node until the returned tasks are dropped.
pub(super) fn keep_warm(dispatcher: &Arc<Dispatcher>) -> JoinSet<()> {
    let mut loops = JoinSet::new();
    for node in 0..dispatcher.nodes.len() {
        let dispatcher = dispatcher.clone();
        loops.spawn(async move {
            tokio::join!(
                probe_loop(dispatcher.nodes.pin(), || probe(&dispatcher, node)),
                keep_open(&dispatcher, node, Lane::Votes),
                keep_open(&dispatcher, node, Lane::Bulk),
            );
        });
    }
    loops
}

pub(super) async fn probe_all(dispatcher: &Dispatcher) {
    join_all((0..dispatcher.nodes.len()).map(|node| probe(dispatcher, node))).await;
}

/// Probes at every interval, and also as soon as the sidecar pins the cluster's instance id.
///
/// Pinning the id excludes every node whose last response had none, although such a node has most
/// likely learned the id by now. If that node is the best, requests would have to do without it
/// until the next regular probe.
async fn probe_loop<F: Future>(pin: &InstancePin, mut probe: impl FnMut() -> F) {
    loop {
        let newly_pinned = pin.newly_pinned();
        probe().await;

        tokio::select! {
            () = sleep(INTERVAL) => {}
            () = newly_pinned => {}
        }
    }
}

/// Keeps a lane's connection to a node open. The result of its requests is ignored: the connection
/// may be full of other requests, so its silence says nothing about the node.
async fn keep_open(dispatcher: &Dispatcher, node: usize, lane: Lane) {
    let mut used_at = Instant::now();
    loop {
        if !dispatcher.is_connected(node, lane) || used_at.elapsed() >= KEEP_OPEN_INTERVAL {
            let _judged_by_probes = dispatcher
                .get(node, lane, "/upcheck", KEEP_OPEN_INTERVAL)
                .await;
            used_at = Instant::now();
        }
        sleep(INTERVAL).await;
    }
}

async fn probe(dispatcher: &Dispatcher, node: usize) {
    let nodes = &dispatcher.nodes;
    let readiness = match dispatcher.probe(node, "/ready", DEADLINE).await {
        Ok(StatusCode::OK) => Ok(true),
        Ok(StatusCode::SERVICE_UNAVAILABLE) => Ok(false),
        Ok(status) => Err(format!("/ready answered {status}")),
        Err(error) => Err(error.to_string()),
    };

    if nodes.set_down(node, readiness.is_err()) {
        match &readiness {
            Ok(_) => tracing::info!(node = nodes.url(node), "a node answers again"),
            Err(reason) => tracing::warn!(node = nodes.url(node), reason, "a node does not answer"),
        }
    }

    // `/leader` returns 200 only on the serving leader.
    let is_ready = readiness == Ok(true);
    let is_leader = is_ready
        && matches!(
            dispatcher.probe(node, "/leader", DEADLINE).await,
            Ok(StatusCode::OK)
        );
    dispatcher.record_role(node, is_ready, is_leader);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pin::SeenInstance;
    use consigner_rules::primitives::InstanceId;
    use std::cell::Cell;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn pinning_an_instance_does_not_exclude_the_other_nodes_for_an_interval() {
        // Node 1 names the instance while an older answer of node 0 is under way, or just after it
        // has arrived.
        for upgraded_after in [5, 15].map(Duration::from_millis) {
            let pin = InstancePin::new(2);
            let cluster = Cell::new(SeenInstance::Unnamed);
            pin.record_instance(0, cluster.get());
            pin.record_instance(1, cluster.get());

            let probes = probe_loop(&pin, || async {
                let answer = cluster.get();
                sleep(Duration::from_millis(10)).await;
                pin.record_instance(0, answer);
            });
            let upgrade = async {
                sleep(upgraded_after).await;
                cluster.set(SeenInstance::Instance(InstanceId([1; 16])));
                pin.record_instance(1, cluster.get());
                assert!(pin.is_foreign(0));
            };
            let _never_ends = tokio::join!(timeout(INTERVAL / 10, probes), upgrade);

            assert!(!pin.is_foreign(0), "upgraded after {upgraded_after:?}");
        }
    }
}
