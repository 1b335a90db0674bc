//! The floor of `cluster resume` at the holders.

use super::*;
use crate::slashing::ActiveFloor;
use crate::threshold::census::is_floor_stuck;
use crate::threshold::protection::is_floor_enforced;
use crate::threshold::resume::{Bounds, awaited_epoch, awaited_floor, corrected, would_stop_votes};

fn at_least(epoch: Epoch) -> Bounds {
    Bounds {
        at_least: Some(end_of(epoch)),
        at_most: None,
    }
}

fn at_most(epoch: Epoch) -> Bounds {
    Bounds {
        at_least: None,
        at_most: Some(end_of(epoch)),
    }
}

fn floor(epoch: Epoch) -> Option<ActiveFloor> {
    at_least(epoch).apply(&holder(0), None)
}

/// The reports of holders whose floors end with these epochs.
fn keeping(epochs: [Option<Epoch>; 4]) -> Vec<Option<Report>> {
    let report = |(number, epoch): (u8, Option<Epoch>)| {
        let mut report = new_report(holder(number));
        report.record.floor = epoch.and_then(floor);
        Some(report)
    };
    (0..).zip(epochs).map(report).collect()
}

#[test]
fn a_pause_ends_with_the_operators_epoch_unless_the_nodes_refuse_that() {
    let mut reports = keeping([None; 4]);
    edit(&mut reports, 0).holder.now_ms *= 2;
    let bounds = |epoch| Bounds::of_resume(&reports, Some(epoch), true, None);

    for (epoch, last) in [(0, 101), (111, 110), (327, 326)] {
        let floor = Some(end_of(last));
        assert_eq!(
            (bounds(epoch).at_least, bounds(epoch).at_most),
            (floor, floor)
        );
        assert_eq!(bounds(epoch).first_epoch(), last + 1);
    }
    assert_eq!(bounds(328), at_least(101));
}

#[test]
fn the_log_raises_the_floor_only_as_far_as_the_operator_has_asked() {
    let last = |kept, epoch, logged: Option<Epoch>| {
        let bounds = Bounds::of_resume(&keeping([kept; 4]), epoch, false, logged.map(end_of));
        bounds.at_least.map(|floor| floor.target)
    };
    assert_eq!(last(None, Some(111), Some(300)), Some(110));
    assert_eq!(last(None, Some(111), Some(90)), Some(90));
    assert_eq!(last(Some(300), Some(111), Some(90)), Some(110));
    assert_eq!(last(None, Some(111), None), None);
    assert_eq!(last(Some(90), None, Some(300)), Some(101));
    assert_eq!(last(Some(300), None, Some(90)), Some(300));
}

#[test]
fn neither_the_log_nor_an_earlier_resume_lowers_the_source() {
    let low = corrected(floor(90), Some(7));
    assert_eq!(
        low.unwrap().marks,
        Floor {
            source: 7,
            ..end_of(90)
        }
    );
    let source = |reports: &[_], logged| {
        let bounds = Bounds::of_resume(reports, Some(0), false, logged);
        bounds.at_least.unwrap().source
    };

    let mut reports = keeping([None; 4]);
    assert_eq!(source(&reports, low.map(|floor| floor.marks)), 89);
    reports
        .iter_mut()
        .flatten()
        .for_each(|report| report.record.floor = low);
    assert_eq!(source(&reports, Some(end_of(90))), 89);

    let spared = at_least(90).without_raise(&reports);
    assert_eq!(spared.at_least, low.map(|floor| floor.marks));
}

#[test]
fn the_end_of_another_pause_raises_the_source_even_under_a_later_floor() {
    let low = corrected(floor(120), Some(7));
    let mut reports = keeping([None; 4]);
    reports
        .iter_mut()
        .flatten()
        .for_each(|report| report.record.floor = low);

    for (epoch, expected) in [(0, 101), (121, 120)] {
        // A member may have ended the pause first, with any floor.
        for (is_paused, logged) in [(true, None), (false, None), (false, Some(end_of(95)))] {
            let bounds = Bounds::of_resume(&reports, Some(epoch), is_paused, logged);
            assert_eq!(bounds.apply(&holder(0), low), floor(expected));
            assert!(!bounds.are_reached(&reports));
        }
    }

    // A member may end the pause before the nodes refuse a request without an epoch.
    let unnamed = Bounds::of_resume(&keeping([None; 4]), None, true, None);
    assert_eq!(unnamed, at_least(101));
}

#[test]
fn bounds_move_only_a_floor_that_lies_outside() {
    let after = |bounds: Bounds, floor| bounds.apply(&holder(0), floor);
    assert_eq!(after(at_least(120), floor(110)), floor(120));
    assert_eq!(after(at_least(105), floor(110)), floor(110));
    assert_eq!(after(at_most(105), floor(110)), floor(105));
    assert_eq!(after(at_most(105), None), None);
    let highest_source = corrected(floor(105), Some(105));
    assert_eq!(after(at_most(105), highest_source), highest_source);

    let mut reports = keeping([Some(105), Some(110), Some(110), Some(120)]);
    assert!(at_least(110).are_reached(&reports) && !at_least(111).are_reached(&reports));
    assert_eq!(at_most(110).exceeded_by(&reports), [3]);
    reports[3] = None;
    assert!(!at_least(110).are_reached(&reports) && at_most(110).are_reached(&reports));
}

