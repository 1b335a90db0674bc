//! What a follower checks before Raft sees an append or a snapshot.
//!
//! Raft assumes that no node forgets what it stored, and compares only the positions of entries.
//! These checks keep a leader that was rolled back, or that is on another branch of the log, from
//! replacing committed records.

use crate::lineage::Lineage;
use crate::primitives::LogPosition;

/// Why a leader must not be followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// The append refers to this entry, which was written under a later vote than the sender's: the
    /// sender was deposed, and its log already follows the new leader's.
    Deposed(LogPosition),
    /// The leader's log ends before this entry, which it sent under the same vote.
    LostOwnEntry(LogPosition),
    /// The leader's log lacks the entries that are committed up to this position.
    LacksCommitted(LogPosition),
    /// The two logs have different entries at this position, so its author was rolled back.
    Rewritten(LogPosition),
}

/// The last and the last committed position of a follower's log.
#[derive(Debug, Clone, Copy)]
pub struct FollowerLog {
    /// The last entry.
    pub last: Option<LogPosition>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogPosition>,
}

/// An append whose entries have the content `C`.
#[derive(Debug)]
pub struct Append<'a, C> {
    /// Term and id of the sender.
    pub leader: (u64, u64),
    /// Where the sender's log ends.
    pub leader_last: Option<LogPosition>,
    /// The entry that precedes `entries`.
    pub previous: Option<LogPosition>,
    /// The entries to append, in log order.
    pub entries: Vec<(LogPosition, &'a C)>,
}

const fn author(position: LogPosition) -> (u64, u64) {
    (position.term, position.node)
}

/// Whether one log can hold both entries, given that `earlier` is not at a higher index. The author
/// (term and node id) never decreases along a log.
fn can_precede(earlier: LogPosition, later: LogPosition) -> bool {
    if earlier.index == later.index {
        earlier == later
    } else {
        author(earlier) <= author(later)
    }
}

impl<C: PartialEq> Append<'_, C> {
    /// Whether the follower has entries of a later leader. Such an append needs no check, because
    /// Raft refuses it.
    pub fn is_outdated(&self, log: FollowerLog) -> bool {
        log.last
            .max(log.committed)
            .is_some_and(|newest| author(newest) > self.leader)
    }

    /// The positions at which [`Self::check`] needs the follower's entries, in log order.
    pub fn positions_to_compare(
        &self,
        log: FollowerLog,
    ) -> impl Iterator<Item = (LogPosition, Option<&C>)> {
        // Past the committed entries, Raft's own comparison of the previous position is enough.
        let needs_comparison = |position: &LogPosition| {
            log.committed_at_or_after(*position)
                .is_some_and(|committed| committed != *position)
        };
        let previous = self
            .previous
            .filter(needs_comparison)
            .map(|position| (position, None));

        let entries = self
            .entries
            .iter()
            .map(|(position, content)| (*position, Some(*content)));
        previous.into_iter().chain(entries)
    }

    /// Checks the append against the follower's log.
    ///
    /// `stored` holds the follower's entries, with `None` for content that it cannot read. An
    /// append that `is_overtaken` by a later one does not show where the leader's log ends now.
    pub fn check(
        &self,
        log: FollowerLog,
        stored: &[(LogPosition, Option<C>)],
        is_overtaken: bool,
    ) -> Result<(), Conflict> {
        let newest = self
            .leader_last
            .max(self.entries.last().map(|(position, _)| *position));
        if let Some(newest) = newest.filter(|newest| author(*newest) > self.leader) {
            return Err(Conflict::Deposed(newest));
        }

        // An overtaken append may predate the follower's newest entries, so it is only compared
        // with the committed ones.
        let received = if is_overtaken {
            log.committed
        } else {
            log.last
        };
        if let Some(lost_entry) = received
            && author(lost_entry) == self.leader
            && self.leader_last < Some(lost_entry)
        {
            return Err(Conflict::LostOwnEntry(lost_entry));
        }

        // An elected leader holds every earlier committed entry, so its log cannot be shorter.
        let leader_end = self.leader_last.map(|last| last.index);
        if let Some(committed) = log.committed
            && author(committed) != self.leader
            && leader_end < Some(committed.index)
        {
            return Err(Conflict::LacksCommitted(committed));
        }

        for (position, content) in self.positions_to_compare(log) {
            let Some((stored_position, stored_content)) = stored
                .iter()
                .find(|(stored_position, _)| stored_position.index == position.index)
            else {
                // The follower may have purged this entry. Its committed position can still reveal
                // that the leader is on another branch.
                match log.committed_at_or_after(position) {
                    Some(committed) if !can_precede(position, committed) => {
                        return Err(Conflict::LacksCommitted(committed));
                    }
                    Some(_) | None => continue,
                }
            };

            if *stored_position == position {
                if let (Some(incoming), Some(local)) = (content, stored_content.as_ref())
                    && incoming != local
                {
                    return Err(Conflict::Rewritten(position));
                }
            } else if let Some(committed) = log.committed_at_or_after(position) {
                return Err(Conflict::LacksCommitted(committed));
            }
        }

        Ok(())
    }
}

