//! The outbox, and the state of the last clean stop, in sled.
//!
//! A running node writes outbox rows only: the log has every entry, and the records are read only
//! after a clean stop, so they are written then ([`StateStore::replace_all`]). Opening yields
//! either exactly the content of the last clean stop, or an empty store that must be rebuilt.
//!
//! ```text
//! DIR/sled/  the database      DIR/clean  marker of a clean stop      DIR/aside-N/  an untrusted database
//! DIR/rescue-N/  the same, while its outbox rows are copied
//! ```
//! Every unclean stop forces a rebuild: sled's `flush` is not an fsync, and after a power cut sled
//! may silently open at an older record, which would lower a watermark (S3). Decisions use the
//! verified state in memory, never this store. Records, meta and digest are opaque; the caller
//! recomputes the digest over [`Loaded::records`].
//!
//! Outbox rows are stored by log index and carried over into the rebuilt store. Rows that wait long
//! move to segment files ([`crate::outbox`]).

mod coverage;
mod erase;
mod keys;
mod marker;
mod open;
mod outbox;

use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use consigner_base::error::one_line;

pub use outbox::FoundRow;

use crate::disk::{self, Disk, RealDisk};

/// The full content of a store.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Loaded {
    /// Records in key order.
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
    /// The caller's metadata (last applied, membership), opaque; empty in a new store.
    pub meta: Vec<u8>,
    /// Digest of all records; zeros in a new store.
    pub digest: [u8; 32],
}

impl fmt::Debug for Loaded {
    /// Records may hold sealed keys: counts only.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded")
            .field("records", &self.records.len())
            .finish_non_exhaustive()
    }
}

/// The result of [`StateStore::open`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Opened {
    /// The store as it was at the last clean stop (or new and empty). The caller compares the
    /// digest with the records and calls [`StateStore::set_aside`] when they differ.
    Clean(Loaded),
    /// The store is empty: rebuild it from snapshot and log.
    Rebuild {
        /// Why, for the log line and the counter.
        reason: String,
        /// Outbox rows carried over from the store that was set aside.
        outbox_rows: u64,
    },
}

/// An error of the store; the node must stop.
#[derive(Debug, thiserror::Error)]
#[error("state store: {0}")]
pub struct StateError(String);

impl StateError {
    fn closed() -> Self {
        Self("it was closed by an earlier error".to_owned())
    }
}

/// The open store. The state machine is the only writer; the archiver reads the outbox
/// concurrently.
pub struct StateStore {
    dir: PathBuf,
    /// Locked for writing while [`StateStore::erase_records`] replaces it; `None` if that has
    /// failed.
    db: RwLock<Option<sled::Db>>,
    outbox_rows: AtomicU64,
    outbox_bytes: AtomicU64,
    /// Bytes handed to sled since the last flush.
    queued: AtomicUsize,
    /// Held while existing rows are replaced or removed, and while their coverage changes.
    rows_lock: Mutex<()>,
}

/// The database, while no other thread scans or changes its rows.
struct LockedDb<'a> {
    db: sled::Db,
    _rows_lock: MutexGuard<'a, ()>,
}

