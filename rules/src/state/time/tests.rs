//! Floors stay apart from histories, in the state and in its changes.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::command::{Command, CommandBatch, KeyDeletion, Rejection, SignIntent};
use crate::interchange::Floors;
use crate::network::SlotClock;
use crate::slashing::{AgreedDuty, FloorCause, ImportedAttestation, Ruling, Violation};
use crate::state::tests::*;
use crate::state::*;
use crate::timeline::{Correction, TimeNote, TimeRules};

const EPOCH_MS: u64 = 384_000;

const END_OF_EPOCH_100: Floor = Floor {
    slot: 3_231,
    source: 99,
    target: 100,
};

struct Log {
    state: State,
    floors: Floors,
}

impl Log {
    /// A cluster that turns the rules on in epoch 100.
    fn new(state: State) -> Self {
        let mut log = Self {
            state,
            floors: Floors::default(),
        };
        let rules = Some(TimeRules {
            clock: SlotClock::new(0, 12_000, 32).unwrap(),
            pauses: false,
        });

        log.apply(100, Command::RaiseRules { version: 5 });
        log.apply(
            100,
            Command::NoteTime(TimeNote {
                rules,
                quiet_since_ms: None,
                term: 2,
            }),
        );
        log
    }

    /// Also checks that a restart, and a reader of the archive, would find the same floors.
    fn apply(&mut self, epoch: u64, command: Command) -> Outcome {
        let batch = CommandBatch {
            proposed_at_ms: epoch * EPOCH_MS,
            checkpoint: None,
            commands: vec![command],
        };
        let mut applied = self.state.apply(&batch);
        applied
            .changes
            .iter()
            .for_each(|change| self.floors.add(change));

        let loaded = State::from_records(
            self.state
                .records()
                .map(|record| (record.key, record.value)),
        )
        .unwrap();
        assert_eq!(loaded.digest(), self.state.digest());
        for (key, validator) in loaded.validators() {
            assert_eq!(
                self.floors.of(*key),
                loaded
                    .floor_of(validator)
                    .map(|floor| floor.marks.as_import(*key))
            );
        }

        applied.outcomes.remove(0)
    }

    fn vote(&mut self, key: PublicKey, source_epoch: u64, target_epoch: u64) -> Ruling {
        let intent = SignIntent {
            duty: AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            },
            ..block(key, 0, A)
        };
        ruling(self.apply(target_epoch, Command::Sign(intent))).unwrap()
    }

    fn correct(&mut self, epoch: u64, justified: Option<u64>) -> Outcome {
        let limit = Floor {
            slot: 0,
            source: 0,
            target: 0,
        };
        self.apply(
            epoch,
            Command::CorrectFloors(Correction {
                asked_at_ms: epoch * EPOCH_MS,
                limit,
                justified,
            }),
        )
    }

    fn exported(&self, key: PublicKey) -> (u64, u64) {
        let votes = self
            .state
            .histories_of(&[key].into())
            .next()
            .unwrap()
            .attestation
            .unwrap();
        (votes.max_source_epoch, votes.max_target_epoch)
    }
}

#[test]
fn only_a_newly_formed_cluster_pauses_by_default() {
    assert!(Log::new(ready()).state.timeline().pauses_by_default());
    assert!(!Log::new(raised()).state.timeline().pauses_by_default());
}

#[test]
fn no_entry_leaves_a_time_under_rules_that_have_no_timeline() {
    let mut log = Log {
        state: ready(),
        floors: Floors::default(),
    };

    log.apply(100, Command::RaiseRules { version: 4 });
    assert_eq!(log.vote(KEY, 99, 100), Ruling::Safe);
    assert_eq!(log.state.timeline(), &Timeline::default());

    log.apply(101, Command::RaiseRules { version: 5 });
    assert_eq!(log.state.timeline().newest_ms(), Some(101 * EPOCH_MS));
}

