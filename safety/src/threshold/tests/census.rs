//! What listings, repairs and the status conclude from reports.

use super::*;
use crate::clock::CLOCKS_APART_MAX_MS;
use crate::threshold::agreement::confirmed;
use crate::threshold::census::Custody::{
    self, Absent, Held, PartlyDeleted, Stray, Unconfirmed, Unknown,
};
use crate::threshold::census::{
    LastStop, floor_keepers, is_floor_stuck, is_import_standing, may_finish_repair, may_trust_log,
    missed_deletion, spare_holders, standing_deletions,
};
use crate::threshold::holder::OrderRefusal;
use crate::timeline::LONG_GAP_MS;
use State::{Awaiting, Dealt, Deleted, New, Redealt, Restored, Returning, Silent, Stopped, Told};

/// What has happened to a holder.
#[derive(Debug, Clone, Copy)]
pub(super) enum State {
    Silent,
    New,
    /// It is in no set, and was told of a deletion.
    Told,
    /// It has followed only the stop of an import.
    Awaiting,
    Dealt,
    /// It was dealt a share under another id.
    Restored,
    /// It was dealt a share, and has followed the stop of a second import.
    Stopped,
    /// It has the share of that second import.
    Redealt,
    Deleted,
    /// It has followed a deletion, and then the stop of an import.
    Returning,
}

pub(super) fn reports(states: &[State]) -> Vec<Option<Report>> {
    let all = 0..u8::try_from(states.len()).unwrap();
    let first = import(NOW_MS, all.clone());
    let second = import(NOW_MS + 2, all.clone());
    let deletion = deletion(NOW_MS + 1);

    let report = |(number, state): (u8, &State)| {
        let dealt = after(holder(number), &first);
        Some(match state {
            Silent => return None,
            New => new_report(holder(number)),
            Told => after(holder(10 + number), &Stop::EARLIER_DELETION),
            Awaiting => stopped(new_report(holder(number)), &second),
            Dealt => dealt,
            Restored => Report {
                holder: holder(10 + number),
                ..dealt
            },
            Stopped => stopped(dealt, &second),
            Redealt => after(holder(number), &second),
            Deleted => stopped(dealt, &deletion),
            Returning => stopped(stopped(dealt, &deletion), &second),
        })
    };
    all.zip(states).map(report).collect()
}

fn stopped(mut report: Report, order: &Stop) -> Report {
    let waivers = Waivers {
        deleted_at_ms: report.record.deleted_at_ms(),
        ..Waivers::default()
    };
    report.record.stop(&report.holder, order, waivers).unwrap();
    report
}

#[test]
fn the_custody_of_a_key_with_and_without_the_log() {
    for (states, expected) in [
        ([New, New, New, New], [Unconfirmed, Absent]),
        ([New, New, New, Silent], [Unconfirmed, Unknown]),
        ([Dealt, New, New, Silent], [Unconfirmed, Stray]),
        ([Dealt, Dealt, New, Silent], [Held, Stray]),
        ([Restored, Stopped, New, New], [Held, Stray]),
        ([Awaiting; 4], [Unconfirmed, Stray]),
        ([Returning; 4], [Unconfirmed, Stray]),
        ([Dealt, Dealt, Returning, New], [Unconfirmed, Stray]),
        ([Stopped, Stopped, Stopped, Awaiting], [Held, Stray]),
        ([Dealt, Dealt, Dealt, Told], [PartlyDeleted, Stray]),
        ([Dealt, Deleted, Deleted, Told], [PartlyDeleted, Stray]),
        (
            [Silent, Deleted, Deleted, Deleted],
            [PartlyDeleted, Unknown],
        ),
    ] {
        let custodies = [true, false].map(|is_logged| Custody::of(&reports(&states), is_logged));
        assert_eq!(custodies, expected, "{states:?}");
        assert_eq!(custodies.map(Custody::is_logged), [true, false]);
    }
}

#[test]
fn a_key_is_absent_once_the_threshold_of_its_set_has_deleted_it() {
    for (holders, spare) in [(3, 1), (4, 1), (5, 1), (6, 2), (7, 2)] {
        let mut states = vec![Deleted; holders];
        states[..spare].fill(Dealt);
        assert_eq!(Custody::of(&reports(&states), false), Absent);

        states[spare] = New;
        assert_eq!(Custody::of(&reports(&states), false), Stray);
    }
}

