#![allow(clippy::unwrap_used, reason = "tests")]

use super::outage::{EarlyVotes, KeyReport, Outage, signs_nothing};
use super::protection::{Wish, refuses_new_keys, turns_off, turns_on};
use super::watch::{Conclusion, Evidence, Streak, has_no_deposit};
use super::*;
use crate::slashing::{AgreedDuty, Floor, Ruling, Violation};

const SLOT_MS: u64 = 12_000;
const EPOCH_MS: u64 = 32 * SLOT_MS;

const IMPORTED: Group = Group {
    since: 100,
    cause: HoldCause::Import,
};
const RETURNING: Group = Group {
    since: 100,
    cause: HoldCause::Outage,
};

fn clock() -> SlotClock {
    SlotClock::new(0, SLOT_MS, 32).unwrap()
}

#[test]
fn new_keys_start_in_even_epochs_and_returning_keys_in_odd_ones() {
    for (cause, since, expected) in [
        (HoldCause::Import, 100, 102),
        (HoldCause::Import, 101, 104),
        (HoldCause::Restore, 100, 102),
        (HoldCause::Outage, 100, 103),
        (HoldCause::EarlyVote, 100, 103),
        (HoldCause::Outage, 101, 103),
    ] {
        assert_eq!(Group { since, cause }.next_start(0), expected);
    }
    assert_eq!(IMPORTED.next_start(107), 108);
}

#[test]
fn a_watched_epoch_counts_only_in_the_first_half_of_the_next_and_above_the_floor() {
    let start_ms = 102 * EPOCH_MS;
    for (group, watched, floor_target, now_ms, expected) in [
        (IMPORTED, 101, None, start_ms, true),
        (IMPORTED, 101, Some(101), start_ms + EPOCH_MS / 2 - 1, true),
        (IMPORTED, 101, None, start_ms + EPOCH_MS / 2, false),
        (IMPORTED, 101, None, start_ms - 1, false),
        (IMPORTED, 101, Some(102), start_ms, false),
        (IMPORTED, 101, None, start_ms + 2 * EPOCH_MS, false),
        (IMPORTED, 99, None, start_ms - 2 * EPOCH_MS, false),
        (RETURNING, 101, None, start_ms, false),
        (RETURNING, 100, None, start_ms - EPOCH_MS, false),
        (RETURNING, 102, None, start_ms + EPOCH_MS, true),
    ] {
        assert_eq!(
            group.may_start(watched, floor_target, clock(), now_ms),
            expected,
            "{group:?} {watched} {floor_target:?} {now_ms}"
        );
    }
}

#[test]
fn a_sighting_in_the_next_epoch_prolongs_and_a_later_one_blocks() {
    use Conclusion::{Block, End, Wait};

    for (last_seen, watched, current, expected) in [
        (None, None, 102, Wait),
        (None, Some(101), 102, End(101)),
        (Some(100), Some(101), 102, End(101)),
        (Some(101), Some(101), 102, Wait),
        (Some(101), Some(102), 103, Wait),
        (Some(101), Some(103), 104, End(103)),
        (Some(102), Some(101), 102, Block),
        (Some(102), Some(105), 106, Block),
        (Some(102), None, 102, Block),
    ] {
        let evidence = Evidence { last_seen, watched };
        assert_eq!(
            evidence.conclude(IMPORTED, clock(), current * EPOCH_MS),
            expected,
            "{evidence:?}"
        );
    }
}

#[test]
fn a_streak_covers_an_epoch_only_without_a_break_and_with_a_head_beyond_it() {
    let covers = |first: u64, missed: &[u64], head_lag: u64| {
        let mut streak = Streak::default();
        for slot in (first..=64).filter(|slot| !missed.contains(slot)) {
            streak.extend(slot - head_lag, clock(), slot * SLOT_MS);
        }
        streak.covers(1, clock(), 64 * SLOT_MS)
    };

    assert!(covers(32, &[], 0));
    assert!(covers(20, &[40], 0));
    assert!(!covers(33, &[], 0));
    assert!(!covers(20, &[40, 41], 0));
    assert!(!covers(20, &[], 1));
}

