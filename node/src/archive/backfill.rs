//! Reconciles the database with the cursor: after a failover, a restore, or a leader that died
//! between writing a batch and moving the cursor.
//!
//! The database's newest rows are compared with this node's, missing rows are copied from any
//! member that has them, and rows that nobody has are recorded as a gap. Without a gap, the rows
//! must hash to the chain in the cluster's committed cursor. After a gap, the cursor adopts the
//! database's chain instead.

use super::batch::read_outbox;
use super::compare::Comparison;
use super::recovery_plan::{RecoveryPlan, split_into_batches};
use super::writer::Writer;
use consigner_postgres::archive::{ArchiveError, ErrorKind, Gap};
use consigner_raft::{Cluster, PeerAnswers};
use consigner_rules::archive::ArchiveCursor;
use consigner_wire::{BackfillReport, CursorView, RecoveredRange};

/// How many entries before the head are compared before the export resumes. Older ones are compared
/// while it runs.
const COMPARED_ENTRIES: u64 = 1_024;

/// Returns the cursor at which database and cluster now agree, and what was done.
///
/// `accept_gap` is `Some` if an operator requested the backfill. In that case the newest rows are
/// compared even if the database's head equals the cursor.
pub(super) async fn backfill(
    writer: &mut Writer<'_>,
    accept_gap: Option<bool>,
) -> Result<(ArchiveCursor, BackfillReport), ArchiveError> {
    let cluster = writer.cluster;
    let head = writer.archive.head(&writer.archived).await?;
    writer.check_successor().await?;
    let gaps = writer.archive.gaps(&writer.archived).await?;

    let mut report = BackfillReport {
        before: head.as_ref().map(CursorView::from),
        ..BackfillReport::default()
    };
    writer.status.lock().head.clone_from(&report.before);
    writer.status.lock().gaps = gaps.iter().map(|gap| (gap.after, gap.upto)).collect();

    let empty_cursor = ArchiveCursor::begin(&writer.archived.cluster_id);
    let cursor = cluster.archive_cursor().unwrap_or(empty_cursor);
    let head = head.unwrap_or(empty_cursor);

    let mut position = head;
    if head != cursor || accept_gap.is_some() {
        check_not_ahead(&head, cluster.applied_index())?;
        let plan = plan_recovery(writer, &head, &cursor, &gaps, accept_gap == Some(true)).await?;
        report.unheard = plan.answers.excluded_members();

        let compare_after = head
            .index
            .min(cursor.index)
            .saturating_sub(COMPARED_ENTRIES);
        let mut comparison = Comparison {
            after: compare_after,
            upto: head.index,
        };
        while !comparison.is_done() {
            comparison.compare_next_batch(writer, &head).await?;
        }

        if head.index < cursor.index {
            tracing::warn!(
                head = head.index,
                cursor = cursor.index,
                "the archive's database lost records that it had confirmed; writing them again"
            );
            position = execute_plan(writer, head, plan, &cursor, &mut report).await?;
        }
    }
    // This node's outbox may lack rows that are not archived yet. Record those as a gap only if
    // every member answered; `--accept-gap` does not override that.
    if let Some(upto) = end_of_outbox_hole(cluster, position.index).await? {
        let plan = RecoveryPlan::survey_members(cluster, position, upto).await;
        if !plan.is_uncertain() {
            position = execute_plan(writer, position, plan, &cursor, &mut report).await?;
        }
    }

    if position != cursor {
        if position.index <= cursor.index {
            // The cursor can only move forward, so write one more batch to get past it. Such a
            // batch always exists: the log entry that set the cursor comes after the index that the
            // cursor points to.
            let batch = writer.read(position, cluster.applied_index()).await?;
            writer.write(&batch).await?;
            report.rows += batch.rows.len() as u64;
            position = batch.after;
        }
        writer.advance(&cursor, position).await?;
    }

    if head.index < cursor.index {
        writer
            .status
            .record_backfill(head.index, cursor.index, report.rows);
    }

    report.after = (position.index > 0).then(|| CursorView::from(&position));
    Ok((position, report))
}

