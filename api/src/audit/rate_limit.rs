//! Rate limits for audit records that callers can cause at will.
//!
//! The audit log often shares a disk with the Raft log, and unbounded writes would fill it and stop
//! the node. Both strangers and a client with a stolen certificate could cause such writes. Each
//! kind and caller has its own limit, so that one flood does not hide another. Records over the
//! limit are counted, and the count is reported in a single record.

use crate::limits::bucket::{Bucket, Buckets, RateLimit};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;

/// The limit for unauthenticated callers: enough to record every caller of a misconfigured site. A
/// sustained flood writes about 50 MB a day.
const UNAUTHENTICATED: RateLimit = RateLimit {
    burst: 100,
    per_second: 1,
};

/// Enough to record one epoch's registrations of ten thousand validators, and every conflict of a
/// validator that runs twice. A sustained flood writes about 250 MB a day.
const CLIENTS: RateLimit = RateLimit {
    burst: 10_000,
    per_second: 5,
};

/// Enough to record the first minutes of an outage for ten thousand validators. A sustained flood
/// writes about 50 MB a day.
const OUTAGES: RateLimit = RateLimit {
    burst: 10_000,
    per_second: 1,
};

/// The limit for all callers together, as a multiple of the limit for one.
const CALLERS_AT_FULL_RATE: u32 = 4;

/// The kinds of records that are rate-limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditRateLimit {
    /// Connections refused by their address.
    Connections,
    /// Requests whose `Host` is not allowed.
    Hosts,
    /// Refused credentials, and callers without any.
    Credentials,
    /// Callers that are known, but may not do what they ask for.
    Denied,
    /// Calls over a rate limit, or during a back-off.
    TooMany,
    /// Denied calls of administrators and key managers. Kept apart so that a flood of denied sign
    /// requests cannot hide them.
    Administration,
    /// Blocks, exits, deposits and registrations that could not be signed.
    Failed,
    /// Other duties that could not be signed. Kept apart so that they cannot hide a block.
    Missed,
    /// Requests refused by slashing protection, or meant for another chain.
    Slashable,
    /// Blocks and exits that were signed.
    Signed,
    /// Registrations and deposits that were signed.
    Registered,
    /// Commitments of Commit-Boost modules that were signed.
    Committed,
    /// The keyholder refused a request, or the node refused the keyholder.
    Keyholder,
}

impl AuditRateLimit {
    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Connections => "connections refused because of their source address",
            Self::Hosts => "requests to a foreign host",
            Self::Credentials => "refused credentials",
            Self::Denied => "denied calls",
            Self::TooMany => "calls over a rate limit",
            Self::Administration => "denied calls of administrators and key managers",
            Self::Failed => "signatures that could not be made",
            Self::Missed => "duties that could not be signed",
            Self::Slashable => "requests that slashing protection refused",
            Self::Signed => "blocks and exits that were signed",
            Self::Registered => "registrations and deposits that were signed",
            Self::Committed => "commitments that were signed",
            Self::Keyholder => "refusals by the keyholder, or of the keyholder by this node",
        }
    }

    const fn rate(self) -> RateLimit {
        match self {
            Self::Slashable | Self::Signed | Self::Registered | Self::Committed => CLIENTS,
            Self::Missed => OUTAGES,
            Self::Connections
            | Self::Hosts
            | Self::Credentials
            | Self::Denied
            | Self::TooMany
            | Self::Administration
            | Self::Failed
            | Self::Keyholder => UNAUTHENTICATED,
        }
    }
}

/// The remaining budget of each kind.
#[derive(Default)]
pub(super) struct Budgets(Mutex<BTreeMap<AuditRateLimit, Budget>>);

struct Budget {
    by_caller: Buckets,
    total: Bucket,
    dropped: u64,
    is_report_scheduled: bool,
}

impl Budgets {
    /// Returns whether a record may be written. If not, the record is counted as dropped and,
    /// unless a report is already scheduled, `schedule_report` is called; it returns whether it
    /// scheduled one.
    pub(super) fn take(
        &self,
        kind: AuditRateLimit,
        caller: &str,
        now: Instant,
        schedule_report: impl FnOnce() -> bool,
    ) -> bool {
        let RateLimit { burst, per_second } = kind.rate();
        let total_rate = RateLimit {
            burst: burst * CALLERS_AT_FULL_RATE,
            per_second: per_second * CALLERS_AT_FULL_RATE,
        };

        let mut budgets = self.0.lock();
        let new_budget = || Budget {
            by_caller: Buckets::new(kind.rate()),
            total: Bucket::full(total_rate, now),
            dropped: 0,
            is_report_scheduled: false,
        };
        let budget = budgets.entry(kind).or_insert_with(new_budget);

        if budget.by_caller.take(caller, now).is_ok() && budget.total.take(total_rate, now).is_ok()
        {
            return true;
        }

        budget.dropped += 1;
        budget.is_report_scheduled = budget.is_report_scheduled || schedule_report();
        false
    }

    /// The number of records left out since the last call.
    pub(super) fn take_dropped_count(&self, kind: AuditRateLimit) -> u64 {
        self.0.lock().get_mut(&kind).map_or(0, |budget| {
            budget.is_report_scheduled = false;
            std::mem::take(&mut budget.dropped)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn one_flood_hides_no_other_caller_and_many_are_bounded() {
        let now = Instant::now();
        let budgets = Budgets::default();
        let written = |caller| {
            (0..1000)
                .filter(|_| budgets.take(AuditRateLimit::Denied, caller, now, || true))
                .count()
        };

        assert_eq!(
            ["a", "a", "b", "c", "d", "e"].map(written),
            [100, 0, 100, 100, 100, 0]
        );
    }

    #[test]
    fn a_burst_and_then_one_in_each_period() {
        let start = Instant::now();
        let budgets = Budgets::default();
        let every = Duration::from_secs(1);
        let written = |after| {
            (0..1000)
                .filter(|_| budgets.take(AuditRateLimit::Hosts, "one", start + after, || true))
                .count()
        };

        assert_eq!(written(Duration::ZERO), UNAUTHENTICATED.burst as usize);
        assert_eq!(written(every / 2), 0);
        assert_eq!(written(every * 3 / 2), 1);
        assert_eq!(written(every * 2), 1, "half a period was not lost");
        assert_eq!(
            written(every * 1_000_000),
            UNAUTHENTICATED.burst as usize,
            "never more than a burst"
        );
    }
}
