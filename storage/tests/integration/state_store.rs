//! The state store: exactly what was there at a clean stop, or a rebuild; never something in
//! between (S3).

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use consigner_storage::{Loaded, Opened, StateStore};
use consigner_testkit::files::files_containing;

fn record(key: u32) -> (Vec<u8>, Vec<u8>) {
    (
        format!("key {key:05}").into_bytes(),
        format!("watermark of {key}").repeat(3).into_bytes(),
    )
}

fn put_row(store: &StateStore, index: u32) {
    store
        .outbox_put(index.into(), format!("row {index}").as_bytes())
        .unwrap();
}

/// Stops cleanly with the keys 0..count.
fn close_with(store: StateStore, count: u32) {
    let Loaded {
        records,
        meta,
        digest,
    } = expected(count);
    store.replace_all(records, meta, digest).unwrap();
    store.close().unwrap();
}

fn open(dir: &Path) -> (StateStore, Opened) {
    StateStore::open(dir).unwrap()
}

fn clean(opened: Opened) -> Loaded {
    match opened {
        Opened::Clean(loaded) => loaded,
        Opened::Rebuild { reason, .. } => panic!("rebuild: {reason}"),
    }
}

fn rebuild(opened: Opened) -> (String, u64) {
    match opened {
        Opened::Clean(_) => panic!("clean"),
        Opened::Rebuild {
            reason,
            outbox_rows,
        } => (reason, outbox_rows),
    }
}

/// A store with keys 0..count, closed cleanly.
fn closed(dir: &Path, count: u32) {
    let (store, opened) = open(dir);
    assert_eq!(clean(opened), Loaded::default());
    for key in 0..count {
        put_row(&store, key);
    }
    close_with(store, count);
}

fn expected(count: u32) -> Loaded {
    let meta = format!("applied {count}").into_bytes();
    Loaded {
        records: (0..count).map(record).collect(),
        meta,
        digest: [u8::try_from(count % 251).unwrap(); 32],
    }
}

#[test]
fn a_clean_stop_opens_with_everything() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 300);

    let (store, opened) = open(dir.path());
    assert_eq!(clean(opened), expected(300));
    assert_eq!(store.outbox_len(), 300);

    close_with(store, 299);
    assert_eq!(clean(open(dir.path()).1), expected(299));
}

#[test]
fn an_unclean_stop_is_a_rebuild_that_keeps_the_outbox() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 50);
    let (store, _) = open(dir.path());
    for key in 50..80 {
        put_row(&store, key);
    }
    store.flush_durable().unwrap();
    drop(store); // no close: what a kill leaves

    let (store, opened) = open(dir.path());
    let (reason, rows) = rebuild(opened);
    assert!(reason.contains("not clean"), "{reason}");
    assert_eq!((rows, store.outbox_len()), (80, 80));
    assert_eq!(store.outbox_read(0, 1000).unwrap().len(), 80);

    store.close().unwrap();
    assert_eq!(
        clean(open(dir.path()).1),
        Loaded::default(),
        "the records are the caller's to rebuild"
    );
}

#[test]
fn the_marker_is_gone_as_soon_as_the_store_is_open() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 5);
    assert!(dir.path().join("clean").exists());

    let (store, _) = open(dir.path());
    assert!(!dir.path().join("clean").exists());

    drop(store);
    rebuild(open(dir.path()).1);
}