/// Asks the members for the rows between head and cursor, and fails unless the export may continue
/// from the head.
async fn plan_recovery(
    writer: &Writer<'_>,
    head: &ArchiveCursor,
    cursor: &ArchiveCursor,
    gaps: &[Gap],
    accept_gap: bool,
) -> Result<RecoveryPlan, ArchiveError> {
    let is_ahead = head.index > cursor.index;
    let from = if is_ahead { cursor } else { head };
    let plan =
        RecoveryPlan::survey_members(writer.cluster, *from, head.index.max(cursor.index)).await;

    match check_plan(head, cursor, &plan, gaps, accept_gap) {
        Err(error) if error.kind == ErrorKind::Conflict => {
            let candidate_chain = if is_ahead { head } else { &plan.reached };
            if outbox_hashes_to(writer, candidate_chain).await {
                Ok(plan)
            } else {
                Err(error)
            }
        }
        checked => checked.map(|()| plan),
    }
}

fn check_plan(
    head: &ArchiveCursor,
    cursor: &ArchiveCursor,
    plan: &RecoveryPlan,
    gaps: &[Gap],
    accept_gap: bool,
) -> Result<(), ArchiveError> {
    if plan.is_uncertain() && !accept_gap {
        // A gap is permanent, and waiting only costs lag.
        return Err(waiting_for_members_error(head, cursor, plan));
    }

    let is_ahead = head.index > cursor.index;
    let expected = if is_ahead { head } else { cursor };
    // If rows are lost everywhere, the chain cannot be recomputed across them, so there is nothing
    // to compare.
    if plan.reached == *expected || !plan.lost.is_empty() {
        return Ok(());
    }

    // The chains also differ if an earlier backfill wrote a gap and died before it moved the
    // cursor. That is no conflict.
    let has_unfinished_gap = gaps
        .iter()
        .any(|gap| gap.reason.ends_with(&gap_reason_suffix(cursor)));
    if has_unfinished_gap {
        return Ok(());
    }

    // A database restored from a backup that predates a gap has more rows than the cursor counts. A
    // forged database may look the same, so the operator must accept this case explicitly.
    let has_more_rows = !is_ahead && plan.reached.rows > cursor.rows;
    if has_more_rows && accept_gap {
        Ok(())
    } else {
        Err(chain_conflict_error(expected, plan, has_more_rows))
    }
}

/// Whether hashing this node's own outbox yields `chain`.
///
/// A gap changes the cluster's cursor, but not the chain that runs through a node's outbox
/// segments. That chain therefore distinguishes a genuine backup from before the gap from a forged
/// one.
async fn outbox_hashes_to(writer: &Writer<'_>, chain: &ArchiveCursor) -> bool {
    let Ok(mut local_cursor) = read_outbox(writer.cluster, Cluster::recorded_base).await else {
        return false;
    };

    while local_cursor.index < chain.index {
        let Ok(batch) = writer.read(local_cursor, chain.index).await else {
            return false;
        };
        local_cursor = batch.after;
    }

    local_cursor == *chain
}

/// Carries out a plan that begins at `position`, and returns the database's new head.
async fn execute_plan(
    writer: &mut Writer<'_>,
    mut position: ArchiveCursor,
    mut plan: RecoveryPlan,
    cursor: &ArchiveCursor,
    report: &mut BackfillReport,
) -> Result<ArchiveCursor, ArchiveError> {
    for &(after, upto) in &plan.lost {
        let before = copy_rows(writer, position, after, &mut plan.answers, report).await?;
        position = before;
        position.skip(upto);
        let reason = format!(
            "neither the database nor a member that answered had it {}",
            gap_reason_suffix(cursor)
        );
        report.baseline = writer.write_gap(&before, &position, &reason).await?;
        report.gaps.push((after, upto));
    }

    position = copy_rows(
        writer,
        position,
        plan.reached.index,
        &mut plan.answers,
        report,
    )
    .await?;
    report.unheard.extend(plan.answers.excluded_members());
    // The rows were checked for the plan and fetched again for writing. The cursor may advance only
    // if both passes produced the same chain.
    if position == plan.reached {
        Ok(position)
    } else {
        Err(chain_conflict_error(&position, &plan, false))
    }
}

