//! The correction of orders that were given while all clocks were ahead.

use crate::scenario::{Lists, Rule, Scenario};
use crate::search::{NEVER_TWO, RESUMES, SIGNS_AGAIN, STAYS_OUT};
use crate::world::{EPOCH_MS, FIRST_EPOCH};
use crate::{
    COMING_BACK, DAY_MS, DELETE, FOUR, IMPORT, ONE_REPLACED, RESUME, TAKE_IN, TWO_IMPORTS,
    double_vote,
};
use consigner_safety::threshold::holder::MISDATED_MS;

/// An order that is this many epochs ahead is re-dated.
const MISDATED_EPOCHS: u64 = MISDATED_MS / EPOCH_MS + 1;

const ALL_AHEAD: Scenario = Scenario {
    plans: &[TAKE_IN, RESUME, DELETE.atomic()],
    rivals: &[double_vote(FIRST_EPOCH), double_vote(FIRST_EPOCH + 1)],
    epochs: 1,
    all_ahead_ms: DAY_MS as u64,
    ..COMING_BACK
};

/// No floor hides a fault in the sequence of the orders.
const REPLACED_AFTERWARDS: Scenario = Scenario {
    plans: &[IMPORT.atomic(), RESUME, IMPORT.atomic()],
    lists: Lists::Each(&[FOUR, FOUR, ONE_REPLACED]),
    all_ahead_ms: MISDATED_EPOCHS * EPOCH_MS,
    epochs: MISDATED_EPOCHS as u8 - 1,
    ..TWO_IMPORTS
};

/// The clocks reach the date of the import, whose waiver is later than the second deletion.
const DELETED_AGAIN: Scenario = Scenario {
    plans: &[
        DELETE.atomic().without_late_orders(),
        TAKE_IN.atomic().with_history(),
        RESUME.atomic(),
        DELETE.atomic(),
    ],
    lists: Lists::Same(FOUR),
    epochs: MISDATED_EPOCHS as u8,
    ..REPLACED_AFTERWARDS
};

/// One clock falls back to the date of a correction that is still on its way.
const FALLING_BACK: Scenario = Scenario {
    plans: &[RESUME, IMPORT.atomic(), IMPORT.atomic()],
    all_ahead_ms: 0,
    clock_errors_ms: &[-(((MISDATED_EPOCHS - 1) * EPOCH_MS) as i64)],
    ..REPLACED_AFTERWARDS
};

#[test]
fn a_key_imported_under_wrong_clocks_signs_and_can_be_deleted_after_the_correction() {
    ALL_AHEAD.keeps(&[NEVER_TWO, STAYS_OUT, SIGNS_AGAIN, RESUMES]);
    ALL_AHEAD.without(Rule::Redating).breaks(RESUMES);
}

#[test]
fn redating_keeps_the_sequence_of_orders_that_are_minutes_late() {
    REPLACED_AFTERWARDS.keeps(&[NEVER_TWO]);
    FALLING_BACK.keeps(&[NEVER_TWO]);
    FALLING_BACK
        .without(Rule::RedatingHasMargin)
        .breaks(NEVER_TWO);
}

#[test]
fn a_misdated_waiver_does_not_cover_the_next_deletion() {
    DELETED_AGAIN.keeps(&[NEVER_TWO, STAYS_OUT]);
    DELETED_AGAIN.without(Rule::WaiverIsExact).breaks(STAYS_OUT);
}

/// A holder follows both orders of the first import again, and signs with the one that has left.
#[test]
fn a_liar_a_wrong_clock_and_orders_that_are_later_still_sign_twice() {
    let epochs = MISDATED_EPOCHS as u8;
    Scenario {
        epochs,
        ..REPLACED_AFTERWARDS
    }
    .breaks(NEVER_TWO);

    let clock_errors_ms = &[-((MISDATED_EPOCHS * EPOCH_MS) as i64)];
    Scenario {
        epochs,
        clock_errors_ms,
        ..FALLING_BACK
    }
    .breaks(NEVER_TWO);
}

#[test]
fn no_correction_undoes_a_vote_that_was_signed_in_the_future() {
    let rivals = const { &[double_vote(FIRST_EPOCH + DAY_MS as u64 / EPOCH_MS + 1)] };
    Scenario {
        rivals,
        ..ALL_AHEAD
    }
    .breaks(RESUMES);
}

#[test]
#[ignore = "slow"]
fn commands_may_overlap_with_the_correction() {
    for plans in const {
        [
            &[IMPORT.atomic(), DELETE, RESUME, IMPORT],
            &[IMPORT.atomic(), IMPORT, RESUME, DELETE],
        ]
    } {
        let lists = Lists::Each(&[FOUR, ONE_REPLACED, ONE_REPLACED, ONE_REPLACED]);
        Scenario {
            plans,
            lists,
            epochs: 0,
            ..REPLACED_AFTERWARDS
        }
        .keeps(&[NEVER_TWO, STAYS_OUT]);
    }

    let plans = const { &[TAKE_IN.atomic(), RESUME, DELETE] };
    Scenario {
        plans,
        rivals: COMING_BACK.rivals,
        epochs: 2,
        ..ALL_AHEAD
    }
    .holds();
}
