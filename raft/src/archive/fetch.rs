//! Fetches outbox rows from any members that have them, for a hole in this node's outbox or a
//! database that lost rows.
//!
//! All members, including this node, are asked for the same page. An answer counts only for the
//! range in which the member has every row. Rows are identical on every node, so a member that
//! contradicts a row of this node is excluded. If other members contradict each other and this node
//! has no copy to compare with, all of them are excluded.

use super::serve::{ROWS_MAX, read_rows};
use super::{OutboxTaskError, with_outbox_blocking};
use crate::consensus::Consensus;
use crate::disk::storage::OpenStorage;
use crate::outbox::{Recorded, decode_row};
use crate::peer::Peers;
use crate::peer::wire::{self, AskRows, Row, Rows};
use consigner_base::error::one_line;
use consigner_status::{Member, MemberRows};
use consigner_storage::{OutboxError, SegmentError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for one request. A member reads and sends an answer in a fraction of this.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Each member's latest answer. A member that gave no usable answer is not asked again.
#[derive(Debug, Default)]
pub struct PeerAnswers(pub(super) BTreeMap<u64, MemberRows>);

impl PeerAnswers {
    /// The members that gave no usable answer, and why.
    #[must_use]
    pub fn excluded_members(&self) -> BTreeMap<u64, String> {
        let reason = |answer: &MemberRows| match answer {
            MemberRows::Since(_) => None,
            MemberRows::Silent(reason) => Some(reason.clone()),
            MemberRows::Contradicts(index) => Some(format!(
                "its row of log index {index} differs from another node's"
            )),
        };
        self.0
            .iter()
            .filter_map(|(node, answer)| Some((*node, reason(answer)?)))
            .collect()
    }

    fn record_contradiction(&mut self, node: u64, index: u64) {
        metrics::counter!("consigner_outbox_conflicts_total").increment(1);
        tracing::error!(
            node,
            index,
            "a member's outbox row differs from another node's; ignoring that member's rows"
        );
        self.0.insert(node, MemberRows::Contradicts(index));
    }
}

/// All rows of the entries in `(after, upto]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerRows {
    /// The members that gave these rows; this node may be one of them.
    pub nodes: Vec<u64>,
    /// The log index before the first entry.
    pub after: u64,
    /// The log index of the last entry.
    pub upto: u64,
    /// In log order; entries that changed nothing are left out.
    pub entries: Vec<Recorded>,
    /// The same entries as the outbox stores them.
    pub encoded: Vec<(u64, Vec<u8>)>,
}

/// The combined answers to one request.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Page(PeerRows),
    /// Ask again from this log index: nobody has earlier rows, or a member was just excluded.
    Retry(u64),
}

/// Asks the members for rows, and compares their answers.
#[derive(Clone)]
pub struct RowFetcher {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub storage: Arc<OpenStorage>,
}

impl RowFetcher {
    /// See [`crate::Cluster::fetch_rows`].
    pub async fn fetch_rows(
        &self,
        mut after: u64,
        upto: u64,
        answers: &mut PeerAnswers,
    ) -> Option<PeerRows> {
        while after < upto {
            let request = AskRows {
                after,
                upto,
                max: ROWS_MAX,
            };
            let replies = self.ask_members(request, answers).await;
            match combine(replies, request, self.consensus.node_id, answers) {
                Outcome::Page(page) => match self.first_contradiction(&page).await {
                    None => return Some(page),
                    Some(index) => {
                        for node in page.nodes {
                            answers.record_contradiction(node, index);
                        }
                    }
                },
                Outcome::Retry(next) => after = next,
            }
        }

        None
    }

    /// The first log index at which the page contradicts this node's outbox. This node may have
    /// some of the page's rows even though it could not supply the whole page. An unreadable outbox
    /// counts as no contradiction.
    async fn first_contradiction(&self, page: &PeerRows) -> Option<u64> {
        if page.nodes.contains(&self.consensus.node_id) {
            return None;
        }

        let PeerRows { after, upto, .. } = *page;
        let rows = page.encoded.clone();
        let compared = with_outbox_blocking(&self.storage, move |outbox| {
            outbox.compare(after, upto, &rows)
        })
        .await;
        let Err(OutboxTaskError::Outbox(OutboxError::Segment(SegmentError::Conflict(index)))) =
            compared
        else {
            return None;
        };
        Some(index)
    }