/// Copies the rows after `position`, up to log index `upto`, from the members to the database.
async fn copy_rows(
    writer: &mut Writer<'_>,
    mut position: ArchiveCursor,
    upto: u64,
    answers: &mut PeerAnswers,
    report: &mut BackfillReport,
) -> Result<ArchiveCursor, ArchiveError> {
    while position.index < upto {
        let page = writer
            .cluster
            .fetch_rows(position.index, upto, answers)
            .await;
        let Some(page) = page.filter(|page| page.after == position.index) else {
            let message = format!(
                "rows after log index {} disappeared while they were being copied",
                position.index
            );
            return Err(ErrorKind::Hole.error(message));
        };

        let rows_before = position.rows;
        for batch in split_into_batches(position, &page, writer.batch_size.rows()) {
            writer.write(&batch).await?;
            position = batch.after;
        }

        add_recovered(
            report,
            RecoveredRange {
                nodes: page.nodes,
                after: page.after,
                upto: page.upto,
                rows: position.rows - rows_before,
            },
        );
    }

    Ok(position)
}

/// Adds a recovered range to the report, merging it into the previous range if that is adjacent and
/// came from the same members.
fn add_recovered(report: &mut BackfillReport, range: RecoveredRange) {
    report.rows += range.rows;
    match report.given.last_mut() {
        Some(last) if last.nodes == range.nodes && last.upto == range.after => {
            last.upto = range.upto;
            last.rows += range.rows;
        }
        Some(_) | None => report.given.push(range),
    }
}

/// The end of the hole in this node's outbox that begins right after log index `after`, if there is
/// one.
async fn end_of_outbox_hole(cluster: &Cluster, after: u64) -> Result<Option<u64>, ArchiveError> {
    let range = read_outbox(cluster, move |cluster| cluster.recorded_range(after)).await?;
    Ok(range
        .map(|(next_stored, _)| next_stored.min(cluster.applied_index()))
        .filter(|hole_end| *hole_end > after))
}

/// The suffix of every gap's reason. It is stored in the database, where it lets a later run
/// distinguish a gap left by an interrupted backfill from foreign content.
fn gap_reason_suffix(cursor: &ArchiveCursor) -> String {
    format!(
        "when the cluster had agreed on log index {} with chain {}",
        cursor.index, cursor.chain
    )
}

fn check_not_ahead(head: &ArchiveCursor, applied: u64) -> Result<(), ArchiveError> {
    if head.index <= applied {
        return Ok(());
    }
    Err(ErrorKind::Conflict.error(format!(
        "the archive is ahead of the cluster: it is at log index {}, but the cluster has only \
         applied up to {applied}. Either another cluster with the same id writes to the archive, \
         or this cluster has lost its log",
        head.index
    )))
}

fn waiting_for_members_error(
    head: &ArchiveCursor,
    cursor: &ArchiveCursor,
    plan: &RecoveryPlan,
) -> ArchiveError {
    let lost_ranges: Vec<String> = plan
        .lost
        .iter()
        .map(|(after, upto)| format!("({after}, {upto}]"))
        .collect();
    let unreachable_members = plan.unheard.iter().map(|(node, reason)| {
        format!("; node {node} may have some of the missing records: {reason}")
    });

    ErrorKind::Behind.error(format!(
        "the archive is at log index {}, but the cluster's cursor is at {}, and no member that \
         answers has the records for log indexes {}{}. The export resumes once all members \
         answer. To resume now and leave a gap, run `consigner archive backfill --accept-gap`",
        head.index,
        cursor.index,
        lost_ranges.join(", "),
        unreachable_members.collect::<String>()
    ))
}

