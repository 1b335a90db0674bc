//! The boundaries of the rule, on mainnet's slots. `safety/tests/model` checks how its parts work
//! together.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;

const EPOCH_MS: u64 = 384_000;

/// The start of epoch 100.
const START: u64 = 100 * EPOCH_MS;

fn at(now_ms: u64) -> (u64, Edition) {
    (now_ms, Edition::Current)
}

fn rules() -> TimeRules {
    TimeRules {
        clock: SlotClock::new(0, 12_000, 32).unwrap(),
        pauses: true,
    }
}

fn running(rules: Option<TimeRules>) -> Timeline {
    let mut timeline = Timeline::default();
    timeline.advance(
        at(START),
        Some(TimeNote {
            rules,
            quiet_since_ms: None,
            term: 2,
        }),
        |_| None,
    );

    assert_eq!(timeline.rules(), rules);
    timeline
}

fn after_gap(length_ms: u64, is_stalled: bool) -> Timeline {
    let mut timeline = running(Some(rules()));
    timeline.advance(at(START + length_ms), None, |_| is_stalled.then_some(50));
    timeline
}

fn marks(timeline: &Timeline) -> Option<[u64; 3]> {
    timeline
        .floor()
        .map(|floor| [floor.marks.slot, floor.marks.source, floor.marks.target])
}

fn vote(source_epoch: Epoch, target_epoch: Epoch) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}

fn judge(timeline: &mut Timeline, now_ms: u64, duty: AgreedDuty) -> Ruling {
    let mut history = History::default();
    let ruling = timeline.judge(
        at(now_ms),
        (&mut history, KeyBounds::default()),
        (&duty, &Root([1; 32])),
        None,
    );

    assert_eq!(
        history != History::default(),
        ruling == Ruling::Safe,
        "only what is signed is recorded"
    );
    ruling
}

fn correction(asked_at_ms: u64, justified: Option<Epoch>) -> Correction {
    Correction {
        asked_at_ms,
        limit: Floor {
            slot: 0,
            source: 0,
            target: 0,
        },
        justified,
    }
}

#[test]
fn nothing_is_signed_more_than_a_slot_ahead() {
    let last_slot = START + EPOCH_MS - 12_000;

    for (now_ms, duty, is_signed) in [
        (START, AgreedDuty::Block { slot: 3_201 }, true),
        (START + 11_999, AgreedDuty::Block { slot: 3_202 }, false),
        (START, vote(100, 100), false),
        (last_slot - 1, vote(99, 101), false),
        (last_slot, vote(100, 101), true),
        (0, vote(0, 0), true),
    ] {
        assert_eq!(
            judge(&mut running(Some(rules())), now_ms, duty) == Ruling::Safe,
            is_signed,
            "{duty:?}"
        );
        assert_eq!(judge(&mut running(None), now_ms, duty), Ruling::Safe);
    }
}

#[test]
fn a_gap_raises_the_floor_unless_a_quorum_was_quiet_throughout() {
    assert_eq!(marks(&after_gap(GAP_MS, false)), None);
    assert_eq!(marks(&after_gap(GAP_MS + 1, false)), Some([3_202, 99, 100]));
    assert_eq!(
        marks(&after_gap(EPOCH_MS - 20_001, false)),
        Some([3_231, 99, 100])
    );
    assert_eq!(
        marks(&after_gap(EPOCH_MS - 20_000, false)),
        Some([3_232, 100, 101])
    );

    for (since_ms, is_free) in [(START, true), (START + 1, false)] {
        let mut timeline = running(Some(rules()));
        let note = TimeNote {
            rules: Some(rules()),
            quiet_since_ms: Some(since_ms),
            term: 2,
        };

        timeline.advance(at(START + LONG_GAP_MS), Some(note), |_| None);

        assert_eq!(timeline.floor().is_none(), is_free);
    }
}

#[test]
fn a_long_silence_pauses_even_if_no_record_was_lost() {
    for (edition, paused_since_ms) in [(Edition::Current, Some(START)), (Edition::Rules5, None)] {
        let mut timeline = running(Some(rules()));
        let proof = TimeNote {
            rules: Some(rules()),
            quiet_since_ms: Some(START),
            term: 2,
        };

        timeline.advance((START + LONG_GAP_MS + 1, edition), Some(proof), |_| None);

        assert_eq!(timeline.paused_since_ms(), paused_since_ms);
        assert_eq!(timeline.floor(), None);
    }
}

