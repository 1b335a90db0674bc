//! What one host's word cannot change.

use super::*;
use crate::threshold::agreement::Agreement;
use crate::threshold::census::{doubts_listing, is_floor_stuck};
use crate::threshold::command::{confirmed_marks, has_enough_holders};
use crate::threshold::protection::{
    continued_floor, earlier_resume_floor, export, is_floor_enforced, is_history_enforced,
    is_plausible, resume_floor, would_stop_votes,
};
use crate::threshold::view::{Dispute, KeyView, Listing, is_undisputed};
use std::collections::BTreeMap;

#[test]
fn one_host_neither_adds_nor_drops_nor_changes_an_entry() {
    let truth = BTreeMap::from([(1, 'a'), (2, 'b'), (4, 'd')]);
    let lie = BTreeMap::from([(2, 'x'), (3, 'c'), (4, 'd')]);

    let agreement = Agreement::of(&[lie.clone(), truth.clone(), truth.clone()]);
    assert_eq!(agreement.entries, truth);
    assert!(agreement.unconfirmed.is_empty());
    assert_eq!(Agreement::of(&[lie, truth]).unconfirmed, [1, 2, 3].into());
}

#[test]
fn one_holder_does_not_lower_the_threshold() {
    let mut reports = dealt(4);
    reports.truncate(2);
    edit(&mut reports, 0).record.last_stop = Some(import(NOW_MS, 0..3));
    assert!(!has_enough_holders(&reports));
}

#[test]
fn a_history_needs_a_threshold_of_the_holders_that_have_shares() {
    let history = end_of(101).as_import(KEY);
    let mut reports = dealt(4);
    for position in 0..3 {
        assert!(!is_history_enforced(&reports, &history));
        edit(&mut reports, position).watermarks.merge(&history);
    }
    reports[3] = None;
    assert!(is_history_enforced(&reports, &history));

    reports[2] = Some(new_report(holder(9)));
    assert!(!is_history_enforced(&reports, &history));
}

#[test]
fn the_floor_of_a_resume_outlasts_a_repair_and_yields_to_a_correction() {
    let mut holders = [0, 1, 2, 3].map(holder);
    holders[0].now_ms *= 2;
    assert_eq!(resume_floor(&holders, 0), Some(end_of(101)));
    let floor = resume_floor(&holders, 111).unwrap();

    let mut reports = dealt(4);
    assert!(!is_floor_enforced(&reports, floor));
    for report in reports.iter_mut().flatten() {
        report.record.raise_floor(&report.holder, floor);
        follow(report, &import(NOW_MS + 1, 0..4), &nothing());
    }
    assert!(is_floor_enforced(&reports, floor));
    assert_eq!(earlier_resume_floor(&reports), Some(end_of(110)));

    for (position, is_last_stuck) in [(0, false), (1, true)] {
        let Report { holder, record, .. } = edit(&mut reports, position);
        record.correct_floor(holder, NOW_MS + 2, None).unwrap();
        assert_eq!(
            is_floor_stuck(reports[3].as_ref().unwrap(), &reports),
            is_last_stuck
        );
    }
}

#[test]
fn an_export_has_the_holders_records_and_only_the_root_that_was_signed() {
    let signed = |root| {
        let mut history = History::default();
        history
            .judge(&vote(100, 101), &Root([root; 32]), None)
            .unwrap();
        history
    };
    let exported = |roots: [u8; 4], logged: History| {
        let mut reports = dealt(4);
        for (report, root) in reports.iter_mut().flatten().zip(roots) {
            report.watermarks = signed(root);
        }
        let vote = export(&reports, &logged.as_import(KEY), false)
            .unwrap()
            .attestation
            .unwrap();
        assert_eq!(vote.max_target_epoch, 101);
        vote.at_max_target.map(|(_, root)| root.0[0])
    };

    assert_eq!(exported([1, 1, 1, 2], signed(1)), Some(1));
    assert_eq!(exported([2, 1, 1, 2], signed(2)), None);
    assert_eq!(exported([1; 4], History::default()), None);
}