#[test]
fn a_head_that_stands_still_for_over_four_slots_breaks_the_streak() {
    for (slots_per_epoch, age_max) in [(32, 4), (4, 2)] {
        let clock = SlotClock::new(0, SLOT_MS, slots_per_epoch).unwrap();
        let covers = |stalled_at: u64, slots: u64| {
            let mut streak = Streak::default();
            for slot in 0..=2 * slots_per_epoch {
                let is_stalled = (stalled_at..=stalled_at + slots).contains(&slot);
                let head = if is_stalled { stalled_at } else { slot };
                streak.extend(head, clock, slot * SLOT_MS);
                // What it sees meanwhile still counts.
                assert!(streak.head_epoch(clock, slot * SLOT_MS).is_some());
            }
            streak.covers(1, clock, 2 * slots_per_epoch * SLOT_MS)
        };

        assert!(covers(slots_per_epoch, age_max));
        assert!(!covers(slots_per_epoch, age_max + 1));
        assert!(covers(0, slots_per_epoch - 1));
        assert!(!covers(0, slots_per_epoch));
    }
}

#[test]
fn a_streak_ends_with_a_pause_and_with_a_clock_that_goes_back() {
    let mut streak = Streak::default();
    streak.extend(64, clock(), 100_000);

    let head_at = |now_ms| streak.head_epoch(clock(), now_ms);
    assert_eq!([head_at(100_000), head_at(128_000)], [Some(2); 2]);
    assert_eq!([head_at(99_999), head_at(128_001)], [None; 2]);
}

#[test]
fn no_new_cause_unblocks_a_key_or_makes_a_new_key_a_returning_one() {
    let renewed = |earlier, cause| Hold::renewed(earlier, 105, cause);
    let waiting = |cause| Hold::waiting(Group { since: 105, cause });

    for standing in [HoldState::Blocked, HoldState::Seen(103)] {
        let blocked = Hold {
            group: IMPORTED,
            standing,
        };
        assert_eq!(renewed(Some(blocked), HoldCause::Import), blocked);
        assert_eq!(renewed(Some(blocked), HoldCause::Outage), blocked);
        assert_eq!(blocked.restarted(105), waiting(HoldCause::Import));
    }
    for (earlier, cause, expected) in [
        (None, HoldCause::Outage, HoldCause::Outage),
        (Some(IMPORTED), HoldCause::Outage, HoldCause::Import),
        (Some(RETURNING), HoldCause::Import, HoldCause::Import),
    ] {
        assert_eq!(
            renewed(earlier.map(Hold::waiting), cause),
            waiting(expected)
        );
    }
}

#[test]
fn a_hold_is_overdue_after_six_epochs_that_no_floor_explains() {
    assert!(!IMPORTED.is_overdue(Some(101), 105));
    assert!(IMPORTED.is_overdue(Some(101), 106));
    assert!(IMPORTED.is_overdue(None, 106));
    assert!(!IMPORTED.is_overdue(Some(200), 204));
    assert!(IMPORTED.is_overdue(Some(200), 205));
}

#[test]
fn a_key_has_no_deposit_only_if_a_beacon_node_says_so_and_none_disagrees() {
    assert!(has_no_deposit([Some(false), None]));
    assert!(!has_no_deposit([Some(false), Some(true)]));
    assert!(!has_no_deposit([None, None]));
}

#[test]
fn the_protection_is_wanted_on_a_public_network_or_with_a_beacon_node() {
    for (chosen, has_clock, has_beacon_nodes, is_public, expected) in [
        (None, true, false, false, Wish::Off),
        (None, true, true, false, Wish::On),
        (None, true, false, true, Wish::On),
        (Some(true), true, false, false, Wish::On),
        (Some(false), true, true, true, Wish::Off),
        (Some(true), false, true, true, Wish::Off),
    ] {
        assert_eq!(
            Wish::of(chosen, has_clock, has_beacon_nodes, is_public),
            expected
        );
    }
}

#[test]
fn a_signing_cluster_waits_for_a_beacon_node_and_one_member_turns_nothing_off() {
    assert!(turns_on(Wish::On, false, false) && turns_on(Wish::On, true, true));
    assert!(!turns_on(Wish::On, true, false) && !turns_on(Wish::Off, false, true));

    assert!(turns_off(&[Wish::Off, Wish::Off]));
    assert!(!turns_off(&[Wish::Off, Wish::On]) && !turns_off(&[]));

    assert!(refuses_new_keys(Wish::On, false));
    assert!(!refuses_new_keys(Wish::On, true) && !refuses_new_keys(Wish::Off, false));
}

