//! Faults injected while a key is deleted.

use super::{ANSWERS_MIN, CLIENTS, OTHER_KEY, Stage, broken};
use crate::faults::{FaultError, HEAL_MAX, POLL};
use crate::invariants::s6::FREEZE;
use crate::keymanager::{Deleted, LockedKey};
use crate::oracle::StatusSample;
use crate::oracle::observation::statuses;
use crate::storm::Rush;
use crate::storm::rush::{CALM, everything};
use bytes::Bytes;
use consigner_keys::development::interop_secret;
use http::Method;
use rustix::process::Signal;
use serde_json::Value;
use std::time::{Duration, Instant};

/// A fault during the deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disturbance {
    None,
    /// A follower is frozen in the middle of many signatures, and thawed after the acknowledgement.
    Frozen,
    /// A follower is frozen for less than its lease lasts: it must be waited for, whoever leads.
    Hiccup,
    /// A follower is killed, and started again after the acknowledgement.
    Killed,
    /// A follower is frozen until the log behind it is gone, so that it learns of the deletion from
    /// a snapshot.
    Snapshot,
}

/// Shorter than a lease (750 ms), and longer than a deletion that waits for no node.
const HICCUP: Duration = Duration::from_millis(350);

/// Requests in flight on a node when it is frozen: far more than it has threads.
const BURST: usize = 200;

/// Entries between snapshots in a run with [`Disturbance::Snapshot`]; see
/// [`crate::scenario::Scenario::settings`].
pub const SNAPSHOT_EVERY: u64 = 40;

/// The most log entries behind a snapshot: five intervals are kept, and the rest is purged two at a
/// time. A follower that lags further gets the snapshot.
const KEPT_BEHIND_SNAPSHOT: u64 = 7 * SNAPSHOT_EVERY;

/// Clients that make the log grow; entries are committed two at a time, so more would only make
/// them larger.
const WRITERS: usize = 12;

/// The keys of the cluster.
const KEYS: &str = "/admin/v1/keys";

/// A node's metric of the keys that it holds open in memory.
const LOADED: &str = "signing_signers_loaded_count ";

/// The timeout of one admin call.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Deletes the key through node 1 under the disturbance; every node has answered 404 when this
/// returns.
pub(super) async fn run(
    stage: &mut Stage<'_, '_>,
    disturbance: Disturbance,
    mut rush: Rush,
) -> Result<Deleted, FaultError> {
    let (deleted, rush) = match disturbance {
        Disturbance::None => (stage.delete(1).await?, rush),
        Disturbance::Frozen | Disturbance::Snapshot => frozen(stage, disturbance, rush).await?,
        Disturbance::Hiccup => (hiccup(stage, &mut rush).await?, rush),
        Disturbance::Killed => killed(stage, rush).await?,
    };

    stage
        .until_answered(stage.field.now(), ANSWERS_MIN, |status| status == 404)
        .await?;
    rush.stop().await;
    stage.until_forgotten().await?;
    Ok(deleted)
}

async fn frozen(
    stage: &mut Stage<'_, '_>,
    disturbance: Disturbance,
    mut rush: Rush,
) -> Result<(Deleted, Rush), FaultError> {
    let victim = stage.victim().await?;
    stage.field.recorder.open_connections(victim, BURST).await;
    rush.burst(victim, BURST);
    // Half of the burst is answered, so the rest is spread over all stages of signing.
    stage
        .until_node_answered(victim, stage.field.now(), BURST / 2, |_| true)
        .await?;

    rush.burst(victim, BURST);
    tokio::task::yield_now().await;
    stage.field.fleet.signal(victim, Signal::STOP)?;
    let fault = stage.field.begin(FREEZE, &[victim]);

    let deleted = stage.delete(1).await?;
    let others: Vec<u64> = stage
        .nodes()
        .into_iter()
        .filter(|node| *node != victim)
        .collect();
    for node in others {
        stage
            .until_node_answered(node, stage.field.now(), ANSWERS_MIN, |status| status == 404)
            .await?;
    }

    let mut halted = Vec::new();
    if disturbance == Disturbance::Snapshot {
        // Frees the CPU for growing the log. Requests already sent to the frozen node stay in
        // flight.
        rush.halt();
        halted.push(stage.outgrow().await?);
        let resumed = rush.again(CLIENTS);
        halted.push(std::mem::replace(&mut rush, resumed));
    }

    stage.field.fleet.signal(victim, Signal::CONT)?;
    stage.field.until_ready().await?;
    stage.field.healed(fault);
    for clients in halted {
        clients.stop().await;
    }

    Ok((deleted, rush))
}

