//! Measures host load as the scheduling delay of this program.
//!
//! A silence during which this program did not run either is the host's fault, not the cluster's.

use crate::oracle::history::Clock;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// How often the task wants to run.
const TICK: Duration = Duration::from_millis(50);

/// A delay that can cost a cluster its leader.
const STALL: Duration = Duration::from_millis(250);

/// A running monitor; stops when dropped.
#[derive(Debug)]
pub struct HostLoad {
    /// When the task was due, and how late it ran.
    delays: Arc<Mutex<Vec<(Instant, Duration)>>>,
    task: JoinHandle<()>,
}

impl HostLoad {
    /// Starts monitoring.
    #[must_use]
    pub fn observe() -> Self {
        let delays = Arc::<Mutex<Vec<_>>>::default();
        let recorded = delays.clone();
        let task = tokio::spawn(async move {
            loop {
                let due = Instant::now() + TICK;
                tokio::time::sleep(TICK).await;
                recorded.lock().push((due, due.elapsed()));
            }
        });

        Self { delays, task }
    }

    /// The longest delay so far.
    #[must_use]
    pub fn worst(&self) -> Duration {
        self.delays
            .lock()
            .iter()
            .map(|(_, late)| *late)
            .max()
            .unwrap_or_default()
    }

    /// The long delays so far, on this clock.
    #[must_use]
    pub fn stalls(&self, clock: &Clock) -> Vec<Range<Duration>> {
        let delays = self.delays.lock();
        let stall = |(due, late): &(Instant, Duration)| {
            let from = clock.now().saturating_sub(due.elapsed());
            from..from + *late
        };
        delays
            .iter()
            .filter(|(_, late)| *late > STALL)
            .map(stall)
            .collect()
    }
}

impl Drop for HostLoad {
    fn drop(&mut self) {
        self.task.abort();
    }
}
