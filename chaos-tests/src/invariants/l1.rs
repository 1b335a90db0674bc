//! L1: once a quorum is back, signing resumes.
//!
//! Measured per fault: from the fault, or from the return of a quorum, to the first signature
//! requested after the fault. The target is one second on a quiet machine. The asserted bound holds
//! on two starved cores with debug binaries, and the real numbers are reported.
//!
//! A run with a journal is also checked against the bounds of its steps, whenever a quorum was
//! connected.

use super::Violation;
use crate::oracle::{Evidence, Fault, Release, Step};
use std::ops::Range;
use std::time::Duration;

/// Name in reports.
pub const NAME: &str = "L1";

/// The asserted bound. Wall-clock limits mean little on shared machines, so it only detects a hang.
pub const RESUME_MAX: Duration = Duration::from_secs(30);

/// How much longer than its quorum a single node may be silent: it may have to catch up, or find a
/// way to the leader.
pub const DETOUR: Duration = Duration::from_secs(5);

/// How long a fault kept the cluster from signing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap<'e> {
    pub fault: &'e Fault,
    /// From the fault to the next signature.
    pub from_fault: Option<Duration>,
    /// From the return of a quorum to the next signature.
    pub from_quorum: Option<Duration>,
}

/// The gap of every fault.
#[must_use]
pub fn gaps(evidence: &Evidence) -> Vec<Gap<'_>> {
    let measure = |fault| {
        let next = next_signature(evidence, fault);
        let since = |begin: Duration| next.map(|next| next.saturating_sub(begin));
        Gap {
            fault,
            from_fault: since(fault.at),
            from_quorum: since(fault.quorum_at),
        }
    };
    evidence.faults.iter().map(measure).collect()
}

fn next_signature(evidence: &Evidence, fault: &Fault) -> Option<Duration> {
    evidence
        .genuine()
        .filter(|release| release.sent_at >= fault.at)
        .map(|release| release.at)
        .min()
}

/// Reports gaps beyond [`RESUME_MAX`], and a cluster that did not recover.
#[must_use]
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let late = gaps(evidence)
        .into_iter()
        .filter(|gap| gap.from_quorum.is_none_or(|gap| gap > RESUME_MAX));
    let mut violations: Vec<Violation> = late
        .map(|gap| {
            let what = match gap.from_quorum {
                Some(gap) => format!("signing resumed only after {:.3} s", gap.as_secs_f64()),
                None => "signing never resumed".to_owned(),
            };
            Violation::new(NAME, what, vec![format!("{:?}", gap.fault)])
        })
        .collect();

    violations.extend(
        evidence
            .not_healed
            .iter()
            .map(|why| Violation::new(NAME, "the cluster did not heal", vec![why.clone()])),
    );
    violations.extend(
        evidence
            .steps
            .windows(2)
            .filter_map(|pair| too_silent(evidence, &pair[0], pair[1].at)),
    );

    violations
}

fn too_silent(evidence: &Evidence, step: &Step, end: Duration) -> Option<Violation> {
    let quorum = step.quorum.as_ref()?;
    let each = quorum
        .nodes
        .iter()
        .map(|node| (Some(*node), quorum.silence_max + DETOUR));

    [(None, quorum.silence_max)]
        .into_iter()
        .chain(each)
        .find_map(|(node, allowed)| {
            let Range { start, end } = longest_silence(evidence, step.at..end, node);
            let who = node.map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
            let what = format!(
                "{who} signed nothing from {start:.1?} to {end:.1?}; {allowed:.1?} are allowed"
            );
            (end - start > allowed).then(|| Violation::new(NAME, what, vec![step.to_string()]))
        })
}

