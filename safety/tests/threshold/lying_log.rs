//! Listings, repairs, renewed holders and exports, while the log lies.

use crate::scenario::{Forgery, Kind, Lists, Plan, Rule, Scenario};
use crate::search::{ADDS_NO_KEY, INVENTS_NOTHING, NEVER_TWO, SIGNS_AGAIN, STAYS_OUT};
use crate::world::Group;
use crate::{
    ANY_OF_FIVE, COMING_BACK, DELETE, FOUR, IMPORT, IMPORT_AFTER_LOSS, ONE_REPLACED, TAKE_IN,
    TWO_IMPORTS, TWO_REPLACED,
};

const LIST: Plan = Plan::new(Kind::List);
const REPAIR: Plan = Plan::new(Kind::Repair);
const TRY_IMPORT: Plan = IMPORT.atomic().even_if_refused();
const TRY_REPAIR: Plan = REPAIR.atomic().even_if_refused();

const WITHOUT_LIAR: Group = 0b11_1010;

const RETIRING: Scenario = Scenario {
    plans: &[IMPORT, DELETE, LIST],
    invents_deletion: true,
    ..TWO_IMPORTS
};

const REPAIR_AND_DELETION: Scenario = Scenario {
    plans: &[IMPORT.atomic(), REPAIR, DELETE, LIST],
    lists: Lists::Each(&[FOUR, ONE_REPLACED, ONE_REPLACED, ONE_REPLACED]),
    ..RETIRING
};

/// The stops of an import may arrive even after the listing.
const DEAD_IMPORT: Scenario = Scenario {
    plans: &[IMPORT, LIST.even_if_refused(), REPAIR.atomic()],
    ..RETIRING
};

/// Such stops undo a deletion, which one holder may have missed.
const DEAD_RETURN: Scenario = Scenario {
    plans: &[
        IMPORT.atomic(),
        DELETE,
        TAKE_IN.with_history(),
        LIST.even_if_refused(),
        REPAIR.atomic(),
    ],
    ..RETIRING
};

/// The holders are renewed one by one, the liar last, and each repair succeeds.
const RENEWAL: Scenario = Scenario {
    plans: &[
        IMPORT.atomic(),
        DELETE,
        REPAIR.atomic(),
        REPAIR.atomic(),
        REPAIR.atomic().after_reinstalling(1),
        REPAIR.atomic().after_reinstalling(3),
        TRY_IMPORT,
    ],
    lists: Lists::Each(&[
        FOUR,
        FOUR,
        ONE_REPLACED,
        TWO_REPLACED,
        TWO_REPLACED,
        WITHOUT_LIAR,
        WITHOUT_LIAR,
    ]),
    ..TWO_IMPORTS
};

const EXPORT: Scenario = Scenario {
    plans: &[IMPORT.atomic(), DELETE.atomic()],
    lies_about_time: true,
    ..COMING_BACK
};

/// The command that brings the history may have another list than the import.
const LATE_HISTORY: Scenario = Scenario {
    plans: &[IMPORT.atomic(), Plan::new(Kind::Raise).with_history()],
    lists: ANY_OF_FIVE,
    ..TWO_IMPORTS
};

#[test]
fn a_history_that_the_holders_have_taken_needs_no_log() {
    LATE_HISTORY.one_by_one().keeps(&[NEVER_TWO]);
}

#[test]
fn a_key_that_is_not_listed_cannot_sign() {
    RETIRING.holds();
    REPAIR_AND_DELETION.holds();
}

#[test]
fn a_repair_does_not_finish_an_import_that_has_dealt_nothing() {
    DEAD_IMPORT.holds();
    DEAD_RETURN.holds();
}

#[test]
fn a_deleted_key_stays_out_after_all_holders_are_renewed() {
    RENEWAL.holds();

    let plans = const {
        &[
            IMPORT.atomic(),
            DELETE,
            TRY_IMPORT,
            TRY_IMPORT,
            TRY_IMPORT.after_reinstalling(1),
            TRY_IMPORT.after_reinstalling(3),
            TRY_IMPORT,
        ]
    };
    Scenario { plans, ..RENEWAL }.holds();
}

