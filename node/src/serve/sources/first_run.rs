//! Whether the first run over the sources may still add keys, so that a list of keys would be partial.

use std::time::{Duration, Instant};

/// A source that yields no key for this long may hang, and no longer holds lists back.
const STALL_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstRun {
    /// Nothing is known to be missing. A restarted node stays here while it finds only keys that the
    /// cluster has, however slow its sources are.
    NothingNew,
    /// The cluster has lacked keys. The time is that of the last progress.
    Importing(Instant),
    Ended,
}

impl FirstRun {
    pub(super) fn expect_keys(&mut self, now: Instant) {
        if *self != Self::Ended {
            *self = Self::Importing(now);
        }
    }

    /// A key that the cluster has counts too, because another node may just have imported it.
    pub(super) const fn record_progress(&mut self, now: Instant) {
        if let Self::Importing(since) = self {
            *since = now;
        }
    }

    pub(super) fn are_keys_arriving(self, is_cluster_empty: bool, now: Instant) -> bool {
        match self {
            Self::NothingNew => is_cluster_empty,
            Self::Importing(since) => now.saturating_duration_since(since) < STALL_MAX,
            Self::Ended => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_run_that_brings_keys_holds_lists_back() {
        let now = Instant::now();
        let later = now + STALL_MAX;

        let mut run = FirstRun::NothingNew;
        assert!(run.are_keys_arriving(true, now), "a new cluster");
        run.record_progress(now);
        assert!(!run.are_keys_arriving(false, now), "a restart");

        run.expect_keys(now);
        assert!(run.are_keys_arriving(false, now), "between two batches");
        assert!(!run.are_keys_arriving(true, later), "a source hangs");
        run.record_progress(later);
        assert!(run.are_keys_arriving(false, later), "a long import");

        run = FirstRun::Ended;
        run.expect_keys(later);
        assert!(!run.are_keys_arriving(true, later), "a reload");
    }
}
