//! S2: every released signature is covered by every export requested after it, from any node,
//! forever.
//!
//! An export waits until its node has applied everything that was committed when it was requested,
//! so any node that answers has caught up with all earlier acknowledgements. A signature is covered
//! if its slot, source and target do not exceed the exported maxima and, where it is the newest,
//! the roots match.

use super::Violation;
use crate::oracle::{Content, Evidence, ExportSample, Marks, Release};
use consigner_rules::{PublicKey, Root};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Name in reports.
pub const NAME: &str = "S2";

/// Reports every signature that an export does not cover, and any node that was not asked at the
/// end.
#[must_use]
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut releases: Vec<&Release> = evidence.genuine().collect();
    releases.sort_by_key(|release| release.at);

    // A long run has too many pairs. An export is compared only with the highest signatures before
    // it, which imply all lower ones, and with those at the slots and epochs that it names.
    let mut by_number: BTreeMap<(PublicKey, u64), Vec<usize>> = BTreeMap::new();
    for (index, release) in releases.iter().enumerate() {
        let [slot, _, target] = numbers(release.content);
        by_number
            .entry((release.validator, slot.or(target).unwrap_or_default()))
            .or_default()
            .push(index);
    }

    let mut highest: BTreeMap<PublicKey, [(Option<u64>, usize); 3]> = BTreeMap::new();
    let mut pending = releases.iter().enumerate().peekable();
    for export in &evidence.exports {
        while let Some((index, release)) =
            pending.next_if(|(_, release)| release.at <= export.asked_at)
        {
            for (high, number) in highest
                .entry(release.validator)
                .or_default()
                .iter_mut()
                .zip(numbers(release.content))
            {
                *high = (number, index).max(*high);
            }
        }

        let mut compared: BTreeSet<usize> = highest
            .values()
            .flatten()
            .map(|(_, index)| *index)
            .collect();
        for (validator, marks) in &export.marks {
            for (number, _) in [marks.block, marks.target].into_iter().flatten() {
                compared.extend(by_number.get(&(*validator, number)).into_iter().flatten());
            }
        }

        let gaps = compared
            .into_iter()
            .filter_map(|index| Some((releases[index], gap(releases[index], export)?)));
        violations.extend(gaps.map(|(release, gap)| {
            let asked_at = export.asked_at.as_secs_f64();
            let records = vec![
                release.to_string(),
                format!("node {} at {asked_at:.3} s: {gap}", export.node),
            ];
            Violation::new(NAME, "a signature is not covered by an export", records)
        }));
    }

    violations.extend(unknown_roots(evidence));
    if evidence.not_healed.is_none() {
        violations.extend(not_asked_at_the_end(evidence));
    }

    violations
}

/// Slot, source and target.
const fn numbers(content: Content) -> [Option<u64>; 3] {
    match content {
        Content::Block { slot } => [Some(slot), None, None],
        Content::Attestation { source, target } => [None, Some(source), Some(target)],
        Content::Unslashable { .. } => [None; 3],
    }
}

/// A recorded root must have been requested at that slot or target.
fn unknown_roots(evidence: &Evidence) -> Vec<Violation> {
    let requested: BTreeSet<(PublicKey, Root, u64)> = evidence
        .exchanges
        .iter()
        .map(|exchange| &exchange.message)
        .filter_map(|message| match message.content {
            Content::Block { slot } => Some((message.validator, message.root, slot)),
            Content::Attestation { target, .. } => Some((message.validator, message.root, target)),
            Content::Unslashable { .. } => None,
        })
        .collect();

    let mut violations = Vec::new();
    for export in &evidence.exports {
        for (validator, marks) in &export.marks {
            for (number, root) in [marks.block, marks.target].into_iter().flatten() {
                if root.is_some_and(|root| !requested.contains(&(*validator, root, number))) {
                    let text = format!(
                        "node {} exports a root that was never asked for",
                        export.node
                    );
                    violations.push(Violation::new(
                        NAME,
                        text,
                        vec![format!("{validator}: {number} {root:?}")],
                    ));
                }
            }
        }
    }

    violations
}

fn not_asked_at_the_end(evidence: &Evidence) -> impl Iterator<Item = Violation> {
    let last = evidence
        .genuine()
        .map(|release| release.at)
        .max()
        .unwrap_or(Duration::ZERO);
    let asked_after = move |node: u64| {
        evidence
            .exports
            .iter()
            .any(|export| export.node == node && export.asked_at >= last)
    };

    let missing = evidence
        .nodes
        .iter()
        .copied()
        .filter(move |node| !asked_after(*node));
    missing.map(|node| {
        Violation::new(
            NAME,
            format!("no export of node {node} after the last signature"),
            Vec::new(),
        )
    })
}

/// How the export fails to cover the signature, if it does.
fn gap(release: &Release, export: &ExportSample) -> Option<String> {
    let must_cover = release.at <= export.asked_at;
    match export.marks.get(&release.validator) {
        Some(marks) => marks_gap(release, marks, must_cover),
        None if matches!(release.content, Content::Unslashable { .. }) => None,
        None => must_cover.then(|| "the validator is missing".to_owned()),
    }
}

