//! One fault, from the signal to the cluster's recovery.

use super::report::{Fault, Round};
use crate::cluster::Cluster;
use crate::faults::{FaultError, until_restarted};
use crate::oracle::{RequestRecorder, Watch};
use crate::storm::Duties;
use rustix::process::Signal;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a condition may take on a loaded machine with debug binaries.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// Leadership has moved long before; a node that was killed is started again after 2 s.
const SETTLED: Duration = Duration::from_millis(1_500);

/// Signatures between two rounds, so that the cluster is back under full load.
const CALM: usize = 60;

/// The context of a round.
pub struct Bench<'b> {
    pub cluster: &'b Cluster,
    pub recorder: &'b Arc<RequestRecorder>,
    pub watch: &'b Watch,
    pub duties: &'b Duties,
}

impl Bench<'_> {
    pub async fn run(&self, fault: Fault, freeze: Duration) -> Result<Round, FaultError> {
        let (leader, term) = self.leadership().await?;
        let victim = match fault {
            Fault::Kill | Fault::Stop | Fault::FreezeLeader => leader,
            Fault::FreezeFollower => self.follower(leader),
        };
        let pid = self.cluster.pid(victim)?;

        let at = self.recorder.history().clock().now();
        match fault {
            Fault::Kill => self.cluster.signal(pid, Signal::KILL)?,
            Fault::Stop => self.cluster.signal(pid, Signal::TERM)?,
            Fault::FreezeLeader | Fault::FreezeFollower => {
                self.cluster.signal(pid, Signal::STOP)?;
                // Not synchronisation: the length of the pause is the fault.
                tokio::time::sleep(freeze).await;
                self.cluster.signal(pid, Signal::CONT)?;
            }
        }

        let settled = self.recorder.history().clock().now() + SETTLED;
        if !self.duties.more(1, WAIT_MAX).await {
            return Err(late("a signature after the fault", &fault));
        }

        match fault {
            Fault::Kill | Fault::Stop => {
                until_restarted(self.cluster, self.recorder, &[(victim, pid)]).await?
            }
            Fault::FreezeLeader | Fault::FreezeFollower => {
                until_restarted(self.cluster, self.recorder, &[]).await?
            }
        }
        if !self.duties.more(CALM, WAIT_MAX).await {
            return Err(late("a return to steady signing after the fault", &fault));
        }

        let until = self.recorder.history().clock().now();
        Ok(Round {
            fault,
            victim,
            at,
            settled,
            until,
            terms: self.term().await.saturating_sub(term),
        })
    }

    /// The leader and the highest term under it. On a starved machine leadership can move between
    /// two queries.
    async fn leadership(&self) -> Result<(u64, u64), FaultError> {
        loop {
            let leader = self.leader().await?;
            let term = self.term().await;
            if self.leader().await? == leader {
                return Ok((leader, term));
            }
        }
    }

    /// The highest term of any node, once all answer.
    async fn term(&self) -> u64 {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let states = self.watch.states().await;
            if states.len() == self.recorder.nodes().len() || Instant::now() > deadline {
                return states
                    .iter()
                    .map(|state| state.term)
                    .max()
                    .unwrap_or_default();
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn follower(&self, leader: u64) -> u64 {
        self.recorder
            .nodes()
            .iter()
            .map(|address| address.node)
            .find(|node| *node != leader)
            .unwrap_or(leader)
    }

    /// The node that reports itself leader at `/leader`.
    async fn leader(&self) -> Result<u64, FaultError> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            for address in self.recorder.nodes() {
                if matches!(self.recorder.look(&address.url, "/leader").await, Ok(answer) if answer.status == 200)
                {
                    return Ok(address.node);
                }
            }

            if Instant::now() > deadline {
                return Err(FaultError::Late {
                    what: "an election",
                    seen: format!("{:?}", self.watch.states().await),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn late(what: &'static str, fault: &Fault) -> FaultError {
    FaultError::Late {
        what,
        seen: format!("none after {fault:?}"),
    }
}
