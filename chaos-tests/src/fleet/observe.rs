//! Asks a fleet's nodes how they are, and waits for them.

use super::{DEADLINE, Fleet, FleetError, Mode};
use crate::invariants::Violation;
use crate::oracle::observation::marks;
use consigner_rules::Epoch;
use std::time::{Duration, Instant};

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// The reasons for which a keyholder refuses what its node has taken for agreed.
const ALARMS: [&str; 3] = ["slashable", "not_agreed", "wrong_root"];

impl Fleet {
    /// Waits until these nodes are ready.
    pub async fn until_ready(&self, ids: &[u64]) -> Result<(), FleetError> {
        for id in ids {
            let what = format!("readiness of node {id}");
            self.until(&what, || self.get(*id, "/ready")).await?;
        }
        Ok(())
    }

    /// Waits for one of these nodes to report itself leader.
    pub async fn leader(&self, ids: &[u64]) -> Result<u64, FleetError> {
        self.until("an election", || async {
            for id in ids {
                if self.get(*id, "/leader").await.is_ok() {
                    return Ok(*id);
                }
            }
            Err(format!("none of the nodes {ids:?} leads"))
        })
        .await
    }

    /// The epoch of the highest watermark that this node exports, floors included.
    pub async fn last_marked_epoch(&self, id: u64) -> Result<Epoch, FleetError> {
        let export = || async { marks(&self.get(id, "/admin/v1/history/export").await?) };
        let marks = self.until("an export", export).await?;

        let slots_per_epoch = self.chain.slots_per_epoch();
        let epochs = marks.values().flat_map(|marks| {
            let block = marks.block.map(|(slot, _)| slot / slots_per_epoch);
            [block, marks.target.map(|(target, _)| target)]
        });
        Ok(epochs.flatten().max().unwrap_or_default())
    }

    /// Waits until the clock has passed that epoch.
    pub async fn until_floors_pass(&self, id: u64) -> Result<(), FleetError> {
        let last = self.last_marked_epoch(id).await?;
        self.until("the end of the floors", || async {
            let epoch = self.chain.epoch();
            (epoch > last)
                .then_some(())
                .ok_or_else(|| format!("epoch {epoch}, and a watermark at {last}"))
        })
        .await
    }

    /// Fails unless each of these nodes reports the mode that the setup asks for.
    pub async fn check_mode(&self, ids: &[u64]) -> Result<(), FleetError> {
        for id in ids {
            let url = self.node_config(*id).api_url();
            let read = || Mode::read(&self.recorder, *id, &url);
            let found = self.until(&format!("the mode of node {id}"), read).await?;

            if found != self.setup.mode {
                return Err(FleetError::Mode {
                    node: *id,
                    found,
                    wanted: self.setup.mode,
                    reasons: self.setup.reasons.clone(),
                });
            }
        }
        Ok(())
    }

    /// The value of one of a node's series; 0 if there is none.
    pub async fn metric(&self, id: u64, series: &str) -> Result<u64, FleetError> {
        let url = self.node_config(id).metrics_url();
        let read = || async {
            let answer = self.recorder.look(&url, "").await;
            let answer = answer.map_err(|error| error.to_string())?;

            let text = String::from_utf8_lossy(&answer.body);
            let value = text.lines().find_map(|line| line.strip_prefix(series));
            let value = value.unwrap_or("0").trim();
            value.parse().map_err(|_| format!("{series} {value}"))
        };
        self.until(&format!("a metric of node {id}"), read).await
    }

    /// The mistakes of the cluster that only a keyholder has stopped. The client sees an ordinary
    /// refusal then, so no invariant shows them. A node's log, unlike its metrics, outlasts restarts.
    #[must_use]
    pub fn keyholder_alarms(&self) -> Vec<Violation> {
        let is_alarm = |line: &&str| {
            line.contains("the keyholder refused this node's request")
                && ALARMS
                    .iter()
                    .any(|reason| line.contains(&format!("reason=\"{reason}\"")))
        };

        let mut violations = Vec::new();
        for (id, node) in &*self.nodes.lock() {
            let log = std::fs::read(node.config().log_file()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<String> = log.lines().filter(is_alarm).map(str::to_owned).collect();
            if !lines.is_empty() {
                let what = format!("node {id} asked its keyholder to sign what it must not");
                violations.push(Violation::new("keyholder", what, lines));
            }
        }
        violations
    }

    /// The body of a successful answer to the operator.
    async fn get(&self, id: u64, path: &str) -> Result<bytes::Bytes, String> {
        let url = self.node_config(id).api_url();
        match self.recorder.look(&url, path).await {
            Ok(answer) if answer.status == 200 => Ok(answer.body),
            Ok(answer) => Err(String::from_utf8_lossy(&answer.body).into_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Repeats an attempt until it succeeds. Its error says what was seen instead.
    pub(super) async fn until<T, Attempt: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> Attempt,
    ) -> Result<T, FleetError> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(seen) if Instant::now() > deadline => {
                    return Err(FleetError::Late {
                        what: what.to_owned(),
                        seen: format!("{seen}\n{}", self.log_tails()),
                    });
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}