impl FollowerLog {
    /// The committed position, if it is at or past the index of `position`.
    fn committed_at_or_after(self, position: LogPosition) -> Option<LogPosition> {
        self.committed
            .filter(|committed| position.index <= committed.index)
    }
}

/// Whether installing a snapshot keeps a follower's committed entries. The first argument is the
/// snapshot's last position and lineage; the second is the follower's commit position and lineage.
pub fn snapshot_keeps_committed(
    (snapshot_end, snapshot_lineage): (LogPosition, &Lineage),
    (committed, follower_lineage): (LogPosition, &Lineage),
) -> bool {
    // Raft ignores a snapshot that is no newer.
    snapshot_end <= committed
        || (snapshot_end.index > committed.index && snapshot_lineage.continues(follower_lineage))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(term: u64, index: u64) -> LogPosition {
        LogPosition {
            term,
            node: 1,
            index,
        }
    }

    const LOG: FollowerLog = FollowerLog {
        last: Some(at(2, 6)),
        committed: Some(at(2, 5)),
    };
    const STORED: [(LogPosition, Option<char>); 3] = [
        (at(2, 4), None),
        (at(2, 5), Some('a')),
        (at(2, 6), Some('a')),
    ];

    fn heartbeat(term: u64, last: LogPosition) -> Append<'static, char> {
        Append {
            leader: (term, 1),
            leader_last: Some(last),
            previous: None,
            entries: Vec::new(),
        }
    }

    #[test]
    fn a_leader_must_hold_what_it_sent_and_what_was_committed() {
        for (term, last, is_overtaken, expected) in [
            (2, at(2, 6), false, Ok(())),
            (2, at(2, 5), false, Err(Conflict::LostOwnEntry(at(2, 6)))),
            (2, at(2, 5), true, Ok(())),
            (2, at(2, 4), true, Err(Conflict::LostOwnEntry(at(2, 5)))),
            (2, at(3, 7), false, Err(Conflict::Deposed(at(3, 7)))),
            (3, at(2, 5), false, Ok(())),
            (3, at(3, 4), false, Err(Conflict::LacksCommitted(at(2, 5)))),
        ] {
            assert_eq!(
                heartbeat(term, last).check(LOG, &STORED, is_overtaken),
                expected,
                "{term} {last:?}"
            );
        }

        assert_eq!(
            [1, 2, 3].map(|term| heartbeat(term, at(1, 1)).is_outdated(LOG)),
            [true, false, false]
        );
    }

    #[test]
    fn only_uncommitted_entries_are_replaced_and_only_under_a_new_position() {
        for (previous, entry, expected) in [
            (at(2, 5), (at(2, 6), &'a'), Ok(())),
            (at(2, 5), (at(3, 6), &'b'), Ok(())),
            (at(2, 3), (at(2, 4), &'b'), Ok(())),
            (
                at(2, 5),
                (at(2, 6), &'b'),
                Err(Conflict::Rewritten(at(2, 6))),
            ),
            (
                at(2, 4),
                (at(3, 5), &'a'),
                Err(Conflict::LacksCommitted(at(2, 5))),
            ),
            (
                at(3, 5),
                (at(3, 6), &'a'),
                Err(Conflict::LacksCommitted(at(2, 5))),
            ),
        ] {
            let append = Append {
                previous: Some(previous),
                entries: vec![entry],
                ..heartbeat(3, at(3, 9))
            };
            assert_eq!(append.check(LOG, &STORED, false), expected, "{append:?}");
        }
    }

    #[test]
    fn a_follower_that_has_purged_its_log_still_keeps_what_was_committed() {
        let log = FollowerLog {
            last: Some(at(2, 5)),
            committed: Some(at(2, 5)),
        };
        let lacks_committed = Err(Conflict::LacksCommitted(at(2, 5)));
        for (previous, entry, expected) in [
            (at(1, 3), at(2, 4), Ok(())),
            (at(2, 4), at(2, 5), Ok(())),
            (at(2, 5), at(3, 6), Ok(())),
            (at(3, 8), at(3, 9), Ok(())),
            (at(1, 3), at(3, 4), lacks_committed),
            (at(1, 4), at(1, 5), lacks_committed),
            (at(3, 5), at(3, 6), lacks_committed),
        ] {
            let append = Append {
                previous: Some(previous),
                entries: vec![(entry, &'a')],
                ..heartbeat(3, at(3, 9))
            };
            assert_eq!(append.check(log, &[], false), expected, "{append:?}");
        }
    }

    #[test]
    fn a_snapshot_must_be_longer_and_of_the_same_branch() {
        let trunk = Lineage::default();
        let mut branch = Lineage::default();
        branch.start_branch(1);

        let keeps = |end, lineage| snapshot_keeps_committed((end, lineage), (at(2, 5), &branch));

        assert!(keeps(at(3, 6), &branch) && keeps(at(2, 5), &trunk));
        assert!(!keeps(at(3, 5), &branch) && !keeps(at(3, 6), &trunk));
    }
}
