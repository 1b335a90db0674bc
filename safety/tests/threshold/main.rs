//! Explores every order of the steps of a few commands on a threshold key, while one host lies.
//!
//! The commands concern one key, because their rules share no state between keys. Honest holders
//! are never rolled back, and a command inspects all its holders at one moment.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests"
)]

mod lying_log;
mod redating;
mod resuming;
mod scenario;
mod search;
mod world;

use consigner_safety::slashing::AgreedDuty;
use scenario::{Forgery, Justified, Kind, Lists, Plan, Rule, Scenario};
use search::{NEVER_TWO, SIGNS_AGAIN, SKIPS_RIGHTLY};
use world::{EPOCH_MS, FIRST_EPOCH, Group, KEY, OTHER_KEY, SLOTS_PER_EPOCH, vote};

const IMPORT: Plan = Plan::new(Kind::Import);
const TAKE_IN: Plan = Plan::new(Kind::TakeIn);
const DELETE: Plan = Plan::new(Kind::Delete);
const RESUME: Plan = Plan::new(Kind::Resume).with_justified(Justified::Lowest);

// The liar is the lowest bit.
const FOUR: Group = 0b00_1111;
const SIX: Group = 0b11_1111;
const ONE_REPLACED: Group = 0b01_0111;
const TWO_REPLACED: Group = 0b11_0011;
const ANY_OF_FIVE: Lists = Lists::Any {
    hosts: 5,
    sizes: &[4, 5],
};
const ANY_OF_SIX: Lists = Lists::Any {
    hosts: 6,
    sizes: &[4, 5],
};

const DAY_MS: i64 = 86_400_000;

const fn double_vote(epoch: u64) -> [AgreedDuty; 2] {
    [vote(epoch - 1, epoch); 2]
}

/// Two votes, two blocks, and a surround in either order.
const fn all_rivals(epoch: u64) -> [[AgreedDuty; 2]; 4] {
    let slot = (epoch + 1) * SLOTS_PER_EPOCH - 1;
    let inner = vote(epoch - 1, epoch);
    let outer = vote(epoch - 2, epoch + 1);
    [
        double_vote(epoch),
        [AgreedDuty::Block { slot }; 2],
        [inner, outer],
        [outer, inner],
    ]
}

const TWO_IMPORTS: Scenario = Scenario {
    plans: &[IMPORT, IMPORT],
    lists: Lists::Same(FOUR),
    rivals: &[double_vote(FIRST_EPOCH)],
    overtaker: None,
    asks_one_by_one: false,
    has_clock: false,
    epochs: 0,
    clock_errors_ms: &[],
    all_ahead_ms: 0,
    forgery: Forgery::Empty,
    invents_deletion: false,
    lies_about_time: false,
    is_dealt_under_any_id: false,
    dropped: None,
};

const IMPORT_AND_DELETION: Scenario = Scenario {
    plans: &[IMPORT, DELETE],
    ..TWO_IMPORTS
};

const DELETION_AND_IMPORT: Scenario = Scenario {
    plans: &[DELETE, IMPORT],
    ..TWO_IMPORTS
};

/// Two commands overlap on a key that is in use.
const IN_USE: [Scenario; 3] = [
    Scenario {
        plans: &[IMPORT.atomic(), IMPORT, IMPORT],
        ..TWO_IMPORTS
    },
    Scenario {
        plans: &[IMPORT.atomic(), IMPORT, DELETE],
        ..TWO_IMPORTS
    },
    Scenario {
        plans: &[IMPORT.atomic(), DELETE, IMPORT],
        ..TWO_IMPORTS
    },
];

const SAME_MILLISECOND: Scenario = Scenario {
    plans: &[IMPORT.atomic(), IMPORT, DELETE.with_clock_error(-1)],
    ..TWO_IMPORTS
};

/// The key wanders, and the last command may have an outdated list.
const WANDERING: Scenario = Scenario {
    plans: &[IMPORT.atomic(), IMPORT.atomic(), IMPORT.atomic(), DELETE],
    lists: ANY_OF_SIX,
    ..TWO_IMPORTS
};

