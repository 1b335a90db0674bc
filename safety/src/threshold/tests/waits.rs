//! How long a job waits for the floors of new holders.

use super::census::State::{Dealt, New};
use super::census::reports;
use super::*;
use crate::threshold::waits::{WAIT_MAX_MS, before_repair, before_stop};

/// The reports of a dealing among `count` holders, of which the last `new` are still below their floors.
fn dealt(count: usize, new: usize) -> Vec<Option<Report>> {
    let mut reports = reports(&vec![Dealt; count]);
    for report in reports[..count - new].iter_mut().flatten() {
        report.holder.now_ms += EPOCH_MS;
    }
    reports
}

#[test]
fn a_holder_stops_only_once_a_new_one_can_take_its_place() {
    assert_eq!(before_stop(&dealt(4, 0), &[0]), 0);
    assert_eq!(before_stop(&dealt(4, 1), &[0]), EPOCH_MS);
    assert_eq!(before_stop(&dealt(4, 1), &[3]), 0);
    assert_eq!(before_stop(&dealt(7, 1), &[0]), 0);
}

#[test]
fn a_holder_that_leaves_is_waited_for_although_it_is_not_listed() {
    assert_eq!(before_stop(&dealt(5, 1)[1..], &[]), EPOCH_MS);
}

#[test]
fn a_higher_threshold_waits_for_the_last_new_holder() {
    let with_fifth = |mut listed: Vec<_>| {
        listed.push(Some(new_report(holder(4))));
        before_repair(&listed)
    };
    assert_eq!(with_fifth(dealt(4, 0)), 0);
    assert_eq!(with_fifth(dealt(4, 1)), EPOCH_MS);
    assert_eq!(before_repair(&dealt(4, 1)), 0);
}

#[test]
fn nothing_waits_if_that_saves_no_duty() {
    assert_eq!(before_stop(&dealt(4, 2), &[0]), 0);
    assert_eq!(before_stop(&dealt(4, 1), &[0, 1]), 0);
    assert_eq!(before_stop(&reports(&[New; 4]), &[0]), 0);
}

#[test]
fn a_floor_lasts_for_its_blocks_too_and_no_holder_can_claim_an_endless_one() {
    let with_slot = |slot| {
        let mut reports = dealt(4, 1);
        let record = &mut reports[3].as_mut().unwrap().record;
        record.floor.as_mut().unwrap().marks.slot = slot;
        before_stop(&reports, &[0])
    };
    assert_eq!(with_slot(FLOOR.slot + 1), EPOCH_MS + 12_000);
    assert_eq!(with_slot(u64::MAX), WAIT_MAX_MS);
}
