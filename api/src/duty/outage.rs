//! Finds the time in which no node could sign.

use super::archive::ArchiveEvidence;
use super::audit_log::{Members, NodeEvidence};
use super::question::Period;
use consigner_base::time::format_ms;

/// A time in which no node could sign.
pub(super) struct ClusterOutage {
    pub period: Period,
    /// Every node crashed, which left no record of the time, so the outage may have begun later.
    pub is_start_unknown: bool,
    /// Each node's reason.
    causes: Vec<String>,
}

impl ClusterOutage {
    /// Finds the longest cluster-wide outage within `due`.
    pub fn find(due: Period, archive: &ArchiveEvidence, members: &Members) -> Option<Self> {
        let responding = members
            .iter()
            .filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)));
        let covering_members: Vec<_> = responding
            .filter(|(_, evidence)| evidence.begins_ms < due.to_ms)
            .collect();

        // Without evidence from a majority, the remaining members may have had a quorum and kept
        // signing.
        if covering_members.len() * 2 <= members.len() {
            return None;
        }

        let shared_outages = covering_members
            .iter()
            .map(|(_, evidence)| merged_outages(evidence))
            .reduce(|shared_outages, next| {
                shared_outages
                    .iter()
                    .flat_map(|one| next.iter().filter_map(|other| one.overlap(*other)))
                    .collect()
            })?;

        // A signature proves that the outage had not begun yet, so start the period after the last
        // one.
        let after_last_signature = |period: Period| Period {
            from_ms: archive
                .last_signature_ms(period, None)
                .unwrap_or(period.from_ms),
            ..period
        };
        let periods = shared_outages
            .into_iter()
            .filter_map(|period| after_last_signature(period).overlap(due));
        let period = periods.max_by_key(|period| period.length_ms())?;

        let mut outage = Self {
            period,
            is_start_unknown: true,
            causes: Vec::new(),
        };
        for (node, evidence) in covering_members {
            let first_outage = evidence
                .outages
                .iter()
                .find(|node_outage| node_outage.period.overlap(period).is_some())?;
            outage.is_start_unknown &= first_outage.is_crash;
            outage
                .causes
                .push(format!("node {node}: {}", first_outage.reason));
        }

        Some(outage)
    }

    pub fn sentence(&self) -> String {
        let from = format_ms(self.period.from_ms);
        let to = format_ms(self.period.to_ms.next_multiple_of(1000));
        if self.is_start_unknown {
            return format!(
                "All nodes crashed or lost power at some time after {from}. The exact time is \
                 unknown, so the outage may have begun after this duty."
            );
        }
        format!(
            "No node could sign from {from} to {to} ({}).",
            self.causes.join("; ")
        )
    }
}

/// A node's outages, with adjacent ones merged.
fn merged_outages(evidence: &NodeEvidence) -> Vec<Period> {
    let mut periods: Vec<Period> = evidence
        .outages
        .iter()
        .map(|outage| outage.period)
        .collect();
    periods.dedup_by(|next, previous| {
        let touches = next.from_ms <= previous.to_ms;
        if touches {
            previous.to_ms = previous.to_ms.max(next.to_ms);
        }
        touches
    });

    periods
}