#[test]
fn a_dealing_waits_for_a_floor_that_two_holders_have_and_that_outlasts_its_own() {
    let told = |epochs| Bounds::before_dealing(&keeping(epochs));
    assert_eq!(
        told([Some(105), None, Some(140), Some(140)]),
        Some(at_least(140))
    );
    assert_eq!(
        told([Some(101), Some(101), None, None]),
        Some(at_least(101))
    );
    assert_eq!(told([Some(100), Some(100), None, None]), None);
    assert_eq!(told([Some(140), None, None, None]), None);
    assert_eq!(told([Some(140); 4]), None);
}

#[test]
fn the_floor_covers_held_keys_and_is_stuck_only_where_a_correction_was_missed() {
    let under = |epochs: [Epoch; 4]| {
        let mut reports = dealt(4);
        for (report, epoch) in reports.iter_mut().flatten().zip(epochs) {
            report.record = report.record.clone().under(&report.holder, floor(epoch));
        }
        reports
    };
    for (epochs, is_kept) in [([101, 110, 110, 110], true), ([101, 101, 110, 110], false)] {
        let reports = under(epochs);
        assert_eq!(is_floor_enforced(&reports, end_of(110)), is_kept);
        assert_eq!(
            is_floor_stuck(reports[3].as_ref().unwrap(), &reports),
            !is_kept
        );
    }
    assert_eq!(
        edit(&mut under([90; 4]), 0).record.floor.unwrap().marks,
        FLOOR
    );

    let mut deleted = after(holder(0), &import(NOW_MS, 0..4));
    follow(&mut deleted, &deletion(NOW_MS + 1), &nothing());
    for record in [deleted.record, Record::default()] {
        assert_eq!(record.clone().under(&holder(0), floor(110)), record);
    }
}

#[test]
fn only_the_votes_of_a_stalled_chain_hold_back_a_floor() {
    for (source, kept, is_stopped) in [
        (90, None, true),
        (90, Some(95), true),
        (98, None, false),
        (90, Some(120), false),
    ] {
        let mut reports = dealt(4);
        for report in reports.iter_mut().flatten() {
            report
                .watermarks
                .judge(&vote(source, 99), &Root([1; 32]), None)
                .unwrap();
        }
        assert_eq!(
            would_stop_votes(&keeping([kept; 4]), &reports, end_of(101)),
            is_stopped
        );
    }
}

#[test]
fn holders_are_said_to_wait_only_beyond_the_log_and_beyond_a_resume_now() {
    let awaited = |epochs, logged| awaited_epoch(&keeping(epochs), Some(end_of(logged)));
    assert_eq!(awaited([Some(120); 4], 119), Some(121));
    assert_eq!(awaited([Some(120); 4], 120), None);
    assert_eq!(awaited([Some(101); 4], 90), None);
    assert_eq!(awaited([Some(120), None, None, None], 102), None);
}

#[test]
fn a_refused_source_of_the_log_is_doubted_until_votes_pass_the_floor() {
    let refused_after = |duty, source, target, voters| {
        let mut reports = dealt(4);
        for report in reports.iter_mut().flatten().take(voters) {
            report
                .watermarks
                .judge(&duty, &Root([1; 32]), None)
                .unwrap();
        }
        let logged = Floor {
            source,
            ..end_of(target)
        };
        at_least(98).refuse_source(logged, [&reports[..]].into_iter())
    };
    assert!(refused_after(vote(97, 98), 7, 90, 2) && refused_after(vote(96, 99), 7, 90, 2));

    let refused = |source, target, voters| refused_after(vote(98, 99), source, target, voters);
    assert!(refused(96, 98, 0) && refused(7, 90, 1));
    assert_eq!(
        [refused(7, 90, 2), refused(97, 98, 0), refused(89, 90, 0)],
        [false; 3]
    );
}

#[test]
fn a_floor_that_only_the_log_has_is_noticed() {
    assert!(!at_least(101).fall_short_of(end_of(102)));
    assert!(at_least(101).fall_short_of(end_of(103)));
    assert!(!Bounds::default().fall_short_of(end_of(103)));
}

#[test]
fn the_latest_floor_is_the_holders_the_logs_or_the_earliest_new_one() {
    let latest = |kept, logged| {
        at_least(kept)
            .latest_floor(&dealt(4), Some(end_of(logged)))
            .unwrap()
            .target
    };
    assert_eq!(
        [latest(90, 95), latest(110, 95), latest(110, 120)],
        [101, 110, 120]
    );
}

#[test]
fn a_floor_is_awaited_if_two_holders_have_it_and_it_has_not_passed() {
    let awaited = |epochs, logged| awaited_floor(&keeping(epochs), Some(end_of(logged)));
    assert_eq!(awaited([Some(101); 4], 101), Some(end_of(101)));
    assert_eq!(awaited([Some(101); 4], 102), None);
    assert_eq!(awaited([Some(99); 4], 99), None);
    assert_eq!(awaited([Some(120), None, None, None], 101), None);
}