#[test]
fn before_genesis_nothing_is_signed_and_neither_a_gap_nor_a_resumption_sets_a_floor() {
    let genesis_ms = 2 * START;
    let rules = TimeRules {
        clock: SlotClock::new(genesis_ms / 1_000, 12_000, 32).unwrap(),
        pauses: true,
    };
    let later_ms = START + 2 * LONG_GAP_MS;
    let exit = AgreedDuty::VoluntaryExit {
        epoch: 0,
        validator_index: 1,
    };

    for (edition, floor) in [(Edition::Current, None), (Edition::Rules5, Some([0; 3]))] {
        let mut timeline = running(Some(rules));
        let mut signs = |duty| {
            let history = &mut History::default();
            let message = (&duty, &Root([1; 32]));
            timeline.judge(
                (genesis_ms - 1, edition),
                (history, KeyBounds::default()),
                message,
                None,
            ) == Ruling::Safe
        };
        assert_eq!(signs(vote(0, 0)), edition == Edition::Rules5);
        assert!(signs(exit));

        timeline.advance((later_ms, edition), None, |_| None);
        assert_eq!(marks(&timeline), floor);
        assert!(timeline.lineage().last_branch().is_some());

        assert_eq!(timeline.paused_since_ms(), Some(START));
        timeline
            .resume((later_ms, edition), &correction(later_ms, None), false)
            .unwrap();
        assert_eq!(marks(&timeline), floor);
        assert_eq!(
            timeline.floor().map(|floor| floor.cause),
            floor.map(|_| FloorCause::Resume)
        );
        assert_eq!(
            judge(&mut timeline, genesis_ms, vote(0, 0)) == Ruling::Safe,
            floor.is_none()
        );
    }
}

#[test]
fn a_refusal_names_the_floor_and_its_end() {
    let mut timeline = after_gap(13_000, false);
    let violation = Violation::BelowFloor(timeline.floor().unwrap());

    assert_eq!(
        violation.to_string(),
        "slashing protection: refused by the floor that was set after an outage or a jump of the clocks; this key \
         signs blocks from slot 3203 and attestations from epoch 101 on"
    );

    for duty in [
        AgreedDuty::Block { slot: 3_202 },
        vote(99, 100),
        vote(5, 100),
    ] {
        assert_eq!(
            judge(&mut timeline, START + EPOCH_MS, duty),
            Ruling::Refused(violation)
        );
    }

    for duty in [AgreedDuty::Block { slot: 3_203 }, vote(99, 101)] {
        assert_eq!(judge(&mut timeline, START + EPOCH_MS, duty), Ruling::Safe);
    }
    assert_eq!(timeline.blocked_vote(), None);
}

#[test]
fn a_blocked_vote_is_reported_until_an_epoch_passes_without_one() {
    let mut timeline = after_gap(13_000, false);

    for (duty, blocked) in [
        (vote(98, 101), Some((98, 101))),
        (vote(101, 102), Some((98, 101))),
        (vote(102, 103), None),
    ] {
        judge(&mut timeline, START + 3 * EPOCH_MS, duty);
        assert_eq!(timeline.blocked_vote(), blocked, "{duty:?}");
    }
}

#[test]
fn a_long_gap_waits_for_the_operator_where_that_is_set() {
    assert_eq!(after_gap(LONG_GAP_MS, false).paused_since_ms(), None);

    let mut upgraded = running(Some(TimeRules {
        pauses: Timeline::default().pauses_by_default(),
        ..rules()
    }));
    upgraded.advance(at(START + 2 * LONG_GAP_MS), None, |_| None);
    assert_eq!(upgraded.paused_since_ms(), None);
    assert!(Timeline::of_new_cluster().pauses_by_default());

    let mut timeline = after_gap(LONG_GAP_MS + 1, true);
    let now_ms = 120 * EPOCH_MS;
    assert_eq!(timeline.paused_since_ms(), Some(START));

    assert_eq!(
        timeline.resume(at(now_ms), &correction(now_ms - GAP_MS - 1, None), false),
        None
    );
    assert_eq!(
        judge(&mut timeline, now_ms, vote(119, 120)),
        Ruling::AwaitingFloor
    );

    timeline
        .resume(at(now_ms), &correction(now_ms - GAP_MS, None), false)
        .unwrap();
    assert_eq!(
        (marks(&timeline), timeline.gap_awaiting_voters()),
        (Some([3_841, 119, 120]), None)
    );
    assert_eq!(
        judge(&mut timeline, now_ms + EPOCH_MS, vote(120, 121)),
        Ruling::Safe
    );
}

#[test]
fn clocks_that_go_back_are_covered_once_and_the_operator_can_correct_that() {
    let mut timeline = running(Some(rules()));
    timeline.advance(at(START - GAP_MS), None, |_| None);
    assert_eq!(marks(&timeline), None);

    let now_ms = 90 * EPOCH_MS;
    timeline.advance(at(now_ms), None, |_| None);
    let floor = timeline.floor();
    timeline.advance(at(now_ms + 1), None, |_| None);

    assert_eq!(
        (marks(&timeline), timeline.floor()),
        (Some([3_201, 99, 100]), floor)
    );

    timeline
        .resume(at(now_ms), &correction(now_ms, Some(40)), false)
        .unwrap();
    assert_eq!(
        (marks(&timeline), timeline.newest_ms()),
        (Some([2_881, 40, 90]), Some(now_ms))
    );
}

#[test]
fn a_fast_clock_from_before_the_rules_sets_no_floor() {
    let note = TimeNote {
        rules: Some(rules()),
        quiet_since_ms: None,
        term: 2,
    };

    for (edition, has_floor) in [(Edition::Current, false), (Edition::Rules5, true)] {
        let mut timeline = running(None);
        timeline.advance((START + 225 * EPOCH_MS, edition), None, |_| None);
        timeline.advance((START + 1_000, edition), Some(note), |_| None);
        assert_eq!(timeline.floor().is_some(), has_floor, "{edition:?}");
    }
}

