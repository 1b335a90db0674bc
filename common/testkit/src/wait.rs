//! Waits for a condition, and fails the test if it does not come.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The default time limit in the quick suite: far more than a busy machine needs, so that reaching
/// it means a fault.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until `condition` holds.
pub async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    Deadline::default().until(what, condition).await;
}

/// Blocks until `poll` returns a value.
#[track_caller]
pub fn eventually<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    Deadline::default().eventually(what, poll)
}

/// Makes tokio's clock leave out the time for which the machine holds this test up. Needs a runtime
/// with one thread, whose clock is not paused yet.
///
/// This is for tests of timeouts over real sockets. A clock that is merely paused does not suit
/// them, because it jumps to the next timeout whenever the test waits for a socket.
#[expect(
    clippy::disallowed_methods,
    reason = "the pause between two steps of the clock, in a blocking task"
)]
pub fn ignore_stalls() {
    const STEP: Duration = Duration::from_millis(2);
    const STEP_MAX: Duration = Duration::from_millis(10);

    tokio::time::pause();
    tokio::spawn(async {
        let mut last = Instant::now();
        // A paused clock does not jump while a blocking task runs.
        while let Ok(()) = tokio::task::spawn_blocking(|| std::thread::sleep(STEP)).await {
            let passed = last.elapsed();
            last += passed;
            tokio::time::advance(passed.min(STEP_MAX)).await;
        }
    });
}

/// The time limit of one wait.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    start: Instant,
    limit: Duration,
}

impl Default for Deadline {
    fn default() -> Self {
        // Tests of the full suite wait out long timers, beside a cluster under heavy load.
        Self::after(if crate::is_full_suite() {
            4 * PATIENCE
        } else {
            PATIENCE
        })
    }
}

impl Deadline {
    /// Starts a wait of at most `limit`.
    pub fn after(limit: Duration) -> Self {
        Self {
            start: Instant::now(),
            limit,
        }
    }

    /// Waits until `condition` holds.
    pub async fn until(self, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        while !condition().await {
            self.pause(what).await;
        }
    }

    /// Blocks until `poll` returns a value.
    #[track_caller]
    #[expect(
        clippy::disallowed_methods,
        reason = "the pause between two polls, in a plain thread"
    )]
    pub fn eventually<T>(self, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(value) = poll() {
                return value;
            }
            std::thread::sleep(self.next_pause(what));
        }
    }

    /// Pauses before the next round of the caller's own loop. If the time is up, fails and shows
    /// `last_seen`.
    #[track_caller]
    pub fn pause(self, last_seen: impl Display) -> tokio::time::Sleep {
        tokio::time::sleep(self.next_pause(last_seen))
    }

    /// Pauses grow with the wait, so that a short wait ends promptly and a long one leaves the CPU
    /// to other tests.
    #[track_caller]
    fn next_pause(self, what: impl Display) -> Duration {
        let waited = self.start.elapsed();
        assert!(
            waited < self.limit,
            "timed out after {:?}: {what}",
            self.limit
        );

        (waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_the_first_value() {
        let mut values = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(eventually("a value", || values.next().unwrap()), 7);
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the stall")]
    async fn a_stall_does_not_move_the_clock() {
        const STALL: Duration = Duration::from_millis(100);
        ignore_stalls();
        let began = tokio::time::Instant::now();

        tokio::time::sleep(Duration::from_millis(1)).await;
        std::thread::sleep(STALL);
        tokio::time::sleep(Duration::from_millis(1)).await;

        assert!(began.elapsed() < STALL, "{:?}", began.elapsed());
    }

    #[test]
    fn a_wait_that_times_out_says_for_what() {
        let deadline = Deadline::after(Duration::from_millis(5));
        let panic = std::panic::catch_unwind(|| deadline.eventually("a leader", || None::<()>))
            .unwrap_err();
        assert_eq!(
            panic.downcast_ref::<String>().unwrap(),
            "timed out after 5ms: a leader"
        );
    }
}