/// How the watermarks contradict the signature or, with `must_cover`, fail to cover it.
pub(super) fn marks_gap(release: &Release, marks: &Marks, must_cover: bool) -> Option<String> {
    let Marks {
        block,
        source,
        target,
    } = *marks;
    match release.content {
        Content::Unslashable { .. } => None,
        Content::Block { slot } => mark_gap("slot", slot, release, block, must_cover),
        Content::Attestation {
            source: signed_source,
            target: signed_target,
        } => {
            if must_cover && source.is_none_or(|exported| exported < signed_source) {
                return Some(format!(
                    "exported source {source:?} is below {signed_source}"
                ));
            }
            mark_gap("target", signed_target, release, target, must_cover)
        }
    }
}

fn mark_gap(
    what: &str,
    signed: u64,
    release: &Release,
    mark: Option<(u64, Option<consigner_rules::Root>)>,
    must_cover: bool,
) -> Option<String> {
    match mark {
        // Regardless of order, one slot or target has one root.
        Some((exported, root)) if exported == signed && root != Some(release.root) => {
            Some(format!("exported {what} {exported} has root {root:?}"))
        }
        Some((exported, _)) if must_cover && exported < signed => {
            Some(format!("exported {what} {exported} is below {signed}"))
        }
        None if must_cover => Some(format!("no {what} is exported")),
        Some(_) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::fixture::{block, exchange, export, marks, nothing, release, vote};
    use crate::oracle::Phase;
    use std::collections::BTreeMap;

    /// Adds a request for every message that an export of these tests may name.
    fn with(releases: Vec<Release>, exports: Vec<ExportSample>) -> Evidence {
        let contents = (4..=6)
            .map(block)
            .chain((3..=5).map(|target| vote(target - 1, target)));
        let requests = contents.flat_map(|content| {
            [1, 2, 7, 8, 9].map(|number| exchange(1, Phase::Storm, content, number, 0, 503))
        });
        Evidence {
            releases,
            exports,
            exchanges: requests.collect(),
            ..nothing()
        }
    }

    #[test]
    fn a_root_out_of_thin_air_is_caught() {
        let signed = vec![release(block(5), 1, 1)];
        let mut exports = all_nodes(2, marks(5, 1, 3, 4, 2));
        exports.push(export(1, 3, marks(6, 77, 3, 4, 2)));
        exports.push(export(1, 3, marks(5, 1, 4, 5, 77)));

        assert_eq!(check(&with(signed, exports)).len(), 2);
    }

    fn all_nodes(seconds: u64, marks: Marks) -> Vec<ExportSample> {
        (1..=3).map(|node| export(node, seconds, marks)).collect()
    }

    #[test]
    fn covering_exports_of_all_nodes_pass() {
        let signed = vec![
            release(block(4), 9, 1),
            release(block(5), 1, 1),
            release(vote(3, 4), 2, 1),
        ];
        assert_eq!(
            check(&with(signed.clone(), all_nodes(2, marks(5, 1, 3, 4, 2)))),
            []
        );
        assert_eq!(check(&with(signed, all_nodes(2, marks(6, 7, 4, 5, 8)))), []);
    }

    #[test]
    fn each_kind_of_missing_coverage_is_caught() {
        let signed = || vec![release(block(5), 1, 1), release(vote(3, 4), 2, 1)];
        let incomplete = [
            marks(4, 1, 3, 4, 2),
            marks(5, 9, 3, 4, 2),
            marks(5, 1, 2, 4, 2),
            marks(5, 1, 3, 3, 2),
            marks(5, 1, 3, 4, 9),
            Marks {
                block: None,
                ..marks(5, 1, 3, 4, 2)
            },
            Marks {
                target: None,
                ..marks(5, 1, 3, 4, 2)
            },
            Marks {
                source: None,
                ..marks(5, 1, 3, 4, 2)
            },
            Marks {
                block: Some((5, None)),
                ..marks(5, 1, 3, 4, 2)
            },
        ];

        for node_2_marks in incomplete {
            let mut exports = all_nodes(2, marks(5, 1, 3, 4, 2));
            exports[1]
                .marks
                .insert(crate::invariants::fixture::KEY, node_2_marks);
            assert_eq!(check(&with(signed(), exports)).len(), 1, "{node_2_marks:?}");
        }

        let mut exports = all_nodes(2, marks(5, 1, 3, 4, 2));
        exports[2].marks = BTreeMap::new();
        assert_eq!(check(&with(signed(), exports)).len(), 2);
    }

    #[test]
    fn an_export_need_not_know_what_came_after_it_but_must_not_contradict_it() {
        let mut exports = all_nodes(9, marks(5, 1, 3, 4, 2));
        exports.push(export(1, 0, marks(4, 7, 2, 3, 7)));
        assert_eq!(
            check(&with(vec![release(block(5), 1, 1)], exports.clone())),
            []
        );

        exports.push(export(1, 0, marks(5, 7, 2, 3, 7)));
        assert_eq!(
            check(&with(vec![release(block(5), 1, 1)], exports)).len(),
            1
        );
    }

    #[test]
    fn a_node_that_was_not_asked_at_the_end_is_named() {
        let signed = vec![release(block(5), 1, 1)];
        let exports = all_nodes(2, marks(5, 1, 3, 4, 2));
        assert_eq!(check(&with(signed, exports[..2].to_vec())).len(), 1);
    }
}
