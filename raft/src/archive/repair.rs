//! Fills the holes in this node's outbox with rows from the other members, page by page.
//!
//! Holes below the cursor are skipped, because the archive has those rows. So are rows that were
//! removed on purpose.

use super::fetch::{PeerAnswers, RowFetcher};
use super::{OutboxMode, with_outbox_blocking};
use crate::archive::guard::OutboxGuard;
use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::disk::storage::OpenStorage;
use crate::peer::wire::AskRows;
use consigner_base::error::one_line;
use consigner_status::{MemberRows, RepairStatus};
use consigner_storage::Outbox;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// No new page is fetched after this long, so that purging and spilling get their turn. It is twice
/// the timeout of one call, so that a member that hangs leaves time to ask the others.
const REPAIR_BUDGET: Duration = Duration::from_secs(10);

/// Stores fetched rows in the holes of this node's outbox.
#[derive(Clone)]
pub struct OutboxRepair {
    pub consensus: Consensus,
    pub disk: Arc<DiskGuard>,
    pub outbox: Arc<OutboxGuard>,
    pub storage: Arc<OpenStorage>,
    pub fetcher: RowFetcher,
}

impl OutboxRepair {
    /// Runs one repair pass, and returns the first hole that remains.
    pub(super) async fn repair_outbox(&self) -> Option<RepairStatus> {
        // The error can be ignored here: housekeeping already reports an unreadable outbox.
        let holes = with_outbox_blocking(&self.storage, Outbox::holes)
            .await
            .ok()?;
        let archived_index = match self.outbox.options.mode {
            OutboxMode::Archived => self
                .consensus
                .archive_cursor()
                .map_or(0, |cursor| cursor.index),
            OutboxMode::Embedded(_) => 0,
        };

        let deadline = Instant::now() + REPAIR_BUDGET;
        let mut answers = PeerAnswers::default();
        let mut first_remaining = None;

        for (mut after, upto) in holes_above(archived_index, &holes) {
            if first_remaining.is_some() && Instant::now() >= deadline {
                break;
            }

            // Stop if a page does not begin at `after`. Such a page splits the hole in two, and the
            // next pass handles the parts.
            while after < upto
                && Instant::now() < deadline
                && let Some((page_after, page_upto)) =
                    self.fill_page(after, upto, &mut answers).await
                && page_after == after
            {
                after = page_upto;
            }

            if after < upto && first_remaining.is_none() {
                let mut members = answers.0.clone();
                members.remove(&self.consensus.node_id);
                first_remaining = Some(RepairStatus {
                    after,
                    upto,
                    members,
                });
            }
        }

        first_remaining
    }

    /// Stores the first page of `(after, upto]` that any member has, and returns its range.
    async fn fill_page(
        &self,
        after: u64,
        upto: u64,
        answers: &mut PeerAnswers,
    ) -> Option<(u64, u64)> {
        if !self.disk.has_room_for_repair() {
            // There is no room to store rows. Still ask the members, for zero rows, so that the
            // status shows which of them have the missing ones.
            self.fetcher
                .ask_members(
                    AskRows {
                        after,
                        upto,
                        max: 0,
                    },
                    answers,
                )
                .await;
            return None;
        }

        let page = self.fetcher.fetch_rows(after, upto, answers).await?;
        let rows = page.encoded.len() as u64;
        let fill_result = with_outbox_blocking(&self.storage, move |outbox| {
            outbox.fill(page.after, page.upto, page.encoded)
        })
        .await;
        match fill_result {
            Ok(()) => {
                metrics::counter!("consigner_outbox_healed_rows_total").increment(rows);
                tracing::info!(
                    after = page.after,
                    upto = page.upto,
                    rows,
                    "fetched missing outbox rows from another member"
                );
                return Some((page.after, page.upto));
            }
            Err(error) => {
                metrics::counter!("consigner_outbox_failures_total").increment(1);
                tracing::error!(
                    error = one_line(&error),
                    "failed to store outbox rows fetched from another member"
                );

                let status =
                    MemberRows::Silent(format!("its rows cannot be stored: {}", one_line(&error)));
                answers
                    .0
                    .extend(page.nodes.into_iter().map(|node| (node, status.clone())));
            }
        }

        None
    }
}

/// The parts of the holes that lie above this log index.
pub(super) fn holes_above(index: u64, holes: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let parts = holes.iter().map(|(after, upto)| (index.max(*after), *upto));
    parts.filter(|(after, upto)| after < upto).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_archive_has_is_not_asked_for() {
        let holes = [(10, 20), (30, 40)];
        assert_eq!(holes_above(0, &holes), holes);
        assert_eq!(holes_above(15, &holes), [(15, 20), (30, 40)]);
        assert_eq!(holes_above(20, &holes), [(30, 40)]);
        assert_eq!(holes_above(99, &holes), []);
    }
}
