//! One holder's answers to orders and messages.

use super::*;
use crate::clock::CLOCKS_APART_MAX_MS;
use crate::slashing::Violation;
use crate::threshold::holder::{MISDATED_MS, OrderRefusal, SETS_MAX};
use crate::timeline::GAP_MS;
use std::time::Duration;

const NO_WAIVERS: Waivers = Waivers {
    deleted_at_ms: None,
    are_others_stopped: false,
};

fn at(now_ms: u64) -> Holder {
    Holder {
        now_ms,
        ..holder(0)
    }
}

fn with_share() -> Record {
    after(holder(0), &import(NOW_MS, 0..4)).record
}

#[track_caller]
fn assert_refused(before: &Record, order: &Stop, waivers: Waivers, refusal: OrderRefusal) {
    let mut record = before.clone();
    assert_eq!(record.stop(&holder(0), order, waivers), Err(refusal));
    assert_eq!(record, *before);
}

#[test]
fn a_stop_lies_between_the_last_order_and_the_clock() {
    let latest_ms = NOW_MS + CLOCKS_APART_MAX_MS;
    for (order, refusal) in [
        (deletion(NOW_MS - 1), OrderRefusal::Superseded),
        (deletion(NOW_MS), OrderRefusal::Superseded),
        (import(NOW_MS, 0..4), OrderRefusal::Superseded),
        (deletion(latest_ms + 1), OrderRefusal::ClocksDiffer),
        (import(NOW_MS + 1, 1..5), OrderRefusal::NotListed),
    ] {
        assert_refused(&with_share(), &order, NO_WAIVERS, refusal);
    }

    let mut record = with_share();
    for at_ms in [NOW_MS + 1, latest_ms, latest_ms] {
        record
            .stop(&holder(0), &deletion(at_ms), NO_WAIVERS)
            .unwrap();
        assert_eq!((record.share, record.deleted_at_ms()), (None, Some(at_ms)));
    }
}

#[test]
fn only_a_holder_without_any_order_follows_an_announcement() {
    let announcement = import(NOW_MS + 1, 0..5).into_announcement();
    let mut stopped = Record::default();
    stopped
        .stop(&holder(0), &import(NOW_MS, 0..4), NO_WAIVERS)
        .unwrap();
    let deleted = after(holder(0), &Stop::EARLIER_DELETION).record;
    for record in [with_share(), stopped, deleted] {
        assert_refused(&record, &announcement, NO_WAIVERS, OrderRefusal::Superseded);
    }

    let mut new = Record::default();
    new.stop(&holder(0), &announcement, NO_WAIVERS).unwrap();
    assert!(new.imported_among().is_some());
}

#[test]
fn a_waiver_covers_only_the_deletion_that_it_names() {
    let mut record = after(holder(0), &deletion(NOW_MS)).record;
    let order = import(NOW_MS + 1, 0..4);
    let waiving = |deleted_at_ms| Waivers {
        deleted_at_ms,
        ..NO_WAIVERS
    };

    for known in [None, Some(NOW_MS - 1), Some(NOW_MS + 1)] {
        assert_refused(
            &record,
            &order,
            waiving(known),
            OrderRefusal::DeletedMeanwhile,
        );
    }
    record
        .stop(&holder(0), &order, waiving(Some(NOW_MS)))
        .unwrap();
    assert_eq!(record.deleted_at_ms(), None);
}

#[test]
fn a_full_record_refuses_only_a_new_set_without_the_waiver() {
    let waiver = Waivers {
        are_others_stopped: true,
        ..NO_WAIVERS
    };
    let mut full = Record::default();
    for fourth in (3..).take(SETS_MAX) {
        let order = import(fourth.into(), [0, 1, 2, fourth]);
        full.stop(&holder(0), &order, waiver).unwrap();
    }
    assert_eq!(full.sets.len(), SETS_MAX);

    let sets_after = |order: &Stop, waivers| {
        let mut record = full.clone();
        record.stop(&holder(0), order, waivers).unwrap();
        record.sets
    };
    assert_eq!(sets_after(&import(NOW_MS, 0..4), NO_WAIVERS), full.sets);
    assert_eq!(sets_after(&deletion(NOW_MS), NO_WAIVERS), full.sets);

    let new = import(NOW_MS, 0..5);
    assert_refused(&full, &new, NO_WAIVERS, OrderRefusal::TooManySets);
    assert_eq!(
        sets_after(&new, waiver),
        new.next.into_iter().collect::<BTreeSet<_>>()
    );
}

