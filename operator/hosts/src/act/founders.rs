//! Waits for the first nodes of a cluster, and says why one does not come up.

use super::Actor;
use crate::cluster::Cluster;
use crate::facts::State;
use crate::survey::{POLL_INTERVAL, look_at};
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_directory::goal::Service;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After this long, the hosts are asked whether a silent node keeps failing, so that the operator need not sit
/// out the whole wait.
const START_TIME: Duration = Duration::from_secs(10);

impl Actor<'_> {
    /// Waits until every node answers. Until then the directory does not record that a cluster may exist, so the
    /// next run installs the nodes again, with whatever the operator has corrected.
    pub(super) async fn await_founders(&self) -> Result<()> {
        let started_at = Instant::now();
        let mut has_asked_hosts = false;
        let (silent, cluster) = loop {
            let cluster = Cluster::ask(&self.tools.client).await;
            let ids = self.goal.nodes.iter().map(|node| node.id);
            let silent: Vec<_> = ids.filter(|id| !cluster.answering.contains(id)).collect();
            if silent.is_empty() || !cluster.members.is_empty() {
                return Ok(());
            }

            let asks_hosts = !has_asked_hosts && started_at.elapsed() >= START_TIME;
            has_asked_hosts |= asks_hosts;
            if started_at.elapsed() >= self.tools.wait
                || (asks_hosts && self.is_any_failing(&silent).await)
            {
                break (silent, cluster);
            }
            // Nodes do not announce that they have started.
            sleep(POLL_INTERVAL).await;
        };

        let mut lines = Vec::new();
        for id in &silent {
            let host = self.goal.host_of(*id);
            let cause = self.tools.last_error(self.goal, *id).await;
            let cause =
                cause.unwrap_or_else(|error| format!("The host cannot be asked why: {error}"));
            lines.push(format!(
                "node {id} on {host} does not answer this machine. {cause}"
            ));
        }
        bail!(
            "{}\nThe call has ended with: {}\nThis run has formed no cluster. Correct the cause; a setting goes into \
             shared.yaml, followed by `consigner init update`",
            lines.join("\n"),
            cluster
                .error
                .as_deref()
                .unwrap_or("the answer of another node")
        )
    }

    async fn is_any_failing(&self, ids: &[u64]) -> bool {
        for id in ids {
            let found = look_at(
                &self.tools.login,
                self.goal,
                self.goal.host_of(*id),
                &Service::Node(*id),
            )
            .await;
            if found.is_ok_and(|found| found.state == State::Failing) {
                return true;
            }
        }
        false
    }
}
