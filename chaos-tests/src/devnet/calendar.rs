//! The devnet's slots and epochs, on the clock of the run.

use super::Error;
use super::chain::Chain;
use crate::oracle::history::Clock;
use consigner_rules::{Epoch, Slot};
use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(4);

/// How long any wait may take. After a stall, finality takes about four epochs.
const WAIT_EPOCHS_MAX: u64 = 10;

/// How long a program may take to start.
const START_MAX: Duration = Duration::from_secs(160);

const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) struct Calendar {
    pub chain: Chain,
    clock: Clock,
    /// On `clock`.
    genesis: Duration,
    /// In seconds since 1970.
    pub genesis_time: u64,
}

impl Calendar {
    /// A chain that starts after about `delay`, on a whole second.
    pub fn starting_in(chain: Chain, delay: Duration) -> Self {
        let clock = Clock::start();
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let genesis_time = (now + delay).as_secs();
        Self {
            chain,
            clock,
            genesis: Duration::from_secs(genesis_time).saturating_sub(now),
            genesis_time,
        }
    }

    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    pub fn now(&self) -> Duration {
        self.clock.now()
    }

    pub fn slot_at(&self, time: Duration) -> Slot {
        time.saturating_sub(self.genesis).as_secs() / self.chain.slot.as_secs()
    }

    pub fn slot(&self) -> Slot {
        self.slot_at(self.now())
    }

    pub fn epoch(&self) -> Epoch {
        self.chain.epoch_of(self.slot())
    }

    pub fn epoch_at(&self, time: Duration) -> Epoch {
        self.chain.epoch_of(self.slot_at(time))
    }

    /// The last epoch under the floor of an import at this time; see docs/concepts/floors.md.
    pub fn floor_of_import(&self, time: Duration) -> Epoch {
        self.epoch_at(time + self.chain.slot.max(CLOCK_DIFFERENCE_MAX) + 2 * CLOCK_DIFFERENCE_MAX)
    }

    pub fn start_of(&self, slot: Slot) -> Duration {
        self.genesis + self.chain.length_of(slot)
    }

    pub async fn sleep_until(&self, time: Duration) {
        // Slots pass by the clock alone, so there is no event to wait for.
        tokio::time::sleep(time.saturating_sub(self.now())).await;
    }

    pub async fn sleep_until_slot(&self, slot: Slot) {
        self.sleep_until(self.start_of(slot)).await;
    }

    pub async fn sleep_slots(&self, slots: u64) {
        self.sleep_until_slot(self.slot() + slots).await;
    }

    pub async fn retry<T, E: Display>(
        &self,
        what: &str,
        attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, Error> {
        let limit = self.chain.length_of(self.chain.first_slot(WAIT_EPOCHS_MAX));
        self.retry_for(limit, what, attempt).await
    }

    /// Like [`Self::retry`], for the start of a program, which does not depend on the slots.
    pub async fn retry_start<T, E: Display>(
        &self,
        what: &str,
        attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, Error> {
        self.retry_for(START_MAX, what, attempt).await
    }

    async fn retry_for<T, E: Display>(
        &self,
        limit: Duration,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, Error> {
        let deadline = self.now() + limit;
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) if self.now() > deadline => {
                    return Err(Error::Failed(format!(
                        "waited {limit:?} for {what}: {error}"
                    )));
                }
                // The other programs send no events.
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}