#[test]
fn keys_that_cannot_sign_for_over_an_epoch_are_held_once_in_each_epoch() {
    for (slot_ms, limit_ms) in [(12_000, 384_000), (100, 12_000)] {
        let clock = SlotClock::new(0, slot_ms, 32).unwrap();
        let mut last = None;
        let mut report = |now_ms| {
            let (outage, holds) = Outage::after_report(last, clock, now_ms);
            last = Some(outage);
            holds
        };
        assert!(!report(1_000));
        assert!(!report(1_000 + limit_ms));

        let due_ms = 1_001 + limit_ms;
        assert!(report(due_ms));
        assert!(!report(due_ms));
        assert!(report(due_ms + clock.epoch_duration_ms()));
    }
}

#[test]
fn open_keys_hide_an_outage_only_on_a_node_that_signs_with_them() {
    let without_keys = KeyReport {
        serves: true,
        ..KeyReport::default()
    };

    for serves in [false, true] {
        let with_keys = KeyReport {
            serves,
            whole_keys: 1,
            ..without_keys
        };
        let reports = [without_keys, with_keys];
        assert_eq!(signs_nothing(KeyKind::Whole, &reports, 1, None), !serves);
        assert!(signs_nothing(KeyKind::Shared, &reports, 1, None));
    }

    let holder = KeyReport {
        shares: 2,
        ..without_keys
    };
    for (shares, refused_shares, is_outage) in
        [(2, 0, false), (0, 0, true), (2, 1, false), (2, 2, true)]
    {
        let third = KeyReport {
            serves: false,
            shares,
            refused_shares,
            ..holder
        };
        assert_eq!(
            signs_nothing(KeyKind::Shared, &[holder, holder, third], 3, None),
            is_outage,
            "{third:?}"
        );
    }
}

#[test]
fn a_clock_lags_once_it_is_over_a_slot_behind_those_of_the_nodes_that_serve() {
    let node = |serves, now_ms| KeyReport {
        serves,
        now_ms,
        ..KeyReport::default()
    };
    let others = [node(true, Some(EPOCH_MS)), node(false, Some(0))];
    let lags = |now_ms| node(false, now_ms).lags(&others, clock());

    assert!(lags(Some(EPOCH_MS - SLOT_MS - 1)));
    assert!(!lags(Some(EPOCH_MS - SLOT_MS)) && !lags(Some(2 * EPOCH_MS)) && !lags(None));
}

/// The slots, of the first 320 from epoch 100 on, in which three holders sign nothing and in which the keys
/// get held, if the clock of one of them is ahead by this much. The second one's report comes a slot late.
fn outage_with_wrong_clock(offset_ms: i64) -> (Vec<u64>, Vec<u64>) {
    let clock = SlotClock::new(0, SLOT_MS, 32).unwrap();
    let mut last: Option<Outage> = None;
    let (mut silent, mut held) = (Vec::new(), Vec::new());
    for slot in 0..320 {
        let now_ms = 100 * EPOCH_MS + slot * SLOT_MS;
        let holder = |serves, offset_ms| KeyReport {
            serves,
            now_ms: now_ms.checked_add_signed(offset_ms),
            whole_keys: 0,
            shares: 2,
            refused_shares: u64::from(!serves),
        };
        let reports = [
            holder(true, 0),
            holder(true, 12_000),
            holder(false, offset_ms),
        ];

        if signs_nothing(KeyKind::Shared, &reports, 3, Some(clock)) {
            let (outage, holds) = Outage::after_report(last, clock, now_ms);
            last = Some(outage);
            silent.push(slot);
            held.extend(holds.then_some(slot));
        } else {
            last = last.map(|outage| outage.ended(None, clock, now_ms));
        }
    }
    (silent, held)
}

#[test]
fn a_holder_with_a_wrong_clock_is_lost_only_around_the_votes_that_it_refuses() {
    for offset_ms in [3_600_000, 0, -12_000] {
        assert_eq!(outage_with_wrong_clock(offset_ms), (vec![], vec![]));
    }

    // The outage is reported before each epoch begins, however short it is.
    let (silent, held) = outage_with_wrong_clock(-12_001);
    assert_eq!(silent[..5], [0, 30, 31, 32, 62]);
    assert_eq!((silent.len(), held), (30, vec![]));

    let (silent, held) = outage_with_wrong_clock(-30_000);
    assert_eq!(silent[..6], [0, 1, 30, 31, 32, 33]);
    assert_eq!((silent.len(), held), (40, vec![]));

    let (silent, held) = outage_with_wrong_clock(-3_600_000);
    assert_eq!((silent.len(), held[0]), (320, 33));
}