    pub(super) async fn ask_members(
        &self,
        request: AskRows,
        answers: &mut PeerAnswers,
    ) -> BTreeMap<u64, Rows> {
        let excluded = answers.excluded_members();
        let others = self
            .consensus
            .other_members()
            .into_iter()
            .map(|(id, member)| (id, Some(member)));
        let members = others
            .chain([(self.consensus.node_id, None)])
            .filter(|(id, _)| !excluded.contains_key(id));

        let calls = members
            .map(|(id, member)| async move { (id, self.ask_member(id, member, request).await) });

        let mut replies = BTreeMap::new();
        for (node, reply) in futures::future::join_all(calls).await {
            answers.0.insert(node, member_status(&reply));
            if let Ok(rows) = reply {
                replies.insert(node, rows);
            }
        }

        replies
    }

    /// Requests rows from one member; `None` stands for this node.
    async fn ask_member(
        &self,
        id: u64,
        member: Option<Member>,
        request: AskRows,
    ) -> Result<Rows, String> {
        let Some(member) = member else {
            let applied = self.consensus.applied_index();
            let rows = with_outbox_blocking(&self.storage, move |outbox| {
                read_rows(outbox, request, applied)
            })
            .await;
            return rows.map_err(|error| one_line(&error));
        };

        let rows = self
            .peers
            .links
            .call((id, &member), wire::OUTBOX_ROWS, &request, CALL_TIMEOUT)
            .await;
        rows.map_err(|error| one_line(&error))
    }
}

fn member_status(reply: &Result<Rows, String>) -> MemberRows {
    match reply {
        Ok(rows) if rows.since == u64::MAX => {
            MemberRows::Silent("it does not know which range of its outbox is complete".to_owned())
        }
        Ok(rows) => MemberRows::Since(rows.since),
        Err(reason) => MemberRows::Silent(reason.clone()),
    }
}

/// Combines the members' replies into one page. The page ends where the shortest reply ends, so
/// that all copies of each row are compared.
fn combine(
    replies: BTreeMap<u64, Rows>,
    request: AskRows,
    own_id: u64,
    answers: &mut PeerAnswers,
) -> Outcome {
    let mut retry_after = request.upto;
    let mut upto = request.upto;
    let mut copies = Vec::new();

    for (node, reply) in replies {
        if reply.since > request.after {
            retry_after = retry_after.min(reply.since);
            continue;
        }

        match validate_reply(&reply, request) {
            Ok((complete_upto, entries)) => {
                upto = upto.min(complete_upto);
                copies.push((node, reply.rows, entries));
            }
            Err(reason) => {
                answers
                    .0
                    .insert(node, MemberRows::Silent(reason.to_owned()));
            }
        }
    }

    // This node's own copy, if it has one, is the reference.
    copies.sort_by_key(|(node, ..)| *node != own_id);
    let nodes: Vec<u64> = copies.iter().map(|(node, ..)| *node).collect();
    let mut copies = copies.into_iter();
    let Some((reference, rows, mut entries)) = copies.next() else {
        return Outcome::Retry(retry_after);
    };

    let differing: Vec<(u64, u64)> = copies
        .filter_map(|(node, other_rows, _)| {
            Some((node, first_difference(&rows, &other_rows, upto)?))
        })
        .collect();
    let Some(&(_, first_index)) = differing.first() else {
        entries.retain(|entry| entry.index <= upto);
        let encoded = rows
            .into_iter()
            .take(entries.len())
            .map(|row| (row.index, row.content))
            .collect();
        return Outcome::Page(PeerRows {
            nodes,
            after: request.after,
            upto,
            entries,
            encoded,
        });
    };

    // Without a copy on this node, it is unknown which member is right, so exclude them all.
    if reference != own_id {
        answers.0.extend(
            nodes
                .into_iter()
                .map(|node| (node, MemberRows::Contradicts(first_index))),
        );
    }
    for (node, index) in differing {
        answers.record_contradiction(node, index);
    }

    Outcome::Retry(request.after)
}

