//! The handle to an open audit log.

use parking_lot::Mutex;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use consigner_rules::AuditEntry;
use consigner_rules::command::AuditAnchor;

use super::error::AuditError;
use super::open;
use super::options::AuditOptions;
use super::queue::{AuditStats, Queue, Request, Written};
use super::read::{self, Lookup};
use super::writer::Writer;
use crate::disk::{Disk, DiskLock};
use crate::records::{Directory, failed};

/// Longer than any certificate subject in use.
const FIELD_BYTES_MAX: usize = 2048;

/// An open audit log. Dropping it writes what is queued and a last checkpoint.
pub struct AuditLog {
    disk: Arc<dyn Disk>,
    options: AuditOptions,
    public_key: [u8; 32],
    queue: Arc<Queue>,
    writer: Mutex<Option<JoinHandle<()>>>,
    _lock: Box<dyn DiskLock>,
}

impl AuditLog {
    /// Opens or creates the log, and reads its newest file. A broken chain is not an error: the log
    /// starts a new segment that records the break.
    pub fn open(disk: Arc<dyn Disk>, options: AuditOptions) -> Result<Self, AuditError> {
        options.check()?;

        let dir = Directory::new(&*disk, &options.dir);
        dir.create()?;
        let lock = dir.run("locking", "lock", |path| disk.lock(path))?;
        let lock = lock.ok_or_else(|| AuditError::InUse(options.dir.clone()))?;

        let recovered = open::recover(dir, &options)?;
        let public_key = recovered.key.public;

        let queue = Arc::new(Queue::default());
        let writer = Writer::start(disk.clone(), options.clone(), queue.clone(), recovered)?;
        let thread = thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run());
        let thread = thread.map_err(failed("starting the writer of", &options.dir))?;
        let writer = Mutex::new(Some(thread));

        Ok(Self {
            disk,
            options,
            public_key,
            queue,
            writer,
            _lock: lock,
        })
    }

    /// Queues a line without waiting. If the queue is full the line is dropped, and a later line
    /// records how many were.
    pub fn append(&self, entry: AuditEntry) {
        self.queue.append(truncate_text_fields(entry));
    }

    /// Writes a line, and calls `done` when it would survive a power cut.
    pub fn append_durably(&self, entry: AuditEntry, done: Written) {
        self.queue.submit(Request::Line(
            Box::new(truncate_text_fields(entry)),
            Some(done),
        ));
    }

    /// Starts a new segment numbered above `after`. Used when the caller knows that lines once
    /// existed which are missing from this directory.
    pub fn begin_segment(&self, after: u64, reason: String, done: Written) {
        self.queue.submit(Request::Segment {
            after,
            reason,
            done,
        });
    }

    /// The newest durable line.
    pub fn head(&self) -> AuditAnchor {
        let head = self.queue.lock().head;
        AuditAnchor {
            node: self.options.node_id,
            sequence: head.seq,
            hash: head.hash,
            public_key: self.public_key,
        }
    }

    /// Counters since the log was opened.
    pub fn stats(&self) -> AuditStats {
        self.queue.stats()
    }

    /// Looks for a line on the disk.
    pub fn find(&self, sequence: u64) -> Result<Lookup, AuditError> {
        read::find(Directory::new(&*self.disk, &self.options.dir), sequence)
    }

    /// Writes what is queued and a last checkpoint. Later lines are counted as left out.
    pub fn close(&self) {
        self.queue.close();
        let writer = self.writer.lock().take();
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::error!("the writer of the audit log panicked");
        }
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Truncates the free-text fields, whose length callers control.
fn truncate_text_fields(mut entry: AuditEntry) -> AuditEntry {
    for text in [&mut entry.identity, &mut entry.reason]
        .into_iter()
        .filter(|text| text.len() > FIELD_BYTES_MAX)
    {
        text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
        text.push('…');
    }
    entry
}
