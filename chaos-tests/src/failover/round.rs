//! One fault, from the signal to the cluster's recovery.

use super::report::{Fault, Round};
use crate::faults::FaultError;
use crate::fleet::Fleet;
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
    pub fleet: &'b Fleet,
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

        let at = self.recorder.history().clock().now();
        match fault {
            Fault::Kill => self.fleet.signal(victim, Signal::KILL)?,
            Fault::Stop => self.fleet.signal(victim, Signal::TERM)?,
            Fault::FreezeLeader | Fault::FreezeFollower => {
                self.fleet.signal(victim, Signal::STOP)?;
                // Not synchronisation: the length of the pause is the fault.
                tokio::time::sleep(freeze).await;
                self.fleet.signal(victim, Signal::CONT)?;
            }
        }

        let settled = self.recorder.history().clock().now() + SETTLED;
        if matches!(fault, Fault::Kill | Fault::Stop) {
            // A majority must sign without the victim. One or two nodes have none.
            if self.fleet.founders().len() > 2 && !self.duties.more(1, WAIT_MAX).await {
                return Err(late("a signature after the fault", &fault));
            }
            self.fleet.restart(&[victim]).await?;
        }
        self.fleet.until_ready(&self.fleet.founders()).await?;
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

    async fn leader(&self) -> Result<u64, FaultError> {
        Ok(self.fleet.leader(&self.fleet.founders()).await?)
    }
}

fn late(what: &'static str, fault: &Fault) -> FaultError {
    FaultError::Late {
        what,
        seen: format!("none after {fault:?}"),
    }
}