async fn hiccup(stage: &mut Stage<'_, '_>, rush: &mut Rush) -> Result<Deleted, FaultError> {
    let victim = stage.victim().await?;
    stage.field.recorder.open_connections(victim, BURST).await;
    rush.burst(victim, BURST);
    stage
        .until_node_answered(victim, stage.field.now(), BURST / 2, |_| true)
        .await?;

    rush.burst(victim, BURST);
    tokio::task::yield_now().await;
    stage.field.fleet.signal(victim, Signal::STOP)?;
    let fault = stage.field.begin(FREEZE, &[victim]);

    let thaw = async {
        // Not synchronisation: the length of the pause is the fault.
        tokio::time::sleep(HICCUP).await;
        stage.field.fleet.signal(victim, Signal::CONT)
    };
    let (deleted, thawed) = tokio::join!(stage.delete(1), thaw);
    thawed?;

    stage.field.until_ready().await?;
    stage.field.healed(fault);
    deleted
}

async fn killed(stage: &mut Stage<'_, '_>, rush: Rush) -> Result<(Deleted, Rush), FaultError> {
    let victim = stage.victim().await?;
    let fault = stage.field.begin("kill-follower", &[victim]);
    stage.field.fleet.signal(victim, Signal::KILL)?;

    let deleted = stage.delete(1).await?;
    stage.field.fleet.restart(&[victim]).await?;
    stage.field.until_ready().await?;
    stage.field.healed(fault);
    Ok((deleted, rush))
}

impl Stage<'_, '_> {
    /// A follower that is not the node which is asked to delete.
    async fn victim(&self) -> Result<u64, FaultError> {
        let leader = self.field.leader().await?;
        Ok(if leader == 3 { 2 } else { 3 })
    }

    /// Another key signs until the log that the frozen node would need is gone.
    async fn outgrow(&self) -> Result<Rush, FaultError> {
        let other = LockedKey::new(&interop_secret(OTHER_KEY), "a password")
            .map_err(|error| broken("a key", error))?;
        let key = other.validator;
        // Acknowledged without the frozen node, as the deletion was.
        let statuses = self
            .manager
            .import(1, &[other], None)
            .await
            .map_err(|error| broken("an import", error))?;
        if statuses != ["imported"] {
            return Err(broken("an import", format!("{statuses:?}")));
        }

        // The frozen node's log ends before this import.
        let frozen_index = self
            .states()
            .await
            .iter()
            .filter_map(|state| state.applied_index)
            .max();
        let frozen_index =
            frozen_index.ok_or_else(|| broken("the status", "no node reports an applied index"))?;

        let messages = everything(&self.chain, key, self.field.seed);
        let writers = Rush::start(
            &self.field.recorder,
            &messages.map_err(|error| broken("a message", error))?,
            WRITERS,
            CALM,
        );

        let deadline = Instant::now() + HEAL_MAX;
        loop {
            let states = self.states().await;
            let leader = states.iter().find(|state| state.is_leader);
            let snapshot = leader.and_then(|leader| leader.snapshot_index).unwrap_or(0);
            if snapshot > frozen_index + KEPT_BEHIND_SNAPSHOT {
                break;
            }

            if Instant::now() > deadline {
                let what = "purging of the log entries that the frozen node needs";
                return Err(FaultError::Late {
                    what,
                    seen: format!("the frozen node is at index {frozen_index}; {states:?}"),
                });
            }
            tokio::time::sleep(POLL).await;
        }

        // Requests to the frozen node are answered only after it thaws.
        writers.halt();
        Ok(writers)
    }

    /// Waits until no node holds more keys in memory than the cluster has: a deleted key must be
    /// gone, not merely unused. Only the metric shows this, so here a node's own report is trusted.
    async fn until_forgotten(&self) -> Result<(), FaultError> {
        let keys = self
            .field
            .recorder
            .operate(1, Method::GET, KEYS, Bytes::new(), CALL_DEADLINE)
            .await;
        let keys = keys.map_err(|error| broken("the list of keys", error))?;
        let keys: Value = serde_json::from_slice(&keys.body).unwrap_or_default();
        let expected = keys["data"].as_array().map_or(0, Vec::len) as u64;

        let deadline = Instant::now() + HEAL_MAX;
        for node in self.nodes() {
            loop {
                let loaded = self.field.fleet.metric(node, LOADED).await?;
                if loaded == expected {
                    break;
                }

                if Instant::now() > deadline {
                    let seen = format!("node {node} holds {loaded}, the cluster has {expected}");
                    return Err(FaultError::Late {
                        what: "removal of the deleted key from memory",
                        seen,
                    });
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// The node states as reported by node 1, which is never frozen.
    async fn states(&self) -> Vec<StatusSample> {
        let Some(address) = self
            .field
            .recorder
            .nodes()
            .iter()
            .find(|address| address.node == 1)
        else {
            return Vec::new();
        };

        let response = self
            .field
            .recorder
            .look(&address.url, "/admin/v1/cluster/status")
            .await;
        response
            .ok()
            .and_then(|reply| statuses(&reply.body, self.field.now()).ok())
            .unwrap_or_default()
    }
}