#[test]
fn a_repair_after_a_loss_may_be_repeated() {
    let plans = const {
        &[
            IMPORT.atomic(),
            REPAIR.with_others_stopped(),
            REPAIR.atomic().with_others_stopped(),
        ]
    };
    Scenario {
        plans,
        epochs: 1,
        ..IMPORT_AFTER_LOSS
    }
    .holds();
}

#[test]
fn the_log_neither_lowers_nor_silences_an_export() {
    for forgery in [
        Forgery::Empty,
        Forgery::Rival,
        Forgery::BarelyTimely,
        Forgery::FarAhead,
    ] {
        EXPORT.forging(forgery).holds();
    }
}

#[test]
fn every_rule_against_the_log_is_needed() {
    for (rule, scenario, property) in [
        (Rule::ListingAsksHolders, RETIRING, STAYS_OUT),
        (Rule::ListingNeedsAll, RETIRING, STAYS_OUT),
        (Rule::ListingCountsDeletions, RETIRING, STAYS_OUT),
        (Rule::RepairNeedsWitnesses, DEAD_IMPORT, ADDS_NO_KEY),
        (Rule::WitnessHasHadShare, DEAD_IMPORT, ADDS_NO_KEY),
        (Rule::ShareBeforeDeletionIsVoid, DEAD_RETURN, ADDS_NO_KEY),
        (Rule::AwaitedKeyNeedsThreshold, DEAD_RETURN, ADDS_NO_KEY),
        (Rule::DeletionIsPassedOn, RENEWAL, STAYS_OUT),
        (Rule::DeletionNeedsWitnesses, RETIRING, INVENTS_NOTHING),
        (Rule::HistoryReachesHolders, LATE_HISTORY, NEVER_TWO),
        (Rule::HistoryReachesEverySet, LATE_HISTORY, NEVER_TWO),
        (Rule::LogOnlyRaisesExport, EXPORT, NEVER_TWO),
        (
            Rule::LogOnlyRaisesExport,
            EXPORT.forging(Forgery::Rival),
            NEVER_TWO,
        ),
        (
            Rule::LoggedRecordIsTimely,
            EXPORT.forging(Forgery::FarAhead),
            SIGNS_AGAIN,
        ),
    ] {
        scenario.without(rule).breaks(property);
    }
}

/// The deletion has reached only the holder that stays. The two that have left sign with the liar.
#[test]
fn holders_that_are_replaced_despite_a_failed_repair_must_be_stopped() {
    let running = Scenario {
        plans: const { &[IMPORT.atomic(), DELETE, TRY_REPAIR, LIST] },
        lists: Lists::Each(&[FOUR, FOUR, ONE_REPLACED, TWO_REPLACED]),
        ..TWO_IMPORTS
    };
    running.breaks(STAYS_OUT);

    let plans = const {
        &[
            IMPORT.atomic(),
            DELETE,
            TRY_REPAIR,
            LIST.with_others_stopped(),
        ]
    };
    Scenario { plans, ..running }.keeps(&[STAYS_OUT, ADDS_NO_KEY]);
}

#[test]
fn a_repair_that_has_only_the_log_to_go_by_adds_what_the_log_lists() {
    let plans = const { &[LIST, REPAIR.with_others_stopped()] };
    Scenario { plans, ..RETIRING }.breaks(ADDS_NO_KEY);
}

#[test]
#[ignore = "slow"]
fn listings_and_repairs_may_have_any_lists() {
    RETIRING.among(ANY_OF_FIVE).holds();
    DEAD_IMPORT.among(ANY_OF_FIVE).holds();
    DEAD_RETURN
        .among(Lists::Each(&[FOUR, FOUR, FOUR, ONE_REPLACED, ONE_REPLACED]))
        .holds();
    DEAD_RETURN.among(Lists::Same(0b1_1111)).holds();
    REPAIR_AND_DELETION.one_by_one().holds();
    Scenario {
        invents_deletion: true,
        ..RENEWAL
    }
    .holds();
}
