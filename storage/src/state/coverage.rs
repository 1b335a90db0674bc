//! The log ranges for which this store has every outbox row.
//!
//! The ranges are stored separately, because an entry that changed nothing has no row, so the rows
//! alone do not reveal a hole. The newest range is open-ended. Installing a snapshot closes it and
//! starts a new one; the closed ranges are called islands. When in doubt, a range is shrunk.

use super::{StateError, StateStore, failed, keys};
use crate::segments::Ranges;

/// The upper bound of the open-ended range.
const OPEN_END: u64 = u64::MAX;

impl StateStore {
    /// The log index after which no row is missing in this store; `None` until
    /// [`StateStore::begin_outbox_coverage`].
    pub fn outbox_since(&self) -> Result<Option<u64>, StateError> {
        self.with_db(read_since)
    }

    /// The entries whose rows are all in this store. Once coverage has begun, the newest range is
    /// open-ended (it ends at `u64::MAX`).
    pub fn outbox_coverage(&self) -> Result<Ranges, StateError> {
        self.with_db(read_coverage)
    }

    /// Records that every entry after `applied` gets its rows, unless the coverage is already
    /// known, as in a store that was carried over whole.
    pub fn begin_outbox_coverage(&self, applied: u64) -> Result<(), StateError> {
        let db = self.lock_rows()?;
        if self.outbox_since()?.is_none() {
            let mut coverage = self.outbox_coverage()?;
            coverage.add(applied, OPEN_END);
            write(&db, &coverage)?;
        }

        Ok(())
    }

    /// Records durably that the entries `(applied, upto]` have no rows here, because a snapshot
    /// replaces them.
    pub fn record_outbox_gap(&self, applied: u64, upto: u64) -> Result<(), StateError> {
        let db = self.lock_rows()?;

        let mut coverage = self.outbox_coverage()?;
        coverage.remove(applied, OPEN_END);
        coverage.remove(0, end_of_excess_islands(&coverage));
        // Add this range even if the coverage was unknown, because the snapshot determines where
        // this node continues.
        coverage.add(upto.max(applied), OPEN_END);

        write(&db, &coverage)?;
        drop(db);

        // Durable before the snapshot: a crash in between must not leave the snapshot with the
        // older coverage.
        self.flush_durable()
    }
}

/// Replaces the stored coverage.
pub(super) fn write(db: &sled::Db, coverage: &Ranges) -> Result<(), StateError> {
    let mut batch = sled::Batch::default();
    put(&mut batch, coverage);
    db.apply_batch(batch).map_err(failed("writing"))
}

/// The last index of the oldest islands that must be dropped to stay within [`ISLANDS_MAX`]; 0 if
/// there are none.
fn end_of_excess_islands(coverage: &Ranges) -> u64 {
    let ranges = coverage.as_slice();
    let excess = ranges.len().saturating_sub(ISLANDS_MAX);
    excess
        .checked_sub(1)
        .and_then(|last| ranges.get(last))
        .map_or(0, |&(_, upto)| upto)
}

/// The coverage of several merged stores. It keeps every closed range, but only the latest of the
/// open-ended ones, because an earlier one was valid only while its store was being written.
pub(super) fn merge(stores: &[Ranges]) -> Ranges {
    let all_ranges = || stores.iter().flat_map(|store| store.as_slice());
    let latest_open_start = all_ranges()
        .filter(|(_, upto)| *upto == OPEN_END)
        .map(|(after, _)| *after)
        .max();

    let mut merged = Ranges::default();
    for &(after, upto) in all_ranges().filter(|(_, upto)| *upto < OPEN_END) {
        merged.add(after, upto);
    }
    if let Some(after) = latest_open_start {
        merged.add(after, OPEN_END);
    }

    merged
}

/// Reads the stored coverage.
pub(super) fn read_coverage(db: &sled::Db) -> Result<Ranges, StateError> {
    let mut ranges = Ranges::default();
    let islands = db.get(keys::ISLANDS).map_err(failed("reading"))?;
    for island in islands.as_deref().unwrap_or_default().as_chunks::<16>().0 {
        let (after, upto) = island.split_at(8);
        let word = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_be_bytes);
        ranges.add(word(after), word(upto));
    }

    if let Some(since) = read_since(db)? {
        ranges.add(since, OPEN_END);
    }

    Ok(ranges)
}

