//! The outbox's rows in the state store, by log index.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::{QUEUED_BYTES_MAX, StateError, StateStore, coverage, failed, keys};
use crate::progress::Phase;
use crate::segments::Ranges;

impl StateStore {
    /// Up to `max` rows from log index `from` on, in log order.
    pub fn outbox_read(&self, from: u64, max: usize) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        let mut rows = Vec::new();
        let db = self.lock_rows()?;
        for item in db.range(keys::row(from)..=keys::row(u64::MAX)).take(max) {
            let (key, value) = item.map_err(failed("reading the outbox"))?;
            let index = keys::row_index(&key).unwrap_or_default();
            let row = keys::decode_row(index, &value)
                .ok_or_else(|| StateError(format!("outbox row {index} is damaged")))?;
            rows.push((index, row.to_vec()));
        }

        Ok(rows)
    }

    /// Up to `max` rows of the entries `(after, upto]`, in log order; `None` for a damaged row.
    pub fn outbox_scan(
        &self,
        after: u64,
        upto: u64,
        max: usize,
    ) -> Result<Vec<FoundRow>, StateError> {
        let mut rows = Vec::new();
        if after >= upto {
            return Ok(rows);
        }

        let mut bytes = 0;
        let mut from = after;
        while from < upto && rows.len() < max && bytes <= SCAN_BYTES_MAX {
            // Take the lock per batch, so that the state machine never waits for the whole scan.
            let db = self.lock_rows()?;
            let batch_rows = SCAN_ROWS.min(max - rows.len());
            let mut count = 0;
            for item in db
                .range(keys::row(from + 1)..=keys::row(upto))
                .take(batch_rows)
            {
                let (key, value) = item.map_err(failed("reading the outbox"))?;
                let index = keys::row_index(&key).unwrap_or_default();
                rows.push((index, keys::decode_row(index, &value).map(<[u8]>::to_vec)));

                count += 1;
                from = index.max(from + 1);
                bytes += value.len();
                if bytes > SCAN_BYTES_MAX {
                    break;
                }
            }

            if count < batch_rows {
                break;
            }
        }

        Ok(rows)
    }

    /// The newest row, unless it is damaged.
    pub fn outbox_last(&self) -> Result<Option<(u64, Vec<u8>)>, StateError> {
        let db = self.lock_rows()?;
        let last = db.range(keys::row(0)..=keys::row(u64::MAX)).next_back();
        let Some((key, value)) = last.transpose().map_err(failed("reading the outbox"))? else {
            return Ok(None);
        };

        let index = keys::row_index(&key).unwrap_or_default();
        Ok(keys::decode_row(index, &value).map(|row| (index, row.to_vec())))
    }

    /// Removes rows up to and including log index `upto`, once the archive has them.
    pub fn outbox_purge(&self, upto: u64) -> Result<(), StateError> {
        self.remove_rows(0, upto, &BTreeSet::new())
    }

    /// Removes the rows of the entries `(after, upto]`, except `kept`, once a segment holds them
    /// durably. The coverage shrinks with the first batch.
    pub fn outbox_remove_spilled(
        &self,
        after: u64,
        upto: u64,
        kept: &BTreeSet<u64>,
    ) -> Result<(), StateError> {
        self.remove_rows(after, upto, kept)
    }

    fn remove_rows(&self, after: u64, upto: u64, kept: &BTreeSet<u64>) -> Result<(), StateError> {
        let mut from = after;
        while from < upto {
            // Locked per batch, so that the state machine never waits for the whole removal.
            let db = self.lock_rows()?;
            let mut batch = sled::Batch::default();
            let mut rows = 0;
            let mut bytes = 0;
            let mut last = None;

            for item in db
                .range(keys::row(from + 1)..=keys::row(upto))
                .take(PURGE_ROWS)
            {
                let (key, value) = item.map_err(failed("reading the outbox"))?;
                last = keys::row_index(&key);
                if last.is_some_and(|index| kept.contains(&index)) {
                    continue;
                }

                rows += 1;
                bytes += value.len() as u64;
                batch.remove(key);
            }

            // The first batch also shrinks the coverage by the whole range.
            if from == after {
                let mut coverage = coverage::read_coverage(&db)?;
                let previous = coverage.clone();
                coverage.remove(after, upto);
                if coverage == previous && rows == 0 {
                    return Ok(());
                }
                coverage::put(&mut batch, &coverage);
            }

            db.apply_batch(batch)
                .map_err(failed("purging the outbox"))?;
            self.outbox_rows.fetch_sub(rows, Ordering::Relaxed);
            self.outbox_bytes.fetch_sub(bytes, Ordering::Relaxed);

            let Some(last) = last else { return Ok(()) };
            from = last;
        }

        Ok(())
    }

    /// The number of rows.
    pub fn outbox_len(&self) -> u64 {
        self.outbox_rows.load(Ordering::Relaxed)
    }

    /// The size of the rows in bytes.
    pub fn outbox_bytes(&self) -> u64 {
        self.outbox_bytes.load(Ordering::Relaxed)
    }

    /// Writes the row of an entry, which may exist already: a rebuild writes the same rows again.
    /// It is durable with the next [`StateStore::flush_durable`]. After an error the store is lost
    /// and the node must stop.
    pub fn outbox_put(&self, index: u64, row: &[u8]) -> Result<(), StateError> {
        let value = keys::encode_row(index, row);
        let bytes = value.len();

        // Hold the lock, so that the row cannot be spilled between writing it and counting it.
        let db = self.lock_rows()?;
        let replaced = db
            .insert(keys::row(index), value)
            .map_err(failed("writing"))?;

        self.outbox_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        match replaced {
            Some(replaced) => self
                .outbox_bytes
                .fetch_sub(replaced.len() as u64, Ordering::Relaxed),
            None => self.outbox_rows.fetch_add(1, Ordering::Relaxed),
        };

        drop(db);
        self.limit_queue(bytes.max(QUEUED_BYTES_MAX / QUEUED_ROWS_MAX))
    }
}

