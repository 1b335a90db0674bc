//! Node 1 of three starts with an empty log.

use super::*;

const AHEAD: Option<LogPosition> = Some(LogPosition {
    term: 1,
    node: 2,
    index: 9,
});
const RESTARTED: LogStatus = LogStatus {
    last: None,
    is_complete: false,
    is_doubted: false,
    quiet_for_ms: 0,
    ahead_ms: 0,
};
const QUIET: LogStatus = LogStatus {
    quiet_for_ms: GAP_MS + 1,
    ..RESTARTED
};
const COMPLETE: LogStatus = LogStatus {
    last: AHEAD,
    is_complete: true,
    ..RESTARTED
};

fn at(second: u64) -> LocalView {
    let now = Duration::from_secs(second);
    LocalView {
        now,
        voters: vec![[1, 2, 3].into()],
        has_gap_rule: true,
        ..LocalView::default()
    }
}

/// Nodes 2 and 3 answer with these holdings. A node without any is silent.
fn round(holdings: &[LogStatus]) -> Round {
    let mut round = Round {
        holdings: (2..).zip(holdings.iter().copied()).collect(),
        ..Round::default()
    };

    for node in [2, 3] {
        let answer = if round.holdings.contains_key(&node) {
            Answer::Welcome
        } else {
            Answer::Silent(String::new())
        };
        round.add(node, answer);
    }

    round
}

fn first_terms(local: &LocalView, holdings: &[LogStatus]) -> Result<EntryTerms, Wait> {
    Handshake::new(1).decide_terms(local, &round(holdings))
}

fn catching_up() -> EntryTerms {
    EntryTerms {
        reach: AHEAD,
        ..EntryTerms::default()
    }
}

fn branching() -> EntryTerms {
    EntryTerms {
        starts_branch: true,
        ..EntryTerms::default()
    }
}

#[test]
fn a_silent_member_is_asked_twice_and_the_start_is_stored_before_the_node_enters() {
    let mut handshake = Handshake::new(1);

    for expected in [
        Action::Wait(Wait::Members),
        Action::Register,
        Action::Enter(catching_up()),
    ] {
        assert_eq!(handshake.step(&at(0), &round(&[COMPLETE])), expected);
    }
}

#[test]
fn one_objection_outweighs_a_quorum_and_the_registration_starts_over() {
    for objection in [Answer::Expelled, Answer::HeldBack(String::new())] {
        let mut handshake = Handshake::new(1);
        let mut objecting = round(&[COMPLETE]);
        objecting.add(3, objection);

        assert_eq!(
            handshake.step(&at(0), &round(&[COMPLETE; 2])),
            Action::Register
        );
        assert_eq!(
            handshake.step(&at(0), &objecting),
            Action::Wait(Wait::Members)
        );
        assert_eq!(
            handshake.step(&at(0), &round(&[COMPLETE; 2])),
            Action::Register
        );
    }
}

#[test]
fn a_node_that_nobody_vouches_for_waits_until_the_logs_of_a_quorum_have_a_gap() {
    let almost_quiet = LogStatus {
        quiet_for_ms: GAP_MS,
        ..RESTARTED
    };
    assert_eq!(first_terms(&at(0), &[almost_quiet]), Err(Wait::Gap));
    assert_eq!(first_terms(&at(0), &[QUIET]), Ok(branching()));

    // A peer's silence says nothing about the age of entries that only this node has.
    let with_more = |quiet_for_ms| LocalView {
        last: AHEAD,
        quiet_for_ms,
        ..at(0)
    };
    assert_eq!(first_terms(&with_more(GAP_MS), &[QUIET]), Err(Wait::Gap));
    assert_eq!(
        first_terms(&with_more(GAP_MS + 1), &[QUIET]),
        Ok(branching())
    );
    assert_eq!(
        first_terms(&with_more(GAP_MS + 1), &[almost_quiet]),
        Err(Wait::Gap)
    );
}

