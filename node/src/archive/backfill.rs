//! Brings database and mark together again: after a failover, a restore, or a leader that ended between write and mark.
//!
//! What stands in the database is compared, what is missing is written from whichever member has it, and what no member
//! has becomes a gap. Rows without a gap must lead to the chain that the cluster agreed on; behind a gap the mark follows
//! the database's chain.

use super::exporter::{Exporter, leads, not_leader, now_ms, unconnected};
use super::facts::Facts;
use super::link::Link;
use super::plan::Committed;
use super::survey::{Piece, Survey};
use super::trouble::Trouble;
use consigner_api::{ArchiveFault, Backfilled, MarkView};
use consigner_rules::archive::{ArchiveMark, ArchiveRow};
use consigner_storage::archive::{ArchiveError, BATCH_ROWS_MAX, Gap};

/// Entries before the place where head and mark part that are compared row by row; `archive verify` reads all.
const COMPARED_ENTRIES: u64 = 1_024;

impl Exporter {
    /// The same as the exporter does by itself, but now, and with an answer.
    pub(super) async fn backfill_on_request(&mut self, accept_gap: bool) -> Result<Backfilled, ArchiveFault> {
        if !leads(&self.cluster) {
            return Err(not_leader(&self.cluster));
        }
        // A new connection checks the tables.
        self.link = None;
        let facts = self.look().await.map_err(fault)?;
        self.backfill(&facts, accept_gap).await.map_err(fault)
    }

    pub(super) async fn backfill(&mut self, facts: &Facts, accept_gap: bool) -> Result<Backfilled, Trouble> {
        let (mark, head) = (facts.mark(), facts.head());
        check_not_ahead(facts)?;
        let gaps = self.gaps().await?;
        self.compare(facts, &gaps).await?;
        let (lower, upper) = if head.index <= mark.index { (head, mark) } else { (mark, head) };
        let survey = Survey::of(&self.cluster, lower, upper.index).await;
        judge(facts, &survey, &gaps, accept_gap)?;

        let before = facts.head.as_ref().map(MarkView::from);
        let mut done = Backfilled { before, unheard: survey.unheard.clone(), ..Backfilled::nothing() };
        let mut at = head;
        if head.index < mark.index {
            tracing::warn!(
                head = head.index,
                mark = mark.index,
                "the archive's database lost records that it had confirmed; they are written again"
            );
            for piece in &survey.pieces {
                at = self.fill(&mark, at, *piece, &mut done).await?;
            }
            // The rows were read a second time: the mark must not follow others than those that were judged.
            if at != survey.reached {
                return Err(forked(&at, &survey, false));
            }
        }
        // What the database has beyond the mark is no gap, whatever the members lack.
        if let Some(upto) = facts.lost_behind_mark().filter(|_| head.index <= mark.index) {
            at = self.fill(&mark, at, Piece::Gap(upto), &mut done).await?;
        }
        if at != mark {
            at = self.move_mark(facts, at, &mut done).await?;
        }
        if head.index < mark.index {
            self.shown.backfilled(head.index, mark.index, done.rows, now_ms());
        }
        done.after = (at.index > 0).then(|| MarkView::from(&at));
        Ok(done)
    }

    /// Compares the newest rows of the database with this node's own. The chain in its batches alone would not show a row
    /// that was altered or removed afterwards.
    async fn compare(&mut self, facts: &Facts, gaps: &[Gap]) -> Result<(), Trouble> {
        let head = facts.head().index;
        let first = head.min(facts.mark().index).saturating_sub(COMPARED_ENTRIES).max(facts.holes.since);
        let mut after = gaps.iter().map(|gap| gap.upto).fold(first, u64::max);
        while after < head {
            let own = self.gather(ArchiveMark { index: after, ..facts.begin }, head).await?;
            let Some(Link { archive, lineage }) = &mut self.link else { return Err(unconnected()) };
            let found = match archive.rows_after(lineage, after, own.after.index, 2 * BATCH_ROWS_MAX).await {
                Err(ArchiveError::Content(what)) => return Err(altered(&what)),
                found => self.kept(found)?,
            };
            if let Some((index, ordinal)) = first_difference(&own.rows, &found) {
                return Err(altered(&format!("log index {index}, place {ordinal} differs")));
            }
            after = own.after.index;
        }
        Ok(())
    }