#[test]
fn returning_voters_end_only_the_bounds_that_a_stalled_chain_got() {
    let mut timeline = after_gap(13_000, false);
    assert_eq!(timeline.gap_awaiting_voters(), None);

    timeline.advance(at(105 * EPOCH_MS), None, |_| Some(50));
    let first_gap = timeline.gap_awaiting_voters().unwrap();
    timeline.advance(at(110 * EPOCH_MS), None, |_| Some(50));
    timeline.voters_returned(first_gap);
    assert_eq!(marks(&timeline), Some([3_521, 109, 110]));

    let mut replaced = timeline.clone();
    replaced.member_left();
    assert_eq!(replaced.gap_awaiting_voters(), None);

    timeline.voters_returned(timeline.gap_awaiting_voters().unwrap());
    assert_eq!(marks(&timeline), Some([3_521, 99, 110]));
}

#[test]
fn a_key_has_the_higher_of_its_own_floor_and_the_clusters() {
    let timeline = after_gap(13_000, false);

    for (slot, cause) in [(3_201, FloorCause::Gap), (3_231, FloorCause::Import)] {
        let own = ActiveFloor {
            marks: Floor {
                slot,
                source: 7,
                target: 100,
            },
            cause: FloorCause::Import,
            set_at_ms: 1,
        };

        let floor = timeline.floor_with(Some(own)).unwrap();
        assert_eq!(
            (floor.marks, floor.cause),
            (
                Floor {
                    slot: slot.max(3_202),
                    source: 99,
                    target: 100
                },
                cause
            )
        );
    }
}

#[test]
fn one_current_source_disproves_a_stall() {
    assert_eq!(stalled_at([(7, 10), (2, 3)]), Some(7));
    assert_eq!(stalled_at([(2, 10), (8, 9)]), None);
    assert_eq!(stalled_at([]), None);
}

#[test]
fn a_key_without_a_record_of_the_stall_cannot_surround_a_vote_of_it() {
    let mut timeline = after_gap(13_000, true);
    timeline.voters_returned(timeline.gap_awaiting_voters().unwrap());

    assert_ne!(
        judge(&mut timeline, START + EPOCH_MS, vote(49, 101)),
        Ruling::Safe
    );
    assert_eq!(
        judge(&mut timeline, START + EPOCH_MS, vote(50, 101)),
        Ruling::Safe
    );
}

#[test]
fn a_branch_outranks_the_term_that_fast_clocks_have_left() {
    let fast_term = START / 1_000 + 9 * 3_600;
    let mut timeline = running(Some(rules()));

    for term in [fast_term, 7] {
        timeline.advance(
            at(START),
            Some(TimeNote {
                rules: Some(rules()),
                quiet_since_ms: None,
                term,
            }),
            |_| None,
        );
    }

    assert_eq!(
        timeline.lineage().branch_term(START + 13_000),
        fast_term + 13
    );
}

#[test]
fn a_second_import_replaces_the_source_and_lowers_neither_slot_nor_target() {
    let floor = |slot, source, target| ActiveFloor {
        marks: Floor {
            slot,
            source,
            target,
        },
        cause: FloorCause::NewKey,
        set_at_ms: source,
    };

    let new = floor(320, 5, 10);
    assert_eq!(new.replacing(None), new);
    assert_eq!(new.replacing(Some(floor(288, 8, 9))), new);
    assert_eq!(new.replacing(Some(floor(640, 19, 20))), floor(640, 5, 20));
}

#[test]
fn a_key_that_voted_in_this_epoch_or_the_last_is_running() {
    let verdicts = [None, Some(98), Some(99), Some(100)].map(|epoch| is_silent(epoch, None, 100));
    let under = |cause| {
        let marks = Floor {
            target: 100,
            ..Floor::default()
        };
        let floor = ActiveFloor {
            marks,
            cause,
            set_at_ms: 0,
        };
        is_silent(None, Some(floor), 100)
    };
    assert!(under(FloorCause::Gap) && !under(FloorCause::Resume));
    assert_eq!(verdicts, [true, true, false, false]);
}

#[test]
fn a_floor_is_stuck_while_it_refuses_current_votes_and_none_has_passed_it() {
    let mut timeline = after_gap(GAP_MS + 1, false);
    let floor = timeline.floor();
    let Floor { source, target, .. } = floor.unwrap().marks;
    let epoch = target + 1;
    assert!(!timeline.is_stuck(floor, epoch, None));

    let now_ms = rules().clock.epoch_start_ms(epoch);
    judge(&mut timeline, now_ms, vote(source - 1, epoch));
    assert!(timeline.is_stuck(floor, epoch, None));
    assert!(timeline.is_stuck(floor, epoch - 1, Some(source - 1)));
    assert!(!timeline.is_stuck(floor, epoch, Some(source)));
    assert!(!timeline.is_stuck(floor, epoch + 1, None));
    assert!(!timeline.is_stuck(None, epoch, None));
}