const VOTE: AgreedDuty = AgreedDuty::Attestation {
    source_epoch: 1,
    target_epoch: 2,
};

fn early() -> Ruling {
    Ruling::Refused(Violation::AboveCeiling(Floor::default()))
}

/// After these rulings on votes, each at the start of its epoch.
fn after_votes(rulings: &[(u64, Ruling)]) -> EarlyVotes {
    let take = |votes: EarlyVotes, (epoch, ruling): &(u64, Ruling)| {
        votes.after_ruling((&VOTE, ruling), clock(), epoch * EPOCH_MS)
    };
    rulings.iter().fold(EarlyVotes::default(), take)
}

#[test]
fn only_a_vote_in_time_ends_a_run_of_early_ones() {
    let held = Ruling::Refused(Violation::Held(Hold::waiting(IMPORTED)));
    for (ruling, goes_on) in [(Ruling::Safe, false), (held, false), (Ruling::Repeat, true)] {
        assert_eq!(
            after_votes(&[(5, early()), (6, ruling)]).last_was_early(),
            goes_on
        );
    }

    let block = AgreedDuty::Block { slot: 64 };
    for (votes, ruling) in [
        (after_votes(&[]), early()),
        (after_votes(&[(5, early())]), Ruling::Safe),
    ] {
        assert_eq!(votes.after_ruling((&block, &ruling), clock(), 0), votes);
    }
}

#[test]
fn early_votes_hold_keys_once_after_the_longest_wait_for_a_duty() {
    let votes = after_votes(&[(5, early()), (6, early())]);
    assert!(!votes.have_held_keys());
    assert_eq!(votes.holding_keys(clock(), 0), None);
    assert_eq!(votes.holding_keys(clock(), 7 * EPOCH_MS), None);

    let lasting = votes.holding_keys(clock(), 7 * EPOCH_MS + 1).unwrap();
    assert!(lasting.have_held_keys());
    assert_eq!(lasting.holding_keys(clock(), 20 * EPOCH_MS), None);
}

#[test]
fn an_early_vote_bars_each_epoch_through_that_of_the_next_vote_in_time() {
    let barred = |rulings: &[(u64, Ruling)]| {
        [5, 6, 7].map(|epoch| after_votes(rulings).keeps_holds_in(epoch))
    };
    assert_eq!(barred(&[(5, Ruling::Safe)]), [false; 3]);
    assert_eq!(barred(&[(5, early())]), [true; 3]);
    assert_eq!(barred(&[(5, Ruling::Safe), (5, early())]), [true; 3]);
    assert_eq!(
        barred(&[(4, early()), (5, Ruling::Safe), (5, Ruling::Safe)]),
        [true, false, false]
    );
}

#[test]
fn a_vote_just_before_its_epoch_bars_that_epoch_too() {
    let votes = after_votes(&[(1, early()), (1, Ruling::Safe)]);
    assert_eq!(
        [0, 1, 2, 3].map(|epoch| votes.keeps_holds_in(epoch)),
        [false, true, true, false]
    );
    assert_eq!(votes.barred_through(9), Some(2));
}

#[test]
fn an_outage_during_early_votes_has_their_cause() {
    assert_eq!(after_votes(&[]).hold_cause(), HoldCause::Outage);
    assert_eq!(
        after_votes(&[(5, early())]).hold_cause(),
        HoldCause::EarlyVote
    );
}

#[test]
fn a_silence_gives_a_new_date_only_to_keys_that_wait_after_an_early_vote() {
    for (cause, standing, since) in [
        (HoldCause::EarlyVote, HoldState::Waiting, 103),
        (HoldCause::EarlyVote, HoldState::Blocked, 100),
        (HoldCause::Outage, HoldState::Waiting, 100),
    ] {
        let hold = |since| Hold {
            group: Group { since, cause },
            standing,
        };
        assert_eq!(hold(100).after_silence(103), hold(since));
    }
}