/// Reads the start of the open-ended range.
pub(super) fn read_since(db: &sled::Db) -> Result<Option<u64>, StateError> {
    let stored = db.get(keys::SINCE).map_err(failed("reading"))?;
    Ok(stored
        .and_then(|stored| stored.as_ref().try_into().ok())
        .map(u64::from_be_bytes))
}

/// Stores the coverage. The open-ended range has a record of its own, which is the only one that
/// the state of early releases has.
pub(super) fn put(batch: &mut sled::Batch, coverage: &Ranges) {
    let (open, islands): (Vec<_>, Vec<_>) = coverage
        .as_slice()
        .iter()
        .partition(|&&(_, upto)| upto == OPEN_END);

    match open.first() {
        Some((since, _)) => batch.insert(keys::SINCE, &since.to_be_bytes()),
        None => batch.remove(keys::SINCE),
    }

    let islands: Vec<u8> = islands
        .iter()
        .flat_map(|(after, upto)| [after.to_be_bytes(), upto.to_be_bytes()])
        .flatten()
        .collect();
    batch.insert(keys::ISLANDS, islands);
}

/// Each installed snapshot adds an island, which disappears when its rows are purged or the gap is
/// filled.
const ISLANDS_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::super::Opened;
    use super::*;

    #[test]
    fn a_new_store_is_complete_until_a_snapshot_jumps_or_rows_are_purged() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = StateStore::open(dir.path()).unwrap();
        assert_eq!(store.outbox_since().unwrap(), None);

        store.begin_outbox_coverage(0).unwrap();
        store.begin_outbox_coverage(9).unwrap();
        assert_eq!(
            store.outbox_since().unwrap(),
            Some(0),
            "known better already"
        );

        store.outbox_put(1, b"row").unwrap();
        store.outbox_put(2, b"row").unwrap();
        store.outbox_purge(1).unwrap();
        assert_eq!(store.outbox_since().unwrap(), Some(1));

        store.record_outbox_gap(2, 40).unwrap();
        assert_eq!(store.outbox_since().unwrap(), Some(40));
        assert_eq!(
            store.outbox_coverage().unwrap().as_slice(),
            [(1, 2), (40, u64::MAX)],
            "row 2 is an island"
        );

        store.record_outbox_gap(40, 30).unwrap();
        assert_eq!(
            store.outbox_since().unwrap(),
            Some(40),
            "it is never lowered"
        );

        store.close().unwrap();
        let (store, opened) = StateStore::open(dir.path()).unwrap();
        assert!(matches!(opened, Opened::Clean(_)));
        assert_eq!(store.outbox_since().unwrap(), Some(40));
    }

    #[test]
    fn a_store_that_is_rebuilt_keeps_the_note_but_for_damaged_rows() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = StateStore::open(dir.path()).unwrap();
        store.begin_outbox_coverage(3).unwrap();
        store.outbox_put(4, b"row").unwrap();
        store.flush_durable().unwrap();
        drop(store);

        let (store, opened) = StateStore::open(dir.path()).unwrap();
        assert!(
            matches!(opened, Opened::Rebuild { outbox_rows: 1, .. }),
            "{opened:?}"
        );
        assert_eq!(
            store.outbox_since().unwrap(),
            Some(3),
            "every row was carried over"
        );

        (5..=6).for_each(|index| store.outbox_put(index, b"row").unwrap());
        store.damage_row(5);
        store.flush_durable().unwrap();
        drop(store);

        let (store, opened) = StateStore::open(dir.path()).unwrap();
        assert!(
            matches!(opened, Opened::Rebuild { outbox_rows: 2, .. }),
            "{opened:?}"
        );
        assert_eq!(
            store.outbox_coverage().unwrap().as_slice(),
            [(3, 4), (5, u64::MAX)],
            "row 5 was left behind"
        );
    }
}
