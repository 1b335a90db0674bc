//! Opens the store, or sets it aside and starts over.
//!
//! sled is opened and read in full under `catch_unwind`: on files torn by a crash it panics more
//! often than it returns an error.

use parking_lot::{Mutex, RwLock};
use std::any::Any;
use std::fs::File;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::mpsc;
use std::time::Duration;

use super::{Loaded, Opened, StateError, StateStore, coverage, failed, keys, marker, outbox};
use crate::disk::{self, Disk, RealDisk};
use crate::progress::Phase;

pub(super) fn sled_dir(dir: &Path) -> PathBuf {
    dir.join("sled")
}

pub(super) fn open(dir: &Path) -> Result<(StateStore, Opened), StateError> {
    disk::create_dir_durably(&RealDisk, dir).map_err(failed("creating the directory"))?;
    let db_exists = RealDisk
        .exists(&sled_dir(dir))
        .map_err(failed("looking for the database"))?;
    let clean_digest = marker::read(dir).map_err(failed("reading the clean-stop marker"))?;

    // Removed durably before the first write, so that a crash from here on counts as an unclean
    // stop.
    marker::remove(dir).map_err(failed("removing the clean-stop marker"))?;

    match (db_exists, clean_digest) {
        (false, None) => {
            let to_rescue = store_numbers(dir, RESCUE).map_err(failed("listing the directory"))?;
            if to_rescue.is_empty() {
                Ok((create_empty_store(dir)?, Opened::Clean(Loaded::default())))
            } else {
                reset_store(dir, "an earlier rebuild was interrupted".into(), true)
            }
        }
        (false, Some(_)) => reset_store(
            dir,
            "the database is gone although the last stop was clean".into(),
            false,
        ),
        (true, None) => reset_store(dir, "the last stop was not clean".into(), true),
        (true, Some(digest)) => match load(dir) {
            Ok((store, loaded)) if loaded.digest == digest => Ok((store, Opened::Clean(loaded))),
            Ok((store, _)) => {
                drop(store);
                reset_store(
                    dir,
                    "the database is not at the state of the last clean stop".into(),
                    true,
                )
            }
            Err(StateError(reason)) => reset_store(dir, reason, false),
        },
    }
}

/// Opens and reads everything; any failure is a reason to start over.
fn load(dir: &Path) -> Result<(StateStore, Loaded), StateError> {
    catch_sled_panic(|| {
        let db = open_sled(&sled_dir(dir))?;
        let loaded = read_all(&db)?;
        Ok((store_from_db(dir, db)?, loaded))
    })
}

/// Runs `work` on sled's files, turning a panic into an error.
fn catch_sled_panic<T>(work: impl FnOnce() -> Result<T, StateError>) -> Result<T, StateError> {
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        Err(StateError(format!(
            "sled panicked: {}",
            panic_text(&*panic)
        )))
    })
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a message")
}

fn open_sled(path: &Path) -> Result<sled::Db, StateError> {
    // If the lock is still held, the open below reports it.
    wait_until_released(path);
    sled::Config::new()
        .path(path)
        .cache_capacity(CACHE_BYTES)
        .open()
        .map_err(failed("opening"))
}

/// sled's threads keep its file locked for a moment after the database is dropped. Returns whether
/// they released it in time.
pub(super) fn wait_until_released(path: &Path) -> bool {
    let Ok(file) = File::open(path.join("db")) else {
        return true;
    };

    let (sender, receiver) = mpsc::channel();
    // Wait on another thread, because `File::lock` has no timeout.
    std::thread::spawn(move || sender.send(file.lock().and_then(|()| file.unlock())).ok());
    matches!(receiver.recv_timeout(RELEASE_DEADLINE), Ok(Ok(())))
}

fn read_all(db: &sled::Db) -> Result<Loaded, StateError> {
    let get = |key: &[u8]| db.get(key).map_err(failed("reading"));
    if get(keys::FORMAT)?.is_none_or(|version| version.as_ref() != keys::VERSION.to_le_bytes()) {
        return Err(StateError(
            "the format version is missing or unknown".to_owned(),
        ));
    }

    let meta = get(keys::META)?
        .map(|meta| meta.to_vec())
        .unwrap_or_default();
    let digest = digest(db)?;

    let mut records = Vec::new();
    for item in db.scan_prefix([keys::RECORD]) {
        let (key, value) = item.map_err(failed("reading"))?;
        records.push((key.get(1..).unwrap_or_default().to_vec(), value.to_vec()));
        Phase::StateStore.step();
    }

    Ok(Loaded {
        records,
        meta,
        digest,
    })
}

pub(super) fn digest(db: &sled::Db) -> Result<[u8; 32], StateError> {
    let stored = db.get(keys::DIGEST).map_err(failed("reading"))?;
    Ok(stored
        .and_then(|digest| digest.as_ref().try_into().ok())
        .unwrap_or_default())
}

