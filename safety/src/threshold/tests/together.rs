//! What one host's word cannot change.

use super::*;
use crate::threshold::agreement::Agreement;
use crate::threshold::census::doubts_listing;
use crate::threshold::command::{has_confirmed_history, has_enough_holders};
use crate::threshold::protection::{
    Inclusion, export, inclusion, is_history_enforced, is_plausible, may_raise,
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
fn an_export_has_the_holders_records_and_only_the_root_that_was_signed() {
    let signed = |root| {
        let mut history = History::default();
        for duty in [vote(100, 101), AgreedDuty::Block { slot: 32 * 101 }] {
            history.judge(&duty, &Root([root; 32]), None).unwrap();
        }
        history
    };
    let exported = |roots: [u8; 4], logged: History| {
        let mut reports = dealt(4);
        for (report, root) in reports.iter_mut().flatten().zip(roots) {
            report.watermarks = signed(root);
        }
        let history = export(&reports, &logged.as_import(KEY), false).unwrap();
        let block = history.block.unwrap();
        let vote = history.attestation.unwrap();
        assert_eq!((block.slot, vote.max_target_epoch), (32 * 101, 101));

        let root = vote.at_max_target.map(|(_, root)| root);
        assert_eq!(block.signing_root, root);
        root.map(|root| root.0[0])
    };

    assert_eq!(exported([1, 1, 1, 2], signed(1)), Some(1));
    assert_eq!(exported([2, 1, 1, 2], signed(2)), None);
    assert_eq!(exported([1; 4], History::default()), None);
}

#[test]
fn a_history_is_confirmed_by_a_floor_or_a_watermark_at_two_holders() {
    let mut reports: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
    edit(&mut reports, 0)
        .watermarks
        .merge(&end_of(101).as_import(KEY));
    assert!(!has_confirmed_history(&reports));

    reports[3] = dealt(4).remove(3);
    assert!(has_confirmed_history(&reports));
}

#[test]
fn a_failed_return_of_a_deleted_key_does_not_shorten_its_export() {
    let mut reports = dealt(4);
    for report in reports.iter_mut().flatten() {
        follow(report, &deletion(NOW_MS + 1), &nothing());
        let waivers = Waivers {
            deleted_at_ms: Some(NOW_MS + 1),
            are_others_stopped: false,
        };
        let order = import(NOW_MS + 2, 0..4);
        report.record.stop(&report.holder, &order, waivers).unwrap();
        report.watermarks.merge(&end_of(101).as_import(KEY));
    }
    assert_eq!(inclusion(&reports, None), Inclusion::Included);
    let logged = end_of(99).as_import(KEY);
    assert_eq!(
        export(&reports, &logged, false),
        Ok(end_of(101).as_import(KEY))
    );

    for number in 1..4 {
        reports[usize::from(number)] = Some(new_report(holder(number)));
    }
    assert_eq!(export(&reports, &logged, false), Ok(logged.clone()));

    // The silent holder may be the second witness, and one of the others may lie.
    reports[3] = None;
    assert!(export(&reports, &logged, false).is_err());
}

#[test]
fn a_raise_of_all_keys_takes_those_that_two_holders_know_and_doubts_those_of_one() {
    let mut reports: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
    reports[2] = None;
    assert_eq!(inclusion(&reports, None), Inclusion::LeftOut);
    assert_eq!(inclusion(&reports, Some(true)), Inclusion::Doubtful(None));

    edit(&mut reports, 3)
        .watermarks
        .merge(&end_of(101).as_import(KEY));
    assert_eq!(inclusion(&reports, None), Inclusion::Doubtful(Some(3)));
    assert_eq!(inclusion(&reports, Some(false)), Inclusion::LeftOut);

    edit(&mut reports, 0)
        .watermarks
        .merge(&end_of(99).as_import(KEY));
    assert_eq!(inclusion(&reports, None), Inclusion::Included);

    // The log's word that a key is whole does not outweigh a share.
    reports[0] = Some(new_report(holder(0)));
    reports[3] = dealt(4).remove(3);
    assert_eq!(
        inclusion(&reports, Some(false)),
        Inclusion::Doubtful(Some(3))
    );
}

#[test]
fn one_holder_does_not_vouch_for_a_history_in_the_far_future() {
    let mut reports = dealt(4);
    let far = end_of(326).as_import(KEY);
    assert!(may_raise(&reports, &end_of(325).as_import(KEY)));
    for part in [
        HistoryImport { block: None, ..far },
        HistoryImport {
            attestation: None,
            ..far
        },
    ] {
        assert!(!may_raise(&reports, &part));
    }

    edit(&mut reports, 0).holder.now_ms = 200 * EPOCH_MS;
    assert!(!may_raise(&reports, &far));
    edit(&mut reports, 1).watermarks.merge(&far);
    assert!(may_raise(&reports, &far));
}

#[test]
fn a_key_is_started_if_it_is_whole_or_enough_holders_have_shares() {
    let mut reports = dealt(4);
    reports[0] = Some(new_report(holder(8)));
    assert!(KeyView::new(Listing::Absent, reports.clone()).is_started());
    reports[1] = Some(new_report(holder(9)));
    assert!(!KeyView::new(Listing::Shared, reports.clone()).is_started());
    assert!(KeyView::new(Listing::Whole, reports).is_started());
}

#[test]
fn a_deletion_with_one_witness_is_a_dispute_that_names_it() {
    let mut reports: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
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
fn a_record_in_the_future_needs_two_holders_even_without_shares() {
    let history = end_of(5000).as_import(KEY);
    let mut reports: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
    assert!(is_plausible(&reports, &end_of(100).as_import(KEY)));
    for position in 0..2 {
        assert!(!is_plausible(&reports, &history));
        edit(&mut reports, position).watermarks.merge(&history);
    }
    assert!(is_plausible(&reports, &history));
}

#[test]
fn only_the_holders_or_the_operator_vouch_for_a_listing() {
    let new: Vec<_> = (0..4)
        .map(|number| Some(new_report(holder(number))))
        .collect();
    assert!(doubts_listing(&new, false));
    assert!(!doubts_listing(&new, true));
    assert!(!doubts_listing(&dealt(4), false));

    let mut with_lie = new;
    with_lie[0] = Some(after(holder(0), &deletion(1)));
    assert!(doubts_listing(&with_lie, false));
}
