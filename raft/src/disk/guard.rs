//! Decides when a disk is too full to lead, to take proposals or to take appends.
//!
//! ```text
//! Fine --(use >= warn)--> Warned --(use >= stop, or hardly a segment left)--> Stopped --(3 points below, room)--> ..
//! ```
//! A failed write to the log is fatal. So a node stops leading and proposing while there is still
//! room for the entries that the others commit. When almost no space is left it also refuses their
//! appends: it falls behind, but stays up.

use consigner_storage::{DataUse, DiskSpace, SpaceProbe, disk_space};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Disk usage thresholds and the size limit of the log.
#[derive(Clone)]
pub struct DiskOptions {
    /// Usage in percent at which the node warns.
    pub warn_percent: u8,
    /// Usage in percent at which the node stops taking proposals and leading.
    pub stop_percent: u8,
    /// Log bytes that trigger a snapshot; also the most that is kept behind the newest snapshot.
    pub snapshot_bytes: u64,
    /// How the file system is measured.
    pub probe: SpaceProbe,
}

/// How full the disk is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskLevel {
    /// There is room.
    #[default]
    Fine,
    /// Past the warning threshold.
    Warned,
    /// No proposals, no leadership.
    Stopped,
}

/// The last measurement of a node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// The resulting level.
    pub level: DiskLevel,
    /// Use of the file system, percent, as `df` prints it.
    pub used_percent: u8,
    /// Bytes available to this process.
    pub free_bytes: u64,
    /// Size of the file system, bytes.
    pub total_bytes: u64,
    /// The log's segments, bytes.
    pub log_bytes: u64,
    /// State and outbox, bytes.
    pub state_bytes: u64,
    /// Snapshots, bytes.
    pub snapshot_bytes: u64,
    /// Segments of the outbox, bytes.
    #[serde(default)]
    pub archive_bytes: u64,
    /// Audit and the rest of the data directory, bytes.
    pub other_bytes: u64,
    /// Rows that wait for the archive.
    pub outbox_rows: u64,
}

/// Free space below which a node stops whatever the percentage: four log segments, enough for a new
/// segment, a snapshot and sled's background writes.
pub(crate) const STOP_FREE: u64 = 32 * 1024 * 1024;

/// Free space with which a node goes on although [`STOP_PERCENT`] is reached. The last 5 % of a disk
/// that also holds the chain would last a node for years.
const AMPLE_FREE: u64 = 6 << 30;

/// The same with hysteresis.
const AMPLE_FREE_TO_RESUME: u64 = 8 << 30;

/// Free space below which a node refuses appends: the next segment might not fit.
pub(crate) const STARVED_FREE: u64 = 12 * 1024 * 1024;

/// Hysteresis in percentage points, so that one snapshot more or less does not decide who leads.
pub(crate) const MARGIN: u8 = 3;

/// A leader that is as busy as a slow disk allows writes this much in about two seconds.
const SNAPSHOT_BYTES: u64 = 64 * 1024 * 1024;

const WARN_PERCENT: u8 = 80;
const STOP_PERCENT: u8 = 95;

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            warn_percent: WARN_PERCENT,
            stop_percent: STOP_PERCENT,
            snapshot_bytes: SNAPSHOT_BYTES,
            probe: Arc::new(disk_space),
        }
    }
}

impl fmt::Debug for DiskOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            warn_percent,
            stop_percent,
            snapshot_bytes,
            probe: _,
        } = self;
        write!(
            f,
            "DiskOptions {{ {warn_percent} %, {stop_percent} %, {snapshot_bytes} bytes }}"
        )
    }
}

impl DiskOptions {
    /// A threshold below the default is the operator's reserve for others, whatever the disk's size.
    const fn is_full(&self, used_percent: u8, free_bytes: u64, margin: u8) -> bool {
        let ample = if margin == 0 {
            AMPLE_FREE
        } else {
            AMPLE_FREE_TO_RESUME
        };
        is_reached(used_percent, self.stop_percent, margin)
            && (free_bytes < ample || self.stop_percent < STOP_PERCENT)
    }

