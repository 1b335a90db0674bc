//! A cluster keeps running although another one was restored from it and adopted in its place.

use crate::site::Site;
use crate::support::KEY;
use consigner_api::ArchiveAccess as _;
use consigner_postgres::archive::migrate;
use consigner_raft::{OutboxMode, OutboxOptions};
use consigner_rules::Change;
use consigner_rules::archive::{ArchiveCursor, archive_rows};
use consigner_rules::primitives::ClusterId;
use consigner_testkit::postgres::{OWNER, Postgres, WRITER};

pub async fn a_cluster_that_was_replaced_stops_exporting_and_alarms(postgres: &Postgres) {
    let outbox = OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    };
    let mut site = Site::start(postgres, "successor", [(1, outbox)].into(), &[1], None).await;
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;

    let known = site.exporters[&1]
        .archive
        .signed_at_most(&[KEY])
        .await
        .unwrap();
    assert_eq!(
        known[0].attestation.map(|vote| vote.max_target_epoch),
        Some(site.newest())
    );

    let newer = ClusterId([0x2e; 16]);
    let archived = migrate::adopt(&mut site.connect(OWNER).await, &newer)
        .await
        .unwrap();
    site.attest(1, 1).await;
    // An adopted cluster that does not write may never have started.
    site.archived(1, &[1]).await;

    let before = ArchiveCursor::begin(&newer);
    let mut after = before;
    let rows: Vec<_> = archive_rows(1, 1, vec![Change::KeyAdded(KEY)]).collect();
    after.add(&rows[0]);
    site.connect(WRITER)
        .await
        .write(&archived, &before, &rows, &after, 1)
        .await
        .unwrap();

    // Also while there is nothing to export.
    let reason = site.troubled(1, "superseded").await.reason;
    assert!(
        reason.contains(&newer.to_string()) && reason.contains("stop one of the two at once"),
        "{reason}"
    );

    let written = site.targets();
    site.attest(1, 2).await;
    site.later("another look", || {
        let trouble = site.exporters[&1].archive.status().trouble;
        trouble.is_some_and(|trouble| trouble.class == "superseded" && trouble.times > 2)
    })
    .await;
    assert_eq!(
        site.targets(),
        written,
        "nothing is written beside the newer cluster"
    );

    site.sql("UPDATE consigner.batches SET written_at = written_at - interval '1 hour' WHERE cluster = 2");
    site.archived(1, &[1]).await;
    assert_eq!(site.targets(), site.newest(), "what waited is there");
}