#[test]
fn a_deletion_with_one_witness_is_a_dispute_that_names_it() {
    let mut reports = Vec::from_iter((0..4).map(|it| Some(new_report(holder(it)))));
    reports[2] = Some(after(holder(2), &deletion(1)));
    let view = KeyView::new(Listing::Absent, reports);
    assert_eq!(
        view.dispute(),
        Some((Dispute::UnconfirmedDeletion, vec![2]))
    );
    assert_eq!(view.missed_deletion(0), None);
    assert!(!is_undisputed(&[(KEY, view)].into()));
}

#[test]
fn the_log_raises_the_holders_floor_only_as_far_as_the_operator_has_asked() {
    let [low, asked, high] = [90, 101, 500].map(|it| Some(end_of(it)));
    let present = end_of(100);
    assert_eq!(continued_floor(asked, present, None, high), asked);
    assert_eq!(continued_floor(asked, present, None, low), low);
    assert_eq!(
        continued_floor(asked, present, high, low).unwrap().target,
        101
    );
    assert_eq!(continued_floor(asked, present, None, None), None);
    assert_eq!(continued_floor(None, present, low, high), Some(present));
    assert_eq!(continued_floor(None, present, high, low), high);

    let corrected = low.map(|it| Floor { source: 7, ..it });
    assert_eq!(continued_floor(asked, present, corrected, low), corrected);
    assert_eq!(
        continued_floor(asked, present, None, corrected)
            .unwrap()
            .source,
        89
    );
}

#[test]
fn a_record_in_the_future_needs_two_holders_even_without_shares() {
    let history = end_of(5000).as_import(KEY);
    let mut reports = Vec::from_iter((0..4).map(|it| Some(new_report(holder(it)))));
    assert!(is_plausible(&reports, &end_of(100).as_import(KEY)));
    for position in 0..2 {
        assert!(!is_plausible(&reports, &history));
        edit(&mut reports, position).watermarks.merge(&history);
    }
    assert!(is_plausible(&reports, &history));
}

#[test]
fn only_the_holders_or_the_operator_vouch_for_a_listing() {
    let new = Vec::from_iter((0..4).map(|it| Some(new_report(holder(it)))));
    assert!(doubts_listing(&new, false));
    assert!(!doubts_listing(&new, true));
    assert!(!doubts_listing(&dealt(4), false));

    let mut with_lie = new;
    with_lie[0] = Some(after(holder(0), &deletion(1)));
    assert!(doubts_listing(&with_lie, false));
}

#[test]
fn a_holder_that_has_missed_a_deletion_does_not_explain_a_live_key() {
    let mut reports = dealt(4);
    for position in 0..2 {
        edit(&mut reports, position)
            .watermarks
            .merge(&end_of(101).as_import(KEY));
    }
    assert_eq!(confirmed_marks(&reports).1, Some(101));

    reports[3] = Some(after(holder(3), &deletion(1)));
    assert_eq!(confirmed_marks(&reports).1, None);
}

#[test]
fn a_holder_that_has_missed_a_resume_does_not_lower_its_floor() {
    let mut reports = dealt(4);
    for (report, epoch) in reports.iter_mut().flatten().zip([105, 105, 140, 140]) {
        report.record.raise_floor(&report.holder, end_of(epoch));
    }
    assert_eq!(earlier_resume_floor(&reports), Some(end_of(140)));
}

#[test]
fn only_the_votes_of_a_stalled_chain_hold_back_a_floor() {
    for (source, is_stopped) in [(90, true), (98, false)] {
        let mut reports = dealt(4);
        for report in reports.iter_mut().flatten() {
            report
                .watermarks
                .judge(&vote(source, 99), &Root([1; 32]), None)
                .unwrap();
        }
        assert_eq!(would_stop_votes(&reports, end_of(101)), is_stopped);
    }
}