#[test]
fn a_broken_database_is_set_aside_and_at_most_two_are_kept() {
    let breaks: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.clear(),
        |bytes| bytes.truncate(bytes.len() / 2),
        |bytes| bytes.iter_mut().for_each(|byte| *byte = 0xA5),
        |bytes| {
            bytes
                .iter_mut()
                .skip(40)
                .step_by(97)
                .for_each(|byte| *byte ^= 0xFF)
        },
    ];
    for (number, damage) in breaks.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        closed(dir.path(), 2000);
        let path = dir.path().join("sled/db");
        let mut bytes = fs::read(&path).unwrap();
        damage(&mut bytes);
        fs::write(&path, bytes).unwrap();

        let (store, opened) = open(dir.path());
        let (reason, _) = rebuild(opened);
        assert!(
            !reason.contains("not clean"),
            "damage {number} was not what made it rebuild: {reason}"
        );
        assert!(dir.path().join("aside-1").exists());

        let records: Vec<_> = (0..10).map(record).collect();
        store
            .replace_all(records, b"meta".to_vec(), [1; 32])
            .unwrap();
        store.close().unwrap();
        assert_eq!(
            clean(open(dir.path()).1).records.len(),
            10,
            "damage {number}"
        );
    }

    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 3);
    for _ in 0..5 {
        drop(open(dir.path()));
    }

    let asides = fs::read_dir(dir.path()).unwrap().filter(|entry| {
        entry
            .as_ref()
            .unwrap()
            .file_name()
            .to_str()
            .unwrap()
            .starts_with("aside-")
    });
    assert_eq!(asides.count(), 2);
}

/// A kill between any two steps of a rebuild must not lose outbox rows: those of purged entries
/// exist nowhere else.
#[test]
fn a_rebuild_that_was_cut_off_leaves_its_rows_to_the_next_start() {
    for half_copied in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path());
        for index in 0..20 {
            put_row(&store, index);
        }
        store.flush_durable().unwrap();
        let expected = store.outbox_read(0, 100).unwrap();
        assert!(!expected.is_empty());
        drop(store);

        fs::rename(dir.path().join("sled"), dir.path().join("rescue-1")).unwrap();
        if half_copied {
            // The interrupted start had created a new, empty store.
            let fresh_dir = tempfile::tempdir().unwrap();
            drop(open(fresh_dir.path()));
            fs::rename(fresh_dir.path().join("sled"), dir.path().join("sled")).unwrap();
        }

        let (store, opened) = open(dir.path());
        rebuild(opened);
        assert_eq!(
            store.outbox_read(0, 100).unwrap(),
            expected,
            "half copied: {half_copied}"
        );
        assert!(!dir.path().join("rescue-1").exists());
    }
}

#[test]
fn a_database_that_went_back_in_time_is_noticed_in_spite_of_the_marker() {
    let dir = tempfile::tempdir().unwrap();
    let older = tempfile::tempdir().unwrap();
    closed(dir.path(), 10);
    for file in ["db", "conf"] {
        fs::copy(dir.path().join("sled").join(file), older.path().join(file)).unwrap();
    }

    let (store, _) = open(dir.path());
    close_with(store, 11);

    for file in ["db", "conf"] {
        fs::copy(older.path().join(file), dir.path().join("sled").join(file)).unwrap();
    }
    for snapshot in fs::read_dir(dir.path().join("sled"))
        .unwrap()
        .map(Result::unwrap)
    {
        if snapshot.file_name().to_str().unwrap().starts_with("snap") {
            fs::remove_file(snapshot.path()).unwrap();
        }
    }

    rebuild(open(dir.path()).1);
}

#[test]
fn a_missing_database_beside_the_marker_is_a_rebuild() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 10);
    fs::remove_dir_all(dir.path().join("sled")).unwrap();

    let (reason, _) = rebuild(open(dir.path()).1);
    assert!(reason.contains("gone"), "{reason}");
}

#[test]
fn a_wrong_digest_is_the_callers_to_notice_and_sets_the_store_aside() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 10);
    let (store, opened) = open(dir.path());
    clean(opened);

    let (store, opened) = store.set_aside("digest mismatch".into()).unwrap();
    assert_eq!(rebuild(opened), ("digest mismatch".into(), 10));
    assert_eq!(store.outbox_len(), 10);
}

#[test]
fn replacing_all_leaves_no_old_record_and_keeps_the_outbox() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 9000);
    let (store, _) = open(dir.path());
    let mut records: Vec<_> = [5000, 5001, 9500].map(record).into();
    records[1].1 = b"changed".to_vec();

    store
        .replace_all(records.clone(), b"installed".to_vec(), [9; 32])
        .unwrap();
    assert_eq!(store.outbox_len(), 9000);
    store.close().unwrap();

    let found = clean(open(dir.path()).1);
    assert_eq!(
        found,
        Loaded {
            records,
            meta: b"installed".to_vec(),
            digest: [9; 32]
        }
    );
}