const FALSE_IDS: Scenario = Scenario {
    plans: &[IMPORT.atomic(), IMPORT.atomic()],
    lists: ANY_OF_FIVE,
    is_dealt_under_any_id: true,
    ..TWO_IMPORTS
};

/// The key comes from one signer without its history, and goes on to another.
const PASSING_THROUGH: Scenario = Scenario {
    plans: &[TAKE_IN.atomic(), DELETE],
    rivals: &all_rivals(FIRST_EPOCH),
    has_clock: true,
    epochs: 1,
    lies_about_time: true,
    ..TWO_IMPORTS
};

/// The floors lie just beyond what the holders' clocks account for.
const HIGH_FLOORS: [Scenario; 2] = [
    Scenario {
        plans: &[
            TAKE_IN.atomic().with_justified(Justified::CurrentEpoch),
            DELETE.atomic(),
        ],
        ..PASSING_THROUGH
    },
    Scenario {
        plans: &[
            TAKE_IN.atomic().with_clock_error(3_000),
            DELETE.atomic().with_clock_error(3_000),
        ],
        ..PASSING_THROUGH
    },
];

const COMING_BACK: Scenario = Scenario {
    plans: &[IMPORT.atomic(), DELETE, TAKE_IN.atomic()],
    rivals: &all_rivals(FIRST_EPOCH + 1),
    epochs: 2,
    lies_about_time: false,
    ..PASSING_THROUGH
};

const STALLED_CHAIN: Scenario = Scenario {
    plans: &[
        TAKE_IN.atomic().with_justified(Justified::Lowest),
        IMPORT,
        RESUME.atomic(),
    ],
    lists: Lists::Each(&[FOUR, ONE_REPLACED, ONE_REPLACED]),
    ..COMING_BACK
};

/// A host is replaced while the floor of the first import may still last, and the key then moves on.
const REPAIRED: Scenario = Scenario {
    plans: &[TAKE_IN.atomic(), IMPORT, DELETE.atomic()],
    lists: Lists::Each(&[FOUR, ONE_REPLACED, ONE_REPLACED]),
    ..COMING_BACK
};

/// Two of six holders may miss the deletion. With the liar, they are enough to sign among the four that remain.
const BACK_WITH_FEWER_HOLDERS: Scenario = Scenario {
    plans: &[IMPORT.atomic(), DELETE, TAKE_IN.atomic()],
    lists: Lists::Each(&[SIX, SIX, FOUR]),
    rivals: &[double_vote(FIRST_EPOCH + 1)],
    epochs: 1,
    ..COMING_BACK
};

/// The repair's clock is ahead, so that a deletion and a return can come between its inspection and its stop.
const BACK_DURING_REPAIR: Scenario = Scenario {
    plans: &[
        IMPORT.atomic(),
        IMPORT.with_clock_error(3_000),
        DELETE.atomic(),
        TAKE_IN,
    ],
    lists: Lists::Same(FOUR),
    ..BACK_WITH_FEWER_HOLDERS
};

const LATE_CORRECTION: Scenario = Scenario {
    plans: &[IMPORT.atomic(), RESUME, DELETE.atomic(), TAKE_IN.atomic()],
    ..COMING_BACK
};

/// The only honest holders that know of a signature may be gone.
const IMPORT_AFTER_LOSS: Scenario = Scenario {
    plans: &[
        IMPORT.atomic(),
        IMPORT.with_others_stopped(),
        DELETE.atomic(),
    ],
    lists: Lists::Each(&[FOUR, TWO_REPLACED, TWO_REPLACED]),
    ..COMING_BACK
};

const DELETION_AFTER_LOSS: Scenario = Scenario {
    plans: &[IMPORT.atomic(), DELETE.with_others_stopped()],
    lists: Lists::Each(&[FOUR, TWO_REPLACED]),
    lies_about_time: true,
    ..COMING_BACK
};

