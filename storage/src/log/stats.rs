//! Counters of the log's writer, for the node's metrics.

use std::time::Duration;

/// Upper bounds of the fsync latency buckets, in microseconds. [`WalStats::fsync_buckets`] has one
/// more bucket, for anything slower.
pub const FSYNC_BUCKETS_US: [u64; 10] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 20_000, 100_000, 1_000_000,
];

/// Counters since open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WalStats {
    /// Frames written, with one fdatasync each.
    pub fsyncs: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes written as frames, padding included.
    pub bytes: u64,
    /// Time spent in those fdatasyncs, microseconds.
    pub fsync_total_us: u64,
    /// The longest of them, microseconds.
    pub fsync_max_us: u64,
    /// Counts per bucket of [`FSYNC_BUCKETS_US`], not cumulative; the last is for longer ones.
    pub fsync_buckets: [u64; FSYNC_BUCKETS_US.len() + 1],
}

impl WalStats {
    pub(crate) fn add_frame(&mut self, entries: u64, bytes: u64, fsync: Duration) {
        let micros = u64::try_from(fsync.as_micros()).unwrap_or(u64::MAX);
        self.fsyncs += 1;
        self.entries += entries;
        self.bytes += bytes;
        self.fsync_total_us += micros;
        self.fsync_max_us = self.fsync_max_us.max(micros);

        let bucket = FSYNC_BUCKETS_US.partition_point(|bound| *bound < micros);
        if let Some(count) = self.fsync_buckets.get_mut(bucket) {
            *count += 1;
        }
    }
}
