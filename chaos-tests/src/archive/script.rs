//! The sequence of faults in an archive run, injected under load. Every wait has a condition and a
//! deadline.
//!
//! ```text
//! calm -> database fault (signatures are counted) -> fault ends -> the cursor advances -> calm
//!      -> `kill -9` of the leader -> all nodes ready -> calm -> ...
//! ```

use super::ArchiveError;
use super::database::{Database, DatabaseFault, begin, end};
use super::judge::Outage;
use super::load::Load;
use super::view::{Views, look};
use crate::fleet::Fleet;
use crate::oracle::RequestRecorder;
use crate::rng::Rng;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The timeout of every wait. Allows for a debug build on a loaded machine and the exporter's
/// longest backoff (a minute).
const TIMEOUT: Duration = Duration::from_secs(240);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// An outage lasts for this many signatures, so that it spans several batches.
const SIGNED_IN_AN_OUTAGE: u64 = 60;

/// One fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A database fault.
    DatabaseFault(DatabaseFault),
    /// `kill -9` of the leader.
    KillLeader,
}

/// Everything that the script acts on.
pub struct Stage<'s> {
    pub fleet: &'s Fleet,
    /// Sends requests to the nodes.
    pub recorder: &'s RequestRecorder,
    /// The archive database.
    pub database: &'s Database,
    /// The clients.
    pub load: &'s Load,
}

/// The steps of a run, in an order that the seed chooses.
#[must_use]
pub fn steps(seed: u64, faults: &[DatabaseFault], kills: usize) -> Vec<Step> {
    let mut steps: Vec<Step> = faults
        .iter()
        .map(|fault| Step::DatabaseFault(*fault))
        .collect();
    steps.extend(std::iter::repeat_n(Step::KillLeader, kills));
    Rng::new(seed).shuffle(&mut steps);
    steps
}

impl Stage<'_> {
    /// Injects the faults, spread over `decisions` decisions, and continues until that many are
    /// made.
    pub async fn play(&self, steps: &[Step], decisions: u64) -> Result<Vec<Outage>, ArchiveError> {
        let mut outages = Vec::new();
        let share = decisions / (steps.len() as u64 + 1);

        for (step, number) in steps.iter().zip(1_u64..) {
            let threshold = share * number;
            self.until("the next decisions", async || self.decided() >= threshold)
                .await?;
            match step {
                Step::DatabaseFault(trouble) => outages.push(self.trouble(*trouble).await?),
                Step::KillLeader => self.kill_leader().await?,
            }
        }

        self.until("the last decisions", async || self.decided() >= decisions)
            .await?;
        Ok(outages)
    }

    fn decided(&self) -> u64 {
        self.load.signed() + self.load.refused()
    }

    async fn trouble(&self, trouble: DatabaseFault) -> Result<Outage, ArchiveError> {
        self.act("the trouble", move |postgres| begin(postgres, trouble))
            .await?;

        let before = self.load.signed();
        if trouble == DatabaseFault::KillWithLeader {
            self.kill_leader().await?;
        }
        if trouble.lasts() {
            // A cluster that stops signing without its database times out here, which also violates
            // L2.
            let enough = before + SIGNED_IN_AN_OUTAGE;
            self.until(
                "signatures while the database is unavailable (L2)",
                async || self.load.signed() >= enough,
            )
            .await?;
        }

        let signed = self.load.signed() - before;
        self.act("its end", move |postgres| end(postgres, trouble))
            .await?;
        self.until_the_cursor_moves().await?;

        Ok(Outage {
            what: trouble.name(),
            signed,
            lasts: trouble.lasts(),
        })
    }

    async fn act(
        &self,
        what: &'static str,
        act: impl FnOnce(&consigner_testkit::postgres::Postgres) + Send + 'static,
    ) -> Result<(), ArchiveError> {
        self.database.aside(act).await.ok_or(ArchiveError::Broken {
            what,
            why: "it broke off".to_owned(),
        })
    }

    /// The export resumes by itself.
    async fn until_the_cursor_moves(&self) -> Result<(), ArchiveError> {
        let mark = || async { look(self.recorder).await.mark() };
        let before = mark().await;
        self.until("the archive cursor to advance again", async || {
            mark().await > before
        })
        .await
    }

    async fn kill_leader(&self) -> Result<(), ArchiveError> {
        let nodes = self.fleet.founders();
        let leader = self.fleet.leader(&nodes).await?;

        self.fleet.signal(leader, Signal::KILL)?;
        self.fleet.restart(&[leader]).await?;
        Ok(self.fleet.until_ready(&nodes).await?)
    }

    /// Waits until everything is archived and no outbox holds an archived row.
    pub async fn until_archived(&self) -> Result<Views, ArchiveError> {
        let nodes = self.recorder.nodes().len();
        self.until("zero archive lag and empty outboxes", async || {
            look(self.recorder).await.is_archived(nodes)
        })
        .await?;
        Ok(look(self.recorder).await)
    }

    async fn until(
        &self,
        what: &'static str,
        mut holds: impl AsyncFnMut() -> bool,
    ) -> Result<(), ArchiveError> {
        let until = Instant::now() + TIMEOUT;
        while !holds().await {
            if Instant::now() > until {
                let seen = format!(
                    "{:?}, {} decided",
                    look(self.recorder).await,
                    self.decided()
                );
                return Err(ArchiveError::Late { what, seen });
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_reproduces_its_steps_and_nothing_is_left_out() {
        let one = steps(7, &DatabaseFault::ALL, 10);
        assert_eq!(one, steps(7, &DatabaseFault::ALL, 10));
        assert_ne!(one, steps(8, &DatabaseFault::ALL, 10));
        assert_eq!(
            one.iter().filter(|step| **step == Step::KillLeader).count(),
            10
        );
        for fault in DatabaseFault::ALL {
            assert!(one.contains(&Step::DatabaseFault(fault)), "{fault:?}");
        }
    }
}
