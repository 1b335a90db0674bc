//! Decides when a node's clock has drifted so far that the node should not lead.
//!
//! A leader writes an entry only if a quorum's clocks are within [`CLOCKS_APART_MAX_MS`] of its
//! own. Every reading of another clock is a little old. So at the edge of that tolerance, followers
//! still accept the leader's heartbeats while it finds no quorum that confirms its time. It would
//! stay in office and write nothing. Every clock that drifts away passes that edge, so a leader
//! resigns shortly before it.

use crate::clock::CLOCKS_APART_MAX_MS;
use crate::quorum::is_quorum;
use std::collections::{BTreeMap, BTreeSet};

/// How old a leader's reading of another clock may be: the time for a lease renewal and a distant
/// link. A leader keeps this far inside the tolerance.
const READING_AGE_MS: u64 = 400;

/// Whether `node` should let another node lead. It should if its own clock is not well within the tolerance of
/// a quorum's clocks, while the other nodes have a quorum whose clocks are close to one known clock.
///
/// `offsets_ms` says, by node, how far each known clock is ahead of one common reference.
pub fn has_drifted(node: u64, voters: &[BTreeSet<u64>], offsets_ms: &BTreeMap<u64, i64>) -> bool {
    let close_to = |offset_ms: &i64| {
        let offset_ms = *offset_ms;
        offsets_ms
            .iter()
            .filter(move |(_, other_ms)| {
                offset_ms.abs_diff(**other_ms) <= CLOCKS_APART_MAX_MS - READING_AGE_MS
            })
            .map(|(id, _)| *id)
    };
    let is_confirmed = |offset_ms| is_quorum(voters, &close_to(offset_ms).collect());
    let is_confirmed_by_others = |offset_ms| {
        is_quorum(
            voters,
            &close_to(offset_ms).filter(|id| *id != node).collect(),
        )
    };

    !offsets_ms.get(&node).is_none_or(is_confirmed)
        && offsets_ms.values().any(is_confirmed_by_others)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_near_the_tolerance_yields_only_to_a_quorum_that_would_do_better() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let cases: [(&[i64], &[u64]); 8] = [
            (&[0, 0, 0], &[]),
            (&[3_600, 0, 0], &[]),
            (&[3_601, 0, 0], &[1]),
            (&[0, 0, -4_000], &[3]),
            (&[0, 9_000, 9_000], &[1]),
            (&[4_000, 2_000, 0], &[]),
            (&[3_800, 0, -3_800], &[]),
            (&[3_800, 0], &[]),
        ];

        for (offsets, expected) in cases {
            let offsets = (1..).zip(offsets.iter().copied()).collect();
            let drifted: Vec<_> = (1..=3)
                .filter(|id| has_drifted(*id, &voters, &offsets))
                .collect();
            assert_eq!(drifted, expected, "{offsets:?}");
        }
    }
}
