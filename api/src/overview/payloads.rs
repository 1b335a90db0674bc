//! Finds the blocks of Gloas whose payloads no client has asked to have signed.

use consigner_status::activity::{Activity, MINUTE_MS, MINUTES};
use consigner_wire::words::count;
use consigner_wire::{Finding, Level};
use std::collections::BTreeSet;

/// A payload is asked for within its block's slot.
const PAYLOAD_DELAY_MAX_MS: u64 = 12_000;

/// A node sees only a block's header, which does not say who built the payload. So this is a warning only
/// if the clients seem to know nothing of Gloas' duties.
pub(super) fn finding(activities: &[&Activity]) -> Option<Finding> {
    let is_asked = |slot| {
        let mut members = activities.iter();
        members.any(|activity| activity.proposals.payloads.contains(slot))
    };
    let mut lacking = BTreeSet::new();
    for activity in activities {
        for (slot, signed_ms) in &activity.proposals.blocks {
            let age_ms = activity.now_ms.saturating_sub(*signed_ms);
            if (PAYLOAD_DELAY_MAX_MS..MINUTES * MINUTE_MS).contains(&age_ms) && !is_asked(slot) {
                lacking.insert(slot);
            }
        }
    }

    let last_slot = lacking.last()?;
    let mut members = activities.iter();
    let (level, cause) = if members.any(|activity| activity.proposals.has_gloas_request) {
        (Level::Notice, "That is normal if a builder's bid won")
    } else {
        (
            Level::Warning,
            "No client has asked for any duty that Gloas adds",
        )
    };
    Some(Finding {
        level,
        what: format!("no payload was asked for after {}", count(lacking.len() as u64, "block")),
        why: format!("That was in the last hour, most recently in slot {last_slot}. {cause}"),
        cure: "A block that the validator built itself earns no fees without its payload. Check that the \
               validator client can have Gloas' duties signed remotely (docs/runbooks/fork.md)."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_named_once_no_member_was_asked_for_its_payload_within_a_slot() {
        let mut proposer = Activity::default();
        proposer.proposals.record_block(7, 0);
        proposer.proposals.record_block(8, 0);
        let mut other = Activity::default();
        let level =
            |proposer: &Activity, other: &Activity| Some(finding(&[proposer, other])?.level);
        assert_eq!(level(&proposer, &other), None);

        proposer.now_ms = PAYLOAD_DELAY_MAX_MS;
        assert_eq!(level(&proposer, &other), Some(Level::Warning));
        other.proposals.has_gloas_request = true;
        other.proposals.record_payload(8);
        assert_eq!(level(&proposer, &other), Some(Level::Notice));
        assert!(
            finding(&[&proposer, &other])
                .unwrap()
                .why
                .contains("slot 7")
        );

        other.proposals.record_payload(7);
        assert_eq!(level(&proposer, &other), None);
    }
}
