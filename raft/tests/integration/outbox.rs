//! The outbox and the archive cursor: which rows are purged, that a full outbox stops nothing, and
//! how holes are repaired.

use crate::support;
use crate::support::{DEADLINE, GENESIS, Lab, attestation, sign, steady};
use consigner_raft::{
    AdvanceError, Committer, DiskOptions, Leadership, OutboxMode, OutboxOptions, Recorded,
    Retention, SpillLimits,
};
use consigner_rules::Command;
use consigner_rules::archive::{ArchiveCursor, archive_rows};
use consigner_rules::command::ClusterIdentity;
use consigner_status::OutboxLevel;
use consigner_storage::DiskSpace;
use consigner_testkit::wait::until;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Rows read at once.
const ROWS: usize = 1_000;

fn archived() -> OutboxOptions {
    OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    }
}

/// Spills almost at once what a snapshot covers.
fn spilling(mode: OutboxMode) -> OutboxOptions {
    OutboxOptions {
        mode,
        spill: SpillLimits {
            rows: 4,
            bytes: MIB,
        },
        ..OutboxOptions::default()
    }
}

async fn lab_with(nodes: u64, snapshot_every: u64, outbox: impl Fn(u64) -> OutboxOptions) -> Lab {
    let mut lab = Lab::new(nodes, snapshot_every);
    lab.timing = steady();
    lab.outboxes = (1..=nodes).map(|id| (id, outbox(id))).collect();
    lab.found().await;
    lab.until_rules_are_raised().await;
    lab
}

/// Votes for these targets, through any node.
async fn attest(cluster: &Committer, targets: std::ops::RangeInclusive<u64>) {
    for target in targets {
        sign(cluster, &attestation(target - 1, target, 1))
            .await
            .unwrap();
    }
}

/// All rows after an index; one answer may hold fewer than there are.
fn rows(cluster: &Committer, after: u64) -> Vec<Recorded> {
    let mut all = Vec::new();
    let mut reached = after;
    loop {
        let page = cluster.recorded_after(reached, ROWS).unwrap();
        let Some(last) = page.last() else { return all };
        reached = last.index;
        all.extend(page);
    }
}

/// All nodes have applied what was agreed so far.
async fn all_level(lab: &Lab) {
    for node in lab.nodes.values() {
        node.cluster.barrier(DEADLINE).await.unwrap();
    }
}

