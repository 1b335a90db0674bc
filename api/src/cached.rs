//! A value that is computed at most once a second.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a value is reused. Monitors poll every second or more often, and walking 100,000
/// validators holds up `apply` for a millisecond.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The last value, and when it was computed.
#[derive(Debug, Default)]
pub(crate) struct Cached<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> Cached<T> {
    pub(crate) fn get(&self, now: Instant, compute: impl FnOnce() -> T) -> T {
        let mut cached = self.0.lock();
        cached.take_if(|(computed_at, _)| now.duration_since(*computed_at) >= MAX_AGE);
        cached.get_or_insert_with(|| (now, compute())).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_again_only_after_a_second() {
        let count = Cached::default();
        let start = Instant::now();

        assert_eq!(count.get(start, || 1), 1);
        assert_eq!(count.get(start + MAX_AGE / 2, || 2), 1);
        assert_eq!(count.get(start + MAX_AGE, || 3), 3);
    }
}
