//! Whether the cluster is stable, so that this node can send fewer calls and wake less often.
//!
//! An idle node spends nearly all of its CPU time on heartbeats, polls and timers that only matter
//! around a fault. While the cluster is stable it keeps just the renewals of the lease, which
//! detect faults, and does its remaining periodic work at the same instants. The lease stays as it
//! is, and safety does not depend on this.

use crate::clock::Instant;
use consigner_base::time::until_next_multiple;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::watch;

/// How long everything must have been in order before the cluster counts as stable.
const STABLE_AFTER: Duration = Duration::from_secs(3);

/// Tracks whether this node considers the cluster stable.
pub struct Stability {
    is_stable: watch::Sender<bool>,
    last_trouble: Mutex<Instant>,
}

impl Stability {
    /// Publishes the result on `is_stable`.
    pub fn new(is_stable: watch::Sender<bool>) -> Self {
        Self {
            is_stable,
            last_trouble: Mutex::new(Instant::now()),
        }
    }

    pub fn is_stable(&self) -> bool {
        *self.is_stable.borrow()
    }

    /// Returns at once if the cluster is not stable.
    pub async fn until_unstable(&self) {
        // `self` holds the sender, so the channel cannot close.
        drop(
            self.is_stable
                .subscribe()
                .wait_for(|is_stable| !is_stable)
                .await,
        );
    }

    /// Waits for the next multiple of `interval`, but only while the cluster is stable.
    pub async fn sleep_while_stable(&self, interval: Duration) {
        let _timed_out =
            tokio::time::timeout(until_next_multiple(interval), self.until_unstable()).await;
    }

    /// Records one check, and returns whether the cluster is stable now.
    pub(super) fn record(&self, is_in_order: bool) -> bool {
        let mut last_trouble = self.last_trouble.lock();
        if !is_in_order {
            *last_trouble = Instant::now();
        }

        let is_stable = last_trouble.elapsed() >= STABLE_AFTER;
        self.is_stable
            .send_if_modified(|was_stable| std::mem::replace(was_stable, is_stable) != is_stable);
        is_stable
    }
}
