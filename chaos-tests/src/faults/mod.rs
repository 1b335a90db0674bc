//! Fault injection, one fault per file.
//!
//! Every wait has a condition and a deadline. Only the fleet's own processes are touched.

pub mod deletion;
mod kill_leader;
mod pause_leader;
mod restart_all;

use crate::fleet::{Fleet, FleetError};
use crate::oracle::{Fault, RequestRecorder, Watch};
use crate::storm::Challenger;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The recovery timeout, meant only to detect a hang: a debug binary on a starved machine is slow.
const HEAL_MAX: Duration = Duration::from_secs(180);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `kill -9` of the leader.
    KillLeader,
    /// SIGSTOP of the leader, SIGCONT after five seconds.
    PauseLeader,
    /// `kill -9` of all nodes at once.
    RestartAll,
    /// A key is deleted while clients request its signature.
    Delete(deletion::Disturbance),
}

/// Everything that a fault acts on.
pub struct FaultContext<'c> {
    /// The seed of the run.
    pub seed: u64,
    /// The processes.
    pub fleet: &'c Fleet,
    /// Sends requests to the nodes.
    pub recorder: Arc<RequestRecorder>,
    /// Samples the nodes' states.
    pub watch: &'c Watch,
    /// Triggers rival requests from the running storm.
    pub storm: Challenger,
    /// The faults injected so far.
    pub faults: Vec<Fault>,
}

/// Why a fault could not be injected, or the cluster did not recover.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// A node could not be signalled or started, or did not come back.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// A step failed that must work on a healthy cluster.
    #[error("could not get {what}: {seen}")]
    Broken {
        /// The step.
        what: &'static str,
        /// Its result.
        seen: String,
    },
    /// A wait timed out.
    #[error("{what} did not happen within {} s; last seen: {seen}", HEAL_MAX.as_secs())]
    Late {
        /// The awaited condition.
        what: &'static str,
        /// The last state seen.
        seen: String,
    },
}

impl Kind {
    /// Injects the fault and waits for recovery. The fault is recorded in `field.faults` even on
    /// error.
    pub async fn run(self, field: &mut FaultContext<'_>) -> Result<(), FaultError> {
        match self {
            Self::KillLeader => kill_leader::run(field).await,
            Self::PauseLeader => pause_leader::run(field).await,
            Self::RestartAll => restart_all::run(field).await,
            Self::Delete(disturbance) => deletion::run(field, disturbance).await,
        }
    }
}

impl FaultContext<'_> {
    fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }

    fn begin(&mut self, name: &'static str, victims: &[u64]) -> usize {
        let at = self.now();
        let nodes = victims.to_vec();
        let processes = victims.iter().filter_map(|id| self.fleet.node(*id).ok());
        let pids = processes.map(|node| node.pid()).collect();
        self.faults.push(Fault {
            name: name.to_owned(),
            nodes,
            pids,
            at,
            quorum_at: at,
            healed_at: None,
        });
        self.faults.len() - 1
    }

    fn healed(&mut self, fault: usize) {
        let now = self.now();
        if let Some(fault) = self.faults.get_mut(fault) {
            fault.healed_at = Some(now);
        }
    }

    /// The node that reports itself leader.
    async fn leader(&self) -> Result<u64, FaultError> {
        Ok(self.fleet.leader(&self.fleet.founders()).await?)
    }

    /// Waits until a request sent after the fault is signed.
    async fn until_signing(&self, since: Duration) -> Result<(), FaultError> {
        let deadline = Instant::now() + HEAL_MAX;
        while self.recorder.history().signers_since(since).is_empty() {
            if Instant::now() > deadline {
                let seen = format!("{:?}", self.watch.states().await);
                return Err(FaultError::Late {
                    what: "a signature after the fault",
                    seen,
                });
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until every node is ready.
    async fn until_ready(&self) -> Result<(), FaultError> {
        Ok(self.fleet.until_ready(&self.fleet.founders()).await?)
    }

    /// Waits until every node is ready and all have applied the same index.
    pub async fn until_converged(&self) -> Result<(), FaultError> {
        self.until_ready().await?;

        let deadline = Instant::now() + HEAL_MAX;
        loop {
            let states = self.watch.states().await;
            let all_ready = states.len() == self.recorder.nodes().len()
                && states.iter().all(|state| state.is_ready);
            if all_ready
                && states
                    .windows(2)
                    .all(|pair| pair[0].applied_index == pair[1].applied_index)
            {
                return Ok(());
            }

            if Instant::now() > deadline {
                return Err(FaultError::Late {
                    what: "one applied index on all nodes",
                    seen: format!("{states:?}"),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
