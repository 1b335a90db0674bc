//! Erases from the disk, while the node runs, the state records that earlier shutdowns wrote.
//!
//! sled leaves removed values in its files for an unknown time, so the outbox moves into a new
//! database. The old database is first set aside for rescue, so that after a crash at any step the
//! next startup copies the rows from it.

use super::open::{self, RESCUE};
use super::{StateError, StateStore, failed, keys, sync_tree};
use crate::disk::{Disk as _, RealDisk};

impl StateStore {
    /// Replaces the database with one that holds only the outbox, and removes every database that
    /// was set aside. A running node needs no records: a clean shutdown writes them again, and
    /// after an unclean one they are rebuilt at startup.
    ///
    /// Other calls wait meanwhile. After an error the node must stop.
    pub fn erase_records(&self) -> Result<(), StateError> {
        let _rows_lock = self.rows_lock.lock();
        let mut current = self.db.write();
        let old_db = current.take().ok_or_else(StateError::closed)?;
        let path = open::sled_dir(&self.dir);

        let outbox = read_outbox(&old_db)?;
        old_db.flush().map_err(failed("flushing"))?;
        drop(old_db);

        // sled finds its files by path, so a background thread that is still running would write
        // into the new database.
        if !open::wait_until_released(&path) {
            return Err(StateError(
                "the database stayed locked after it was closed".to_owned(),
            ));
        }

        sync_tree(&path).map_err(failed("syncing"))?;
        open::set_aside(&self.dir, RESCUE).map_err(failed("setting the database aside"))?;

        let new_db = open::create_db(&self.dir)?;
        for (key, value) in outbox {
            new_db.insert(key, value).map_err(failed("writing"))?;
        }

        new_db.flush().map_err(failed("flushing"))?;
        sync_tree(&path).map_err(failed("syncing"))?;
        RealDisk
            .sync_dir(&self.dir)
            .map_err(failed("syncing the directory"))?;

        open::retire_rescued(&self.dir, 0).map_err(failed("removing the old databases"))?;
        *current = Some(new_db);
        Ok(())
    }
}

/// Reads the rows and their coverage, as stored. The rows fit in memory, since those covered by a
/// snapshot move to segment files. The coverage comes last, so that an interrupted copy never
/// claims a row that it lacks.
fn read_outbox(db: &sled::Db) -> Result<Vec<(sled::IVec, sled::IVec)>, StateError> {
    let rows = db.scan_prefix([keys::OUTBOX]);
    let coverage = db
        .scan_prefix(keys::ISLANDS)
        .chain(db.scan_prefix(keys::SINCE));
    rows.chain(coverage)
        .collect::<Result<_, _>>()
        .map_err(failed("reading the outbox"))
}
