//! Tracks how much of its share of the disk the outbox uses.
//!
//! ```text
//! Fine --(50 % of the share)--> Half --(80 %)--> High --(100 %)--> Full --(3 points below a threshold)--> ..
//! ```
//! The levels only warn. A missing archive must not cost a signature, so only the disk's own guard
//! stops proposals.

use super::OutboxOptions;
use crate::disk::guard::MARGIN;
use consigner_status::{OutboxLevel, OutboxStatus, RepairStatus};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Limit on concurrent outbox reads for other members, since each blocks a thread for as long as
/// the disk hangs. Further callers must retry.
const ANSWERS_MAX: usize = 2;

/// The thresholds of the levels, in percent of the share.
const HALF_PERCENT: u64 = 50;
const HIGH_PERCENT: u64 = 80;
const FULL_PERCENT: u64 = 100;

/// The latest status of this node's outbox.
pub(crate) struct OutboxGuard {
    pub(crate) options: OutboxOptions,
    /// Limits concurrent reads for other members.
    pub(crate) answers: Arc<Semaphore>,
    latest: Mutex<OutboxStatus>,
}

impl OutboxGuard {
    pub(crate) fn new(options: OutboxOptions) -> Self {
        let answers = Arc::new(Semaphore::new(ANSWERS_MAX));
        Self {
            options,
            answers,
            latest: Mutex::default(),
        }
    }

    /// The outbox's share in bytes; `None` until the disk has been measured.
    pub(crate) fn share_bytes(&self, disk_total: u64) -> Option<u64> {
        if disk_total == 0 {
            return None;
        }

        let share = u128::from(disk_total) * u128::from(self.options.share_percent) / 100;
        u64::try_from(share).ok()
    }

    /// Stores a new status and computes its level. Returns the previous and the new level.
    pub(crate) fn record_status(&self, status: OutboxStatus) -> (OutboxLevel, OutboxLevel) {
        let mut latest = self.latest.lock();
        let previous_level = latest.level;
        let level = next_level(previous_level, status.bytes, status.limit_bytes);
        *latest = OutboxStatus {
            level,
            healing: latest.healing.take(),
            ..status
        };

        (previous_level, level)
    }

    pub(crate) fn set_repair_status(&self, healing: Option<RepairStatus>) {
        self.latest.lock().healing = healing;
    }

    pub(crate) fn status(&self) -> OutboxStatus {
        self.latest.lock().clone()
    }

    /// Rows waiting in the store and in segments, as the keeper last counted them. Cached because
    /// the outbox may block on a hung disk, and statuses are built on async threads.
    pub fn rows(&self) -> u64 {
        self.status().rows
    }
}

/// The level that follows `previous_level`; unchanged while there is no limit yet.
fn next_level(previous_level: OutboxLevel, bytes: u64, limit: u64) -> OutboxLevel {
    if limit == 0 {
        return previous_level;
    }

    let percent = u128::from(bytes) * 100 / u128::from(limit);
    let thresholds = [
        (OutboxLevel::Full, FULL_PERCENT),
        (OutboxLevel::High, HIGH_PERCENT),
        (OutboxLevel::Half, HALF_PERCENT),
    ];

    let reached = thresholds.into_iter().find(|(level, threshold)| {
        // Hysteresis, so that one entry more or less does not produce a log line.
        let was_reached = previous_level >= *level;
        if was_reached {
            percent > u128::from(threshold - u64::from(MARGIN))
        } else {
            percent >= u128::from(*threshold)
        }
    });

    reached.map_or(OutboxLevel::Fine, |(level, _)| level)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(bytes: u64) -> OutboxStatus {
        OutboxStatus {
            rows: 7,
            bytes,
            limit_bytes: 100 << 10,
            oldest_index: Some(3),
            ..OutboxStatus::default()
        }
    }

    #[test]
    fn thresholds_are_reached_at_once_and_left_three_points_below() {
        use OutboxLevel::{Fine, Full, Half, High};
        let guard = OutboxGuard::new(OutboxOptions::default());
        let cases = [
            (49, Fine),
            (50, Half),
            (48, Half),
            (47, Fine),
            (80, High),
            (78, High),
            (77, Half),
            (100, Full),
            (98, Full),
            (97, High),
            (150, Full),
            (0, Fine),
        ];

        let mut before = Fine;
        for (percent, level) in cases {
            assert_eq!(
                guard.record_status(status(percent << 10)),
                (before, level),
                "{percent} %"
            );
            before = level;
        }
    }

    #[test]
    fn a_share_is_of_the_whole_file_system_once_that_is_known() {
        let guard = OutboxGuard::new(OutboxOptions {
            share_percent: 20,
            ..OutboxOptions::default()
        });
        assert_eq!(
            (
                guard.share_bytes(0),
                guard.share_bytes(1_000),
                guard.share_bytes(u64::MAX)
            ),
            (None, Some(200), Some(u64::MAX / 5))
        );
    }
}