#[test]
fn trust_in_the_log_lets_a_repair_deal_only_an_unconfirmed_key() {
    assert!(Held.may_repair(false) && Held.may_repair(true));
    assert!(!Unconfirmed.may_repair(false) && Unconfirmed.may_repair(true));
    for custody in [PartlyDeleted, Stray, Unknown, Absent] {
        assert!(!custody.may_repair(false) && !custody.may_repair(true));
    }
}

#[test]
fn the_log_is_trusted_only_with_the_waiver_and_until_a_key_is_dealt() {
    let trusts = |second_key: [State; 4], waiver| {
        let keys = [reports(&[New; 4]), reports(&second_key)];
        may_trust_log(keys.iter().map(Vec::as_slice), waiver)
    };
    assert!(!trusts([New; 4], false));
    assert!(trusts([Dealt, Awaiting, Awaiting, Awaiting], true));
    assert!(!trusts([Dealt, Dealt, Awaiting, Awaiting], true));
}

#[test]
fn an_awaited_key_needs_the_waiver_and_two_witnesses() {
    let awaited = reports(&[Awaiting, Awaiting, New, New]);
    assert!(may_finish_repair(&awaited, true));
    assert!(!may_finish_repair(&awaited, false));
    assert!(!may_finish_repair(&awaited[1..], true));
}

#[test]
fn a_new_holder_is_told_of_a_deletion_that_two_holders_know() {
    for (states, is_told) in [
        ([New, Deleted, Deleted, Dealt, Dealt, Stopped], true),
        ([New, Told, Deleted, New, New, Silent], true),
        ([New, Deleted, Dealt, Dealt, Dealt, Stopped], false),
        ([New, Told, New, New, New, Silent], false),
        ([New, Deleted, Dealt, Dealt, Dealt, Dealt], false),
        ([New, Dealt, New, New, New, Silent], false),
        ([Silent, Deleted, New, New, New, New], false),
    ] {
        let expected = is_told.then_some(Stop::EARLIER_DELETION);
        assert_eq!(
            missed_deletion(&reports(&states), 0),
            expected,
            "{states:?}"
        );
    }
}

#[test]
fn a_share_is_taken_only_by_a_later_deletion_that_two_holders_have_followed() {
    for (states, is_told) in [
        ([Dealt, Deleted, Deleted, New], true),
        ([Dealt, Deleted, Told, Told], false),
        ([Dealt, Redealt, Redealt, Redealt], false),
        ([Redealt, Deleted, Deleted, Deleted], false),
        ([Told, Deleted, Deleted, Deleted], false),
    ] {
        let expected = is_told.then_some(deletion(NOW_MS + 1));
        assert_eq!(
            missed_deletion(&reports(&states), 0),
            expected,
            "{states:?}"
        );
    }

    let mut same_time = reports(&[Deleted; 4]);
    same_time[0] = Some(after(holder(0), &import(NOW_MS + 1, 0..4)));
    assert_eq!(missed_deletion(&same_time, 0), None);
}

#[test]
fn an_earlier_deletion_changes_no_record() {
    let refused = Err(OrderRefusal::Superseded);
    for (state, expected) in [
        (Awaiting, refused),
        (Dealt, refused),
        (Deleted, refused),
        (Told, Ok(())),
    ] {
        let before = reports(&[state; 4]).remove(0).unwrap();
        let mut record = before.record.clone();
        let result = record.stop(&before.holder, &Stop::EARLIER_DELETION, Waivers::default());
        assert_eq!((result, record), (expected, before.record));
    }
}

#[test]
fn spare_holders_have_usable_shares_of_one_dealing() {
    assert_eq!(spare_holders(&dealt(4), 0), Some(1));
    assert_eq!(spare_holders(&dealt(7), 0), Some(2));
    assert_eq!(spare_holders(&reports(&[Silent; 4]), 4), None);
    for odd in [Silent, New, Restored, Stopped, Redealt, Deleted] {
        let reports = reports(&[odd, Dealt, Dealt, Silent]);
        let spares = [0, 1].map(|vouched_for| spare_holders(&reports, vouched_for));
        assert_eq!(spares, [None, Some(0)], "{odd:?}");
    }

    let mut reports = dealt(4);
    edit(&mut reports, 0).holder.now_ms -= EPOCH_MS;
    assert_eq!(spare_holders(&reports, 0), Some(0));
}