#[test]
fn a_log_that_is_seen_not_to_grow_has_a_gap_whatever_its_node_says() {
    let mut handshake = Handshake::new(1);
    let grown = LogStatus {
        last: AHEAD,
        ..RESTARTED
    };

    for (second, peer, expected) in [
        (0, RESTARTED, Err(Wait::Gap)),
        (5, grown, Err(Wait::Gap)),
        (21, grown, Err(Wait::Gap)),
        (22, grown, Ok(branching())),
    ] {
        let terms = handshake.decide_terms(&at(second), &round(&[peer]));
        assert_eq!(terms, expected, "second {second}");
    }
}

#[test]
fn without_the_gap_rule_only_the_operator_can_vouch_instead() {
    let local = LocalView {
        has_gap_rule: false,
        ..at(0)
    };

    assert_eq!(first_terms(&local, &[QUIET]), Err(Wait::Operator));
    assert_eq!(
        Handshake::new(1).give_up_reach(&local, &round(&[QUIET; 2])),
        Err(Wait::Operator)
    );
}

#[test]
fn a_doubted_disk_needs_the_gap_rule_or_a_peer_that_held_every_record() {
    let complete = Ok(EntryTerms {
        is_complete: true,
        ..EntryTerms::default()
    });

    for (has_gap_rule, own, peers, expected) in [
        (false, false, false, &complete),
        (false, true, false, &Err(Wait::Operator)),
        (false, false, true, &Err(Wait::Operator)),
        (true, true, true, &complete),
    ] {
        let local = LocalView {
            has_gap_rule,
            is_doubted: own,
            ..at(0)
        };
        let peer = LogStatus {
            is_doubted: peers,
            ..RESTARTED
        };

        assert_eq!(&first_terms(&local, &[RESTARTED, peer]), expected);
        assert_eq!(first_terms(&local, &[COMPLETE, peer]), Ok(catching_up()));
    }
}

#[test]
fn a_member_with_a_wrong_clock_counts_as_absent() {
    let with_clock = |ahead_ms| LogStatus { ahead_ms, ..QUIET };

    assert_eq!(first_terms(&at(0), &[with_clock(4_000)]), Ok(branching()));
    assert_eq!(
        first_terms(&at(0), &[with_clock(-4_001)]),
        Err(Wait::Clocks([2].into()))
    );
    assert_eq!(
        Handshake::new(1).give_up_reach(&at(0), &round(&[QUIET, with_clock(-4_001)])),
        Ok(branching())
    );
}

#[test]
fn a_stranded_node_starts_no_branch_while_the_others_store_entries() {
    let stranded = LocalView {
        quiet_for_ms: 10 * GAP_MS,
        ..at(0)
    };

    assert_eq!(
        Handshake::new(1).give_up_reach(&stranded, &round(&[COMPLETE; 2])),
        Err(Wait::Gap)
    );
}

#[test]
fn a_member_vouches_only_if_another_clock_confirms_its_own() {
    let slow = LogStatus {
        ahead_ms: -4_001,
        ..COMPLETE
    };

    assert_eq!(first_terms(&at(0), &[slow]), Err(Wait::Clocks([2].into())));
    assert_eq!(first_terms(&at(0), &[slow; 2]), Ok(catching_up()));
}

#[test]
fn the_hello_of_a_member_that_is_gone_counts_for_ten_seconds() {
    let after = |second| LocalView {
        hellos: [(3, (Duration::ZERO, AHEAD))].into(),
        ..at(second)
    };

    assert_eq!(first_terms(&after(9), &[RESTARTED]), Ok(catching_up()));
    assert_eq!(first_terms(&after(10), &[RESTARTED]), Err(Wait::Gap));
}

#[test]
fn a_stranded_node_starts_its_wait_over_if_it_hears_a_leader_or_no_quorum() {
    let mut handshake = Handshake::new(1);
    for (second, lags_without_leader) in [(0, true), (9, false), (10, true), (21, true)] {
        assert!(!handshake.is_stranded(at(second).now, lags_without_leader));
    }
    assert!(handshake.is_stranded(at(22).now, true));

    assert_eq!(
        handshake.give_up_reach(&at(22), &round(&[])),
        Err(Wait::Members)
    );
    assert!(!handshake.is_stranded(at(23).now, true));
}
