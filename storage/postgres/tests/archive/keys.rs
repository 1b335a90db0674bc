//! Which cluster holds which keys, according to the rows of several clusters.

use consigner_postgres::archive::migrate;
use consigner_rules::Change;
use consigner_rules::archive::{ArchiveCursor, ArchiveRow, archive_rows};

use crate::common::{Route, Servers, begin, identity, key, vote};
use crate::life::write;
use consigner_testkit::postgres::{OWNER, READER};

const DATABASE: &str = "keys";

/// Entries from log index 31 on, with the time of each.
fn entries(entries: Vec<(u64, Vec<Change>)>) -> Vec<ArchiveRow> {
    (31..)
        .zip(entries)
        .flat_map(|(index, (at_ms, changes))| archive_rows(index, at_ms, changes))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn deleted_keys_and_those_of_another_cluster_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let servers = Servers::start(dir.path());
    servers.migrated(DATABASE).await;
    let (mut writer, first) = servers.entered(Route::Pooler, DATABASE).await;
    let mut reader = servers.db(READER, DATABASE).connect().await.unwrap();
    let stranger = identity(9).cluster_id;

    assert_eq!(
        reader.other_writer(&stranger, None).await.unwrap(),
        None,
        "nobody has written"
    );

    let rows = entries(vec![
        (
            1_000,
            vec![
                Change::KeyAdded(key(41)),
                Change::KeyAdded(key(42)),
                Change::KeyAdded(key(43)),
            ],
        ),
        (
            2_000,
            vec![
                Change::KeyAdded(key(44)),
                Change::KeyRemoved(key(42)),
                Change::KeyRemoved(key(43)),
            ],
        ),
        (3_000, vec![Change::KeyAdded(key(43)), vote(41, 810, 811)]),
        (0, vec![Change::KeyRemoved(key(44))]),
    ]);
    write(&mut writer, &first, begin(), &rows, 40, 100).await;

    let removed = reader.removed_keys(&first).await.unwrap();
    let known = [(key(42), Some(2_000), Some(32)), (key(44), None, Some(34))];
    assert_eq!(removed, known, "43 came back");

    let other = reader.other_writer(&stranger, None).await.unwrap().unwrap();
    assert_eq!(
        (other.cluster_id, other.keys.as_slice()),
        (first.cluster_id, [key(41), key(43)].as_slice())
    );
    assert!(other.written_ms > 1_600_000_000_000, "{other:?}");

    let shared = reader
        .other_writer(&stranger, Some(&[key(42), key(43), key(99)]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(shared.keys, [key(43)]);

    assert_eq!(
        reader.other_writer(&first.cluster_id, None).await.unwrap(),
        None,
        "it was let in"
    );

    // Restored from a backup that was older than the deletion of 42, and with a key that no row
    // ever named.
    let mut owner = servers.db(OWNER, DATABASE).connect().await.unwrap();
    let second = migrate::adopt(&mut owner, &identity(2).cluster_id)
        .await
        .unwrap();
    let rows = entries(vec![(
        7_000,
        vec![
            vote(42, 900, 901),
            vote(45, 900, 901),
            Change::KeyRemoved(key(41)),
        ],
    )]);
    write(
        &mut writer,
        &second,
        ArchiveCursor::begin(&second.cluster_id),
        &rows,
        31,
        100,
    )
    .await;

    let other = reader.other_writer(&stranger, None).await.unwrap().unwrap();
    assert_eq!(
        (other.cluster_id, other.keys.as_slice()),
        (second.cluster_id, [key(42), key(43), key(45)].as_slice())
    );

    assert_eq!(
        reader.removed_keys(&second).await.unwrap(),
        [(key(41), Some(7_000), Some(31))]
    );
    let later = (key(41), Some(7_000), None);
    assert_eq!(
        reader.removed_keys(&first).await.unwrap(),
        [later, known[0], known[1]],
        "its log index is another log's"
    );
}
