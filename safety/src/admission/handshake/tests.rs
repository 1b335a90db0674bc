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
    is_floor_due: false,
    is_legacy: false,
    ahead_ms: 0,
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
        has_genesis_time: true,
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
    Handshake::new(1, local.is_floor_due).decide_terms(local, &round(holdings))
}

fn catching_up() -> EntryTerms {
    EntryTerms {
        reach: AHEAD,
        ..EntryTerms::default()
    }
}

fn branching() -> EntryTerms {
    EntryTerms {
        floor_with: Some([2].into()),
        starts_branch: true,
        ..EntryTerms::default()
    }
}

fn countdown(seconds: u64) -> Result<EntryTerms, Wait> {
    Err(Wait::Countdown(Duration::from_secs(seconds)))
}

#[test]
fn a_silent_member_is_asked_twice_and_the_start_is_stored_before_the_node_enters() {
    let mut handshake = Handshake::new(1, false);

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
        let mut handshake = Handshake::new(1, false);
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
fn the_countdown_survives_a_few_lost_answers_and_ends_in_a_branch() {
    let mut handshake = Handshake::new(1, false);
    let mut terms_at =
        |second, holdings: &[LogStatus]| handshake.decide_terms(&at(second), &round(holdings));

    for (second, left) in [(0, 30), (10, 30), (19, 21), (28, 12), (37, 3)] {
        assert_eq!(terms_at(second, &[RESTARTED]), countdown(left));
        assert_eq!(terms_at(second + 1, &[]), Err(Wait::Members));
    }

    assert_eq!(terms_at(40, &[RESTARTED]), Ok(branching()));
}

#[test]
fn only_a_floor_that_a_peer_has_just_demanded_ends_the_countdown() {
    let due = LocalView {
        is_floor_due: true,
        ..at(0)
    };

    assert_eq!(
        Handshake::new(1, false).decide_terms(&due, &round(&[RESTARTED])),
        Ok(branching())
    );
    assert_eq!(first_terms(&due, &[RESTARTED]), countdown(30));
}

#[test]
fn a_due_floor_is_renewed_unless_a_peer_held_every_record() {
    let due = LocalView {
        is_floor_due: true,
        ..at(0)
    };
    let complete = EntryTerms {
        is_complete: true,
        ..EntryTerms::default()
    };
    let with_floor = Ok(EntryTerms {
        floor_with: Some([2, 3].into()),
        ..complete
    });

    assert_eq!(first_terms(&at(0), &[RESTARTED; 2]), Ok(complete));
    assert_eq!(first_terms(&due, &[RESTARTED; 2]), with_floor);
    assert_eq!(
        first_terms(
            &at(0),
            &[
                RESTARTED,
                LogStatus {
                    is_floor_due: true,
                    ..RESTARTED
                }
            ]
        ),
        with_floor
    );
    assert_eq!(first_terms(&due, &[COMPLETE]), Ok(catching_up()));
}

#[test]
fn a_wrong_clock_or_an_old_version_counts_as_one_absent_member() {
    let wrong_clock = LogStatus {
        ahead_ms: -12_001,
        ..RESTARTED
    };
    let legacy = LogStatus {
        is_legacy: true,
        ..RESTARTED
    };

    assert_eq!(
        first_terms(
            &at(0),
            &[LogStatus {
                ahead_ms: 12_000,
                ..RESTARTED
            }]
        ),
        countdown(30)
    );

    assert_eq!(
        first_terms(
            &LocalView {
                has_genesis_time: false,
                ..at(0)
            },
            &[RESTARTED]
        ),
        Err(Wait::GenesisTime)
    );

    for (peer, wait) in [
        (wrong_clock, Wait::Clocks([2].into())),
        (legacy, Wait::Upgrade),
    ] {
        assert_eq!(first_terms(&at(0), &[peer]), Err(wait));
        assert_eq!(
            Handshake::new(1, false).give_up_reach(&at(0), &round(&[RESTARTED, peer])),
            Ok(branching())
        );
    }
}

#[test]
fn a_member_vouches_only_if_another_clock_confirms_its_own() {
    let slow = LogStatus {
        ahead_ms: -2_601,
        ..COMPLETE
    };
    let due = LocalView {
        is_floor_due: true,
        ..at(0)
    };

    assert_eq!(first_terms(&due, &[slow]), countdown(30));
    assert_eq!(first_terms(&due, &[slow; 2]), Ok(catching_up()));
}

#[test]
fn the_hello_of_a_member_that_is_gone_counts_for_ten_seconds() {
    let after = |second| LocalView {
        hellos: [(3, (Duration::ZERO, AHEAD))].into(),
        ..at(second)
    };

    assert_eq!(first_terms(&after(9), &[RESTARTED]), Ok(catching_up()));
    assert_eq!(first_terms(&after(10), &[RESTARTED]), countdown(30));
}

#[test]
fn a_stranded_node_starts_its_wait_over_if_it_hears_a_leader_or_no_quorum() {
    let mut handshake = Handshake::new(1, false);
    for (second, lags_without_leader) in [(0, true), (9, false), (10, true), (39, true)] {
        assert!(!handshake.is_stranded(at(second).now, lags_without_leader));
    }
    assert!(handshake.is_stranded(at(40).now, true));

    assert_eq!(
        handshake.give_up_reach(&at(40), &round(&[])),
        Err(Wait::Members)
    );
    assert!(!handshake.is_stranded(at(41).now, true));
}