#[test]
fn a_share_is_accepted_once_and_only_after_its_own_stop() {
    let old = import(NOW_MS, 0..4);
    let new = import(NOW_MS + 1, 0..5);
    let mut report = after(holder(0), &old);
    follow(&mut report, &new, &FLOOR.as_import(KEY));
    assert_eq!(
        report.record.sets,
        new.next.clone().into_iter().collect::<BTreeSet<_>>()
    );
    assert_eq!(report.watermarks.as_import(KEY), FLOOR.as_import(KEY));

    let before = report.clone();
    for (holder, order, expected) in [
        (at(NOW_MS + EPOCH_MS), &new, Ok(())),
        (holder(0), &old, Err(OrderRefusal::Superseded)),
        (holder(9), &new, Err(OrderRefusal::NotListed)),
    ] {
        let Report {
            record, watermarks, ..
        } = &mut report;
        let recent = &mut RecentSteps::default();
        let merged = end_of(101).as_import(KEY);
        assert_eq!(
            record.accept(&holder, order, watermarks, recent, &merged, justified(7)),
            expected
        );
        assert_eq!(report, before);
    }
}

const fn justified(epoch: Epoch) -> FloorTerms {
    FloorTerms {
        justified: Some(epoch),
        may_keep: false,
    }
}

#[test]
fn only_a_holder_that_has_had_the_key_all_along_keeps_its_floor() {
    let later = at(NOW_MS + 2 * EPOCH_MS);
    let floor_after = |mut record: Record, may_keep| {
        let order = import(later.now_ms, 0..4);
        let waivers = Waivers {
            deleted_at_ms: record.deleted_at_ms(),
            ..NO_WAIVERS
        };
        record.stop(&later, &order, waivers).unwrap();
        let terms = FloorTerms {
            justified: None,
            may_keep,
        };
        let (watermarks, recent) = (&mut History::default(), &mut RecentSteps::default());
        let accepted = record.accept(&later, &order, watermarks, recent, &nothing(), terms);
        accepted.map(|()| record.floor.unwrap().marks).unwrap()
    };
    let mut deleted = with_share();
    let stopped = deleted.stop(&later, &deletion(NOW_MS + 1), NO_WAIVERS);
    stopped.unwrap();
    let reinstalled = Record {
        accepted_as: Some(id(9)),
        ..with_share()
    };

    assert_eq!(floor_after(with_share(), true), FLOOR);
    assert_eq!(floor_after(with_share(), false), end_of(102));
    for record in [Record::default(), deleted, reinstalled] {
        assert_eq!(floor_after(record, true), end_of(102));
    }
}

#[test]
fn a_share_does_not_outlive_the_id_of_its_holder() {
    assert!(with_share().share_of(id(0)).is_some());
    assert_eq!(with_share().share_of(id(1)), None);
}

#[test]
fn a_message_lies_between_floor_and_ceiling() {
    let check = |duty| with_share().check_bounds(&at(NOW_MS + EPOCH_MS), &duty);

    assert_eq!(check(vote(99, 101)), Ok(()));
    assert!(matches!(
        check(vote(99, 100)),
        Err(Violation::BelowFloor(_))
    ));
    assert!(matches!(
        check(vote(98, 101)),
        Err(Violation::SourceBelowFloor { .. })
    ));
    assert!(matches!(
        check(vote(99, 102)),
        Err(Violation::AboveCeiling(_))
    ));
}

#[test]
fn a_clock_that_falls_behind_the_order_does_not_lower_the_floor() {
    let order = import(NOW_MS, 0..4);
    let mut record = Record::default();
    record.stop(&holder(0), &order, NO_WAIVERS).unwrap();

    let watermarks = &mut History::default();
    let recent = &mut RecentSteps::default();
    record
        .accept(&at(0), &order, watermarks, recent, &nothing(), justified(7))
        .unwrap();
    assert_eq!(record.floor.unwrap().marks, Floor { source: 7, ..FLOOR });
}

