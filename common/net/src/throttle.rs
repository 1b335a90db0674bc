//! Keeps a flood of refused connections or requests from becoming a flood of log lines.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(1);

/// Enough to see every caller of a misconfigured cluster, few enough that a port scan costs
/// nothing.
const LINES_PER_WINDOW: u32 = 10;

/// Allows a few log lines of one kind per second and counts the rest. Clones share the allowance.
///
/// A throttle created with `Default` logs nothing itself; its owner is expected to report
/// [`Self::take_suppressed`].
#[derive(Clone, Default)]
pub struct LogThrottle {
    window: Arc<Mutex<Window>>,
    what: Option<&'static str>,
    listener: Option<Arc<str>>,
}

#[derive(Default)]
struct Window {
    began: Option<Instant>,
    written: u32,
    suppressed: u64,
}

impl LogThrottle {
    /// A throttle that logs how many lines about `what` it suppressed, one second after the first
    /// suppressed line. Needs a Tokio runtime.
    pub fn new(what: &'static str) -> Self {
        Self {
            what: Some(what),
            ..Self::default()
        }
    }

    pub(crate) fn of_listener(what: &'static str, listener: &str) -> Self {
        Self {
            listener: Some(listener.into()),
            ..Self::new(what)
        }
    }

    /// Whether a line may be written now. If not, the line is counted as suppressed.
    pub fn may_write(&self) -> bool {
        let mut window = self.window();
        let is_allowed = window.count_line(Instant::now());
        // The first suppressed line schedules a report of how many were suppressed.
        if !is_allowed && window.suppressed == 1 && self.what.is_some() {
            tokio::spawn(self.clone().report_suppressed_later());
        }
        is_allowed
    }

    /// The number of lines suppressed since the last call.
    pub fn take_suppressed(&self) -> u64 {
        std::mem::take(&mut self.window().suppressed)
    }

    async fn report_suppressed_later(self) {
        tokio::time::sleep(WINDOW).await;
        let count = self.take_suppressed();
        let door = self.listener.as_deref().map(tracing::field::display);
        tracing::warn!(
            door,
            count,
            what = self.what,
            "suppressed similar log lines"
        );
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.lock()
    }
}

impl Window {
    /// Counts a line as written or as suppressed, and returns whether it may be written.
    fn count_line(&mut self, now: Instant) -> bool {
        if self
            .began
            .is_none_or(|began| now.duration_since(began) >= WINDOW)
        {
            self.began = Some(now);
            self.written = 0;
        }

        if self.written < LINES_PER_WINDOW {
            self.written += 1;
            return true;
        }

        self.suppressed += 1;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_a_few_per_second_and_counts_the_rest() {
        let start = Instant::now();
        let throttle = LogThrottle::default();
        let written = (0..100)
            .filter(|_| throttle.window().count_line(start))
            .count();
        assert_eq!(
            (written, throttle.take_suppressed()),
            (LINES_PER_WINDOW as usize, 90)
        );
        assert_eq!(throttle.take_suppressed(), 0, "counted once");
        assert!(
            throttle.window().count_line(start + WINDOW),
            "a new second, a new allowance"
        );
    }
}
