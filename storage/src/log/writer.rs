//! The writer thread: one batch, one frame, one fdatasync, then the callbacks.
//!
//! The first failed write, fsync, rename or unlink poisons the log and ends the thread; nothing is
//! retried.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use super::frame::{self, Expected, FRAME_HEADER};
use super::index::Location;
use super::queue::{Batch, Shared};
use super::record::Record;
use super::recover::{Segment, update_max_indexes};
use super::replay::Checkpoint;
use super::segment::{self, FRAMES_START, SegmentHeader};
use super::{WalError, repair};

/// The state of the writer thread: where the next frame goes, and the checkpoint that starts the
/// next segment.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    segments: VecDeque<Segment>,
    /// Offset of the next frame in the last segment.
    write_offset: u64,
    next: Expected,
    /// The checkpoint as of the last durable frame.
    durable: Checkpoint,
}

/// Poisons the log if the thread panics, so that callers do not wait forever.
struct PanicGuard(Arc<Shared>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0
                .poison(&WalError::Poisoned("the writer thread panicked".into()));
        }
    }
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        segments: VecDeque<Segment>,
        write_offset: u64,
        next: Expected,
        durable: Checkpoint,
    ) -> Writer {
        Writer {
            shared,
            segments,
            write_offset,
            next,
            durable,
        }
    }

    /// Works until the log is closed and its queue empty, or poisoned.
    pub(crate) fn run(mut self) {
        let _guard = PanicGuard(Arc::clone(&self.shared));
        while let Some(batch) = self.shared.next_batch() {
            let Batch { calls, committed } = batch;
            let ends_segment = calls.iter().any(|call| call.ends_segment);
            let (records, callbacks): (Vec<_>, Vec<_>) = calls
                .into_iter()
                .map(|call| (call.records, call.done))
                .unzip();
            let records: Vec<_> = records.into_iter().flatten().collect();

            let mut result = self.write(records, committed.map(Record::Committed));
            if ends_segment {
                result = result.and_then(|()| self.end_segment());
            }
            if let Err(error) = &result {
                self.shared.poison(error);
            }

            for done in callbacks {
                done(result.clone());
            }
            if result.is_err() {
                return;
            }
        }
    }

    fn write(
        &mut self,
        records_with_tickets: Vec<(Record, u64)>,
        committed: Option<Record>,
    ) -> Result<(), WalError> {
        if records_with_tickets.is_empty() {
            // Nothing to make durable, so the committed position waits for the next frame too.
            self.shared.lock().committed_unwritten |= committed.is_some();
            return Ok(());
        }

        let (mut records, tickets): (Vec<_>, Vec<_>) = records_with_tickets.into_iter().unzip();
        records.extend(committed);
        let body_len: usize = records.iter().map(Record::encoded_len).sum();

        let start = self.make_room(frame::extent(body_len) as u64)?;
        self.write_frame(&records)?;

        self.record_locations(&records, &tickets, start);
        for record in &records {
            update_max_indexes(&mut self.segments, record);
            self.durable.apply(record);
        }

        if records
            .iter()
            .any(|record| matches!(record, Record::Purge(_)))
        {
            self.unlink_purged()?;
        }

        Ok(())
    }

    /// Writes and syncs the frame at `self.write_offset`, and advances past it.
    fn write_frame(&mut self, records: &[Record]) -> Result<(), WalError> {
        let (bytes, chain) = frame::encode(self.next, records);
        let active = self.active_segment()?;
        let io_error = |action: &str| {
            WalError::io(format!(
                "{action} frame {} in segment {}",
                self.next.sequence, active.number
            ))
        };

        active
            .file
            .write_all_at(&bytes, self.write_offset)
            .map_err(io_error("writing"))?;

        let started = Instant::now();
        active.file.sync_data().map_err(io_error("syncing"))?;
        let elapsed = started.elapsed();

        let entries = records
            .iter()
            .filter(|record| matches!(record, Record::Entry(..)))
            .count();
        self.shared
            .lock()
            .stats
            .add_frame(entries as u64, bytes.len() as u64, elapsed);

        self.write_offset += bytes.len() as u64;
        self.next = Expected {
            sequence: self.next.sequence + 1,
            chain,
            ..self.next
        };
        Ok(())
    }

    fn active_segment(&self) -> Result<&Segment, WalError> {
        self.segments
            .back()
            .ok_or_else(|| WalError::Incomplete("the log has no segment to write to".into()))
    }

    /// Starts a new segment when the frame does not fit; returns where the frame goes.
    fn make_room(&mut self, extent: u64) -> Result<u64, WalError> {
        if self.write_offset.saturating_add(extent) > self.active_segment()?.size {
            self.start_segment(extent)?;
        }
        Ok(self.write_offset)
    }

    /// See [`super::Wal::end_segment`].
    fn end_segment(&mut self) -> Result<(), WalError> {
        self.start_segment(0)?;

        // If all entries of the old segment are already purged, no later purge would remove it.
        self.unlink_purged()?;
        repair::remove_torn_copies(&*self.shared.disk, &self.shared.dir)
            .map_err(WalError::io("removing the copies of torn writes"))
    }

    /// Continues in a new segment that has room for a frame of `extent` bytes.
    fn start_segment(&mut self, extent: u64) -> Result<(), WalError> {
        let active = self.active_segment()?;
        let old_file = Arc::clone(&active.file);
        let old_number = active.number;
        let number = old_number + 1;

        let (checkpoint, chain) = frame::encode(self.next, &self.durable.records());
        let frames_start = FRAMES_START + checkpoint.len() as u64;
        let size = self
            .shared
            .options
            .segment_bytes
            .max(frames_start.saturating_add(extent));
        let head = SegmentHeader {
            number,
            size,
            first: self.next,
        };

        let file = segment::create(&*self.shared.disk, &self.shared.dir, head, &checkpoint)?;
        segment::seal(&*old_file, old_number, self.next.nonce)
            .map_err(WalError::io(format!("sealing segment {old_number}")))?;

        self.shared.lock().files.insert(number, Arc::clone(&file));
        self.segments.push_back(Segment {
            number,
            size,
            max_index: None,
            file,
        });
        self.write_offset = frames_start;
        self.next = Expected {
            sequence: self.next.sequence + 1,
            chain,
            ..self.next
        };
        Ok(())
    }

    /// Records the entries' locations in the index, so that their payloads can be evicted.
    fn record_locations(&self, records: &[Record], tickets: &[u64], start: u64) {
        let Some(segment) = self.segments.back().map(|segment| segment.number) else {
            return;
        };

        let mut offset = start + FRAME_HEADER as u64;
        let mut state = self.shared.lock();
        for (i, record) in records.iter().enumerate() {
            if let (Record::Entry(position, _), Some(ticket)) = (record, tickets.get(i)) {
                state
                    .index
                    .set_location(position.index, *ticket, Location { segment, offset });
            }
            offset += record.encoded_len() as u64;
        }

        state.index.evict();
    }

    /// Unlinks leading segments without a live entry, now that the purge record is durable. Each
    /// unlink is made durable before the next, so that a crash leaves no gap in the numbers.
    fn unlink_purged(&mut self) -> Result<(), WalError> {
        let purged = self.durable.purged.map(|purged| purged.index);
        while self.segments.len() > 1
            && let Some(front) = self.segments.front()
            && front.max_index <= purged
        {
            let number = front.number;
            let path = segment::path(&self.shared.dir, front.number);
            let io_error = || WalError::io(format!("removing segment {number}"));
            self.shared.disk.remove(&path).map_err(io_error())?;
            self.shared
                .disk
                .sync_dir(&self.shared.dir)
                .map_err(io_error())?;

            self.segments.pop_front();
            self.shared.lock().files.remove(&number);
        }
        Ok(())
    }
}