    async fn fill(
        &mut self,
        mark: &ArchiveMark,
        at: ArchiveMark,
        piece: Piece,
        done: &mut Backfilled,
    ) -> Result<ArchiveMark, Trouble> {
        match piece {
            Piece::Given(upto) => self.give(at, upto, done).await,
            Piece::Gap(upto) => {
                let mut after = at;
                after.skip(upto);
                let reason = format!("neither the database nor a member that answered had it {}", agreed_on(mark));
                done.baseline = self.write_gap(&at, &after, &reason).await?;
                done.gaps.push((at.index, upto));
                Ok(after)
            }
        }
    }

    /// Moves the mark to the database's chain. A mark moves only forward, so that may take one more batch.
    async fn move_mark(
        &mut self,
        facts: &Facts,
        mut at: ArchiveMark,
        done: &mut Backfilled,
    ) -> Result<ArchiveMark, Trouble> {
        let mark = facts.mark();
        if at.index <= mark.index {
            // The entry that moved the mark lies behind it, so there is always one; up to a hole at most.
            let batch = self.gather(at, facts.applied).await?;
            self.write(&batch).await?;
            done.rows += batch.rows.len() as u64;
            at = batch.after;
        }
        self.advance(&Committed::between(mark, at)).await?;
        Ok(at)
    }
}

/// Whether the export may go on from the database's head, given what the members have between it and the mark.
pub(super) fn judge(facts: &Facts, survey: &Survey, gaps: &[Gap], accept_gap: bool) -> Result<(), Trouble> {
    let mark = facts.mark();
    let head = facts.head();
    let is_ahead = head.index > mark.index;
    let lost = survey.lost(head.index.min(mark.index));
    if !lost.is_empty() && !survey.unheard.is_empty() && !accept_gap {
        // A gap is for ever, and waiting costs nothing but lag.
        return Err(waits_for_members(facts, &lost, survey));
    }
    let agreed = if is_ahead { head } else { mark };
    // Over rows that nobody has, no chain can be compared.
    if survey.reached == agreed || !lost.is_empty() {
        return Ok(());
    }
    // A backfill was cut off between its gap and the move of the mark.
    if gaps.iter().any(|gap| gap.reason.ends_with(&agreed_on(&mark))) {
        return Ok(());
    }
    // A better backup has rows where the cluster knows a gap. So has a forged one: only an operator can tell.
    let is_fuller = !is_ahead && survey.reached.rows > mark.rows;
    if is_fuller && accept_gap { Ok(()) } else { Err(forked(&agreed, survey, is_fuller)) }
}

/// Ends the reason of every gap, so that a backfill that was cut off is told from content that the cluster never recorded.
fn agreed_on(mark: &ArchiveMark) -> String {
    format!("when the cluster had agreed on log index {} with chain {}", mark.index, mark.chain)
}

/// The place of the first row that only one of the two has, or that differs.
fn first_difference(own: &[ArchiveRow], found: &[ArchiveRow]) -> Option<(u64, u32)> {
    let same = own.iter().zip(found).take_while(|(own, found)| own == found).count();
    [own.get(same), found.get(same)].into_iter().flatten().map(|row| (row.index, row.ordinal)).min()
}

fn waits_for_members(facts: &Facts, lost: &[(u64, u64)], survey: &Survey) -> Trouble {
    let lost: Vec<String> = lost.iter().map(|(after, upto)| format!("({after}, {upto}]")).collect();
    let unheard = survey.unheard.iter().map(|(node, why)| format!("; node {node} may have some: {why}"));
    let reason = format!(
        "the archive is at log index {}, the cluster's mark at {}, and no member that answers has the records of the log \
         indexes {}{}; the export goes on when all members answer, or at once and with a gap after `consigner archive \
         backfill --accept-gap`",
        facts.head().index,
        facts.mark().index,
        lost.join(", "),
        unheard.collect::<String>()
    );
    Trouble::new("behind", reason)
}

pub(super) fn check_not_ahead(facts: &Facts) -> Result<(), Trouble> {
    let head = facts.head().index;
    let applied = facts.applied;
    if head <= applied {
        return Ok(());
    }
    let reason = format!(
        "the archive is ahead of the cluster: at log index {head}, the cluster at {applied}; another cluster with the \
         same id writes there, or this one lost its log"
    );
    Err(Trouble::new("conflict", reason))
}

fn altered(what: &str) -> Trouble {
    let reason = format!(
        "the archive has another content than the cluster recorded ({what}): it was altered, or is another one; see \
         `consigner archive verify`"
    );
    Trouble::new("conflict", reason)
}