/// Returns the log index up to which a reply is complete, and its decoded rows; or why it is of no
/// use.
fn validate_reply(reply: &Rows, request: AskRows) -> Result<(u64, Vec<Recorded>), &'static str> {
    let complete_upto = reply.upto.min(reply.applied).min(request.upto);
    if complete_upto <= request.after {
        return Err("it has not applied these entries yet");
    }

    let mut entries: Vec<Recorded> = Vec::new();
    for row in &reply.rows {
        let previous_index = entries.last().map_or(request.after, |last| last.index);
        if row.index <= previous_index || row.index > complete_upto {
            return Err("its rows are not in log order");
        }
        entries.push(
            decode_row(row.index, &row.content)
                .map_err(|_| "one of its rows cannot be read by this version")?,
        );
    }

    Ok((complete_upto, entries))
}

/// The first log index up to `upto` at which the rows differ, or only one side has a row.
fn first_difference(left: &[Row], right: &[Row], upto: u64) -> Option<u64> {
    let left = &left[..left.partition_point(|row| row.index <= upto)];
    let right = &right[..right.partition_point(|row| row.index <= upto)];

    if let Some((a, b)) = left.iter().zip(right).find(|(a, b)| a != b) {
        return Some(a.index.min(b.index));
    }

    let first_extra_row = left.get(right.len()).or_else(|| right.get(left.len()));
    first_extra_row.map(|row| row.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::{Change, PublicKey, codec};

    const ASKED: AskRows = AskRows {
        after: 10,
        upto: 50,
        max: 100,
    };
    const OWN: u64 = 1;

    fn row(index: u64, content: u8) -> Row {
        Row {
            index,
            content: codec::encode(&(index, vec![Change::KeyAdded(PublicKey([content; 48]))])),
        }
    }

    fn has(upto: u64, rows: &[(u64, u8)]) -> Rows {
        Rows {
            since: ASKED.after,
            applied: 90,
            upto,
            rows: rows.iter().map(|&(index, tag)| row(index, tag)).collect(),
        }
    }

    fn begins(since: u64) -> Rows {
        Rows {
            since,
            applied: 90,
            upto: ASKED.after,
            rows: Vec::new(),
        }
    }

    /// The nodes and end of the page, or where to ask again.
    type Summary = Result<(Vec<u64>, u64), u64>;

    /// Also returns the members that were excluded.
    fn combined(replies: &[(u64, Rows)]) -> (Summary, Vec<u64>) {
        let mut answers = PeerAnswers::default();
        let outcome = match combine(replies.iter().cloned().collect(), ASKED, OWN, &mut answers) {
            Outcome::Page(page) => {
                let indexes: Vec<u64> = page.entries.iter().map(|entry| entry.index).collect();
                assert!(indexes.iter().all(|index| *index <= page.upto), "{page:?}");
                assert!(
                    page.encoded.iter().map(|(index, _)| index).eq(&indexes),
                    "{page:?}"
                );
                Ok((page.nodes, page.upto))
            }
            Outcome::Retry(next) => Err(next),
        };
        (outcome, answers.excluded_members().into_keys().collect())
    }

    #[test]
    fn rows_come_from_whoever_has_them_and_end_with_the_shortest_answer() {
        let some: &[(u64, u8)] = &[(20, 1), (30, 1)];

        assert_eq!(
            combined(&[(1, begins(60)), (2, begins(40)), (3, has(50, some))]),
            (Ok((vec![3], 50)), vec![])
        );

        let two = [(2, has(50, some)), (3, has(25, &some[..1]))];
        assert_eq!(
            combined(&two),
            (Ok((vec![2, 3], 25)), vec![]),
            "what is behind comes with the next question"
        );

        let own = [(1, has(50, some)), (2, begins(60)), (3, has(50, some))];
        assert_eq!(combined(&own), (Ok((vec![1, 3], 50)), vec![]));

        assert_eq!(
            combined(&[(1, begins(60)), (2, begins(40)), (3, begins(u64::MAX))]),
            (Err(40), vec![])
        );
        assert_eq!(
            combined(&[(1, begins(50)), (2, begins(70)), (3, begins(u64::MAX))]),
            (Err(ASKED.upto), vec![])
        );
        assert_eq!(combined(&[]), (Err(ASKED.upto), vec![]));
    }

    #[test]
    fn contradicting_members_are_excluded() {
        let good = &[(20, 1), (30, 1)][..];
        let altered = &[(20, 1), (30, 2)][..];
        let less = &[(20, 1)][..];
        let more = &[(20, 1), (25, 9), (30, 1)][..];

        for wrong in [altered, less, more] {
            let against_own = [(1, has(50, good)), (2, has(50, good)), (3, has(50, wrong))];
            assert_eq!(
                combined(&against_own),
                (Err(ASKED.after), vec![3]),
                "{wrong:?}"
            );
            let others = [
                (1, begins(60)),
                (2, has(50, good)),
                (3, has(50, wrong)),
                (4, begins(12)),
            ];
            assert_eq!(
                combined(&others),
                (Err(ASKED.after), vec![2, 3]),
                "nobody knows who is right: {wrong:?}"
            );
        }

        let mut answers = PeerAnswers::default();
        let _again = combine(
            [(2, has(50, good)), (3, has(50, altered))].into(),
            ASKED,
            OWN,
            &mut answers,
        );
        assert!(
            answers.excluded_members()[&3].contains("log index 30"),
            "{answers:?}"
        );
    }

    #[test]
    fn an_unusable_answer_excludes_only_its_member() {
        let disorder = has(50, &[(30, 1), (20, 1)]);
        assert_eq!(
            combined(&[(2, disorder), (3, has(50, &[(20, 1)]))]),
            (Ok((vec![3], 50)), vec![2])
        );

        let not_applied = Rows {
            applied: 10,
            ..has(50, &[])
        };
        assert_eq!(
            combined(&[(2, not_applied), (3, begins(40))]),
            (Err(40), vec![2])
        );
    }

    #[test]
    fn an_answer_counts_only_up_to_what_was_applied() {
        let covered = |applied, upto, rows| {
            validate_reply(
                &Rows {
                    applied,
                    ..has(upto, rows)
                },
                ASKED,
            )
            .map(|(upto, _)| upto)
        };

        let some = &[(20, 1), (30, 1)][..];
        assert_eq!(covered(90, 50, some), Ok(50));
        assert_eq!(covered(90, 50, &[]), Ok(50), "nothing was changed there");
        assert_eq!(covered(90, 30, some), Ok(30), "the rest comes next");
        assert_eq!(covered(40, 50, some), Ok(40));
        assert!(covered(10, 50, &[]).unwrap_err().contains("not applied"));
        assert!(covered(90, 10, &[]).unwrap_err().contains("not applied"));
    }

    #[test]
    fn rows_outside_the_request_are_not_used() {
        for rows in [
            &[(10, 1)][..],
            &[(30, 1), (20, 1)],
            &[(20, 1), (20, 1)],
            &[(51, 1)],
        ] {
            assert!(
                validate_reply(&has(60, rows), ASKED)
                    .unwrap_err()
                    .contains("order"),
                "{rows:?}"
            );
        }

        let unreadable = Rows {
            rows: vec![Row {
                index: 20,
                content: vec![9],
            }],
            ..has(50, &[])
        };
        assert!(
            validate_reply(&unreadable, ASKED)
                .unwrap_err()
                .contains("cannot be read")
        );
    }

    #[test]
    fn a_member_that_does_not_know_its_rows_has_not_answered() {
        assert_eq!(member_status(&Ok(begins(30))), MemberRows::Since(30));
        assert!(matches!(
            member_status(&Ok(begins(u64::MAX))),
            MemberRows::Silent(_)
        ));
    }
}
