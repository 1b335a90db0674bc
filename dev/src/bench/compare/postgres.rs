//! Sends the slots' attestations to the slashing check of a conventional signer.

use super::server::Installation;
use crate::bench::cpu::{Meter, cpu_times_once_idle, lap_all, total_cpu_time};
use crate::bench::load::{Tally, Timed, run_concurrently};
use crate::bench::scratch::Scratch;
use crate::bench::slot::{Measurements, SLOTS_PER_ROUND, positions_on_duty};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_postgres::web3signer::protection::{self, Attestation, CheckOutcome, Protection};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The target epochs that every validator has voted for. Each check reads them all, and Web3Signer
/// keeps 250 or more, so this favours Postgres.
pub const HISTORY: Range<i64> = 400_000..400_032;

/// The most connections; requests beyond them wait, as in a signer's pool.
const POOL_MAX: usize = 64;

/// Limits the wait for a burst, because a primary that has lost its standby never answers.
const BURST_TIMEOUT: Duration = Duration::from_secs(120);

/// A database under load.
pub struct Database {
    pool: Arc<[Mutex<Protection>]>,
    validators: usize,
    in_flight: usize,
    /// Slots so far.
    slots_run: u64,
    meters: Vec<Meter>,
}

impl Database {
    /// Starts a server with a history, and its standby if `synchronous`. Fails unless it refuses
    /// slashable votes.
    pub async fn start(
        installation: &Installation,
        scratch: &mut Scratch,
        synchronous: bool,
        validators: usize,
        in_flight: usize,
    ) -> Result<Self> {
        let primary = installation.start(scratch, synchronous).await?;
        // Create one extra validator, with which to test that slashable votes are refused.
        let spare_validator = i32::try_from(validators)?;
        protection::create(&primary.db, spare_validator + 1, &HISTORY).await?;

        let mut meters = vec![Meter::start(primary.pid, true)?];
        if synchronous {
            let standby_pid = installation.start_standby(scratch, &primary).await?;
            meters.push(Meter::start(standby_pid, true)?);
        }

        check_refusals(
            &mut Protection::connect(&primary.db).await?,
            spare_validator,
        )
        .await?;

        let mut pool = Vec::new();
        // Limit the pool to the size of a burst, so that no connection stays cold.
        let burst_size = positions_on_duty(validators, 0, SLOTS_PER_ROUND).count();
        for _ in 0..in_flight.min(POOL_MAX).min(burst_size) {
            pool.push(Mutex::new(Protection::connect(&primary.db).await?));
        }

        Ok(Self {
            pool: pool.into(),
            validators,
            in_flight,
            slots_run: 0,
            meters,
        })
    }

    /// The size of the pool.
    pub fn connections(&self) -> usize {
        self.pool.len()
    }

    /// All CPU time of its servers so far.
    pub fn cpu_time(&mut self) -> Result<Duration> {
        total_cpu_time(&mut self.meters)
    }

    /// Runs the attestations of the next slot. Any failure ends the comparison.
    pub async fn run_slot(&mut self, measured: &mut Measurements) -> Result<()> {
        let target = HISTORY.end + i64::try_from(self.slots_run / SLOTS_PER_ROUND)?;
        let root = [self.slots_run.to_le_bytes()[0]; 32];
        let mut votes = Vec::new();
        for position in positions_on_duty(self.validators, self.slots_run, SLOTS_PER_ROUND) {
            votes.push(Attestation {
                validator: i32::try_from(position)?,
                source: target - 1,
                target,
                root,
            });
        }
        self.slots_run += 1;

        let count = votes.len();
        let pool = self.pool.clone();
        let attest = move |worker: usize, job: usize| {
            let pool = pool.clone();
            let vote = votes[job];
            async move { pool[worker % pool.len()].lock().await.attest(&vote).await }
        };

        // As for the cluster, the time between slots does not count.
        lap_all(&mut self.meters)?;
        let burst = tokio::time::timeout(
            BURST_TIMEOUT,
            run_concurrently(self.in_flight, count, attest),
        )
        .await;
        let (answers, elapsed) = burst.context("Postgres does not answer")?;
        let cpu = cpu_times_once_idle(&mut self.meters).await?;

        let mut tally = Tally {
            elapsed,
            ..Tally::default()
        };
        for Timed { took, answer, .. } in answers {
            let verdict = answer.context("Postgres")?;
            if verdict != CheckOutcome::Allowed {
                bail!("Postgres refused an attestation that is not slashable: {verdict:?}");
            }
            tally.count(took, Ok(()));
        }

        measured.add_attestations(&tally, &cpu);
        Ok(())
    }
}

/// Checks that the database refuses slashable votes. A slashing check that refused nothing would
/// look unfairly cheap.
async fn check_refusals(protection: &mut Protection, validator: i32) -> Result<()> {
    let Range { start, end } = HISTORY;
    for (source, target, head, expected) in [
        (end, end + 4, 1, CheckOutcome::Allowed),
        (end, end + 4, 1, CheckOutcome::Allowed),
        (end, end + 4, 2, CheckOutcome::DoubleVote),
        (end + 1, end + 2, 1, CheckOutcome::Surrounded),
        (start, end, 1, CheckOutcome::Surrounds),
        (start - 2, start - 1, 1, CheckOutcome::OutOfRange),
    ] {
        let verdict = protection
            .attest(&Attestation {
                validator,
                source,
                target,
                root: [head; 32],
            })
            .await?;
        if verdict != expected {
            bail!(
                "Postgres returned {verdict:?} for the vote from epoch {source} to {target}, \
                 expected {expected:?}"
            );
        }
    }
    Ok(())
}