fn forked(agreed: &ArchiveMark, survey: &Survey, is_fuller: bool) -> Trouble {
    let ArchiveMark { index, rows, chain } = survey.reached;
    let mut trouble = altered(&format!(
        "at log index {index} chain {chain} with {rows} rows, and {} with {}",
        agreed.chain, agreed.rows
    ));
    if is_fuller {
        trouble.reason += "; if it is a backup that has the rows of an earlier gap, `consigner archive backfill \
                           --accept-gap` goes on from it";
    } else if !survey.givers.is_empty() {
        let givers: Vec<String> = survey.givers.iter().map(ToString::to_string).collect();
        trouble.reason += &format!("; or the rows on these nodes are not those recorded: {}", givers.join(", "));
    }
    trouble
}

fn fault(trouble: Trouble) -> ArchiveFault {
    match trouble.class {
        "behind" | "conflict" | "foreign" | "schema" => ArchiveFault::Refused(trouble.reason),
        _other => ArchiveFault::Away(trouble.reason),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::super::facts::Holes;
    use super::*;
    use consigner_raft::Unheard;
    use consigner_rules::archive::archive_rows;
    use consigner_rules::primitives::ClusterId;
    use consigner_rules::{Change, Root};

    fn at(index: u64, rows: u64, chain: u8) -> ArchiveMark {
        ArchiveMark { index, rows, chain: Root([chain; 32]) }
    }

    fn facts(head: ArchiveMark, mark: ArchiveMark) -> Facts {
        let begin = ArchiveMark::begin(&ClusterId([1; 16]));
        Facts { begin, mark: Some(mark), head: Some(head), applied: 1000, holes: Holes::default() }
    }

    fn survey(pieces: &[Piece], reached: ArchiveMark) -> Survey {
        Survey { pieces: pieces.to_vec(), reached, unheard: Unheard::new(), givers: vec![1] }
    }

    #[test]
    fn a_gap_waits_until_every_member_has_answered() {
        let facts = facts(at(40, 4, 1), at(100, 10, 2));
        let mut partly = survey(&[Piece::Gap(60), Piece::Given(100)], at(100, 8, 3));
        assert_eq!(judge(&facts, &partly, &[], false), Ok(()));
        partly.unheard.insert(3, "connection refused".to_owned());
        let Trouble { class, reason, .. } = judge(&facts, &partly, &[], false).unwrap_err();
        assert!(class == "behind" && reason.contains("(40, 60]; node 3 may have some: connection refused"), "{reason}");
        assert_eq!(judge(&facts, &partly, &[], true), Ok(()));
        let whole = Survey { unheard: partly.unheard, ..survey(&[Piece::Given(100)], facts.mark()) };
        assert_eq!(judge(&facts, &whole, &[], false), Ok(()), "nobody is waited for when the others have everything");
    }

    #[test]
    fn another_chain_is_a_conflict_unless_a_gap_explains_it() {
        let mark = at(100, 10, 2);
        let gap = |mark| {
            let reason = format!("lost {}", agreed_on(&mark));
            [Gap { after: 0, upto: 20, reason, node: 1, written_at_ms: 0, baseline: 1 }]
        };
        for (head, reached) in
            [(at(40, 4, 1), at(100, 10, 3)), (at(100, 10, 3), at(100, 10, 3)), (at(120, 12, 4), at(120, 12, 5))]
        {
            let facts = facts(head, mark);
            let survey = survey(&[], reached);
            assert_eq!(judge(&facts, &survey, &[], true).unwrap_err().class, "conflict", "{head:?}");
            assert_eq!(judge(&facts, &survey, &gap(at(30, 3, 9)), false).unwrap_err().class, "conflict", "an old gap");
            assert_eq!(judge(&facts, &survey, &gap(mark), false), Ok(()));
        }
        let facts = facts(at(40, 9, 1), mark);
        let fuller = survey(&[Piece::Given(100)], at(100, 15, 3));
        assert!(judge(&facts, &fuller, &[], false).unwrap_err().reason.contains("--accept-gap"));
        assert_eq!(judge(&facts, &fuller, &[], true), Ok(()));
    }

    #[test]
    fn an_altered_missing_or_added_row_is_named() {
        let rows = |entries: &[(u64, u64)]| -> Vec<ArchiveRow> {
            entries.iter().flat_map(|&(index, it)| archive_rows(index, 1, vec![Change::PolicyRenewed(it)])).collect()
        };
        let own = rows(&[(3, 1), (5, 1)]);
        assert_eq!(first_difference(&own, &own), None);
        assert_eq!(first_difference(&own, &rows(&[(3, 1), (5, 2)])), Some((5, 0)));
        assert_eq!(first_difference(&own, &rows(&[(5, 1)])), Some((3, 0)));
        assert_eq!(first_difference(&own, &rows(&[(3, 1), (5, 1), (6, 1)])), Some((6, 0)));
    }
}