fn chain_conflict_error(
    expected: &ArchiveCursor,
    plan: &RecoveryPlan,
    has_more_rows: bool,
) -> ArchiveError {
    let ArchiveCursor { index, rows, chain } = plan.reached;
    let mut error = ErrorKind::Conflict.error(format!(
        "the archive has different content than the cluster recorded. At log index {index}, the \
         rows add up to chain hash {chain} and a count of {rows}, but should add up to {} and {}. \
         The archive was altered, or is a different archive; see `consigner archive \
         verify`",
        expected.chain, expected.rows
    ));

    if has_more_rows {
        error.message += "; if the database was restored from a backup that still has the rows of an earlier \
             gap, run `consigner archive backfill --accept-gap` to continue from the restored \
             database";
    } else if !plan.sources.is_empty() {
        let sources: Vec<String> = plan.sources.iter().map(ToString::to_string).collect();
        error.message += &format!(
            "; alternatively, the rows on these nodes differ from what the cluster recorded: {}",
            sources.join(", ")
        );
    }

    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::Root;

    fn at(index: u64, rows: u64, chain: u8) -> ArchiveCursor {
        ArchiveCursor {
            index,
            rows,
            chain: Root([chain; 32]),
        }
    }

    #[test]
    fn a_gap_waits_until_every_member_has_answered() {
        let head = at(40, 4, 1);
        let cursor = at(100, 10, 2);
        let mut partly = RecoveryPlan {
            lost: vec![(40, 60)],
            ..RecoveryPlan::new(at(100, 8, 3))
        };

        assert_eq!(check_plan(&head, &cursor, &partly, &[], false), Ok(()));
        partly.unheard.insert(3, "connection refused".to_owned());
        let error = check_plan(&head, &cursor, &partly, &[], false).unwrap_err();
        assert_eq!(error.class(), "behind");
        assert!(
            error.message.contains(
                "(40, 60]; node 3 may have some of the missing records: connection refused"
            ),
            "{error}"
        );
        assert_eq!(check_plan(&head, &cursor, &partly, &[], true), Ok(()));

        let whole = RecoveryPlan {
            unheard: partly.unheard,
            ..RecoveryPlan::new(cursor)
        };
        assert_eq!(
            check_plan(&head, &cursor, &whole, &[], false),
            Ok(()),
            "the others have everything"
        );
    }

    #[test]
    fn another_chain_is_a_conflict_unless_a_gap_explains_it() {
        let cursor = at(100, 10, 2);
        let gap = |cursor| {
            let reason = format!("lost {}", gap_reason_suffix(&cursor));
            [Gap {
                after: 0,
                upto: 20,
                reason,
                node: 1,
                written_at_ms: 0,
                baseline: 1,
            }]
        };

        for (head, reached) in [
            (at(40, 4, 1), at(100, 10, 3)),
            (at(100, 10, 3), at(100, 10, 3)),
            (at(120, 12, 4), at(120, 12, 5)),
        ] {
            let check = |gaps: &[Gap], accept_gap| {
                check_plan(
                    &head,
                    &cursor,
                    &RecoveryPlan::new(reached),
                    gaps,
                    accept_gap,
                )
                .map_err(|error| error.class())
            };
            assert_eq!(check(&[], true), Err("conflict"), "{head:?}");
            assert_eq!(
                check(&gap(at(30, 3, 9)), false),
                Err("conflict"),
                "an old gap"
            );
            assert_eq!(check(&gap(cursor), false), Ok(()));
        }

        let head = at(40, 9, 1);
        let more_rows = RecoveryPlan::new(at(100, 15, 3));
        assert!(
            check_plan(&head, &cursor, &more_rows, &[], false)
                .unwrap_err()
                .message
                .contains("--accept-gap")
        );
        assert_eq!(check_plan(&head, &cursor, &more_rows, &[], true), Ok(()));
    }

    #[test]
    fn a_database_ahead_of_the_log_is_a_conflict() {
        assert_eq!(check_not_ahead(&at(20, 7, 1), 20), Ok(()));
        let error = check_not_ahead(&at(99, 7, 1), 20).unwrap_err();
        assert!(
            error.class() == "conflict" && error.message.contains("ahead of the cluster"),
            "{error}"
        );
    }

    #[test]
    fn adjacent_pages_from_the_same_members_are_reported_as_one() {
        let mut report = BackfillReport::default();
        for (nodes, after, upto, rows) in [
            (vec![3], 10, 20, 4),
            (vec![3], 20, 30, 1),
            (vec![3], 40, 50, 2),
            (vec![2, 3], 50, 60, 3),
        ] {
            add_recovered(
                &mut report,
                RecoveredRange {
                    nodes,
                    after,
                    upto,
                    rows,
                },
            );
        }

        let given: Vec<_> = report
            .given
            .iter()
            .map(|part| (part.nodes.len(), part.after, part.upto, part.rows))
            .collect();
        assert_eq!(given, [(1, 10, 30, 5), (1, 40, 50, 2), (2, 50, 60, 3)]);
        assert_eq!(report.rows, 10);
    }
}