    /// The level after a measurement, given the level before.
    fn next_level(&self, previous: DiskLevel, space: &DiskSpace) -> DiskLevel {
        let used = space.used_percent();
        // Hysteresis: the disk needs more free space to leave a level than it had on entering it.
        let (margin, min_free_bytes) = if previous == DiskLevel::Stopped {
            (MARGIN, STOP_FREE * 2)
        } else {
            (0, STOP_FREE)
        };

        if self.is_full(used, space.free, margin) || space.free < min_free_bytes {
            return DiskLevel::Stopped;
        }

        let margin = if previous == DiskLevel::Fine {
            0
        } else {
            MARGIN
        };
        if is_reached(used, self.warn_percent, margin) {
            DiskLevel::Warned
        } else {
            DiskLevel::Fine
        }
    }
}

/// Whether usage has reached `threshold` or, with a non-zero `margin`, is less than `margin` points
/// below it.
const fn is_reached(used: u8, threshold: u8, margin: u8) -> bool {
    if margin == 0 {
        used >= threshold
    } else {
        used > threshold.saturating_sub(margin)
    }
}

/// The last measured state of this node's disk.
pub(crate) struct DiskGuard {
    pub(crate) options: DiskOptions,
    pub(crate) dir: PathBuf,
    latest: Mutex<DiskStatus>,
    is_stopped: AtomicBool,
    is_starved: AtomicBool,
}

impl DiskGuard {
    /// A guard without a measurement.
    pub(crate) fn new(options: DiskOptions, dir: PathBuf) -> Self {
        let is_stopped = AtomicBool::new(false);
        let is_starved = AtomicBool::new(false);
        Self {
            options,
            dir,
            latest: Mutex::default(),
            is_stopped,
            is_starved,
        }
    }

    /// Records a measurement. Returns the previous and the new level.
    pub(crate) fn record_measurement(
        &self,
        space: &DiskSpace,
        data: Option<&DataUse>,
        outbox_rows: u64,
    ) -> (DiskLevel, DiskLevel) {
        let mut status = self.latest.lock();
        let previous_level = status.level;

        status.level = self.options.next_level(previous_level, space);
        status.used_percent = space.used_percent();
        status.free_bytes = space.free;
        status.total_bytes = space.total;
        status.outbox_rows = outbox_rows;
        if let Some(data) = data {
            status.log_bytes = data.log;
            status.state_bytes = data.state;
            status.snapshot_bytes = data.snapshots;
            status.archive_bytes = data.archive;
            status.other_bytes = data.other;
        }

        self.is_stopped
            .store(status.level == DiskLevel::Stopped, Ordering::Relaxed);
        self.is_starved
            .store(space.free < STARVED_FREE, Ordering::Relaxed);

        (previous_level, status.level)
    }

    /// The last measurement.
    pub(crate) fn status(&self) -> DiskStatus {
        self.latest.lock().clone()
    }

    /// Whether this node leaves leading and proposing to others.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Whether the disk is too full even for replicated entries.
    pub(crate) fn is_starved(&self) -> bool {
        self.is_starved.load(Ordering::Relaxed)
    }

    /// Whether there is room for outbox rows fetched from other members. Storing them must not push
    /// the disk to the stop threshold, which would end this node's leadership. The warning level is
    /// ignored, because a repair only restores rows that this node should already have, and a disk
    /// that stays at 85 % would otherwise never be repaired.
    pub(crate) fn has_room_for_repair(&self) -> bool {
        let status = self.latest.lock();
        let is_near_stop = self
            .options
            .is_full(status.used_percent, status.free_bytes, MARGIN);
        let is_size_unknown = status.total_bytes == 0;
        let has_headroom = status.free_bytes >= STOP_FREE * 2;
        !is_near_stop && (is_size_unknown || has_headroom)
    }