const WRONG_CLOCK: Scenario = Scenario {
    plans: &[
        TAKE_IN.atomic(),
        IMPORT.atomic(),
        RESUME.atomic(),
        DELETE.atomic(),
    ],
    rivals: &[
        double_vote(FIRST_EPOCH),
        double_vote(FIRST_EPOCH + 1),
        double_vote(FIRST_EPOCH + 50),
    ],
    asks_one_by_one: true,
    clock_errors_ms: &[0, -(EPOCH_MS as i64), DAY_MS],
    lies_about_time: false,
    ..PASSING_THROUGH
};

const FAST_COMMAND: Scenario = Scenario {
    plans: &[
        IMPORT.atomic(),
        DELETE.with_clock_error(DAY_MS),
        IMPORT.atomic(),
    ],
    ..WRONG_CLOCK
};

const LATER_VOTE: AgreedDuty = vote(FIRST_EPOCH - 1, FIRST_EPOCH);
const LATER_BLOCK: AgreedDuty = AgreedDuty::Block {
    slot: FIRST_EPOCH * SLOTS_PER_EPOCH,
};

const OVERTAKEN: Scenario = Scenario {
    plans: &[IMPORT.atomic()],
    rivals: &all_rivals(FIRST_EPOCH - 2),
    overtaker: Some((KEY, LATER_VOTE)),
    ..TWO_IMPORTS
};

/// A holder leaves the list, and comes back with its recent steps.
const OVERTAKEN_AND_RELISTED: Scenario = Scenario {
    plans: &[IMPORT.atomic(); 3],
    lists: Lists::Each(&[FOUR, ONE_REPLACED, 0b01_1011]),
    rivals: &[double_vote(FIRST_EPOCH - 2)],
    ..OVERTAKEN
};

/// The export has no steps, and the history that comes back raises the watermarks.
const OVERTAKEN_AND_EXPORTED: Scenario = Scenario {
    plans: &[IMPORT.atomic(), DELETE, TAKE_IN.atomic().with_history()],
    rivals: OVERTAKEN_AND_RELISTED.rivals,
    ..OVERTAKEN
};

#[test]
fn commands_may_overlap_and_die() {
    for scenario in [
        TWO_IMPORTS,
        IMPORT_AND_DELETION,
        DELETION_AND_IMPORT,
        SAME_MILLISECOND,
    ] {
        scenario.one_by_one().holds();
    }
    for scenario in IN_USE {
        scenario
            .among(Lists::Each(&[FOUR, ONE_REPLACED, FOUR]))
            .holds();
    }
}

#[test]
fn two_commands_may_have_any_lists() {
    for scenario in [TWO_IMPORTS, IMPORT_AND_DELETION, DELETION_AND_IMPORT] {
        scenario.among(ANY_OF_SIX).holds();
    }
}

#[test]
fn the_liar_cannot_claim_the_share_of_the_host_that_it_replaces() {
    // Its id sorts into the same position.
    TWO_IMPORTS
        .among(Lists::Each(&[0b1_1110, 0b1_1101]))
        .holds();
}

#[test]
fn a_key_may_come_from_another_signer_and_go_to_one() {
    PASSING_THROUGH.holds();
    COMING_BACK.holds();
}

#[test]
fn a_high_floor_is_exported_too() {
    HIGH_FLOORS.into_iter().for_each(Scenario::holds);
}

#[test]
fn floors_may_be_corrected() {
    STALLED_CHAIN.holds();
    LATE_CORRECTION.holds();
}

#[test]
fn holders_that_could_sign_all_along_may_keep_their_floors() {
    REPAIRED.holds();
    BACK_WITH_FEWER_HOLDERS.holds();
    BACK_DURING_REPAIR.holds();
}

#[test]
fn floors_cover_what_lost_holders_have_signed() {
    IMPORT_AFTER_LOSS.holds();
    DELETION_AFTER_LOSS.holds();
}

#[test]
fn a_wrong_clock_costs_at_most_its_host() {
    WRONG_CLOCK.holds();
    FAST_COMMAND.holds();
}

