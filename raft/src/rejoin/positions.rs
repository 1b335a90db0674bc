//! The leader records every member's acknowledged position in the replicated state, so that all
//! peers know it durably.
//!
//! When the gap rule is on, these entries are also written while the cluster is idle, so that idle
//! time does not look like a gap. Otherwise an idle cluster writes nothing.

use super::{Rejoin, acked};
use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::proposals::propose::Proposer;
use crate::status::time::possible_gap_reason;
use crate::types::Leadership;
use consigner_base::error::one_line;
use consigner_base::time::Ticker;
use consigner_rules::Command;
use consigner_rules::command::NodePosition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the leader records positions. A rollback by less than this may go unnoticed if every
/// node that saw the lost entries is gone.
const RECORD_INTERVAL: Duration = Duration::from_secs(2);

/// How often to check for a gap. Short, because after an outage nodes are not ready until the next
/// entry is written.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for recording positions; another attempt follows anyway.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

type Positions = BTreeMap<u64, NodePosition>;

/// Collects the positions that the members have acknowledged.
#[derive(Clone)]
pub struct PositionRecorder {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub proposer: Proposer,
}

/// Records positions while this node leads. Runs until it is cancelled.
pub async fn record_positions(recorder: PositionRecorder) {
    let required_rules_version = Command::NotePositions(Positions::new()).rules_needed();
    let mut tick = Ticker::new(POLL_INTERVAL);
    let mut next_record_at = Instant::now();
    let mut last_record_index = 0;
    let mut awaited_gap = None;

    loop {
        tick.tick().await;
        // A stable cluster has no gap to close, so sleep until the next record is due.
        let _is_due =
            tokio::time::timeout_at(next_record_at, recorder.liveness.stability.until_unstable())
                .await;

        let now = Instant::now();
        if now < next_record_at
            && possible_gap_reason(&recorder.local, &recorder.consensus).is_none()
        {
            continue;
        }

        next_record_at = now + RECORD_INTERVAL;
        if recorder.liveness.leadership(&recorder.consensus) != Leadership::This
            || recorder.consensus.read(|state| state.rules_version()) < required_rules_version
        {
            continue;
        }

        let acknowledged = recorder.acknowledged_positions();
        let (recorded, is_gap_rule_on) = recorder.consensus.read(|state| {
            (
                state.positions().clone(),
                recorder.local.time.rules(state).is_some(),
            )
        });

        let new_positions = positions_to_record(&acknowledged, &recorded, last_record_index);
        let voters_returned_command = recorder.command_if_voters_returned(&mut awaited_gap);
        if new_positions.is_empty() && voters_returned_command.is_none() && !is_gap_rule_on {
            continue;
        }

        let commands = [Command::NotePositions(new_positions)]
            .into_iter()
            .chain(voters_returned_command)
            .collect();

        match recorder
            .proposer
            .propose_logged(commands, RECORD_TIMEOUT)
            .await
        {
            Ok(outcomes) => {
                last_record_index = outcomes
                    .first()
                    .map_or(last_record_index, |outcome| outcome.index)
            }
            Err(error) => tracing::debug!(
                error = one_line(&error),
                "the members' log positions were not recorded"
            ),
        }
    }
}

/// The positions worth recording. Empty if members have only advanced by receiving the previous
/// record, at index `last_record_index`: otherwise each record would cause another.
fn positions_to_record(
    acknowledged: &Positions,
    recorded: &Positions,
    last_record_index: u64,
) -> Positions {
    let has_advanced = |(node, position): &(&u64, &NodePosition)| {
        recorded
            .get(node)
            .is_none_or(|recorded| recorded < position)
    };

    let advanced: Positions = acknowledged
        .iter()
        .filter(has_advanced)
        .map(|(node, position)| (*node, *position))
        .collect();

    let highest = recorded.values().map(|position| position.index).max();
    let is_worth_recording = advanced.iter().any(|(node, position)| {
        // The member is past the previous record, or was recorded as lagging behind the others and
        // has caught up since.
        position.index > last_record_index
            || recorded.get(node).map(|recorded| recorded.index) < highest
    });
    if is_worth_recording {
        advanced
    } else {
        Positions::new()
    }
}

impl PositionRecorder {
    /// Returns the command that lifts the floor's bound on the source epoch, once every voter has
    /// acknowledged an index after the gap. `awaited_gap` remembers the gap and that index between
    /// calls.
    ///
    /// A voter with a committed record that this log lacks refuses the log, and so never reaches
    /// that index.
    fn command_if_voters_returned(&self, awaited_gap: &mut Option<(u64, u64)>) -> Option<Command> {
        let (gap, applied, required_nodes) =
            self.consensus.applied.read_with_meta(|state, meta| {
                let membership = meta.membership.membership();
                // A node that is being removed has a position until its id is retired.
                let leaving = state
                    .positions()
                    .keys()
                    .copied()
                    .filter(|node| membership.get_node(node).is_none());
                let required_nodes: Vec<u64> = membership.voter_ids().chain(leaving).collect();
                Some((
                    state.timeline().gap_awaiting_voters()?,
                    meta.applied?.index,
                    required_nodes,
                ))
            })?;
        awaited_gap.take_if(|(earlier_gap, _)| *earlier_gap != gap);
        let (_, required_index) = *awaited_gap.get_or_insert((gap, applied));

        let acknowledged = self.acknowledged_positions();
        let has_returned = |node: &u64| {
            acknowledged
                .get(node)
                .is_some_and(|position| position.index >= required_index)
        };

        required_nodes
            .iter()
            .all(has_returned)
            .then_some(Command::VotersReturned { gap })
    }

    /// The newest committed position that each member has acknowledged to this leader, and the
    /// leader's own.
    fn acknowledged_positions(&self) -> Positions {
        let me = self.consensus.node_id;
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
            .filter_map(|node| Some((node, acked::to_node_position(position_of(node)?))))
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
            positions_to_record(&at(&[(1, 5), (2, 4)]), &at(&[]), 0),
            at(&[(1, 5), (2, 4)]),
            "the first"
        );
        let noted = at(&[(1, 5), (2, 4)]);
        // The note was entry 6; everybody has it.
        assert_eq!(
            positions_to_record(&at(&[(1, 6), (2, 4)]), &noted, 6),
            at(&[]),
            "the note alone moved"
        );
        assert_eq!(
            positions_to_record(&at(&[(1, 6), (2, 6)]), &noted, 6),
            at(&[(1, 6), (2, 6)]),
            "node 2 was behind"
        );
        let noted = at(&[(1, 6), (2, 6)]);
        assert_eq!(
            positions_to_record(&at(&[(1, 7), (2, 7)]), &noted, 7),
            at(&[]),
            "quiet again"
        );
        assert_eq!(
            positions_to_record(&at(&[(1, 8), (2, 7)]), &noted, 7),
            at(&[(1, 8), (2, 7)]),
            "activity"
        );
    }
}
