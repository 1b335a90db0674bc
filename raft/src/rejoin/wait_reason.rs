//! Explains to the operator why a newly started node is not taking part yet.

use consigner_safety::admission::handshake::{Round, Wait};
use consigner_safety::timeline::GAP_MS;
use std::collections::{BTreeMap, BTreeSet};

/// Describes each member's answer in `round`, and what will end the wait.
pub fn wait_reason(round: &Round, wait: &Wait) -> String {
    let vouching_members = if round.welcomed.is_empty() {
        "none".to_owned()
    } else {
        join_ids(&round.welcomed)
    };
    let mut parts = vec![format!(
        "this node has started and waits until enough members vouch for its disk (so far: {vouching_members})"
    )];

    parts.extend(describe_reasons("not admitted yet by", &round.held_back));
    parts.extend(describe_reasons("no answer from", &round.silent));
    if let Some(way_out) = describe_remedy(wait) {
        parts.push(format!(
            "none of the reachable members can determine whether records are lost: {way_out}"
        ));
    }

    parts.join("; ")
}

/// What ends a wait that involves a floor; `None` for any other wait.
fn describe_remedy(wait: &Wait) -> Option<String> {
    Some(match wait {
        Wait::Members => return None,
        Wait::Gap => format!(
            "this node will continue without the unreachable members within {} s, and validators \
             will then attest from the next epoch on. To end the wait sooner, start those members",
            GAP_MS / 1_000
        ),
        Wait::Clocks(nodes) => {
            format!(
                "this node's clock differs from that of node {}: set the clocks, or start the \
                 unreachable members",
                join_ids(nodes)
            )
        }
        Wait::Operator => "the gap rule is off, so start the unreachable members. If they are \
             lost, run `consigner cluster accept-restart` or, if a disk was put back, `consigner \
             cluster restore`"
            .to_owned(),
    })
}

fn join_ids(nodes: &BTreeSet<u64>) -> String {
    nodes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

fn describe_reasons(heading: &str, nodes: &BTreeMap<u64, String>) -> Option<String> {
    let reasons: Vec<_> = nodes
        .iter()
        .map(|(node, reason)| format!("node {node}: {reason}"))
        .collect();
    (!reasons.is_empty()).then(|| format!("{heading} {}", reasons.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_does_not_end_by_itself_names_its_way_out() {
        let reason = |wait| wait_reason(&Round::default(), &wait);

        assert!(reason(Wait::Clocks([3].into())).contains("node 3: set the clocks"));
        assert!(reason(Wait::Operator).contains("accept-restart"));
    }
}