#[test]
fn messages_may_arrive_out_of_order() {
    OVERTAKEN.holds();
    OVERTAKEN.overtaken_by(KEY, LATER_BLOCK).holds();
    OVERTAKEN.overtaken_by(OTHER_KEY, LATER_VOTE).holds();
    OVERTAKEN_AND_RELISTED.holds();
    OVERTAKEN_AND_EXPORTED.holds();
}

#[test]
fn without_any_rule_for_late_messages_the_key_signs_twice() {
    for (rule, scenario) in [
        (
            Rule::StepIsOfSameKey,
            OVERTAKEN.overtaken_by(OTHER_KEY, LATER_VOTE),
        ),
        (Rule::StepIsOfSameKind, OVERTAKEN),
        (Rule::LateMessageFollowsHistory, OVERTAKEN),
        (Rule::LateMessagePrecedesStep, OVERTAKEN),
        (Rule::LateMessageSplitsStep, OVERTAKEN),
        (Rule::AcceptForgetsSteps, OVERTAKEN_AND_RELISTED),
    ] {
        scenario.without(rule).breaks(NEVER_TWO);
    }
}

#[test]
fn without_any_rule_for_orders_the_key_signs_twice() {
    let one_replaced = TWO_IMPORTS.among(Lists::Each(&[FOUR, ONE_REPLACED]));
    let two_replaced = TWO_IMPORTS.among(Lists::Each(&[FOUR, TWO_REPLACED]));

    for (rule, scenario) in [
        (Rule::NoOlderOrder, one_replaced),
        (Rule::StopErasesShare, one_replaced),
        (Rule::StopRecordsSet, two_replaced),
        (Rule::AcceptFollowsItsStop, one_replaced),
        (Rule::AcceptMerges, one_replaced),
        (Rule::ImportStopsAll, two_replaced),
        (Rule::NamedSetsAreStopped, two_replaced),
        (
            Rule::DeletionNeedsExperience,
            IMPORT_AND_DELETION.among(two_replaced.lists),
        ),
        (Rule::DeletionOutlastsImport, DELETION_AND_IMPORT),
        (Rule::DeletedKeyIsLeftOut, DELETION_AND_IMPORT),
    ] {
        scenario.without(rule).breaks(NEVER_TWO);
    }
}

#[test]
fn without_any_rule_for_floors_the_key_signs_twice() {
    let arriving = Scenario {
        plans: &[TAKE_IN],
        ..PASSING_THROUGH
    };

    for (rule, scenario) in [
        (Rule::Floor, arriving),
        (Rule::FloorHasSource, arriving),
        (Rule::OnlySignersKeepFloors, COMING_BACK),
        (Rule::KeptDealingCanSign, BACK_WITH_FEWER_HOLDERS),
        (Rule::NoOlderCorrection, LATE_CORRECTION),
        (Rule::Ceiling, IMPORT_AFTER_LOSS),
        (Rule::ExportHasFloors, PASSING_THROUGH),
        (Rule::ExportCoversLostHolders, DELETION_AFTER_LOSS),
        // Floors do not make this rule redundant.
        (Rule::AcceptMerges, STALLED_CHAIN),
    ] {
        scenario.without(rule).breaks(NEVER_TWO);
    }
}

#[test]
fn without_any_bound_on_the_future_the_key_falls_silent() {
    for (rule, scenario) in [
        (Rule::NoFutureOrder, FAST_COMMAND),
        (Rule::Ceiling, WRONG_CLOCK),
        (Rule::Credibility, PASSING_THROUGH),
    ] {
        scenario.without(rule).breaks(SIGNS_AGAIN);
    }
}

#[test]
fn two_of_three_sign_twice_if_one_of_them_lies() {
    TWO_IMPORTS.among(Lists::Same(0b0111)).breaks(NEVER_TWO);
    TWO_IMPORTS.among(Lists::Same(0b1110)).holds();
}