    /// If this node rejects proposals, the reason.
    pub(crate) fn proposal_refusal(&self) -> Option<String> {
        self.is_stopped().then(|| {
            let disk = self.status();
            let stop_percent = self.options.stop_percent;
            let used_percent = disk.used_percent;
            let free_mib = disk.free_bytes >> 20;
            format!(
                "the disk of this node is {used_percent} % full, {free_mib} MiB are free: at {stop_percent} % or \
                 more, the node rejects proposals and cannot be the leader"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn space(used_percent: u64) -> DiskSpace {
        DiskSpace {
            total: 100 * GIB,
            used: used_percent * GIB,
            free: (100 - used_percent) * GIB,
        }
    }

    fn guard() -> DiskGuard {
        DiskGuard::new(DiskOptions::default(), PathBuf::new())
    }

    #[test]
    fn marks_are_reached_at_once_and_left_three_points_below() {
        use DiskLevel::{Fine, Stopped, Warned};
        let guard = guard();
        let cases = [
            (79, Fine),
            (80, Warned),
            (78, Warned),
            (77, Fine),
            (79, Fine),
            (94, Warned),
            (95, Stopped),
            (93, Stopped),
            (92, Warned),
            (94, Warned),
            (99, Stopped),
            (76, Fine),
        ];

        let mut before = Fine;
        for (percent, level) in cases {
            assert_eq!(
                guard.record_measurement(&space(percent), None, 0),
                (before, level),
                "{percent} %"
            );
            assert_eq!(guard.is_stopped(), level == Stopped);
            assert_eq!(guard.proposal_refusal().is_some(), level == Stopped);
            before = level;
        }
    }

    #[test]
    fn what_is_missing_comes_back_until_shortly_before_the_stop_mark() {
        let guard = guard();
        assert!(guard.has_room_for_repair(), "not looked yet");

        for (percent, has_room) in [
            (79, true),
            (80, true),
            (92, true),
            (93, false),
            (95, false),
            (92, true),
            (10, true),
        ] {
            guard.record_measurement(&space(percent), None, 0);
            assert_eq!(guard.has_room_for_repair(), has_room, "{percent} %");
        }

        let little = DiskSpace {
            total: GIB,
            used: GIB / 2,
            free: STOP_FREE * 2 - 1,
        };
        guard.record_measurement(&little, None, 0);
        assert!(
            !guard.has_room_for_repair(),
            "few bytes are left, whatever the percentage says"
        );
    }

    #[test]
    fn on_a_small_disk_it_is_the_free_room_that_counts() {
        let guard = guard();
        let space = |free| DiskSpace {
            total: GIB / 2,
            used: GIB / 16,
            free,
        };

        assert_eq!(
            guard.record_measurement(&space(STOP_FREE), None, 0).1,
            DiskLevel::Fine
        );
        assert_eq!(
            guard.record_measurement(&space(STOP_FREE - 1), None, 0).1,
            DiskLevel::Stopped
        );

        assert!(!guard.is_starved());
        guard.record_measurement(&space(STARVED_FREE - 1), None, 0);
        assert!(guard.is_starved());

        assert_eq!(
            guard
                .record_measurement(&space(STOP_FREE * 2 - 1), None, 0)
                .1,
            DiskLevel::Stopped,
            "not for a moment's room"
        );
        assert!(!guard.is_starved());
        assert_eq!(
            guard.record_measurement(&space(STOP_FREE * 2), None, 0).1,
            DiskLevel::Fine
        );
    }

    #[test]
    fn a_large_disk_is_used_to_its_last_gibibytes_unless_the_operator_keeps_a_reserve() {
        use DiskLevel::{Stopped, Warned};
        let space = |free| DiskSpace {
            total: 2000 * GIB,
            used: (2000 - free) * GIB,
            free: free * GIB,
        };

        let guard = guard();
        for (free, level) in [
            (100, Warned),
            (6, Warned),
            (5, Stopped),
            (7, Stopped),
            (8, Warned),
        ] {
            assert_eq!(guard.record_measurement(&space(free), None, 0).1, level);
            assert_eq!(guard.has_room_for_repair(), free >= 8);
        }

        for (stop_percent, level) in [(90, Stopped), (99, Warned)] {
            let options = DiskOptions {
                stop_percent,
                ..DiskOptions::default()
            };
            assert_eq!(options.next_level(Warned, &space(10)), level);
        }
    }

    #[test]
    fn the_reason_names_the_numbers() {
        let guard = guard();
        let data = DataUse {
            log: 1,
            state: 2,
            snapshots: 3,
            archive: 5,
            other: 4,
        };

        guard.record_measurement(&space(96), Some(&data), 7);
        let refusal = guard.proposal_refusal().unwrap_or_default();
        assert!(
            refusal.contains("96 % full, 4096 MiB are free: at 95 % or more"),
            "{refusal}"
        );

        guard.record_measurement(&space(97), None, 8);
        let status = guard.status();
        assert_eq!(
            (
                status.log_bytes,
                status.state_bytes,
                status.snapshot_bytes,
                status.other_bytes
            ),
            (1, 2, 3, 4)
        );
        assert_eq!(status.archive_bytes, 5);
        assert_eq!((status.outbox_rows, status.used_percent), (8, 97));
    }
}
