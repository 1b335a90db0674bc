//! Keeps a warm connection to every node, and learns which ones answer, for which cluster, and which one leads.
//!
//! Without it, a duty would be the first to notice a frozen node.

use super::dispatch::Dispatcher;
use consigner_base::error::one_line;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;

/// Between two probes of one node; a change of leader goes unnoticed for at most this long.
const INTERVAL: Duration = Duration::from_secs(2);

/// A node that takes longer to answer a probe is asked last.
const DEADLINE: Duration = Duration::from_secs(1);

/// Probes one node for ever.
pub(super) async fn keep_warm(dispatcher: Arc<Dispatcher>, node: usize) {
    loop {
        probe(&dispatcher, node).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn probe(dispatcher: &Dispatcher, node: usize) {
    let nodes = &dispatcher.nodes;
    let failure = match dispatcher.probe(node, "/upcheck", DEADLINE).await {
        Ok(StatusCode::OK) => None,
        Ok(status) => Some(format!("/upcheck answered {status}")),
        Err(error) => Some(one_line(&error)),
    };
    let changed = nodes.mark(node, failure.is_some());
    match failure {
        Some(reason) if changed => tracing::warn!(node = nodes.url(node), reason, "a node does not answer"),
        Some(_) => {}
        None => {
            if changed {
                tracing::info!(node = nodes.url(node), "a node answers again");
            }
            learn_leader(dispatcher, node).await;
        }
    }
}

/// `/leader` returns 200 only on the serving leader.
async fn learn_leader(dispatcher: &Dispatcher, node: usize) {
    let nodes = &dispatcher.nodes;
    let leads = matches!(dispatcher.probe(node, "/leader", DEADLINE).await, Ok(StatusCode::OK));
    if leads && !nodes.pin().is_foreign(node) && nodes.prefer(node) {
        tracing::info!(node = nodes.url(node), "now asked first: it leads");
    }
}