#[test]
fn a_store_that_is_still_being_released_is_waited_for() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 3);
    let file = fs::File::open(dir.path().join("sled/db")).unwrap();
    file.lock().unwrap();

    let (sender, opened) = mpsc::channel();
    let path = dir.path().to_owned();
    std::thread::spawn(move || sender.send(open(&path).1).ok());
    assert!(
        opened.recv_timeout(Duration::from_millis(200)).is_err(),
        "it did not wait"
    );

    drop(file);
    assert_eq!(clean(opened.recv().unwrap()), expected(3));
}

#[test]
fn outbox_rows_come_in_log_order_and_go_once_archived() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    for index in [3_u32, 300, 70_000, 1, 256] {
        put_row(&store, index);
    }
    let indexes = |rows: Vec<(u64, Vec<u8>)>| rows.into_iter().map(|row| row.0).collect::<Vec<_>>();

    assert_eq!(
        indexes(store.outbox_read(0, 10).unwrap()),
        [1, 3, 256, 300, 70_000]
    );
    assert_eq!(indexes(store.outbox_read(4, 2).unwrap()), [256, 300]);

    let bytes = store.outbox_bytes();
    put_row(&store, 300); // applied again after a restart: the same row
    assert_eq!((store.outbox_len(), store.outbox_bytes()), (5, bytes));

    store.outbox_purge(256).unwrap();
    assert_eq!(indexes(store.outbox_read(0, 10).unwrap()), [300, 70_000]);
    assert_eq!(store.outbox_len(), 2);

    store.outbox_purge(u64::MAX).unwrap();
    assert_eq!((store.outbox_len(), store.outbox_bytes()), (0, 0));
}

#[test]
fn erasing_leaves_no_record_in_any_file_and_keeps_the_outbox() {
    let dir = tempfile::tempdir().unwrap();
    closed(dir.path(), 300);
    // An unclean stop leaves one copy of the records aside, and the clean stop after it writes
    // another.
    drop(open(dir.path()));
    close_with(open(dir.path()).0, 300);
    let (store, _) = open(dir.path());
    store.begin_outbox_coverage(0).unwrap();
    store.record_outbox_gap(299, 400).unwrap();
    let rows = store.outbox_read(0, usize::MAX).unwrap();
    let coverage = store.outbox_coverage().unwrap();
    assert!(files_containing(dir.path(), b"watermark of").len() >= 2);

    store.erase_records().unwrap();
    assert_eq!(
        files_containing(dir.path(), b"watermark of"),
        [] as [&Path; 0]
    );
    assert_eq!(store.outbox_read(0, usize::MAX).unwrap(), rows);
    assert_eq!(store.outbox_coverage().unwrap(), coverage);

    drop(store);
    let (store, opened) = open(dir.path());
    assert_eq!(rebuild(opened).1, 300);
    assert_eq!(store.outbox_coverage().unwrap(), coverage);

    store.erase_records().unwrap();
    close_with(store, 300);
    assert_eq!(clean(open(dir.path()).1), expected(300));
}

#[test]
fn rows_that_are_written_and_flushed_during_an_erasure_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path());
    let is_done = AtomicBool::new(false);

    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0;
            while written == 0 || !is_done.load(Ordering::Relaxed) {
                written += 1;
                put_row(&store, written);
                store.flush_durable().unwrap();
            }
            written
        });
        let erased = (0..20).try_for_each(|_| store.erase_records());
        is_done.store(true, Ordering::Relaxed);
        erased.unwrap();
        writer.join().unwrap()
    });

    assert_eq!(
        store.outbox_read(0, usize::MAX).unwrap().len(),
        written as usize
    );
    assert_eq!(store.outbox_len(), u64::from(written));
}
