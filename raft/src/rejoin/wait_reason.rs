//! Explains to the operator why a newly started node is not taking part yet.

use consigner_safety::admission::handshake::{Round, Wait};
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
    const MANUALLY: &str = "start the unreachable members or, if no disk was restored, run `consigner cluster \
         accept-restart`";

    Some(match wait {
        Wait::Members => return None,
        Wait::Countdown(remaining) => format!(
            "this node will continue without the unreachable members in {} s, and validators \
             will then sign from the next epoch on. To end the wait sooner, start those members",
            remaining.as_secs()
        ),
        Wait::Clocks(nodes) => {
            format!(
                "this node's clock differs from that of node {}: set the clocks, or start the \
                 unreachable members",
                join_ids(nodes)
            )
        }
        Wait::Upgrade => {
            format!("a floor cannot be set until a quorum of the members is upgraded; {MANUALLY}")
        }
        Wait::GenesisTime => format!("a floor cannot be set without genesis-time; {MANUALLY}"),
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
        assert!(reason(Wait::GenesisTime).contains("genesis-time"));
        assert!(reason(Wait::Upgrade).contains("accept-restart"));
    }
}