fn store_from_db(dir: &Path, db: sled::Db) -> Result<StateStore, StateError> {
    let (rows, bytes) = outbox::measure(&db)?;
    let outbox_rows = AtomicU64::new(rows);
    let outbox_bytes = AtomicU64::new(bytes);
    let queued = AtomicUsize::new(0);
    let db = RwLock::new(Some(db));

    Ok(StateStore {
        dir: dir.to_path_buf(),
        db,
        outbox_rows,
        outbox_bytes,
        queued,
        rows_lock: Mutex::default(),
    })
}

/// Creates an empty store.
fn create_empty_store(dir: &Path) -> Result<StateStore, StateError> {
    catch_sled_panic(|| store_from_db(dir, create_db(dir)?))
}

pub(super) fn create_db(dir: &Path) -> Result<sled::Db, StateError> {
    let db = open_sled(&sled_dir(dir))?;
    db.insert(keys::FORMAT, &keys::VERSION.to_le_bytes())
        .map_err(failed("writing"))?;
    Ok(db)
}

/// Moves the old store aside and starts with an empty one; with `salvage`, copies the outbox if it
/// can be read.
///
/// Outbox rows of purged log entries exist nowhere else on this node. The old store therefore keeps
/// its `rescue-` name until its rows are durable in the new store; if the process is killed before
/// that, the next startup copies them again.
pub(super) fn reset_store(
    dir: &Path,
    reason: String,
    salvage: bool,
) -> Result<(StateStore, Opened), StateError> {
    tracing::warn!(reason, dir = %dir.display(), "moving the state store aside and rebuilding it from the snapshot and the log");
    set_aside(dir, if salvage { RESCUE } else { ASIDE })
        .map_err(failed("setting the database aside"))?;

    let store = create_empty_store(dir)?;
    let mut outbox_rows = 0;
    let mut is_complete = true;
    let mut coverages = Vec::new();
    let to_rescue = store_numbers(dir, RESCUE).map_err(failed("listing the directory"))?;
    for number in &to_rescue {
        let old_path = numbered_path(dir, RESCUE, *number);
        let copy_result = catch_sled_panic(|| outbox::copy(&open_sled(&old_path)?, &store));
        match copy_result {
            Ok(copied) => {
                outbox_rows += copied.rows;
                is_complete &= copied.all_indexes_known;
                coverages.push(copied.coverage);
            }
            Err(StateError(reason)) => {
                is_complete = false;
                tracing::error!(
                    reason,
                    "the outbox of an old state store could not be read in full"
                );
            }
        }
    }

    if is_complete {
        store.with_db(|db| coverage::write(db, &coverage::merge(&coverages)))?;
    }

    store.flush_durable()?;
    RealDisk
        .sync_dir(dir)
        .map_err(failed("syncing the directory"))?;
    retire_rescued(dir, ASIDES_KEPT)
        .map_err(failed("renaming the old database that was set aside"))?;

    Ok((
        store,
        Opened::Rebuild {
            reason,
            outbox_rows,
        },
    ))
}

pub(super) fn set_aside(dir: &Path, name: &str) -> io::Result<()> {
    if RealDisk.exists(&sled_dir(dir))? {
        let last = store_numbers(dir, ASIDE)?
            .into_iter()
            .chain(store_numbers(dir, RESCUE)?)
            .max();
        let number = last.map_or(1, |last| last.saturating_add(1));
        RealDisk.rename(&sled_dir(dir), &numbered_path(dir, name, number))?;
        RealDisk.sync_dir(dir)?;
    }

    Ok(())
}

/// Renames rescued stores to `aside-`, since they are now useful only for diagnosis, and removes
/// all but the newest `keep` of the stores that were set aside.
pub(super) fn retire_rescued(dir: &Path, keep: usize) -> io::Result<()> {
    for number in store_numbers(dir, RESCUE)? {
        RealDisk.rename(
            &numbered_path(dir, RESCUE, number),
            &numbered_path(dir, ASIDE, number),
        )?;
    }
    // Sync the renames first, so that after a crash a half-removed store does not reappear under
    // its `rescue-` name.
    RealDisk.sync_dir(dir)?;

    let asides = store_numbers(dir, ASIDE)?;
    for number in asides.iter().take(asides.len().saturating_sub(keep)) {
        std::fs::remove_dir_all(numbered_path(dir, ASIDE, *number))?;
    }
    RealDisk.sync_dir(dir)
}

fn store_numbers(dir: &Path, name: &str) -> io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = RealDisk
        .list(dir)?
        .iter()
        .filter_map(|entry| entry.strip_prefix(name)?.parse().ok())
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn numbered_path(dir: &Path, name: &str, number: u64) -> PathBuf {
    dir.join(format!("{name}{number}"))
}

/// sled's default is 1 GiB. The state is in our own memory and outbox rows are read once, so a
/// larger cache would only grow the process.
const CACHE_BYTES: u64 = 16 * 1024 * 1024;
/// Long enough for a last write to a slow disk.
const RELEASE_DEADLINE: Duration = Duration::from_secs(5);
/// Name prefix of a store whose outbox rows have not been copied to the new store yet.
pub(super) const RESCUE: &str = "rescue-";
/// Name prefix of a store that is kept only for diagnosis.
const ASIDE: &str = "aside-";
/// Two are kept for diagnosis; older ones only fill the disk.
const ASIDES_KEPT: usize = 2;
