//! Quorum arithmetic, and the network distance to the nearest quorum.
//!
//! A quorum is a majority of the voters. While the membership changes, Raft has an old and a new
//! set of voters, and a quorum needs a majority of both.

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
    let to_majority = |voters: &BTreeSet<u64>| {
        let others = voters.iter().copied().filter(|node| *node != me);
        let mut trips: Vec<_> = others.filter_map(&round_trip).collect();
        trips.sort_unstable();
        trips.truncate(majority(voters.len()) - usize::from(voters.contains(&me)));
        trips.pop()
    };
    voter_sets
        .iter()
        .filter_map(to_majority)
        .max()
        .unwrap_or_default()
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
        let by_id = |node| Some(Duration::from_millis(node));
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        assert_eq!(distance(&five, 5, by_id), Duration::from_millis(2));
        assert_eq!(distance(&five, 6, by_id), Duration::from_millis(3));
        assert_eq!(distance(&sets, 1, |_| None), Duration::ZERO);
        assert_eq!(distance(&[BTreeSet::from([1])], 1, trip), Duration::ZERO);
    }
}