/// The longest part of a period in which a node, or every node, signed nothing and the host did not
/// stall.
#[must_use]
pub fn longest_silence(
    evidence: &Evidence,
    period: Range<Duration>,
    node: Option<u64>,
) -> Range<Duration> {
    let counts = |release: &&Release| {
        node.is_none_or(|node| node == release.node) && period.contains(&release.at)
    };
    let mut breaks: Vec<Range<Duration>> = evidence
        .genuine()
        .filter(counts)
        .map(|entry| entry.at..entry.at)
        .collect();
    breaks.extend(
        evidence
            .stalls
            .iter()
            .filter(|stall| stall.start < period.end)
            .cloned(),
    );
    breaks.push(period.end..period.end);
    breaks.sort_by_key(|entry| entry.start);

    let mut since = period.start;
    let mut longest = period.start..period.start;
    for Range { start, end } in breaks {
        if start.saturating_sub(since) > longest.end - longest.start {
            longest = since..start;
        }
        since = since.max(end);
    }

    longest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::fixture::{at, block, fault, nothing, release};

    #[test]
    fn a_short_gap_passes_and_is_measured() {
        let mut evidence = nothing();
        evidence.faults = vec![fault(10, 12)];
        evidence.releases = vec![
            release(block(1), 1, 9),
            release(block(2), 2, 15),
            release(block(3), 3, 14),
        ];

        assert_eq!(check(&evidence), []);
        let gap = &gaps(&evidence)[0];
        assert_eq!(
            (gap.from_fault, gap.from_quorum),
            (Some(at(4)), Some(at(2)))
        );
    }

    #[test]
    fn a_signature_asked_for_before_the_fault_does_not_end_the_gap() {
        let mut evidence = nothing();
        evidence.faults = vec![fault(10, 10)];
        let mut early = release(block(1), 1, 9);
        early.at = at(11);
        evidence.releases = vec![early];

        assert_eq!(check(&evidence).len(), 1);
    }

    #[test]
    fn a_long_gap_and_an_endless_one_are_caught() {
        let mut evidence = nothing();
        evidence.faults = vec![fault(10, 10), fault(50, 50)];
        evidence.releases = vec![release(block(1), 1, 41)];

        assert_eq!(check(&evidence).len(), 2);
    }

    /// These nodes must sign every 2 s from 10 s to 20 s; node 1 signs at these times.
    fn journal(nodes: &[u64], signed: &[u64]) -> Evidence {
        let quorum = Some(crate::oracle::Quorum {
            nodes: nodes.to_vec(),
            silence_max: at(2),
        });
        let steps = [(0, None), (10, quorum), (20, None), (99, None)];
        Evidence {
            steps: steps
                .map(|(seconds, quorum)| Step {
                    at: at(seconds),
                    what: String::new(),
                    quorum,
                })
                .into(),
            releases: signed
                .iter()
                .map(|seconds| release(block(*seconds), 1, *seconds))
                .collect(),
            ..nothing()
        }
    }

    #[test]
    fn silence_is_caught_at_every_moment_with_a_quorum_and_at_no_other() {
        assert_eq!(check(&journal(&[1], &[12, 14, 16, 18])), []);
        for signed in [[13, 14, 16, 18], [12, 13, 16, 18], [12, 14, 16, 17]] {
            assert_eq!(check(&journal(&[1], &signed)).len(), 1, "{signed:?}");
        }
        assert!(
            check(&journal(&[1, 2], &[12, 14, 16, 18]))[0]
                .what
                .starts_with("node 2")
        );
    }

    #[test]
    fn a_stall_of_the_host_excuses_only_the_silence_around_it() {
        let stalled = |signed| Evidence {
            stalls: [at(11)..at(14), at(30)..at(31)].into(),
            ..journal(&[1], signed)
        };
        assert_eq!(check(&stalled(&[16, 18])), []);
        assert_eq!(check(&stalled(&[17, 18])).len(), 1);
    }

    #[test]
    fn a_cluster_that_did_not_heal_is_caught() {
        let evidence = Evidence {
            not_healed: Some("node 2 is not ready".to_owned()),
            ..nothing()
        };
        assert_eq!(check(&evidence).len(), 1);
    }
}
