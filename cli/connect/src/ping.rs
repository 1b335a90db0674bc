//! Keeps a warm connection to every node, and learns which ones answer, for which cluster, and
//! which one leads.
//!
//! Without it, a duty would be the first to notice a frozen node.

use super::dispatch::Dispatcher;
use super::pin::InstancePin;
use consigner_base::error::one_line;
use futures::future::join_all;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The time between two probes of one node; a change of leader goes unnoticed for at most this
/// long.
const INTERVAL: Duration = Duration::from_secs(2);

/// A node that takes longer to answer a probe is asked last.
const DEADLINE: Duration = Duration::from_secs(1);

/// Probes every node until the returned tasks are dropped.
pub(super) fn keep_warm(dispatcher: &Arc<Dispatcher>) -> JoinSet<()> {
    let mut loops = JoinSet::new();
    for node in 0..dispatcher.nodes.len() {
        let dispatcher = dispatcher.clone();
        loops.spawn(async move {
            probe_loop(dispatcher.nodes.pin(), || probe(&dispatcher, node)).await;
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
/// likely learned the id by now. If that node is the leader, requests would have to wait for the
/// next regular probe.
async fn probe_loop<F: Future>(pin: &InstancePin, mut probe: impl FnMut() -> F) {
    loop {
        let newly_pinned = pin.newly_pinned();
        probe().await;

        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = newly_pinned => {}
        }
    }
}

async fn probe(dispatcher: &Dispatcher, node: usize) {
    let nodes = &dispatcher.nodes;
    let failure = match dispatcher.probe(node, "/upcheck", DEADLINE).await {
        Ok(StatusCode::OK) => None,
        Ok(status) => Some(format!("/upcheck answered {status}")),
        Err(error) => Some(one_line(&error)),
    };

    let status_changed = nodes.set_down(node, failure.is_some());
    match failure {
        Some(reason) if status_changed => {
            tracing::warn!(node = nodes.url(node), reason, "a node does not answer")
        }
        Some(_) => {}
        None => {
            if status_changed {
                tracing::info!(node = nodes.url(node), "a node answers again");
            }
            learn_leader(dispatcher, node).await;
        }
    }
}

/// `/leader` returns 200 only on the serving leader.
async fn learn_leader(dispatcher: &Dispatcher, node: usize) {
    let nodes = &dispatcher.nodes;
    let is_leader = matches!(
        dispatcher.probe(node, "/leader", DEADLINE).await,
        Ok(StatusCode::OK)
    );

    if is_leader && !nodes.pin().is_foreign(node) && nodes.prefer(node) {
        tracing::info!(
            node = nodes.url(node),
            "preferring this node: it is the leader"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pin::SeenInstance;
    use consigner_rules::primitives::InstanceId;
    use std::cell::Cell;
    use tokio::time::{sleep, timeout};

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
