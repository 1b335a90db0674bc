//! Routes clients to the nodes that answer `/ready` with success, as a load balancer does.

use crate::oracle::RequestRecorder;
use crate::oracle::recorder::Address;
use crate::storm::Targets;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The health check interval: well within the drain delay.
const LOOK: Duration = Duration::from_millis(200);

/// The health check timeout.
const ANSWER_MAX: Duration = Duration::from_millis(400);

/// A running balancer; ends when dropped.
pub struct Balancer {
    _running: JoinSet<()>,
}

impl Balancer {
    /// Starts the health checks.
    pub fn start(recorder: Arc<RequestRecorder>, targets: Targets) -> Self {
        let mut running = JoinSet::new();
        running.spawn(watch(recorder, targets));
        Self { _running: running }
    }
}

async fn watch(recorder: Arc<RequestRecorder>, targets: Targets) {
    loop {
        let checks = recorder
            .nodes()
            .iter()
            .map(|address| is_ready(&recorder, address));
        let answers = futures::future::join_all(checks).await;
        let ready: Vec<u64> = answers.into_iter().flatten().collect();

        // If no node is ready, keeps the old list: during an election requests wait at the nodes.
        if !ready.is_empty() {
            targets.set(&ready);
        }
        tokio::time::sleep(LOOK).await;
    }
}

async fn is_ready(recorder: &RequestRecorder, address: &Address) -> Option<u64> {
    let answer = timeout(ANSWER_MAX, recorder.look(&address.url, "/ready"))
        .await
        .ok()?
        .ok()?;
    (answer.status == 200).then_some(address.node)
}
