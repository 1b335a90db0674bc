//! An intact archive verifies: as the reader role, through the pooler, and while the exporter
//! writes.

use consigner_postgres::archive::{ArchiveDb, ChannelBinding, verify};
use consigner_rules::Root;
use consigner_rules::archive::{ArchiveCursor, archive_rows};

use crate::common::{Route, Servers, begin, vote};
use crate::life::archived;
use consigner_testkit::pgbouncer::PgBouncer;
use consigner_testkit::postgres::READER;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn some_thousand_rows_are_proven_while_more_come() {
    let dir = tempfile::tempdir().unwrap();
    let servers = Servers::start(dir.path());
    let (mut writer, cluster, rows, mark) = archived(&servers, "archive").await;
    let mut readers = vec![servers.db(READER, "archive")];
    let pooler = PgBouncer::start(&servers.postgres, READER);

    let url = pooler.url("archive");
    readers.push(ArchiveDb {
        url,
        channel_binding: ChannelBinding::Prefer,
        ..servers.db(READER, "archive")
    });

    for db in &readers {
        let mut reader = db.connect().await.unwrap();
        let mut progress = Vec::new();

        let report = verify(&mut reader, &cluster, Some(mark), |rows, total| {
            progress.push((rows, total))
        })
        .await
        .unwrap();

        assert!(report.is_complete(), "{:?}", report.faults);
        assert_eq!((report.head, report.rows), (Some(mark), rows.len() as u64));
        assert_eq!(
            report.tables.iter().map(|(_, rows)| rows).sum::<u64>(),
            report.rows
        );
        assert!(
            report.tables.iter().all(|(_, rows)| *rows > 0),
            "a row of every table: {:?}",
            report.tables
        );
        assert_eq!(progress.last(), Some(&(report.rows, report.rows)));
        assert!(progress.len() >= 5 && progress.is_sorted());
    }

    // The exporter writes during a verification: the first progress call triggers the write and
    // waits for it.
    let mut head = mark;
    let runtime = tokio::runtime::Handle::current();
    for db in &readers {
        let mut reader = db.connect().await.unwrap();
        let (before, mut written) = (head, false);

        let report = verify(&mut reader, &cluster, Some(before), |_, _| {
            if !written {
                written = true;
                let rows: Vec<_> =
                    archive_rows(before.index + 1, 5, vec![vote(1, 1 << 40, 1 << 41)]).collect();
                head.add(&rows[0]);
                let write = writer.write(&cluster, &before, &rows, &head, 1);
                tokio::task::block_in_place(|| runtime.block_on(write)).unwrap();
            }
        })
        .await
        .unwrap();

        assert!(written && report.is_complete(), "{:?}", report.faults);
        assert_eq!(
            report.head,
            Some(before),
            "what came meanwhile is not looked at"
        );
    }

    let report = verify(&mut writer, &cluster, Some(head), |_, _| ())
        .await
        .unwrap();
    assert!(report.is_complete() && report.head == Some(head));

    marks(&servers, mark, rows.len() as u64).await;
}

/// The cluster's cursor: at any entry, with another chain, and beyond the end.
async fn marks(servers: &Servers, mark: ArchiveCursor, rows: u64) {
    let (mut archive, cluster) = servers.entered(Route::Direct, "archive").await;
    let archived_rows = archive.rows_after(&cluster, 0, 777, 100_000).await.unwrap();
    let mut within = begin();
    archived_rows.iter().for_each(|row| within.add(row));

    for known in [
        begin(),
        within,
        ArchiveCursor {
            index: 777,
            ..within
        },
        mark,
    ] {
        let report = verify(&mut archive, &cluster, Some(known), |_, _| ())
            .await
            .unwrap();
        assert!(report.is_complete(), "{known:?}: {:?}", report.faults);
    }

    let other = ArchiveCursor {
        chain: Root([1; 32]),
        ..within
    };
    let more = ArchiveCursor {
        rows: rows + 1,
        ..mark
    };
    for known in [other, more] {
        let report = verify(&mut archive, &cluster, Some(known), |_, _| ())
            .await
            .unwrap();
        let ArchiveCursor { index, rows, chain } = known;
        let named =
            format!("at log index {index} the cluster records {rows} rows with the hash {chain},");
        assert!(
            report.faults.len() == 1 && report.faults[0].what.starts_with(&named),
            "{:?}",
            report.faults
        );
    }

    let ahead = ArchiveCursor {
        index: 1 << 40,
        ..mark
    };
    let report = verify(&mut archive, &cluster, Some(ahead), |_, _| ())
        .await
        .unwrap();
    let behind = format!(
        "the cluster's cursor is at {}: the newest batches were lost",
        ahead.index
    );
    assert!(
        report.faults.len() == 1 && report.faults[0].what.ends_with(&behind),
        "{:?}",
        report.faults
    );
}
