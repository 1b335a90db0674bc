//! A bounded queue between logging threads and the one writer thread, so that a stalled reader
//! blocks no other thread.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

/// The capacity of the queue: some ten thousand lines, because a bulk import logs one line per key.
const BYTES_MAX: usize = 4 << 20;

/// How much of a backlog is kept when the process exits.
const EXIT_BACKLOG_BYTES: usize = 16 << 10;

/// A write that has taken this long is stalled; nobody waits for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Lines waiting to be written. The oldest are dropped first, so that the last lines of a process
/// survive.
#[derive(Default)]
pub struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    emptied: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    dropped: u64,
    writing_since: Option<Instant>,
}

impl State {
    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines
            .pop_front()
            .inspect(|line| self.bytes -= line.len())
    }

    fn drop_oldest_down_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && self.lines.len() > 1 {
            self.pop();
            self.dropped += 1;
        }
    }

    fn is_busy(&self) -> bool {
        self.writing_since.is_some() || !self.lines.is_empty()
    }
}

impl Queue {
    /// Adds a whole line; never waits for the writer.
    pub fn push(&self, line: Vec<u8>) {
        let mut state = self.lock();
        state.bytes += line.len();
        state.lines.push_back(line);
        state.drop_oldest_down_to(BYTES_MAX);
        drop(state);

        self.filled.notify_one();
    }

    /// Lines that had no room, or whose write failed.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// Writes queued lines to `out` and never returns. If lines were dropped, calls
    /// `report_dropped` with their number once the queue is less than half full again.
    pub fn write_to(&self, mut out: impl Write, report_dropped: impl Fn(u64)) {
        let mut reported = 0;
        loop {
            let written = out.write_all(&self.wait_for_line());

            let mut state = self.lock();
            state.dropped += u64::from(written.is_err());
            let dropped = state.dropped;
            let is_catching_up = written.is_ok() && state.bytes < BYTES_MAX / 2;
            drop(state);

            if is_catching_up && dropped > reported {
                report_dropped(dropped - reported);
                reported = dropped;
            }
        }
    }

    fn wait_for_line(&self) -> Vec<u8> {
        let mut state = self.lock();
        loop {
            if let Some(line) = state.pop() {
                state.writing_since = Some(Instant::now());
                return line;
            }

            state.writing_since = None;
            self.emptied.notify_all();
            self.filled.wait(&mut state);
        }
    }

    /// Waits until everything is written, but no longer than `timeout`, and not for a stalled
    /// write.
    pub fn wait(&self, timeout: Duration) {
        let mut state = self.lock();
        let writing_for = state
            .writing_since
            .map(|since| since.elapsed())
            .unwrap_or_default();
        let remaining = STALL_TIMEOUT.saturating_sub(writing_for);

        self.emptied
            .wait_while_for(&mut state, |state| state.is_busy(), timeout.min(remaining));
    }

    /// Before the process ends: writes everything if that is quick, else the last lines. Takes
    /// [`STALL_TIMEOUT`] at most.
    pub fn finish(&self) {
        self.wait(STALL_TIMEOUT / 2);
        self.lock().drop_oldest_down_to(EXIT_BACKLOG_BYTES);
        self.wait(STALL_TIMEOUT / 2);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The subscriber hands over each line in one write.
impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader};
    use std::sync::Arc;

    #[test]
    fn a_stalled_reader_loses_old_lines_gets_the_last_and_is_told_how_many() {
        const LINES: u64 = 6_000;
        let (queue, (reader, writer)) = (Arc::new(Queue::default()), std::io::pipe().unwrap());
        let writer_queue = queue.clone();
        std::thread::spawn(move || {
            writer_queue.write_to(writer, |count| {
                writer_queue.push(format!("lost {count}\n").into())
            })
        });

        (1..=LINES).for_each(|number| queue.push(format!("{number:01000}\n").into()));
        assert!(queue.dropped() > 0 && queue.lock().bytes <= BYTES_MAX);
        queue.finish();
        assert!(
            queue.lock().bytes <= EXIT_BACKLOG_BYTES,
            "nobody reads, and the end comes all the same"
        );

        let mut read = 0;
        let mut lost = 0;
        let mut last = 0;
        let mut lines = BufReader::new(reader).lines();
        while read + lost < LINES {
            let line = lines.next().unwrap().unwrap();
            match line.strip_prefix("lost ") {
                Some(count) => lost += count.parse::<u64>().unwrap(),
                None => (read, last) = (read + 1, line.parse().unwrap()),
            }
        }

        assert_eq!((read + lost, lost, last), (LINES, queue.dropped(), LINES));
    }
}
