//! The leader records every member's acknowledged position in the replicated state, so that all
//! peers know it durably.
//!
//! Under the gap rule these entries are also the pulse of an idle cluster. Without it, an idle
//! cluster writes nothing.

use super::acked;
use crate::cluster::Cluster;
use crate::types::Leadership;
use consigner_base::error::one_line;
use consigner_base::time::Ticker;
use consigner_rules::Command;
use consigner_rules::command::NodePosition;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How often the leader checks. A shorter rollback may go unnoticed if every node that saw the
/// entries is gone.
const NOTE_EVERY: Duration = Duration::from_secs(2);

/// How soon an entry follows an outage: nodes are not ready before it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for recording positions; another attempt follows anyway.
const NOTE_DEADLINE: Duration = Duration::from_secs(2);

type Positions = BTreeMap<u64, NodePosition>;

/// Records positions while this node leads. Runs until it is cancelled.
pub async fn note_positions(cluster: Cluster) {
    let needed = Command::NotePositions(Positions::new()).rules_needed();
    let mut tick = Ticker::new(POLL_INTERVAL);
    let mut due = Instant::now();
    let mut last_note = 0;
    let mut awaited = None;

    loop {
        tick.tick().await;
        // No gap is open in a stable cluster.
        let _is_due =
            tokio::time::timeout_at(due, cluster.liveness.stability.until_unstable()).await;

        let now = Instant::now();
        if now < due && cluster.open_gap().is_none() {
            continue;
        }

        due = now + NOTE_EVERY;
        if cluster.leadership() != Leadership::This
            || cluster.read(|state| state.rules_version()) < needed
        {
            continue;
        }

        let acknowledged = cluster.acknowledged_positions();
        let (noted, needs_pulse) = cluster.read(|state| {
            (
                state.positions().clone(),
                cluster.local.time.rules(state).is_some(),
            )
        });

        let news = news(&acknowledged, &noted, last_note);
        let returned = cluster.voters_returned(&mut awaited);
        if news.is_empty() && returned.is_none() && !needs_pulse {
            continue;
        }

        let commands = [Command::NotePositions(news)]
            .into_iter()
            .chain(returned)
            .collect();

        match cluster.propose_logged(commands, NOTE_DEADLINE).await {
            Ok(outcomes) => last_note = outcomes.first().map_or(last_note, |outcome| outcome.index),
            Err(error) => tracing::debug!(
                error = one_line(&error),
                "the members' log positions were not recorded"
            ),
        }
    }
}

/// The positions worth recording. Having received the last such record is not worth another.
fn news(acknowledged: &Positions, noted: &Positions, last_note: u64) -> Positions {
    let has_advanced = |(node, position): &(&u64, &NodePosition)| {
        noted.get(node).is_none_or(|noted| noted < position)
    };

    let advanced: Positions = acknowledged
        .iter()
        .filter(has_advanced)
        .map(|(node, position)| (*node, *position))
        .collect();

    let highest = noted.values().map(|position| position.index).max();
    let is_worth_it = advanced.iter().any(|(node, position)| {
        // Beyond the last note, or still behind what that note said of the others.
        position.index > last_note || noted.get(node).map(|noted| noted.index) < highest
    });
    if is_worth_it {
        advanced
    } else {
        Positions::new()
    }
}

impl Cluster {
    /// The command that ends a floor's bound on the source, if it is due. `awaited` keeps the gap
    /// and an index after it.
    ///
    /// A voter with a committed record that this log lacks refuses the log, and so never reaches
    /// that index.
    fn voters_returned(&self, awaited: &mut Option<(u64, u64)>) -> Option<Command> {
        let (gap, applied, needed) = self.consensus.applied.read_with_meta(|state, meta| {
            let membership = meta.membership.membership();
            // A node that is being removed has a position until its id is retired.
            let leaving = state
                .positions()
                .keys()
                .copied()
                .filter(|node| membership.get_node(node).is_none());
            let needed: Vec<u64> = membership.voter_ids().chain(leaving).collect();
            Some((
                state.timeline().awaited_return()?,
                meta.applied?.index,
                needed,
            ))
        })?;
        awaited.take_if(|(earlier, _)| *earlier != gap);
        let (_, index) = *awaited.get_or_insert((gap, applied));

        let acknowledged = self.acknowledged_positions();
        let has_returned = |node: &u64| {
            acknowledged
                .get(node)
                .is_some_and(|position| position.index >= index)
        };

        needed
            .iter()
            .all(has_returned)
            .then_some(Command::VotersReturned { gap })
    }

    /// Every member's newest committed position, as far as it was acknowledged to this leader; its
    /// own too.
    fn acknowledged_positions(&self) -> Positions {
        let me = self.node_id();
        let members = self.consensus.applied_members();
        let position_of = |node: u64| {
            if node == me {
                self.consensus.wal.committed()
            } else {
                self.rejoin.acked.committed(node)
            }
        };

        members
            .into_keys()
            .filter_map(|node| Some((node, acked::noted(position_of(node)?))))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(positions: &[(u64, u64)]) -> Positions {
        positions
            .iter()
            .map(|(node, index)| {
                (
                    *node,
                    NodePosition {
                        term: 1,
                        leader: 1,
                        index: *index,
                    },
                )
            })
            .collect()
    }

    #[test]
    fn an_idle_cluster_notes_nothing_and_a_member_that_catches_up_is_noted() {
        assert_eq!(
            news(&at(&[(1, 5), (2, 4)]), &at(&[]), 0),
            at(&[(1, 5), (2, 4)]),
            "the first"
        );
        let noted = at(&[(1, 5), (2, 4)]);
        // The note was entry 6; everybody has it.
        assert_eq!(
            news(&at(&[(1, 6), (2, 4)]), &noted, 6),
            at(&[]),
            "the note alone moved"
        );
        assert_eq!(
            news(&at(&[(1, 6), (2, 6)]), &noted, 6),
            at(&[(1, 6), (2, 6)]),
            "node 2 was behind"
        );
        let noted = at(&[(1, 6), (2, 6)]);
        assert_eq!(
            news(&at(&[(1, 7), (2, 7)]), &noted, 7),
            at(&[]),
            "quiet again"
        );
        assert_eq!(
            news(&at(&[(1, 8), (2, 7)]), &noted, 7),
            at(&[(1, 8), (2, 7)]),
            "activity"
        );
    }
}
