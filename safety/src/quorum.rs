//! Quorum arithmetic, and the network distance to the nearest quorum.

use std::collections::BTreeSet;
use std::time::Duration;

/// The size of a majority.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `granted` holds a majority of every set; there are two while the membership changes.
pub fn is_quorum(voter_sets: &[BTreeSet<u64>], granted: &BTreeSet<u64>) -> bool {
    !voter_sets.is_empty()
        && voter_sets
            .iter()
            .all(|set| set.intersection(granted).count() >= majority(set.len()))
}

/// The longest round trip to a member of the nearest quorum that includes `me`. Voters with an
/// unknown round trip are ignored.
pub fn distance(
    voter_sets: &[BTreeSet<u64>],
    me: u64,
    round_trip: impl Fn(u64) -> Option<Duration>,
) -> Duration {
    let others: BTreeSet<u64> = voter_sets
        .iter()
        .flatten()
        .copied()
        .filter(|node| *node != me)
        .collect();
    let mut trips: Vec<_> = others
        .into_iter()
        .filter_map(|node| Some((round_trip(node)?, node)))
        .collect();
    trips.sort_unstable();

    let mut reached = BTreeSet::from([me]);
    let mut farthest = Duration::ZERO;
    for (trip, node) in trips {
        if is_quorum(voter_sets, &reached) {
            break;
        }
        reached.insert(node);
        farthest = trip;
    }

    farthest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_quorum_counts() {
        let sets = [BTreeSet::from([1, 2, 3, 4, 5])];
        let trips = [(2, 290), (3, 20), (4, 90), (5, 180)];
        let trip = |node| {
            trips
                .iter()
                .find(|(peer, _)| *peer == node)
                .map(|(_, trip)| Duration::from_millis(*trip))
        };

        assert_eq!(distance(&sets, 1, trip), Duration::from_millis(90));
        assert_eq!(distance(&sets, 1, |_| None), Duration::ZERO);
        assert_eq!(distance(&[BTreeSet::from([1])], 1, trip), Duration::ZERO);
    }
}
