//! S9: once a policy that removes a client is acknowledged, no node releases a signature to that
//! client; until that policy is sent, no node refuses one.
//!
//! Takes the exchanges of that client only. [`crate::oracle::key_events`] defines "after" across
//! sockets, and [`super::s6`] the exception for frozen nodes.

use super::{Violation, s6};
use crate::oracle::{Exchange, Fault, Release, release};
use std::time::Duration;

/// Name in reports.
pub const NAME: &str = "S9";

/// The status for a client outside the policy.
const FORBIDDEN: u16 = 403;

/// A client was taken out of the policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revocation {
    /// When the policy without it was sent.
    pub sent_at: Duration,
    /// When it was acknowledged.
    pub at: Duration,
}

/// Reports signatures after the acknowledgement, refusals before it, and any node that was never
/// seen to reject the client. Earlier signatures are not verified: that costs time and proves
/// nothing here.
#[must_use]
pub fn check(
    nodes: &[u64],
    exchanges: &[Exchange],
    revocation: &Revocation,
    faults: &[Fault],
) -> Vec<Violation> {
    let is_after = |item: &&Exchange| item.answered_at().is_some_and(|at| at > revocation.at);
    let after: Vec<Exchange> = exchanges.iter().filter(is_after).cloned().collect();
    let releases: Vec<Release> = release::releases(&after)
        .into_iter()
        .filter(|item| item.is_genuine)
        .collect();

    let mut violations = released(&releases, revocation, faults);
    violations.extend(refused_early(exchanges, revocation));
    violations.extend(
        nodes
            .iter()
            .filter_map(|node| not_asked(*node, exchanges, revocation)),
    );
    violations
}

fn released(releases: &[Release], revocation: &Revocation, faults: &[Fault]) -> Vec<Violation> {
    let late = s6::late(faults, revocation.at, releases.iter());
    let what = "a signature was released to a client outside policy";
    late.into_iter()
        .map(|release| Violation::new(NAME, what, vec![release.to_string(), line(revocation)]))
        .collect()
}

fn refused_early(exchanges: &[Exchange], revocation: &Revocation) -> Option<Violation> {
    let is_early = |exchange: &&Exchange| {
        exchange
            .answered_at()
            .is_some_and(|at| at < revocation.sent_at)
    };
    let early = exchanges
        .iter()
        .filter(is_early)
        .find(|exchange| exchange.status() == Some(FORBIDDEN))?;
    let what = "a client was refused before it was taken out of the policy";
    Some(Violation::new(
        NAME,
        what,
        vec![early.to_string(), line(revocation)],
    ))
}

fn not_asked(node: u64, exchanges: &[Exchange], revocation: &Revocation) -> Option<Violation> {
    let of_node = || exchanges.iter().filter(|exchange| exchange.node == node);
    let signed =
        of_node().any(|exchange| exchange.is_ok() && exchange.sent_at < revocation.sent_at);
    let refused = of_node()
        .any(|exchange| exchange.status() == Some(FORBIDDEN) && exchange.sent_at >= revocation.at);

    let what = match (signed, refused) {
        (true, true) => return None,
        (false, _) => {
            format!("node {node} was not seen to sign before the revocation: nothing was verified")
        }
        (true, false) => {
            format!("node {node} was not seen to answer {FORBIDDEN} after the revocation")
        }
    };
    Some(Violation::new(NAME, what, vec![line(revocation)]))
}

fn line(Revocation { sent_at, at }: &Revocation) -> String {
    format!(
        "policy sent {:.3} s, acknowledged {:.3} s",
        sent_at.as_secs_f64(),
        at.as_secs_f64()
    )
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{at, exchange, fault, release, vote};
    use super::*;
    use crate::oracle::Phase;

    const REVOCATION: Revocation = Revocation {
        sent_at: Duration::from_secs(10),
        at: Duration::from_secs(12),
    };

    fn answer(seconds: u64, status: u16) -> Exchange {
        exchange(1, Phase::Storm, vote(1, 2), 1, seconds, status)
    }

    #[test]
    fn signatures_up_to_the_acknowledgement_and_refusals_after_it_are_right() {
        let exchanges = [
            answer(9, 200),
            answer(11, 200),
            answer(11, 403),
            answer(13, 403),
        ];
        assert_eq!(check(&[1], &exchanges, &REVOCATION, &[]), Vec::new());
        let signed = [release(vote(1, 2), 1, 12)];
        assert_eq!(released(&signed, &REVOCATION, &[]), Vec::new());
    }

    #[test]
    fn a_signature_after_the_acknowledgement_is_found() {
        let signed = [release(vote(1, 2), 1, 13)];
        assert_eq!(released(&signed, &REVOCATION, &[]).len(), 1);
    }

    #[test]
    fn a_freeze_excuses_only_what_was_asked_before_it() {
        let freeze = Fault {
            name: s6::FREEZE.to_owned(),
            at: at(11),
            healed_at: Some(at(14)),
            ..fault(11, 11)
        };
        let requested_at = |seconds| {
            [Release {
                sent_at: at(seconds),
                ..release(vote(1, 2), 1, 15)
            }]
        };

        assert_eq!(
            released(
                &requested_at(10),
                &REVOCATION,
                std::slice::from_ref(&freeze)
            ),
            Vec::new()
        );
        assert_eq!(released(&requested_at(13), &REVOCATION, &[freeze]).len(), 1);
    }

    #[test]
    fn an_early_refusal_and_a_node_that_was_not_asked_are_found() {
        let exchanges = [answer(8, 200), answer(9, 403), answer(13, 403)];
        assert_eq!(check(&[1], &exchanges, &REVOCATION, &[]).len(), 1);
        assert_eq!(check(&[1, 2], &exchanges[..1], &REVOCATION, &[]).len(), 2);
    }
}