/// The cursor after these rows, from the start of the log.
fn mark_over(cluster: &Committer, recorded: &[Recorded]) -> ArchiveCursor {
    let mut mark = ArchiveCursor::begin(&cluster.cluster_id());
    for entry in recorded {
        for row in archive_rows(entry.index, entry.proposed_at_ms, entry.changes.clone()) {
            mark.add(&row);
        }
    }
    mark
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_leaves_an_outbox_before_the_mark_confirms_it() {
    let embedded = OutboxMode::Embedded(Retention::default());
    let modes = [OutboxMode::Archived, OutboxMode::Archived, embedded];
    let options = |id: u64| OutboxOptions {
        mode: modes[usize::try_from(id).unwrap() - 1],
        ..archived()
    };
    let lab = lab_with(3, 10_000, options).await;

    attest(lab.cluster(1), 1..=12).await;
    all_level(&lab).await;
    let all = rows(lab.cluster(1), 0);
    assert!(all.len() >= 12);

    // Each keeper has had its turn with all of them before it.
    let kept = |id: u64| lab.cluster(id).outbox_status().rows >= all.len() as u64;
    until("a turn of every keeper", async || (1..=3).all(kept)).await;
    assert!(
        (1..=3).all(|id| rows(lab.cluster(id), 0) == all),
        "nothing is archived yet"
    );

    let half = &all[..all.len() / 2];
    let mark = mark_over(lab.cluster(2), half);
    lab.cluster(2).advance_archive(0, mark).await.unwrap();
    let rest = &all[half.len()..];
    let purged = |id: u64| lab.cluster(id).outbox_status().oldest_index == Some(rest[0].index);
    until("those that are archived leave", async || {
        (1..=2).all(purged)
    })
    .await;

    for id in 1..=2 {
        assert_eq!(rows(lab.cluster(id), 0), rest, "and no others, node {id}");
        assert_eq!(
            lab.cluster(id).recorded_range(0).unwrap(),
            Some((mark.index, u64::MAX))
        );
        assert_eq!(rows(lab.cluster(id), mark.index), rest);
        assert_eq!(lab.cluster(id).recorded_since().unwrap(), mark.index);
        assert_eq!(lab.cluster(id).archive_cursor(), Some(mark));
        until("the count of it", async || {
            lab.cluster(id).status().outbox_rows == rest.len() as u64
        })
        .await;
    }

    lab.cluster(3).barrier(DEADLINE).await.unwrap();
    assert_eq!(lab.cluster(3).archive_cursor(), Some(mark));
    assert_eq!(
        rows(lab.cluster(3), 0),
        all,
        "where the rows are the archive, no mark removes them"
    );

    // Repeating it changes nothing; another start, or an index that is not applied, is refused.
    lab.cluster(1).advance_archive(0, mark).await.unwrap();

    let later = mark_over(lab.cluster(3), &all);
    let moved = lab.cluster(1).advance_archive(0, later).await.unwrap_err();
    assert!(
        matches!(moved, AdvanceError::Moved { index } if index == mark.index),
        "{moved}"
    );

    let beyond = ArchiveCursor {
        index: lab.cluster(1).applied_index() + 1_000,
        ..later
    };
    let ahead = lab
        .cluster(1)
        .advance_archive(mark.index, beyond)
        .await
        .unwrap_err();
    assert!(matches!(ahead, AdvanceError::NotApplied { .. }), "{ahead}");

    lab.cluster(1)
        .advance_archive(mark.index, later)
        .await
        .unwrap();
    until("all are archived", async || {
        (1..=2).all(|id| lab.cluster(id).outbox_status().rows == 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_came_back_by_snapshot_gets_its_rows_from_the_members() {
    // Nothing is repaired on a nearly full disk, which the test machine may have.
    let room = Arc::new(AtomicU64::new(100 * GIB));
    let disk = DiskOptions {
        snapshot_bytes: MIB,
        ..disk_of_size(&room)
    };
    let mut lab = Lab::new(3, 10_000);
    lab.timing = steady();
    lab.disks = (1..=3).map(|id| (id, disk.clone())).collect();
    lab.outboxes = (1..=3).map(|id| (id, archived())).collect();
    lab.found().await;
    lab.until_rules_are_raised().await;

    attest(lab.cluster(1), 1..=5).await;
    let archived = rows(lab.cluster(1), 0);
    let mark = mark_over(lab.cluster(1), &archived);
    lab.cluster(1).advance_archive(0, mark).await.unwrap();
    attest(lab.cluster(1), 6..=10).await;

    let behind = lab.follower().await;
    lab.cluster(behind).barrier(DEADLINE).await.unwrap();
    let left = lab.cluster(behind).applied_index();
    lab.stop(behind).await;

    // Until the log that the node would need is gone, with its files, from both of the others.
    let others: Vec<u64> = lab.nodes.keys().copied().collect();
    let old: Vec<BTreeSet<OsString>> = others
        .iter()
        .map(|id| log_files(&lab.data_dir(*id)))
        .collect();
    let is_gone = |lab: &Lab| {
        let now = others.iter().map(|id| log_files(&lab.data_dir(*id)));
        old.iter().zip(now).all(|(old, now)| old.is_disjoint(&now))
    };

    let (began, mut target) = (Instant::now(), 10);
    while !is_gone(&lab) {
        assert!(began.elapsed() < 2 * DEADLINE, "the log is not purged");
        target += 1;
        attest(lab.cluster(others[0]), target..=target).await;
        lab.cluster(others[0])
            .propose((0..8).map(|_| heavy()).collect(), DEADLINE)
            .await
            .unwrap();
        // Purging follows once a second; more than enough need not be written.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    lab.start(behind).await;
    lab.cluster(behind).barrier(DEADLINE).await.unwrap();
    // Raft's metrics follow a moment after the state.
    let by_snapshot = async || {
        lab.cluster(behind)
            .status()
            .snapshot_index
            .is_some_and(|index| index > left)
    };
    until("it came by snapshot", by_snapshot).await;
    until("its hole is filled", async || {
        lab.cluster(behind).recorded_since().unwrap() <= mark.index
    })
    .await;

    let expected = rows(lab.cluster(others[0]), mark.index);
    assert!(expected.len() >= 11);
    assert_eq!(
        rows(lab.cluster(behind), mark.index),
        expected,
        "nothing is missing, and nothing is there twice"
    );

    let healed = || lab.cluster(behind).outbox_status();
    until("it says so", async || {
        healed().holes.iter().all(|(_, upto)| *upto <= mark.index) && healed().healing.is_none()
    })
    .await;
    assert_eq!(lab.nodes[&behind].fatal(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_outbox_stops_no_signature_and_the_moved_mark_empties_it() {
    let disks: Vec<Arc<AtomicU64>> = (0..3)
        .map(|_| Arc::new(AtomicU64::new(100 * GIB)))
        .collect();
    let disk_of = |id: u64| &disks[usize::try_from(id).unwrap() - 1];
    let mut lab = Lab::new(3, 10_000);
    lab.timing = steady();
    lab.disks = (1..=3).map(|id| (id, disk_of_size(disk_of(id)))).collect();
    lab.outboxes = (1..=3).map(|id| (id, archived())).collect();
    lab.found().await;
    lab.until_rules_are_raised().await;

    attest(lab.cluster(1), 1..=2).await;
    let first = mark_over(lab.cluster(1), &rows(lab.cluster(1), 0));
    lab.cluster(1).advance_archive(0, first).await.unwrap();
    attest(lab.cluster(1), 3..=10).await;
    all_level(&lab).await;

    // A disk of which a fifth is less than these rows take.
    disks
        .iter()
        .for_each(|disk| disk.store(1_000, Ordering::Relaxed));
    let all_are = |level| {
        lab.nodes
            .values()
            .all(|node| node.cluster.outbox_status().level == level)
    };
    until("all are full", async || all_are(OutboxLevel::Full)).await;

    for (id, target) in lab.nodes.keys().zip(11..) {
        attest(lab.cluster(*id), target..=target).await;
        until("it is ready", async || lab.cluster(*id).ready().is_ok()).await;
    }
    all_level(&lab).await;
    assert!(all_are(OutboxLevel::Full));

    let mut mark = first;
    for entry in rows(lab.cluster(1), first.index) {
        for row in archive_rows(entry.index, entry.proposed_at_ms, entry.changes) {
            mark.add(&row);
        }
    }
    lab.cluster(1)
        .advance_archive(first.index, mark)
        .await
        .unwrap();
    until("all have room again", async || all_are(OutboxLevel::Fine)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_keeps_its_rows_and_segments() {
    let mut lab = lab_with(1, 10, |_| spilling(OutboxMode::Archived)).await;

    attest(lab.cluster(1), 1..=40).await;
    let spilled = async || lab.cluster(1).outbox_status().segments > 0;
    until("a segment", spilled).await;
    attest(lab.cluster(1), 41..=45).await;
    let before = rows(lab.cluster(1), 0);
    assert!(before.len() >= 45);

    lab.stop(1).await;
    lab.start(1).await;
    until("it leads", async || {
        lab.cluster(1).leadership() == Leadership::This
    })
    .await;
    attest(lab.cluster(1), 46..=46).await;

    let after = rows(lab.cluster(1), 0);
    assert_eq!(
        after[..before.len()],
        before,
        "each once, in order, from segments and store"
    );
    assert_eq!(
        (after.len(), lab.cluster(1).recorded_since().unwrap()),
        (before.len() + 1, 0)
    );
    until("both parts are counted", async || {
        lab.cluster(1).status().outbox_rows == after.len() as u64
    })
    .await;

    let mark = mark_over(lab.cluster(1), &after);
    lab.cluster(1).advance_archive(0, mark).await.unwrap();
    until("rows and segments leave", async || {
        let status = lab.cluster(1).outbox_status();
        (status.rows, status.segments, status.kept_rows) == (0, 0, 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn where_the_rows_are_the_archive_retention_alone_removes_them() {
    let retention = Retention {
        age: None,
        bytes: Some(1),
    };
    let lab = lab_with(2, 10, |id| match id {
        1 => spilling(OutboxMode::Embedded(Retention::default())),
        _ => spilling(OutboxMode::Embedded(retention)),
    })
    .await;

    attest(lab.cluster(1), 1..=40).await;
    until("old rows leave", async || {
        lab.cluster(2).outbox_status().since > 0
    })
    .await;

    let kept = |id: u64, after| rows(lab.cluster(id), after);
    lab.cluster(2).barrier(DEADLINE).await.unwrap();
    attest(lab.cluster(1), 41..=45).await;
    all_level(&lab).await;

    let since = lab.cluster(2).recorded_since().unwrap();
    assert_eq!(lab.cluster(1).recorded_since().unwrap(), 0);
    let (all_rows, retained) = (kept(1, 0), kept(2, 0));
    assert!(
        all_rows.len() >= 45 && retained.len() < all_rows.len(),
        "{} {}",
        all_rows.len(),
        retained.len()
    );
    assert_eq!(
        retained[..],
        all_rows[all_rows.len() - retained.len()..],
        "what stays is whole"
    );
    assert!(retained.first().is_none_or(|oldest| since < oldest.index));
    assert_eq!(
        lab.cluster(2).outbox_status().healing,
        None,
        "nobody asks for what was let go of on purpose"
    );
}

/// A disk of so many bytes, of which nothing is used.
fn disk_of_size(total: &Arc<AtomicU64>) -> DiskOptions {
    let total = Arc::clone(total);
    let probe = move |_: &Path| {
        Ok(DiskSpace {
            total: total.load(Ordering::Relaxed),
            used: 0,
            free: GIB,
        })
    };
    DiskOptions {
        probe: Arc::new(probe),
        ..DiskOptions::default()
    }
}

/// A command that is refused, large, and leaves no row.
fn heavy() -> Command {
    let network = "x".repeat(128 * 1024);
    Command::Initialise(ClusterIdentity {
        cluster_id: support::CLUSTER,
        network,
        genesis_validators_root: GENESIS,
    })
}

fn log_files(data_dir: &Path) -> BTreeSet<OsString> {
    let entries = std::fs::read_dir(data_dir.join("log"))
        .unwrap()
        .filter_map(Result::ok);
    let wal = |name: &OsString| {
        Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "wal")
    };
    entries.map(|entry| entry.file_name()).filter(wal).collect()
}
