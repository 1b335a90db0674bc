//! The applied state and the outbox, in sled: a copy that can always be rebuilt from snapshot and log.
//!
//! Each applied entry is one [`StateWrite`] and one sled batch. Opening yields either exactly the content of the last
//! clean stop, or an empty store that must be rebuilt.
//!
//! ```text
//! DIR/sled/  the database      DIR/clean  marker of a clean stop      DIR/aside-N/  an untrusted database
//! DIR/rescue-N/  the same, while its outbox rows are copied
//! ```
//! Every unclean stop forces a rebuild: sled's `flush` is not an fsync, and after a power cut sled may silently open at
//! an older record, which would lower a watermark (S3). Decisions use the verified state in memory, never this store.
//! Records, meta and digest are opaque; the caller recomputes the digest over [`Loaded::records`].
//!
//! Outbox rows are stored by log index and carried over into the rebuilt store. Rows that wait long move to segment
//! files ([`crate::outbox`]).

mod coverage;
mod keys;
mod marker;
mod open;
mod outbox;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

use consigner_base::error::one_line;

pub use outbox::FoundRow;

use crate::disk::{self, Disk, RealDisk};

/// The changes of one applied entry.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct StateWrite {
    /// Records by key; `None` removes.
    pub puts: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The caller's metadata (last applied, membership), opaque.
    pub meta: Vec<u8>,
    /// Digest of all records after this write.
    pub digest: [u8; 32],
    /// A row for the archive: log index and content.
    pub outbox: Option<(u64, Vec<u8>)>,
}

impl fmt::Debug for StateWrite {
    /// Records may hold sealed keys: counts only.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateWrite").field("puts", &self.puts.len()).finish_non_exhaustive()
    }
}

/// The full content of a store.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Loaded {
    /// Records in key order.
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
    /// As in [`StateWrite::meta`]; empty in a new store.
    pub meta: Vec<u8>,
    /// As in [`StateWrite::digest`]; zeros in a new store.
    pub digest: [u8; 32],
}

impl fmt::Debug for Loaded {
    /// Records may hold sealed keys: counts only.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").field("records", &self.records.len()).finish_non_exhaustive()
    }
}

/// The result of [`StateStore::open`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Opened {
    /// The store as it was at the last clean stop (or new and empty). The caller compares the digest with the records
    /// and calls [`StateStore::set_aside`] when they differ.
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

/// The open store. One writer (the state machine); the archive reads the outbox beside it.
pub struct StateStore {
    dir: PathBuf,
    db: sled::Db,
    outbox_rows: AtomicU64,
    outbox_bytes: AtomicU64,
    /// Held while existing rows are replaced or removed, and while their coverage changes.
    rows_lock: Mutex<()>,
}

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl StateStore {
    /// Opens or creates the store in `dir`. A store that fails to open, panics, cannot be read in full, or was not
    /// closed cleanly is set aside (the last two are kept) and replaced by an empty one.
    pub fn open(dir: &Path) -> Result<(StateStore, Opened), StateError> {
        open::open(dir)
    }

    /// Writes one applied entry atomically. It is durable with the next [`StateStore::flush_durable`]; until then a
    /// crash means a rebuild. After an error the store is lost and the node must stop.
    pub fn commit(&self, write: StateWrite) -> Result<(), StateError> {
        let mut batch = sled::Batch::default();
        for (key, value) in &write.puts {
            match value {
                Some(value) => batch.insert(keys::record(key), value.as_slice()),
                None => batch.remove(keys::record(key)),
            }
        }
        batch.insert(keys::META, write.meta);
        batch.insert(keys::DIGEST, &write.digest);
        self.apply(batch, write.outbox.as_ref().map(|(index, row)| (*index, row.as_slice())))
    }

    /// Replaces all records (snapshot install, rebuild) and keeps the outbox rows. A crash midway is an unclean stop, so
    /// the caller must make the snapshot durable first.
    pub fn replace_all(
        &self,
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
        meta: Vec<u8>,
        digest: [u8; 32],
    ) -> Result<(), StateError> {
        // A returning node already has most records, and reading them costs a tenth of writing them.
        let mut missing: BTreeMap<_, _> = records.into_iter().map(|(key, value)| (keys::record(&key), value)).collect();
        self.in_batches(self.db.scan_prefix([keys::RECORD]), |batch, found| {
            let (key, old) = found.map_err(failed("reading"))?;
            match missing.remove(key.as_ref()) {
                Some(new) if old == new => {}
                Some(new) => batch.insert(key, new),
                None => batch.remove(key),
            }
            Ok(())
        })?;
        self.in_batches(missing, |batch, (key, value)| {
            batch.insert(key, value);
            Ok(())
        })?;
        self.commit(StateWrite { meta, digest, ..StateWrite::default() })
    }

    fn in_batches<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        mut add: impl FnMut(&mut sled::Batch, T) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            let mut batch = sled::Batch::default();
            for item in items.by_ref().take(BATCH_RECORDS) {
                add(&mut batch, item)?;
            }
            self.db.apply_batch(batch).map_err(failed("writing"))?;
        }
        Ok(())
    }

    /// Makes everything committed so far durable: sled's flush, then our own fsyncs, because sled's flush only starts
    /// the write-back (`sync_file_range`). Called before a snapshot or a log purge.
    pub fn flush_durable(&self) -> Result<(), StateError> {
        self.db.flush().map_err(failed("flushing"))?;
        sync_tree(&open::sled_dir(&self.dir)).map_err(failed("syncing"))
    }

    /// Makes everything durable and writes the clean-stop marker. After an error the next open rebuilds.
    pub fn close(self) -> Result<(), StateError> {
        self.flush_durable()?;
        let digest = open::digest(&self.db)?;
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
        open::start_over(&dir, reason, true)
    }
}

/// fdatasync of every file below `dir`, then fsync of the directories (sled keeps large values as files of their own).
fn sync_tree(dir: &Path) -> io::Result<()> {
    for name in RealDisk.list(dir)? {
        let path = dir.join(name);
        let synced = match std::fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {
                sync_tree(&path)?;
                continue;
            }
            Ok(_) => disk::sync_file(&RealDisk, &path),
            Err(error) => Err(error),
        };
        match synced {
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

/// Records per batch when all are replaced: bounds what sled holds at once.
const BATCH_RECORDS: usize = 4096;