/// The liar is dealt a share under the id of a host that joins later. Rule (g) then counts that
/// host, and the liar under yet another id, as two holders that have stopped. That is why the
/// commands demand a proof of each id.
#[test]
fn a_borrowed_id_signs_twice_only_if_two_holders_are_replaced_at_once() {
    FALSE_IDS.keeps(&[NEVER_TWO, SIGNS_AGAIN]);
    FALSE_IDS
        .among(Lists::Each(&[FOUR, TWO_REPLACED]))
        .breaks(NEVER_TWO);
}

#[test]
fn a_new_host_with_the_id_of_its_predecessor_makes_an_import_skip_the_key() {
    FALSE_IDS.breaks(SKIPS_RIGHTLY);
}

/// The fast clock makes the liar's watermarks credible.
#[test]
fn a_liar_and_a_fast_clock_together_silence_the_key() {
    let scenario = Scenario {
        plans: const { &[TAKE_IN.atomic(), DELETE.atomic()] },
        lies_about_time: true,
        ..WRONG_CLOCK
    };
    scenario.keeps(&[NEVER_TWO]);
    scenario.breaks(SIGNS_AGAIN);
}

/// The liar's vote had a source that the chain never justified, and only lost holders knew of it.
#[test]
fn lowering_the_source_after_an_intrusion_and_a_loss_signs_twice() {
    let plans = const {
        &[
            IMPORT.atomic(),
            IMPORT.atomic().with_others_stopped(),
            RESUME,
        ]
    };
    Scenario {
        plans,
        ..IMPORT_AFTER_LOSS
    }
    .breaks(NEVER_TWO);
}

#[test]
fn a_deletion_that_only_lost_holders_knew_of_signs_twice() {
    let plans = const {
        &[
            IMPORT.atomic(),
            DELETE,
            IMPORT.atomic().with_others_stopped(),
        ]
    };
    let lists = Lists::Each(&[FOUR, FOUR, TWO_REPLACED]);
    Scenario {
        plans,
        lists,
        ..IMPORT_AFTER_LOSS
    }
    .breaks(NEVER_TWO);
}

#[test]
#[ignore = "slow"]
fn partial_signatures_may_be_collected_across_commands_with_any_lists() {
    for scenario in [TWO_IMPORTS, IMPORT_AND_DELETION, DELETION_AND_IMPORT] {
        scenario.among(ANY_OF_SIX).one_by_one().holds();
    }
    OVERTAKEN.one_by_one().holds();
}

#[test]
#[ignore = "slow"]
fn commands_may_overlap_while_epochs_pass() {
    let passing = Scenario {
        plans: &[TAKE_IN, DELETE],
        ..PASSING_THROUGH
    };
    passing.holds();
    Scenario {
        lies_about_time: false,
        ..passing
    }
    .among(ANY_OF_FIVE)
    .holds();

    let plans = const { &[IMPORT.atomic(), DELETE, TAKE_IN] };
    Scenario {
        plans,
        ..COMING_BACK
    }
    .holds();

    let plans = const { &[IMPORT.atomic(), IMPORT.with_others_stopped(), DELETE] };
    Scenario {
        plans,
        ..IMPORT_AFTER_LOSS
    }
    .holds();

    let plans = const { &[TAKE_IN.atomic(), IMPORT, DELETE] };
    Scenario {
        plans,
        asks_one_by_one: false,
        ..WRONG_CLOCK
    }
    .holds();
}

#[test]
#[ignore = "slow"]
fn a_key_in_use_survives_commands_with_any_lists() {
    WANDERING.holds();
    for scenario in IN_USE {
        scenario.among(ANY_OF_SIX).holds();
    }

    Scenario {
        rivals: OVERTAKEN.rivals,
        ..OVERTAKEN_AND_EXPORTED
    }
    .holds();

    let plans = const { &[IMPORT.atomic(), IMPORT.atomic(), IMPORT] };
    Scenario {
        plans,
        ..OVERTAKEN_AND_RELISTED
    }
    .holds();
}