#[test]
fn once_there_is_a_timeline_raising_the_rules_is_an_entry_like_any_other() {
    let timeline_after = |command| {
        let mut log = Log::new(ready());
        log.apply(100, command);
        log.state.timeline
    };

    for version in 5..=RULES_VERSION {
        assert_eq!(
            timeline_after(Command::RaiseRules { version }),
            timeline_after(Command::RenewPolicy),
            "{version}"
        );
    }
}

#[test]
fn a_correction_that_arrives_an_epoch_late_changes_no_floor() {
    let mut log = Log::new(ready());
    log.apply(100, import_with_floor(sealed(OTHER, 1), END_OF_EPOCH_100));
    let floor = |log: &Log| log.state.validator(&OTHER).unwrap().floor;
    let before = floor(&log);

    let late = Command::CorrectFloors(Correction {
        asked_at_ms: 100 * EPOCH_MS,
        limit: Floor::default(),
        justified: Some(90),
    });
    assert_eq!(
        log.apply(101, late),
        Outcome::Rejected(Rejection::CorrectionOutdated)
    );
    assert_eq!(floor(&log), before);

    log.correct(101, Some(90));
    assert_ne!(floor(&log), before);
}

#[test]
fn the_floor_of_an_import_has_the_cause_that_its_rules_gave_it() {
    for (version, cause) in [
        (5, FloorCause::Import),
        (6, FloorCause::NewKey),
        (RULES_VERSION, FloorCause::NewKey),
    ] {
        let mut log = Log::new(ready());
        log.apply(100, Command::RaiseRules { version });
        log.apply(100, import_with_floor(sealed(OTHER, 1), END_OF_EPOCH_100));

        let floor = log.state.validator(&OTHER).unwrap().floor.unwrap();
        assert_eq!(floor.cause, cause, "{version}");
    }
}

#[test]
fn a_floor_from_a_fast_clock_is_exported_until_it_is_corrected_and_no_record_is_lowered() {
    let mut log = Log::new(ready());
    assert_eq!(log.vote(KEY, 99, 100), Ruling::Safe);
    let records: Vec<_> = log.state.histories().collect();

    assert!(matches!(
        log.vote(KEY, 183, 184),
        Ruling::Refused(Violation::BelowFloor(_))
    ));
    assert_eq!(log.exported(KEY), (183, 184));

    log.correct(101, Some(50));
    assert_eq!(log.exported(KEY), (99, 101));
    assert_eq!(log.state.histories().collect::<Vec<_>>(), records);
}

#[test]
fn the_floor_of_a_gap_holds_for_a_key_that_is_imported_later() {
    let mut log = Log::new(ready());
    log.apply(101, import_key(OTHER, None));
    assert!(matches!(
        log.vote(OTHER, 100, 101),
        Ruling::Refused(Violation::BelowFloor(_))
    ));
}

#[test]
fn the_floor_of_one_key_is_in_force_until_its_epoch_ends_also_after_a_restart() {
    let mut log = Log::new(ready());
    let import = Command::ImportKeyWithFloor {
        sealed: sealed(OTHER, 1),
        history: None,
        deletions_seen: 0,
        floor: Floor {
            slot: 3_263,
            source: 100,
            target: 101,
        },
    };
    log.apply(100, import);

    let records = log.state.records().map(|record| (record.key, record.value));
    let restarted = State::from_records(records).unwrap();
    for state in [&log.state, &restarted] {
        let clock = state.timeline().rules().unwrap().clock;
        let waiting_keys = [100, 101, 102].map(|epoch| {
            let floor = state.floor_in_force(clock, epoch * EPOCH_MS);
            floor.map(|floor| floor.waiting_keys)
        });
        assert_eq!(waiting_keys, [Some(1), Some(1), None]);
    }
}

