//! What a command concludes from the log's listing and the holders' reports together.

use super::census::State::{self, Dealt, Deleted, New, Silent};
use super::census::reports;
use super::*;
use crate::threshold::view::Listing::{self, Absent, Shared, Whole};
use crate::threshold::view::{Dispute, KeyView, is_undisputed, repairable};
use std::collections::BTreeMap;

const OTHER_KEY: PublicKey = PublicKey([2; 48]);

fn view(listing: Listing, states: &[State]) -> KeyView {
    KeyView::new(listing, reports(states))
}

#[test]
fn the_log_or_the_holders_make_a_key_suspect() {
    for (listing, states, may_sign_here, is_with_holders) in [
        (Whole, [New; 4], true, false),
        (Shared, [Dealt; 4], true, true),
        (Shared, [New; 4], true, false),
        (Absent, [Dealt; 4], true, true),
        (Absent, [New; 4], false, false),
    ] {
        let key = view(listing, &states);
        assert_eq!(
            (key.may_sign_here(), key.is_with_holders()),
            (may_sign_here, is_with_holders),
            "{listing:?}, {states:?}"
        );
    }
}

#[test]
fn one_holder_makes_a_deletion_possible_and_two_pass_it_on() {
    assert!(!view(Shared, &[Dealt; 4]).may_have_left());
    assert!(view(Shared, &[Dealt, Dealt, Dealt, Deleted]).may_have_left());

    let key = view(Absent, &[Deleted, Deleted, Dealt, New]);
    assert_eq!(key.missed_deletion(3), Some(Stop::EARLIER_DELETION));
    assert_eq!(key.missed_deletion(4), None);
}

#[test]
fn one_holders_deletion_does_not_hide_that_the_others_have_the_key() {
    for (states, expected) in [
        ([Deleted, Dealt, Dealt, New], true),
        ([Deleted, Deleted, Dealt, Dealt], false),
        ([Deleted, Dealt, New, New], false),
    ] {
        let is_held = view(Shared, &states).is_held_by_most();
        assert_eq!(is_held, expected, "{states:?}");
    }
}

#[test]
fn a_key_of_the_cluster_needs_a_repair_if_all_answer_and_one_lacks_its_share() {
    for (listing, states, expected) in [
        (Shared, [Dealt; 4], false),
        (Shared, [Dealt, Dealt, Dealt, New], true),
        (Absent, [Dealt, Dealt, Dealt, New], true),
        (Shared, [Dealt, Dealt, Dealt, Silent], false),
        (Shared, [New; 4], true),
        (Absent, [New; 4], false),
    ] {
        let needs_repair = view(listing, &states).needs_repair();
        assert_eq!(needs_repair, expected, "{listing:?}, {states:?}");
    }
}

#[test]
fn the_best_dealing_lacks_the_fewest_holders() {
    let key = view(Shared, &[Dealt, New, Dealt, Dealt]);
    assert_eq!(key.best_dealing(), Some((vec![0, 2, 3], 3)));

    let mut reports = dealt(5);
    reports.truncate(3);
    reports[0] = Some(after(holder(0), &import(NOW_MS + 1, 0..3)));
    let key = KeyView::new(Shared, reports);
    assert_eq!(key.best_dealing(), Some((vec![0], 2)));
}

#[test]
fn holders_are_needed_for_a_key_that_is_listed_or_can_sign() {
    for (listing, state, staying, expected) in [
        (Shared, Dealt, &[0, 1, 3][..], false),
        (Shared, Dealt, &[0, 1], true),
        (Absent, Dealt, &[0, 1], true),
        (Shared, New, &[0, 1, 3], true),
        (Absent, New, &[0, 1], false),
    ] {
        let is_needed = view(listing, &[state; 4]).needs_others_than(staying);
        assert_eq!(is_needed, expected, "{listing:?}, {state:?}, {staying:?}");
    }
}

#[test]
fn only_a_listed_key_of_four_loses_its_fourth_holder() {
    for (listing, holders, listed, expected) in [
        (Shared, 4, 3, true),
        (Absent, 4, 3, false),
        (Shared, 4, 4, false),
        (Shared, 3, 3, false),
    ] {
        let mut reports = dealt(holders);
        reports.truncate(listed);
        let loses = KeyView::new(listing, reports).loses_fourth_holder();
        assert_eq!(loses, expected, "{listing:?}, {listed} of {holders}");
    }
}

#[test]
fn a_floor_in_the_future_matters_only_at_a_holder_with_a_share() {
    for (state, now_ms, expected) in [
        (Dealt, NOW_MS, false),
        (Dealt, 0, true),
        (Deleted, 0, false),
    ] {
        let mut reports = reports(&[state, Dealt, Dealt, Dealt]);
        edit(&mut reports, 0).holder.now_ms = now_ms;
        let is_stuck = KeyView::new(Shared, reports).has_stuck_floor();
        assert_eq!(is_stuck, expected, "{state:?} at {now_ms}");
    }
}

#[test]
fn a_history_binds_only_holders_that_hold_the_key_now() {
    let history = end_of(101).as_import(KEY);
    assert!(!view(Shared, &[Dealt; 4]).holders_enforce(&history));
    assert!(view(Shared, &[Deleted; 4]).holders_enforce(&history));
    assert!(view(Shared, &[State::Restored; 4]).holders_enforce(&history));
}

#[test]
fn a_key_is_disputed_only_if_a_holder_contradicts_the_log() {
    assert_eq!(view(Absent, &[New; 4]).dispute(), None);
    assert_eq!(view(Whole, &[New; 4]).dispute(), None);
    assert_eq!(
        view(Whole, &[New, Dealt, New, New]).dispute(),
        Some((Dispute::NotWhole, vec![1]))
    );
}

#[test]
fn the_log_is_trusted_only_while_the_holders_have_no_key_at_all() {
    let mut keys = BTreeMap::from([(KEY, view(Shared, &[New; 4]))]);
    assert!(is_undisputed(&keys));
    assert_eq!(repairable(&keys, true), [KEY].into());
    assert_eq!(repairable(&keys, false), [].into());

    keys.insert(OTHER_KEY, view(Shared, &[Dealt; 4]));
    assert!(!is_undisputed(&keys));
    assert_eq!(repairable(&keys, true), [OTHER_KEY].into());
}

#[test]
fn former_holders_are_needed_until_all_listed_ones_report_their_shares() {
    for (listing, states, expected) in [
        (Shared, [Dealt; 4], false),
        (Shared, [Silent, Dealt, Dealt, Dealt], true),
        (Absent, [Silent, Dealt, Dealt, New], true),
        (Absent, [Deleted, Dealt, Dealt, New], true),
        (Absent, [Silent, Deleted, Deleted, Deleted], false),
        (Whole, [New; 4], false),
    ] {
        let is_needed = view(listing, &states).may_need_former_holders();
        assert_eq!(is_needed, expected, "{listing:?}, {states:?}");
    }
}

#[test]
fn a_deletion_is_confirmed_by_two_holders() {
    assert!(view(Absent, &[Deleted, Deleted, New, New]).is_deleted());
    assert!(!view(Absent, &[Deleted, New, New, New]).is_deleted());
}