/// An entry's log index and its row; `None` if the row is damaged.
pub type FoundRow = (u64, Option<Vec<u8>>);

/// Number and bytes of the rows in a database.
pub(super) fn measure(db: &sled::Db) -> Result<(u64, u64), StateError> {
    let mut rows = 0;
    let mut bytes = 0;
    for item in db.scan_prefix([keys::OUTBOX]) {
        let (_, value) = item.map_err(failed("reading the outbox"))?;
        rows += 1;
        bytes += value.len() as u64;
        Phase::StateStore.step();
    }

    Ok((rows, bytes))
}

/// The result of copying rows from an old store.
pub(super) struct Copied {
    /// The number of rows copied.
    pub(super) rows: u64,
    /// Whether the log index of every row that was not copied is known.
    pub(super) all_indexes_known: bool,
    /// The old store's [`StateStore::outbox_coverage`], without the damaged rows.
    pub(super) coverage: Ranges,
}

/// Copies the intact rows of an old store into a new one. Damaged rows are removed from the
/// coverage.
pub(super) fn copy(old: &sled::Db, new: &StateStore) -> Result<Copied, StateError> {
    let mut rows = 0;
    let mut all_indexes_known = true;
    let mut coverage = coverage::read_coverage(old)?;

    for item in old.scan_prefix([keys::OUTBOX]) {
        let (key, value) = item.map_err(failed("reading the outbox"))?;
        Phase::StateStore.step();

        let Some(index) = keys::row_index(&key) else {
            all_indexes_known = false;
            tracing::error!(
                "a database key of the old state store's outbox is damaged: the log index of \
                 that row is unknown"
            );
            continue;
        };

        match keys::decode_row(index, &value) {
            Some(row) => {
                new.outbox_put(index, row)?;
                rows += 1;
            }
            None => {
                coverage.remove(index.saturating_sub(1), index);
                tracing::error!(
                    index,
                    "an outbox row of the old state store is damaged and was not copied to the \
                     new store"
                );
            }
        }
    }

    Ok(Copied {
        rows,
        all_indexes_known,
        coverage,
    })
}

/// The most rows that may wait in sled's queue, however small they are, because each row may make
/// sled rewrite a whole leaf page.
const QUEUED_ROWS_MAX: usize = 512;
/// Rows read per batch while the state machine waits for the lock; takes well below a millisecond.
const SCAN_ROWS: usize = 512;
/// Rows per batch when purging: bounds what sled holds at once, and how long the state machine
/// waits.
const PURGE_ROWS: usize = 1024;
/// Bytes read at once: a row may be a quarter of a megabyte.
const SCAN_BYTES_MAX: usize = 16 * 1024 * 1024;

#[cfg(test)]
impl StateStore {
    /// Corrupts a row.
    pub(crate) fn damage_row(&self, index: u64) {
        assert!(
            self.lock_rows()
                .is_ok_and(|db| db.insert(keys::row(index), b"damaged".as_slice()).is_ok())
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_do_not_pile_up_in_the_queue_of_sled() {
        let dir = tempfile::tempdir().unwrap();
        let (mut store, _) = StateStore::open(dir.path()).unwrap();
        // Without its timer sled writes only when it is told to, or when a buffer is full.
        let db = sled::Config::new()
            .path(dir.path().join("idle"))
            .flush_every_ms(None)
            .open()
            .unwrap();
        store.db = Some(db.clone()).into();

        let mut index = 0;
        let mut queued_after = |rows: usize| {
            for _ in 0..rows {
                index += 1;
                store.outbox_put(index, b"row").unwrap();
            }
            db.flush().unwrap()
        };

        let after_more = queued_after(QUEUED_ROWS_MAX + 20);
        let after_fewer = queued_after(QUEUED_ROWS_MAX / 2);

        assert!(
            after_more < after_fewer,
            "{after_more} bytes, against {after_fewer} of half as many rows"
        );
    }
}