impl Deref for LockedDb<'_> {
    type Target = sled::Db;

    fn deref(&self) -> &sled::Db {
        &self.db
    }
}

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl StateStore {
    /// Opens or creates the store in `dir`. A store that fails to open, panics, cannot be read in
    /// full, or was not closed cleanly is set aside (the last two are kept) and replaced by an
    /// empty one.
    pub fn open(dir: &Path) -> Result<(StateStore, Opened), StateError> {
        open::open(dir)
    }

    /// Replaces all records and keeps the outbox rows. It is not atomic, but a crash midway is an
    /// unclean stop.
    pub fn replace_all(
        &self,
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
        meta: Vec<u8>,
        digest: [u8; 32],
    ) -> Result<(), StateError> {
        // Write only the differences: most records are unchanged since the last shutdown, and
        // reading a record costs a tenth of writing it. `None` marks a record to remove.
        let mut changes: BTreeMap<_, _> = records
            .into_iter()
            .map(|(key, value)| (keys::record(&key), Some(value)))
            .collect();

        let db = self.lock_rows()?;
        for item in db.scan_prefix([keys::RECORD]) {
            let (key, old) = item.map_err(failed("reading"))?;
            match changes.get(key.as_ref()) {
                Some(new) if new.as_deref() == Some(&old) => drop(changes.remove(key.as_ref())),
                Some(_) => {}
                None => drop(changes.insert(key.to_vec(), None)),
            }
        }

        for (key, value) in changes {
            let bytes = key.len() + value.as_ref().map_or(0, Vec::len);
            match value {
                Some(value) => db.insert(key, value),
                None => db.remove(key),
            }
            .map_err(failed("writing"))?;
            self.limit_queue(bytes)?;
        }

        // Write the metadata and digest last and in one batch, so that a database that lost its
        // final writes does not match the clean-stop marker.
        let mut batch = sled::Batch::default();
        batch.insert(keys::META, meta);
        batch.insert(keys::DIGEST, &digest);
        db.apply_batch(batch).map_err(failed("writing"))
    }

    /// Runs `work` on the database, which is not replaced meanwhile. Calls must not be nested.
    fn with_db<T>(
        &self,
        work: impl FnOnce(&sled::Db) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let db = self.db.read();
        work(db.as_ref().ok_or_else(StateError::closed)?)
    }

    /// Takes the rows lock. The lock also keeps scans and batch writes apart, because sled 0.34 can
    /// hang when one thread iterates while another writes a batch (sled issues 1301 and 1412).
    fn lock_rows(&self) -> Result<LockedDb<'_>, StateError> {
        let rows_lock = self.rows_lock.lock();
        self.with_db(|db| {
            Ok(LockedDb {
                db: db.clone(),
                _rows_lock: rows_lock,
            })
        })
    }

    /// Counts a write, and waits for the disk once [`QUEUED_BYTES_MAX`] are queued. sled itself
    /// queues without limit, so a writer that outruns the disk, as a replay does, would fill the
    /// memory.
    fn limit_queue(&self, bytes: usize) -> Result<(), StateError> {
        if self.queued.fetch_add(bytes, Ordering::Relaxed) + bytes >= QUEUED_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), StateError> {
        self.queued.store(0, Ordering::Relaxed);
        self.with_db(|db| db.flush().map(drop).map_err(failed("flushing")))
    }

    /// Makes everything written so far durable: sled's flush, then our own fsyncs, because sled's
    /// flush only starts the write-back (`sync_file_range`). Called before a snapshot or a log
    /// purge.
    pub fn flush_durable(&self) -> Result<(), StateError> {
        self.flush()?;
        self.with_db(|_| sync_tree(&open::sled_dir(&self.dir)).map_err(failed("syncing")))
    }

    /// Makes everything durable and writes the clean-stop marker. After an error the next open
    /// rebuilds.
    pub fn close(self) -> Result<(), StateError> {
        self.flush_durable()?;
        let digest = self.with_db(open::digest)?;

        let StateStore { dir, db, .. } = self;
        // sled writes once more when it is dropped (its id generator); the marker comes after that.
        drop(db);

        sync_tree(&open::sled_dir(&dir)).map_err(failed("syncing"))?;
        marker::write(&dir, &digest).map_err(failed("writing the clean-stop marker"))
    }

    /// Sets this store aside and opens an empty one; for a digest mismatch.
    pub fn set_aside(self, reason: String) -> Result<(StateStore, Opened), StateError> {
        let StateStore { dir, db, .. } = self;
        drop(db);
        open::reset_store(&dir, reason, true)
    }
}

/// fdatasync of every file below `dir`, then fsync of the directories (sled keeps large values as
/// files of their own).
fn sync_tree(dir: &Path) -> io::Result<()> {
    for name in RealDisk.list(dir)? {
        let path = dir.join(name);
        let sync_result = match std::fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => {
                sync_tree(&path)?;
                continue;
            }
            Ok(_) => disk::sync_file(&RealDisk, &path),
            Err(error) => Err(error),
        };

        match sync_result {
            // sled's own thread removed it meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }

    RealDisk.sync_dir(dir)
}

/// For `map_err`: names the operation that failed.
fn failed<E: std::error::Error>(action: &'static str) -> impl FnOnce(E) -> StateError {
    move |error| StateError(format!("{action} failed: {}", one_line(&error)))
}

/// The most bytes that may wait in sled's queue. sled's own copies take a few times as much memory.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