#[test]
fn the_floor_of_an_import_binds_one_key_and_outlives_it() {
    let mut log = Log::new(ready());
    for key in [KEY, OTHER] {
        log.apply(100, import_with_floor(sealed(key, 1), END_OF_EPOCH_100));
    }

    assert_eq!(log.vote(KEY, 99, 100), Ruling::Safe, "it was held before");
    assert!(matches!(
        log.vote(OTHER, 99, 100),
        Ruling::Refused(Violation::BelowFloor(_))
    ));

    log.correct(100, Some(50));
    for status in [KeyDeletion::Deleted, KeyDeletion::NotActive] {
        assert_eq!(
            log.apply(100, delete_key(OTHER)),
            Outcome::KeyDeleted {
                public_key: OTHER,
                status
            }
        );
    }
    assert_eq!(log.exported(OTHER), (50, 100));
}

#[test]
fn a_history_below_its_floor_is_raised_in_a_full_export_and_counted_by_a_correction() {
    let mut log = Log::new(ready());
    assert_eq!(log.vote(KEY, 99, 100), Ruling::Safe);
    let mut expected: Vec<_> = log.state.histories().collect();

    for key in [OTHER, PublicKey([3; 48])] {
        log.apply(100, import_with_floor(sealed(key, 1), END_OF_EPOCH_100));
        expected.push(END_OF_EPOCH_100.as_import(key));
    }

    assert_eq!(log.state.covered_histories().collect::<Vec<_>>(), expected);
    assert_eq!(log.correct(100, None), Outcome::Resumed { raised: 2 });
}

#[test]
fn an_imported_vote_shows_the_state_of_the_chain_only_until_one_is_signed_here() {
    let mut log = Log::new(ready());
    let clock = log.state.timeline().rules().unwrap().clock;
    let seen_in = |log: &Log, epoch| {
        (
            log.state.highest_vote(epoch),
            log.state.highest_signed_source(clock, epoch * EPOCH_MS),
        )
    };
    let history = HistoryImport {
        public_key: OTHER,
        block: None,
        attestation: Some(ImportedAttestation {
            max_source_epoch: 99,
            max_target_epoch: 100,
            at_max_target: None,
        }),
    };

    log.apply(100, Command::ImportHistory(history));
    assert_eq!(seen_in(&log, 100), (Some((99, 100)), None));

    assert_eq!(log.vote(KEY, 50, 100), Ruling::Safe);
    assert_eq!(seen_in(&log, 100), (Some((50, 100)), Some(50)));
    assert_eq!(seen_in(&log, 99), (None, None), "both lie in the future");
}

#[test]
fn a_voter_that_is_replaced_has_not_returned() {
    let mut log = Log::new(ready());
    assert_eq!(log.vote(KEY, 50, 100), Ruling::Safe);
    log.apply(101, Command::RenewPolicy);
    let gap = log.state.timeline().gap_awaiting_voters().unwrap();

    log.apply(101, Command::RetireNode { node: 3 });
    log.apply(101, Command::VotersReturned { gap });
    assert_eq!(log.exported(KEY), (100, 101));
}

#[test]
fn a_future_vote_from_before_the_ceiling_neither_feigns_nor_hides_a_stall() {
    for (source_epoch, target_epoch) in [(99, 105), (99, 80_000), (79_999, 80_000)] {
        for (justified, is_stalled) in [(99, false), (50, true)] {
            let mut log = Log {
                state: raised(),
                floors: Floors::default(),
            };
            let duty = AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            };
            log.apply(100, import_key(OTHER, None));
            let outcome = log.apply(
                100,
                Command::Sign(SignIntent {
                    duty,
                    ..block(OTHER, 0, A)
                }),
            );
            assert_eq!(ruling(outcome), Some(Ruling::Safe));

            let mut log = Log::new(log.state);
            assert_eq!(log.vote(KEY, justified, 100), Ruling::Safe);
            log.apply(110, Command::RenewPolicy);
            assert_eq!(
                log.state.timeline().gap_awaiting_voters().is_some(),
                is_stalled,
                "{duty:?}"
            );
        }
    }
}
