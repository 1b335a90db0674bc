//! S8: at equal applied index all nodes have equal state digests.

use super::Violation;
use crate::oracle::{Evidence, StatusSample};
use std::collections::{BTreeMap, BTreeSet};

/// Name in reports.
pub const NAME: &str = "S8";

/// Reports two digests at one index, and a run in which the nodes were never all seen at one index.
#[must_use]
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut violations = differences(&evidence.statuses);
    if evidence.not_healed.is_none()
        && violations.is_empty()
        && !were_level(&evidence.statuses, evidence.nodes.len())
    {
        violations.push(Violation::new(
            NAME,
            "the nodes were never all seen at one applied index",
            Vec::new(),
        ));
    }
    violations
}

/// Two digests at one index.
pub(crate) fn differences(statuses: &[StatusSample]) -> Vec<Violation> {
    let diverging = by_index(statuses)
        .into_iter()
        .filter(|(_, digests)| digests.len() > 1);
    diverging
        .map(|(index, digests)| {
            let records = digests
                .iter()
                .map(|(digest, nodes)| format!("nodes {nodes:?}: {digest}"))
                .collect();
            Violation::new(
                NAME,
                format!("states differ at applied index {index}"),
                records,
            )
        })
        .collect()
}

/// Whether `count` nodes were seen with the same digest at the same index.
pub(crate) fn were_level(statuses: &[StatusSample], count: usize) -> bool {
    by_index(statuses)
        .values()
        .any(|digests| digests.values().any(|nodes| nodes.len() == count))
}

fn by_index(statuses: &[StatusSample]) -> BTreeMap<u64, BTreeMap<&str, BTreeSet<u64>>> {
    let mut by_index: BTreeMap<u64, BTreeMap<&str, BTreeSet<u64>>> = BTreeMap::new();
    for StatusSample {
        node,
        applied_index,
        digest,
        ..
    } in statuses
    {
        if let Some(index) = applied_index {
            by_index
                .entry(*index)
                .or_default()
                .entry(digest)
                .or_default()
                .insert(*node);
        }
    }
    by_index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::fixture::{nothing, status};

    fn with(statuses: Vec<StatusSample>) -> Vec<Violation> {
        check(&Evidence {
            statuses,
            ..nothing()
        })
    }

    #[test]
    fn equal_digests_at_equal_indices_pass() {
        assert_eq!(
            with(vec![
                status(1, 4, "a"),
                status(2, 4, "a"),
                status(3, 4, "a"),
                status(1, 5, "b")
            ]),
            []
        );
    }

    #[test]
    fn diverging_digests_are_caught() {
        let found = with(vec![
            status(1, 4, "a"),
            status(2, 4, "a"),
            status(3, 4, "a"),
            status(3, 4, "b"),
        ]);
        assert_eq!(found.len(), 1);
        assert_eq!(with(vec![status(1, 4, "a"), status(2, 4, "b")]).len(), 1);
    }

    #[test]
    fn nodes_never_seen_together_prove_nothing() {
        assert_eq!(
            with(vec![
                status(1, 4, "a"),
                status(2, 4, "a"),
                status(3, 5, "b")
            ])
            .len(),
            1
        );
        assert_eq!(with(Vec::new()).len(), 1);
    }
}
