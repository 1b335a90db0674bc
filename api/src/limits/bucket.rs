//! Token buckets: how often one caller may call.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Instant;

/// The most callers tracked at one time. Beyond that, those with a full bucket are forgotten. If
/// there are none, newcomers share one bucket, so that nobody can exhaust the memory.
const CALLERS_MAX: usize = 1024;

/// The name of that shared bucket; no certificate or address has it.
const SHARED: &str = "";

/// How often one caller may call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// The most calls allowed at once after a pause.
    pub burst: u32,
    /// The sustained number of calls per second.
    pub per_second: u32,
}

impl Default for RateLimit {
    /// Enough for a tool that imports keystores one by one.
    fn default() -> Self {
        Self {
            burst: 100,
            per_second: 10,
        }
    }
}

/// The buckets of all callers.
#[derive(Debug)]
pub(crate) struct Buckets {
    limit: RateLimit,
    callers: Mutex<HashMap<String, Bucket>>,
}

/// One caller's remaining calls.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bucket {
    limit: RateLimit,
    calls: f64,
    refilled_at: Instant,
}

impl Buckets {
    /// `limit` applies to callers without one of their own.
    pub(crate) fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            callers: Mutex::default(),
        }
    }

    /// Takes one call from the caller's bucket, or fails with the seconds until the next is
    /// available.
    pub(crate) fn take(&self, caller: &str, now: Instant) -> Result<(), u64> {
        self.take_within(caller, self.limit, now)
    }

    /// [`Self::take`] for a caller with a limit of its own, which may have changed since its last
    /// call.
    pub(crate) fn take_within(
        &self,
        caller: &str,
        limit: RateLimit,
        now: Instant,
    ) -> Result<(), u64> {
        // Raise both numbers to at least 1: a bucket that holds nothing, or never refills, would
        // refuse every call forever.
        let limit = RateLimit {
            burst: limit.burst.max(1),
            per_second: limit.per_second.max(1),
        };

        let mut callers = self.callers.lock();
        if let Some(bucket) = callers.get_mut(caller) {
            return bucket.take(limit, now);
        }

        if callers.len() >= CALLERS_MAX {
            callers.retain(|_, bucket| bucket.calls_at(now) < f64::from(bucket.limit.burst));
        }
        let name = if callers.len() < CALLERS_MAX {
            caller
        } else {
            SHARED
        };
        callers
            .entry(name.to_owned())
            .or_insert(Bucket::full(limit, now))
            .take(limit, now)
    }
}

impl Bucket {
    pub(crate) fn full(limit: RateLimit, now: Instant) -> Self {
        Self {
            limit,
            calls: f64::from(limit.burst),
            refilled_at: now,
        }
    }

    /// Takes one call, applying `limit` from now on, or fails with the seconds until the next is
    /// available.
    pub(crate) fn take(&mut self, limit: RateLimit, now: Instant) -> Result<(), u64> {
        *self = Self {
            limit,
            calls: self.calls_at(now).min(f64::from(limit.burst)),
            refilled_at: now.max(self.refilled_at),
        };

        if self.calls < 1.0 {
            let seconds = (1.0 - self.calls) / f64::from(limit.per_second);
            // At most one call is missing, so this is a small number.
            return Err((seconds.ceil() as u64).max(1));
        }

        self.calls -= 1.0;
        Ok(())
    }

    /// The calls available at `now`, not capped at the burst size.
    fn calls_at(&self, now: Instant) -> f64 {
        let elapsed_s = now
            .saturating_duration_since(self.refilled_at)
            .as_secs_f64();
        f64::from(self.limit.per_second).mul_add(elapsed_s, self.calls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_burst_then_a_rate_and_each_caller_for_itself() {
        let buckets = Buckets::new(RateLimit {
            burst: 3,
            per_second: 2,
        });
        let start = Instant::now();
        let taken =
            |caller: &str, after: u64| buckets.take(caller, start + Duration::from_millis(after));

        for _ in 0..3 {
            assert_eq!(taken("alice", 0), Ok(()));
        }
        assert_eq!(taken("alice", 0), Err(1));
        assert_eq!(taken("bob", 0), Ok(()), "another caller");
        assert_eq!(taken("alice", 400), Err(1));
        assert_eq!(taken("alice", 500), Ok(()), "two calls per second");
        assert_eq!(taken("alice", 500), Err(1));

        for _ in 0..3 {
            assert_eq!(taken("alice", 3_600_000), Ok(()), "never more than a burst");
        }
        assert_eq!(taken("alice", 3_600_000), Err(1));
    }

    #[test]
    fn strangers_cannot_fill_the_memory_or_lock_out_who_is_known() {
        let buckets = Buckets::new(RateLimit {
            burst: 2,
            per_second: 1,
        });
        let start = Instant::now();

        for number in 0..CALLERS_MAX {
            assert_eq!(buckets.take(&number.to_string(), start), Ok(()));
        }

        // None of them has a full bucket, so newcomers share one.
        for number in 0..2 {
            assert_eq!(buckets.take(&format!("new {number}"), start), Ok(()));
        }
        assert_eq!(buckets.take("new 2", start), Err(1));
        assert_eq!(buckets.take("7", start), Ok(()), "its own second call");

        let held = |buckets: &Buckets| buckets.callers.lock().len();
        assert_eq!(held(&buckets), CALLERS_MAX + 1);
        assert_eq!(
            buckets.take("later", start + Duration::from_secs(60)),
            Ok(())
        );
        assert_eq!(held(&buckets), 1, "idle callers are forgotten");
    }

    #[test]
    fn a_limit_of_nothing_is_a_limit_of_one() {
        let buckets = Buckets::new(RateLimit {
            burst: 0,
            per_second: 0,
        });
        let start = Instant::now();
        assert_eq!(buckets.take("alice", start), Ok(()));
        assert_eq!(
            buckets.take("alice", start + Duration::from_secs(2)),
            Ok(())
        );
    }

    #[test]
    fn a_caller_with_a_limit_of_its_own_keeps_what_it_has_left_when_that_changes() {
        let buckets = Buckets::new(RateLimit {
            burst: 1,
            per_second: 1,
        });
        let start = Instant::now();
        let taken = |burst, per_second, after| {
            buckets.take_within(
                "alice",
                RateLimit { burst, per_second },
                start + Duration::from_secs(after),
            )
        };

        for _ in 0..10 {
            assert_eq!(taken(10, 5, 0), Ok(()));
        }
        assert_eq!(taken(10, 5, 0), Err(1));
        assert_eq!(
            taken(100, 50, 0),
            Err(1),
            "a greater limit fills from now on"
        );

        for _ in 0..50 {
            assert_eq!(taken(100, 50, 1), Ok(()));
        }
        assert_eq!(taken(100, 50, 1), Err(1));

        for _ in 0..2 {
            assert_eq!(taken(2, 1, 60), Ok(()), "a smaller one holds at once");
        }
        assert_eq!(taken(2, 1, 60), Err(1));
        assert_eq!(buckets.take("bob", start), Ok(()));
        assert_eq!(buckets.take("bob", start), Err(1));
    }
}