#[test]
fn a_floor_is_stuck_if_no_right_clock_can_have_set_it() {
    // From here on, the floor of an import covers epoch 100.
    let earliest_ms = NOW_MS - 20_000;
    let mut report = after(holder(0), &import(NOW_MS, 0..4));
    report.holder.now_ms = earliest_ms - CLOCKS_APART_MAX_MS;
    assert!(!is_floor_stuck(&report, &[]));

    report.holder.now_ms -= 1;
    assert!(is_floor_stuck(&report, &[]));

    report.holder.clock = None;
    assert!(!is_floor_stuck(&report, &[]));
    assert!(!is_floor_stuck(&new_report(holder(0)), &[]));
}

#[test]
fn a_floor_is_stuck_if_its_source_refuses_a_recent_vote_of_two_holders() {
    let last_ms = 102 * EPOCH_MS + LONG_GAP_MS;
    for (duty, voters, now_ms, expected) in [
        (vote(98, 101), 2, last_ms, true),
        (vote(98, 101), 2, last_ms + 1, false),
        (vote(98, 101), 1, NOW_MS, false),
        (vote(99, 101), 2, NOW_MS, false),
        (vote(98, 100), 2, NOW_MS, false),
    ] {
        let mut reports = dealt(4);
        for voter in reports[1..=voters].iter_mut().flatten() {
            voter.watermarks.judge(&duty, &Root([1; 32]), None).unwrap();
        }
        edit(&mut reports, 0).holder.now_ms = now_ms;

        let is_stuck = is_floor_stuck(reports[0].as_ref().unwrap(), &reports);
        assert_eq!(is_stuck, expected, "{duty:?} by {voters} at {now_ms}");
    }
}

#[test]
fn one_holder_cannot_confirm_a_clock() {
    let [forged, real] = [1, 32].map(|slots| SlotClock::new(0, 12_000, slots).unwrap());
    assert_eq!(confirmed::<SlotClock>(&[]), None);
    assert_eq!(confirmed(&[forged, real]), None);
    assert_eq!(confirmed(&[forged, real, real]), Some(real));
}

#[test]
fn floors_are_kept_only_by_a_threshold_of_signers_without_a_sign_of_another_signer() {
    let keepers = |reports: &[Option<Report>]| floor_keepers(reports, false, false);
    let mut reports = dealt(4);
    assert_eq!(keepers(&reports), [0, 1, 2, 3]);
    assert_eq!(floor_keepers(&reports, true, false), []);
    assert_eq!(floor_keepers(&reports, false, true), []);

    reports[3] = Some(after(holder(3), &deletion(NOW_MS)));
    assert_eq!(keepers(&reports), []);
    reports[3] = Some(new_report(holder(9)));
    assert_eq!(keepers(&reports), [0, 1, 2]);
    reports[2] = Some(new_report(holder(8)));
    assert_eq!(keepers(&reports), []);

    edit(&mut reports, 0).record.share.as_mut().unwrap().holders = 1;
    assert_eq!(keepers(&reports), []);
}

#[test]
fn a_deletion_in_an_old_holders_file_stands_until_two_hosts_have_a_later_import() {
    let stop = |at_ms, is_deletion| LastStop { at_ms, is_deletion };
    let import = |at_ms| stop(at_ms, false);
    let deletion = |at_ms| stop(at_ms, true);
    for (stops, is_trusted, expected) in [
        ([import(1), import(1), import(1)], true, vec![]),
        ([deletion(2), import(1), import(1)], true, vec![0]),
        ([deletion(2), import(2), import(2)], true, vec![0]),
        ([deletion(2), import(3), import(3)], true, vec![]),
        ([import(9), deletion(2), import(1)], true, vec![1]),
        ([deletion(2), import(1), import(1)], false, vec![]),
        ([deletion(2), deletion(2), import(9)], false, vec![0, 1]),
    ] {
        let positions = standing_deletions(&stops.map(|stop| (stop, is_trusted)));
        assert_eq!(positions, expected, "{stops:?}, {is_trusted}");
    }
}

#[test]
fn an_import_in_two_old_holders_files_stands_until_two_have_a_later_deletion() {
    let stop = |at_ms, is_deletion| LastStop { at_ms, is_deletion };
    let import = |at_ms| stop(at_ms, false);
    let deletion = |at_ms| stop(at_ms, true);
    for (stops, expected) in [
        (vec![import(1)], false),
        (vec![import(1), import(1), deletion(9)], true),
        (vec![import(1), import(1), deletion(1), deletion(1)], false),
        (vec![import(9), import(1), deletion(2), deletion(2)], false),
        (vec![import(3), import(3), deletion(2), deletion(2)], true),
    ] {
        assert_eq!(is_import_standing(&stops), expected, "{stops:?}");
    }
}
