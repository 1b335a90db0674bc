//! Records in the audit log when this node is ready and which node leads. Behind a load balancer no
//! request arrives during an outage, so these lines are its only trace.

use crate::app::{App, NodeReadiness};
use crate::audit::{Actor, Auditor, Event, Operation, Outcome};
use crate::health::check_ready;
use consigner_base::time::{Ticker, now_ms};
use consigner_raft::Leadership;
use std::sync::Arc;
use std::time::Duration;

/// About as often as a balancer checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A longer pause between two checks means that the process did not run.
const FROZEN_AFTER_MS: u64 = 5_000;

/// The least time between two records that differ only in their reason. Some reasons contain a
/// counter, and so change with every check.
const NEW_REASON_AFTER_MS: u64 = 30_000;

/// An unchanged state is recorded again this often, so that a reader need not go further back to
/// learn it.
pub(super) const REPEAT_AFTER_MS: u64 = 3_600_000;

pub(super) const STARTING: &str = "the node is starting";
const FROZEN: &str = "the process was frozen, or its clock jumped";

/// Runs until it is dropped.
pub async fn record_availability(app: Arc<App>, node_ready: NodeReadiness) {
    let mut recorder = Recorder::start(app.audit.clone(), app.cluster.node_id(), now_ms());
    let mut tick = Ticker::new(CHECK_INTERVAL);

    loop {
        // Poll instead of waiting for events: readiness can end merely because time passes, as when
        // a certificate expires, and a late tick reveals a frozen process.
        tick.tick().await;

        let leader = match app.cluster.leadership() {
            Leadership::This => Some(app.cluster.node_id()),
            Leadership::Other { id, .. } => Some(id),
            Leadership::Unknown => None,
        };
        recorder.check(check_ready(&app, &node_ready), leader, now_ms());
    }
}

pub(super) struct Recorder {
    audit: Auditor,
    node_id: u64,
    /// As last recorded.
    readiness: Result<(), String>,
    leader: Option<u64>,
    recorded_ms: u64,
    checked_ms: u64,
}

impl Recorder {
    pub fn start(audit: Auditor, node_id: u64, now_ms: u64) -> Self {
        let readiness = Err(STARTING.to_owned());
        let mut recorder = Self {
            audit,
            node_id,
            readiness: Ok(()),
            leader: None,
            recorded_ms: now_ms,
            checked_ms: now_ms,
        };

        recorder.record(readiness, now_ms);
        recorder
    }

    pub fn check(&mut self, readiness: Result<(), String>, leader: Option<u64>, now_ms: u64) {
        if now_ms.saturating_sub(self.checked_ms) > FROZEN_AFTER_MS {
            self.record(Err(FROZEN.to_owned()), self.checked_ms);
        }
        self.checked_ms = now_ms;

        // Do not record the first leader seen after boot as an election, unless it is this node:
        // that leader may have been elected days ago.
        if self.leader.is_none() && leader != Some(self.node_id) {
            self.leader = leader;
        }
        if let Some(id) = leader.filter(|id| Some(*id) != self.leader) {
            self.leader = leader;
            tracing::info!(leader = id, "a leader was elected");
            let reason = format!("node {id} is the leader");
            self.audit.record_unlogged_since(
                now_ms,
                &Event::new(&Actor::node(), Operation::Election, Outcome::Done, &reason),
            );
        }

        // Becoming ready for the first time after boot is logged elsewhere.
        let is_starting = self
            .readiness
            .as_ref()
            .is_err_and(|reason| reason == STARTING);
        let readiness_changed = readiness.is_ok() != self.readiness.is_ok();
        match &readiness {
            Ok(()) if readiness_changed && !is_starting => {
                tracing::info!("the node can sign again")
            }
            Err(reason) if readiness_changed => tracing::warn!(reason, "the node cannot sign"),
            Ok(()) | Err(_) => {}
        }

        let age_ms = now_ms.saturating_sub(self.recorded_ms);
        if readiness_changed
            || age_ms >= REPEAT_AFTER_MS
            || (readiness != self.readiness && age_ms >= NEW_REASON_AFTER_MS)
        {
            self.record(readiness, now_ms);
        }
    }

    fn record(&mut self, readiness: Result<(), String>, since_ms: u64) {
        let (outcome, reason) = match &readiness {
            Ok(()) => (Outcome::Done, "the node is ready"),
            Err(reason) => (Outcome::Failed, reason.as_str()),
        };
        self.audit.record_unlogged_since(
            since_ms,
            &Event::new(&Actor::node(), Operation::Readiness, outcome, reason),
        );

        self.readiness = readiness;
        self.recorded_ms = since_ms;
    }
}