#[test]
fn only_a_current_order_after_the_import_corrects_a_floor() {
    let correct = |now_ms, at_ms| {
        let mut record = after(at(200 * EPOCH_MS), &import(NOW_MS, 0..4)).record;
        record.correct_floor(&at(now_ms), at_ms, Some(7))?;
        Ok(record.floor.unwrap().marks)
    };

    assert_eq!(
        correct(NOW_MS, NOW_MS + GAP_MS),
        Ok(Floor { source: 7, ..FLOOR })
    );
    assert_eq!(correct(NOW_MS, NOW_MS), Ok(end_of(200)));
    assert_eq!(
        correct(NOW_MS, NOW_MS + GAP_MS + 1),
        Err(OrderRefusal::ClocksDiffer)
    );
    assert_eq!(
        correct(NOW_MS + GAP_MS + 2, NOW_MS + 1),
        Err(OrderRefusal::ClocksDiffer)
    );
}

#[test]
fn a_correction_redates_only_an_order_far_ahead_of_both_clocks() {
    for (now_ms, at_ms) in [(NOW_MS, NOW_MS - GAP_MS), (NOW_MS - GAP_MS, NOW_MS)] {
        let correct = |ahead_ms| {
            let order = deletion(NOW_MS + ahead_ms);
            let mut record = after(at(order.at_ms), &order).record;
            let result = record.correct_floor(&at(now_ms), at_ms, None);
            (result, record.deleted_at_ms().unwrap())
        };

        for (ahead_ms, result) in [
            (CLOCKS_APART_MAX_MS, Ok(())),
            (CLOCKS_APART_MAX_MS + 1, Err(OrderRefusal::Superseded)),
            (MISDATED_MS, Err(OrderRefusal::Superseded)),
        ] {
            assert_eq!(correct(ahead_ms), (result, NOW_MS + ahead_ms));
        }
        assert_eq!(correct(MISDATED_MS + 1), (Ok(()), at_ms - 1));
    }
}

#[test]
fn a_redated_import_keeps_its_share_and_yields_to_the_next_order() {
    let order = import(200 * EPOCH_MS, 0..4);
    let mut record = after(at(order.at_ms), &order).record;
    record.correct_floor(&holder(0), NOW_MS, None).unwrap();

    assert_eq!(record.floor.unwrap().marks.target, FLOOR.target);
    assert_eq!(record.share, order.share_of(id(0)));
    assert_refused(
        &record,
        &deletion(NOW_MS - 1),
        NO_WAIVERS,
        OrderRefusal::Superseded,
    );
    assert_eq!(
        record.stop(&holder(0), &deletion(NOW_MS), NO_WAIVERS),
        Ok(())
    );
}

#[test]
fn a_new_share_signs_no_late_message_of_its_own_key_even_if_no_watermark_rises() {
    let signs = |recent: &mut RecentSteps, key, watermarks: &mut History, slot| {
        let duty = AgreedDuty::Block { slot };
        let verdict = recent.judge(key, watermarks, duty, Root([1; 32]), Duration::ZERO);
        verdict.is_ok()
    };
    let other_key = PublicKey([2; 48]);
    let [mut watermarks, mut other_watermarks] = [History::default(); 2];
    let recent = &mut RecentSteps::default();
    assert!(signs(recent, KEY, &mut watermarks, 10));
    assert!(signs(recent, other_key, &mut other_watermarks, 10));

    let me = holder(0);
    let order = import(NOW_MS, 0..4);
    let mut record = Record::default();
    record.stop(&me, &order, Waivers::default()).unwrap();
    record
        .accept(
            &me,
            &order,
            &mut watermarks,
            recent,
            &nothing(),
            FloorTerms::default(),
        )
        .unwrap();

    assert!(!signs(recent, KEY, &mut watermarks, 9));
    assert!(signs(recent, other_key, &mut other_watermarks, 9));
}
