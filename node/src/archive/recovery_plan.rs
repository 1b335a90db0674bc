//! A dry run of a recovery: finds out which rows of a log range the members still have.
//!
//! Before anything is written, it shows which rows are lost and whether the rest hash to the
//! committed chain. The rows are not kept, but fetched again for writing, so that only one page is
//! in memory at a time.

use super::batch::Batch;
use consigner_raft::{Cluster, PeerAnswers, PeerRows};
use consigner_rules::archive::ArchiveCursor;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct RecoveryPlan {
    /// The ranges `(after, upto]` that no member who answered has.
    pub(super) lost: Vec<(u64, u64)>,
    /// The cursor at the end of the range, after skipping each lost part as a gap.
    pub(super) reached: ArchiveCursor,
    /// The members that gave no usable answer, and why.
    pub(super) unheard: BTreeMap<u64, String>,
    /// The members that have some of the rows.
    pub(super) sources: BTreeSet<u64>,
    pub(super) answers: PeerAnswers,
}

impl RecoveryPlan {
    /// Asks all members, this node included, for the rows after `from` up to log index `upto`.
    pub(super) async fn survey_members(cluster: &Cluster, from: ArchiveCursor, upto: u64) -> Self {
        let mut plan = Self::new(from);
        while plan.reached.index < upto {
            let page = cluster
                .fetch_rows(plan.reached.index, upto, &mut plan.answers)
                .await;
            plan.add_page(page, upto);
        }

        plan.unheard = plan.answers.excluded_members();
        plan
    }

    pub(super) fn new(reached: ArchiveCursor) -> Self {
        Self {
            lost: Vec::new(),
            reached,
            unheard: BTreeMap::new(),
            sources: BTreeSet::new(),
            answers: PeerAnswers::default(),
        }
    }

    fn add_page(&mut self, page: Option<PeerRows>, upto: u64) {
        let page_start = page.as_ref().map_or(upto, |page| page.after);
        if page_start > self.reached.index {
            self.lost.push((self.reached.index, page_start));
            self.reached.skip(page_start);
        }

        if let Some(page) = page {
            self.reached = split_into_batches(self.reached, &page, usize::MAX)
                .last()
                .map_or(self.reached, |batch| batch.after);
            self.sources.extend(page.nodes);
        }
    }

    /// Whether a member that did not answer may have rows that seem lost.
    pub(super) fn is_uncertain(&self) -> bool {
        !self.lost.is_empty() && !self.unheard.is_empty()
    }
}

/// Splits a page into batches of about `rows_max` rows; the last one ends where the page ends.
pub(super) fn split_into_batches(
    from: ArchiveCursor,
    page: &PeerRows,
    rows_max: usize,
) -> Vec<Batch> {
    let mut finished = Vec::new();
    let mut batch = Batch::new(from);
    for entry in page.entries.iter().cloned() {
        if batch.is_full(rows_max) {
            let next = Batch::new(batch.after);
            finished.push(std::mem::replace(&mut batch, next));
        }
        batch.push(entry);
    }

    batch.after.pass(page.upto);
    finished.push(batch);
    finished
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_raft::Recorded;
    use consigner_rules::primitives::ClusterId;
    use consigner_rules::{Change, PublicKey};

    fn begin() -> ArchiveCursor {
        ArchiveCursor::begin(&ClusterId([7; 16]))
    }

    /// Entries with two changes each.
    fn page(nodes: &[u64], after: u64, upto: u64, entries: &[u64]) -> PeerRows {
        let changes = || {
            (0..2)
                .map(|number| Change::KeyAdded(PublicKey([number; 48])))
                .collect()
        };
        let rows = entries.iter().map(|&index| Recorded {
            index,
            proposed_at_ms: 9,
            changes: changes(),
        });
        PeerRows {
            nodes: nodes.to_vec(),
            after,
            upto,
            entries: rows.collect(),
            encoded: Vec::new(),
        }
    }

    #[test]
    fn fetched_and_lost_ranges_form_one_chain() {
        let pages = [
            page(&[3], 10, 20, &[12, 20]),
            page(&[2, 3], 20, 30, &[]),
            page(&[2], 40, 50, &[41]),
        ];

        let mut plan = RecoveryPlan::new(begin());
        pages
            .iter()
            .for_each(|page| plan.add_page(Some(page.clone()), 60));
        plan.add_page(None, 60);

        assert_eq!(plan.sources, [2, 3].into());
        assert_eq!(plan.lost, [(0, 10), (30, 40), (50, 60)]);

        let mut chain = begin();
        chain.skip(10);
        for (page, end) in pages.iter().zip([40, 40, 60]) {
            for batch in split_into_batches(chain, page, 2) {
                assert_eq!(
                    (batch.before, batch.rows.len() <= 2),
                    (chain, true),
                    "one entry each"
                );
                chain = batch.after;
            }
            if page.upto >= 30 {
                chain.skip(end);
            }
        }

        assert_eq!(
            (plan.reached, plan.reached.index, plan.reached.rows),
            (chain, 60, 6)
        );
    }
}
