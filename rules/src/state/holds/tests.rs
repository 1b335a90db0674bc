//! What begins a hold, what ends it, and what does neither.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::clock::SlotClock;
use crate::command::{Command, CommandBatch, Rejection, SignIntent};
use crate::hold::outage::{EarlyVotes, Outage};
use crate::hold::{Group, Hold, HoldCause, HoldChange, HoldState, KeyKind};
use crate::key_sources::{Finding, Source, SourceKind};
use crate::slashing::{AgreedDuty, Ruling, Violation};
use crate::state::tests::*;
use crate::state::*;
use crate::timeline::{Correction, TimeNote, TimeRules};

const EPOCH_MS: u64 = 384_000;

const IMPORTED: Group = Group {
    since: 100,
    cause: HoldCause::Import,
};

fn clock() -> SlotClock {
    SlotClock::new(0, 12_000, 32).unwrap()
}

fn note_time(quiet_since_ms: Option<u64>) -> Command {
    Command::NoteTime(TimeNote {
        rules: Some(TimeRules {
            clock: clock(),
            pauses: true,
        }),
        quiet_since_ms,
        term: 2,
    })
}

/// A protected cluster in epoch 100, which signs with [`KEY`].
struct Log {
    state: State,
    now_ms: u64,
}

impl Log {
    fn new() -> Self {
        let mut log = Self {
            state: ready(),
            now_ms: 100 * EPOCH_MS,
        };
        log.apply(Command::RaiseRules { version: 8 });
        log.apply(note_time(None));
        log.apply(Command::SetProtection(true));
        log
    }

    /// Also checks that a restart would find the same holds.
    fn apply(&mut self, command: Command) -> Outcome {
        let mut applied = self.state.apply(&CommandBatch {
            proposed_at_ms: self.now_ms,
            checkpoint: None,
            commands: vec![command],
        });
        let loaded = reloaded(&self.state);
        assert_eq!(loaded.digest(), self.state.digest());
        assert_eq!(loaded.held_keys(), self.state.held_keys());
        applied.outcomes.remove(0)
    }

    fn change(&mut self, change: HoldChange) {
        self.apply(Command::ChangeHolds(change));
    }

    fn run_until(&mut self, epoch: u64) {
        while self.now_ms < epoch * EPOCH_MS {
            self.now_ms += 12_000;
            self.apply(note_time(None));
        }
    }

    fn import(&mut self, sealed: SealedKey) {
        let floor = Floor::covering(clock(), self.now_ms).unwrap();
        self.apply(import_with_floor(sealed, floor));
    }

    fn withhold(&mut self, key: PublicKey) {
        for finding in [Finding::Offered, Finding::Lacking] {
            self.apply(Command::NoteKeySource {
                source: Source {
                    node: 1,
                    kind: SourceKind::Keystores,
                },
                finding,
                keys: vec![key],
            });
        }
        assert!(self.state.withholds(&key));
    }

    fn resume(&mut self, epoch: u64) {
        self.apply(Command::CorrectFloors(Correction {
            asked_at_ms: self.now_ms,
            limit: Floor::before(clock(), epoch).unwrap(),
            justified: None,
        }));
    }

    fn watched(&mut self, group: Group, epoch: u64) {
        self.change(HoldChange::Watched { group, epoch });
    }

    fn sign(&mut self, key: PublicKey, duty: AgreedDuty) -> Ruling {
        let intent = SignIntent {
            duty,
            ..block(key, 0, A)
        };
        ruling(self.apply(Command::Sign(intent))).unwrap()
    }

    fn vote(&mut self, key: PublicKey) -> Ruling {
        let target_epoch = clock().epoch_at(self.now_ms);
        let vote = AgreedDuty::Attestation {
            source_epoch: target_epoch - 1,
            target_epoch,
        };
        self.sign(key, vote)
    }

    fn standing(&self, key: PublicKey) -> Option<HoldState> {
        Some(self.state.hold_of(&key)?.standing)
    }
}

#[test]
fn an_imported_key_signs_only_exits_until_an_epoch_was_watched() {
    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.run_until(102);

    let held = Ruling::Refused(Violation::Held(Hold::waiting(IMPORTED)));
    assert_eq!(log.vote(OTHER), held);
    assert_eq!(log.sign(OTHER, AgreedDuty::Block { slot: 3_264 }), held);
    let exit = AgreedDuty::VoluntaryExit {
        epoch: 1,
        validator_index: 2,
    };
    assert_eq!(
        [log.sign(OTHER, exit), log.vote(KEY)],
        [Ruling::Safe, Ruling::Safe]
    );

    log.watched(IMPORTED, 100);
    assert_eq!(log.vote(OTHER), held);
    log.watched(IMPORTED, 101);
    assert_eq!(log.vote(OTHER), Ruling::Safe);
}

#[test]
fn a_take_over_a_duplicate_a_split_and_a_repair_neither_begin_a_hold_nor_end_one() {
    let mut log = Log::new();
    log.apply(import_key(PublicKey([3; 48]), None));
    log.import(sealed(OTHER, 2));
    log.run_until(101);

    for key in [KEY, OTHER] {
        log.import(sealed(key, 3));
        log.import(SealedKey::shared(key));
        log.import(SealedKey::shared(key));
    }
    let expected = [(Hold::waiting(IMPORTED), [OTHER].into())].into();
    assert_eq!(*log.state.held_keys(), expected);

    log.change(HoldChange::Begin(vec![KEY, PublicKey([9; 48])]));
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));
    assert_eq!(log.state.validators().len(), 3);
}

#[test]
fn nothing_that_beacon_nodes_report_stops_a_running_key() {
    let mut log = Log::new();
    log.change(HoldChange::Block {
        group: IMPORTED,
        seen: vec![(KEY, 100)],
    });
    assert_eq!(log.vote(KEY), Ruling::Safe);
}

#[test]
fn a_blocked_group_outlasts_everything_but_the_operators_resume() {
    let mut log = Log::new();
    let third = PublicKey([3; 48]);
    log.import(sealed(OTHER, 2));
    log.import(sealed(third, 2));
    log.run_until(102);
    log.change(HoldChange::Block {
        group: IMPORTED,
        seen: vec![(OTHER, 102)],
    });

    log.run_until(104);
    log.watched(IMPORTED, 103);
    log.change(HoldChange::NoDeposit(vec![OTHER, third]));
    log.change(HoldChange::Begin(vec![OTHER, third]));
    log.change(HoldChange::Override);
    log.now_ms += 20 * EPOCH_MS;
    log.apply(Command::SetProtection(false));
    log.apply(Command::SetProtection(true));
    log.resume(126);
    assert_eq!(
        [log.standing(OTHER), log.standing(third)],
        [Some(HoldState::Seen(102)), Some(HoldState::Blocked)]
    );
    assert_eq!(log.state.blocked_key_count(), 2);

    log.change(HoldChange::Unblock);
    let restarted = Hold::waiting(Group {
        since: 124,
        ..IMPORTED
    });
    assert_eq!(log.state.held_keys()[&restarted], [OTHER, third].into());
}

#[test]
fn only_a_silence_of_over_an_epoch_holds_running_keys_even_if_no_record_was_lost() {
    for (silence_ms, is_protected, is_held) in [
        (EPOCH_MS, true, false),
        (EPOCH_MS + 1, true, true),
        (EPOCH_MS + 1, false, false),
    ] {
        let mut log = Log::new();
        log.apply(Command::SetProtection(is_protected));
        log.now_ms += silence_ms;
        log.apply(note_time(Some(0)));
        assert_eq!(log.vote(KEY) != Ruling::Safe, is_held, "{silence_ms}");
    }
}

const RETURNING: Group = Group {
    since: 101,
    cause: HoldCause::Outage,
};

#[test]
fn an_outage_of_the_keys_keeps_their_hold_for_as_long_as_it_is_reported() {
    let mut log = Log::new();
    log.live_through(Part::WithoutKeys(3 * 32));
    log.watched(RETURNING, 102);
    assert_eq!(log.state.hold_of(&KEY), Some(Hold::waiting(RETURNING)));

    log.live_through(Part::Signing(1));
    log.watched(RETURNING, 102);
    assert_eq!(log.vote(KEY), Ruling::Safe);
}

#[test]
fn no_hold_ends_in_an_epoch_whose_first_duties_fell_into_an_outage() {
    let mut log = Log::new();
    log.live_through(Part::WithoutKeys(3 * 32 + 1));
    log.live_through(Part::Signing(1));
    log.watched(RETURNING, 102);
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));

    log.run_until(105);
    log.watched(RETURNING, 104);
    assert_eq!(log.vote(KEY), Ruling::Safe);
}

#[test]
fn a_group_that_returns_bars_no_other_from_starting_in_the_same_epoch() {
    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.live_through(Part::Down(33));
    log.run_until(104);
    log.watched(IMPORTED, 103);
    log.live_through(Part::Down(33));
    let later = log.state.hold_of(&OTHER).unwrap().group;
    assert_eq!((later.since, later.cause), (105, HoldCause::Outage));

    log.run_until(107);
    log.live_through(Part::Signing(1));
    log.watched(RETURNING, 106);
    log.watched(later, 106);
    assert_eq!([log.standing(KEY), log.standing(OTHER)], [None, None]);
}

#[test]
fn a_hold_that_ends_late_counts_as_an_outage_until_then() {
    let mut log = Log::new();
    log.live_through(Part::Down(33));
    log.run_until(103);
    log.live_through(Part::Signing(15));
    log.watched(RETURNING, 102);
    assert_eq!(log.standing(KEY), None);

    log.live_through(Part::Signing(3));
    log.live_through(Part::WithoutKeys(1));
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));
}

#[test]
fn a_hold_is_overdue_only_long_after_an_outage_of_the_keys_has_ended() {
    let mut log = Log::new();
    let is_overdue = |log: &Log| {
        let barred_through = log.state.barred_through(&KEY, clock(), log.now_ms);
        RETURNING.is_overdue(barred_through, clock().epoch_at(log.now_ms))
    };
    log.live_through(Part::WithoutKeys(10 * 32));
    assert!(!is_overdue(&log));
    log.live_through(Part::Signing(3 * 32));
    assert!(!is_overdue(&log));
    log.live_through(Part::Signing(32));
    assert!(is_overdue(&log));
}

#[test]
fn the_hold_after_an_outage_is_part_of_it_but_that_of_new_keys_is_not() {
    use Part::*;
    let cases: [(&[Part], bool); 4] = [
        (&[Down(2)], true),
        (&[WithoutKeys(1)], true),
        (&[Signing(16), WithoutQuorum(2)], true),
        (&[Signing(17), Down(2)], false),
    ];
    for (parts, is_held) in cases {
        let mut log = Log::new();
        log.live_through(Down(33));
        log.run_until(103);
        log.watched(RETURNING, 102);
        assert_eq!(log.standing(KEY), None);
        for part in parts {
            log.live_through(*part);
            // A repeated report starts no key, so it must not prolong the outage.
            log.watched(RETURNING, 102);
        }
        assert_eq!(log.standing(KEY).is_some(), is_held, "{parts:?}");
    }

    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.run_until(102);
    log.watched(IMPORTED, 101);
    log.live_through(Down(2));
    assert_eq!([log.standing(KEY), log.standing(OTHER)], [None, None]);
}

#[test]
fn an_outage_of_the_keys_outlasts_a_restart_but_two_short_ones_do_not_add_up() {
    for has_ended in [false, true] {
        let mut log = Log::new();
        log.change(HoldChange::Outage(KeyKind::Whole));
        if has_ended {
            log.change(HoldChange::OutageEnded(KeyKind::Whole));
        }

        log.state = reloaded(&log.state);
        log.run_until(102);
        log.change(HoldChange::Outage(KeyKind::Whole));
        assert_eq!(log.standing(KEY).is_none(), has_ended);
    }
}

#[test]
fn an_outage_of_one_kind_of_key_neither_holds_nor_bars_the_other() {
    for (kind, silent, signing) in [(KeyKind::Whole, KEY, OTHER), (KeyKind::Shared, OTHER, KEY)] {
        let mut log = Log::new();
        log.import(SealedKey::shared(OTHER));
        log.change(HoldChange::Override);
        log.change(HoldChange::Outage(kind));
        log.run_until(102);
        log.change(HoldChange::Outage(kind));
        assert_eq!(log.standing(silent), Some(HoldState::Waiting));
        assert_eq!(log.vote(signing), Ruling::Safe);

        // As a silence of the log would, this puts the other key into the same group.
        let group = log.state.hold_of(&silent).unwrap().group;
        log.state.set_hold(&signing, Some(Hold::waiting(group)));
        log.run_until(105);
        log.watched(group, 104);
        log.change(HoldChange::OutageEnded(kind));
        assert_eq!(log.standing(silent), Some(HoldState::Waiting));
        assert_eq!(log.standing(signing), None);
    }
}

impl Log {
    /// Asks for a vote as a client does whose clock is two epochs ahead of the cluster's.
    fn vote_early(&mut self, key: PublicKey) {
        let target_epoch = clock().epoch_at(self.now_ms) + 2;
        let vote = AgreedDuty::Attestation {
            source_epoch: target_epoch - 1,
            target_epoch,
        };
        assert!(matches!(self.sign(key, vote), Ruling::Refused(_)));
    }
}

#[test]
fn an_early_vote_holds_both_kinds_of_key_once_if_none_is_signed_for_two_epochs() {
    let mut log = Log::new();
    log.import(SealedKey::shared(OTHER));
    log.change(HoldChange::Override);
    for epoch in 100..=102 {
        log.run_until(epoch);
        log.vote_early(KEY);
    }
    assert_eq!(log.state.held_key_count(), 0);

    log.run_until(103);
    assert_eq!(log.state.held_key_count(), 2);

    // That no more votes come says nothing about the clocks.
    let group = log.state.hold_of(&KEY).unwrap().group;
    log.run_until(107);
    log.watched(group, 106);
    assert_eq!(log.state.held_key_count(), 2);

    log.vote(KEY);
    log.run_until(109);
    log.watched(group, 108);
    log.run_until(112);
    assert_eq!(log.state.held_key_count(), 0);
}

/// The epoch in which [`KEY`] starts, if `ask` runs early in each epoch and a beacon node sees nobody.
fn first_start(log: &mut Log, ask: impl Fn(&mut Log, u64)) -> Option<u64> {
    (101..120).find(|&epoch| {
        log.run_until(epoch);
        let Some(hold) = log.state.hold_of(&KEY) else {
            ask(log, epoch);
            return false;
        };
        log.watched(hold.group, epoch - 1);
        if log.state.hold_of(&KEY).is_some() {
            log.now_ms += 12_000;
            ask(log, epoch);
            log.watched(hold.group, epoch - 1);
        }
        log.state.hold_of(&KEY).is_none()
    })
}

#[test]
fn no_hold_ends_while_every_vote_is_early() {
    // The key is held in epoch 103. After a vote in time, it starts in the next odd epoch.
    for (run_ended_in, start) in [(108, Some(109)), (109, Some(111)), (120, None)] {
        let ask = |log: &mut Log, epoch| {
            if epoch < run_ended_in {
                log.vote_early(KEY);
            } else {
                log.vote(KEY);
            }
        };
        let mut log = Log::new();
        log.vote_early(KEY);
        assert_eq!(first_start(&mut log, ask), start, "{run_ended_in}");
        assert_eq!(log.state.early_votes().have_held_keys(), start.is_none());
    }
}

#[test]
fn one_early_vote_keeps_the_hold_of_an_import_from_ending() {
    let mut log = Log::new();
    log.change(HoldChange::Begin(vec![KEY]));
    let ask = |log: &mut Log, epoch| {
        if epoch == 101 {
            log.vote_early(KEY);
        }
    };
    assert_eq!(first_start(&mut log, ask), None);
    assert_eq!(log.state.hold_of(&KEY), Some(Hold::waiting(IMPORTED)));
}

#[test]
fn a_hold_ends_only_if_the_last_vote_came_in_time() {
    for (is_last_in_time, start) in [(true, Some(102)), (false, None)] {
        let mut log = Log::new();
        log.change(HoldChange::Begin(vec![KEY]));
        let ask = |log: &mut Log, _| {
            log.vote(KEY);
            log.vote_early(KEY);
            if is_last_in_time {
                log.vote(KEY);
            }
        };
        assert_eq!(first_start(&mut log, ask), start);
    }
}

#[test]
fn a_key_is_not_blocked_by_what_it_signed_while_the_clocks_were_behind() {
    for part in [Part::Signing(72), Part::Down(40)] {
        let mut log = Log::new();
        log.vote_early(KEY);
        log.live_through(part);
        let group = log.state.hold_of(&KEY).unwrap().group;

        // The report is the first entry after the clocks are set.
        log.now_ms = 106 * EPOCH_MS;
        log.change(HoldChange::Block {
            group,
            seen: vec![(KEY, 105)],
        });

        let expected = Group {
            since: 106,
            ..group
        };
        assert_eq!(
            log.state.hold_of(&KEY),
            Some(Hold::waiting(expected)),
            "{part:?}"
        );
    }
}

#[test]
fn clocks_that_go_back_for_a_moment_hold_no_key() {
    let mut log = Log::new();
    log.now_ms -= 8 * EPOCH_MS;
    log.vote_early(KEY);
    log.now_ms += 8 * EPOCH_MS;
    log.run_until(102);
    assert_eq!(log.standing(KEY), None);
}

#[test]
fn a_signed_vote_or_the_override_makes_up_for_an_early_vote() {
    let cures: [fn(&mut Log); 2] = [
        |log| assert_eq!(log.vote(KEY), Ruling::Safe),
        |log| log.change(HoldChange::Override),
    ];
    for cure in cures {
        let mut log = Log::new();
        log.vote_early(KEY);
        log.run_until(102);
        cure(&mut log);
        log.run_until(105);
        assert_eq!(log.standing(KEY), None);
    }
}

#[test]
fn an_early_vote_leaves_no_record_without_the_protection() {
    let mut log = Log::new();
    log.apply(Command::SetProtection(false));
    log.vote_early(KEY);
    assert_eq!(log.state.early_votes, EarlyVotes::default());
}

/// A number of slots in the life of a cluster.
#[derive(Debug, Clone, Copy)]
enum Part {
    Signing(u64),
    /// The leader reports in each that no key can sign.
    WithoutKeys(u64),
    /// No entry is written, and a floor follows.
    Down(u64),
    /// No entry is written, but a voter proves that none was lost.
    WithoutQuorum(u64),
}

impl Log {
    fn live_through(&mut self, part: Part) {
        match part {
            Part::Signing(slots) => {
                if self
                    .state
                    .outage(KeyKind::Whole)
                    .is_some_and(Outage::is_reported)
                {
                    self.change(HoldChange::OutageEnded(KeyKind::Whole));
                }
                for _ in 0..slots {
                    self.now_ms += 12_000;
                    self.apply(note_time(None));
                }
            }
            Part::WithoutKeys(slots) => {
                self.change(HoldChange::Outage(KeyKind::Whole));
                for _ in 0..slots {
                    self.now_ms += 12_000;
                    self.change(HoldChange::Outage(KeyKind::Whole));
                }
            }
            Part::Down(slots) => {
                self.now_ms += slots * 12_000;
                self.apply(note_time(None));
            }
            Part::WithoutQuorum(slots) => {
                self.now_ms += slots * 12_000;
                self.apply(note_time(Some(0)));
            }
        }
    }
}

#[test]
fn the_parts_of_an_outage_add_up_until_keys_could_vote_for_over_half_an_epoch() {
    use Part::*;
    let cases: [(&[Part], bool); 14] = [
        (&[WithoutKeys(16), Down(16)], false),
        (&[WithoutKeys(16), Down(17)], true),
        (&[WithoutKeys(16), WithoutQuorum(17)], true),
        (&[Down(16), WithoutKeys(16)], false),
        (&[Down(16), WithoutKeys(17)], true),
        (&[WithoutQuorum(16), WithoutKeys(17)], true),
        (&[WithoutQuorum(16), WithoutQuorum(17)], true),
        (&[WithoutKeys(11), WithoutQuorum(11), WithoutKeys(11)], true),
        (&[WithoutKeys(20), Signing(16), WithoutKeys(20)], true),
        (&[WithoutKeys(20), Signing(17), WithoutKeys(20)], false),
        // The floor keeps the keys from voting until slot 32.
        (&[Down(2), Signing(46), WithoutKeys(1)], true),
        (&[Down(2), Signing(47), WithoutKeys(1)], false),
        (
            &[Down(2), WithoutKeys(1), Signing(45), WithoutKeys(1)],
            true,
        ),
        (&[WithoutQuorum(2), Signing(46), WithoutKeys(1)], false),
    ];
    for (parts, is_held) in cases {
        let mut log = Log::new();
        for part in parts {
            log.live_through(*part);
        }
        assert_eq!(log.standing(KEY).is_some(), is_held, "{parts:?}");
    }
}

#[test]
fn restarts_without_a_spare_holder_count_only_while_no_key_can_sign() {
    let mut log = Log::new();
    for _ in 0..5 {
        log.live_through(Part::WithoutKeys(6));
        log.live_through(Part::Signing(12));
    }
    assert_eq!(log.vote(KEY), Ruling::Safe);

    log.live_through(Part::WithoutKeys(3));
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));
}

#[test]
fn the_outage_of_a_clock_that_was_ahead_ends_with_the_correction_of_its_floor() {
    let mut log = Log::new();
    log.live_through(Part::Down(5 * 32));
    log.now_ms = 100 * EPOCH_MS;
    log.resume(101);
    log.change(HoldChange::Override);

    log.run_until(103);
    log.live_through(Part::WithoutKeys(32));
    assert_eq!(log.standing(KEY), None);
    log.live_through(Part::WithoutKeys(1));
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));
}

#[test]
fn a_stalled_chain_is_noticed_also_if_the_floor_covers_the_watched_epoch() {
    for (source_epoch, is_stalled) in [(100, false), (99, true), (90, true)] {
        let mut log = Log::new();
        let floor = Floor::before(clock(), 102).unwrap();
        log.apply(import_with_floor(sealed(OTHER, 2), floor));
        log.run_until(101);
        let vote = AgreedDuty::Attestation {
            source_epoch,
            target_epoch: 101,
        };
        log.sign(OTHER, vote);

        log.run_until(102);
        log.watched(IMPORTED, 101);
        assert_eq!(log.standing(OTHER).is_some(), is_stalled, "{source_epoch}");
    }
}

#[test]
fn a_hold_outlasts_a_floor_that_refuses_the_votes_of_a_stalled_chain_but_not_of_one_stale_client() {
    for is_stalled in [true, false] {
        let mut log = Log::new();
        log.import(sealed(OTHER, 2));
        log.run_until(101);
        if !is_stalled {
            assert_eq!(log.vote(KEY), Ruling::Safe);
        }
        let stale = AgreedDuty::Attestation {
            source_epoch: 90,
            target_epoch: 101,
        };
        log.sign(OTHER, stale);

        log.run_until(102);
        log.watched(IMPORTED, 101);
        assert_eq!(log.standing(OTHER).is_some(), is_stalled);
        log.run_until(104);
        log.watched(IMPORTED, 103);
        assert_eq!(log.standing(OTHER), None);
    }
}

#[test]
fn short_outages_hold_the_keys_once_they_have_kept_them_from_voting_for_another_epoch() {
    let mut log = Log::new();
    let crash_for = |log: &mut Log, ms: u64| {
        log.now_ms += ms;
        log.apply(note_time(None));
        log.standing(KEY)
    };
    assert_eq!(crash_for(&mut log, 300_000), None);
    log.run_until(102);
    assert_eq!(crash_for(&mut log, 13_000), None, "after a whole epoch");
    assert_eq!(crash_for(&mut log, 300_000), None, "still in that epoch");
    log.run_until(103);
    assert_eq!(crash_for(&mut log, 13_000), Some(HoldState::Waiting));
}

#[test]
fn a_block_outlasts_a_restore_and_the_return_of_a_key_to_its_source() {
    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.change(HoldChange::Block {
        group: IMPORTED,
        seen: vec![(OTHER, 102)],
    });
    log.withhold(OTHER);
    log.import(sealed(OTHER, 2));
    assert!(log.state.signs_with(&OTHER));
    assert_eq!(log.standing(OTHER), Some(HoldState::Seen(102)));

    let restored = |keys| {
        log.state.clone().into_restored(RestoreInput {
            identity: identity(7),
            data_keys: vec![data_key(1)],
            keys,
            rules_max: 8,
        })
    };
    assert_eq!(restored(vec![sealed(OTHER, 2)]).blocked_key_count(), 1);
    assert_eq!(restored(Vec::new()).blocked_key_count(), 0);

    // It has moved, and must not block its group again.
    log.withhold(OTHER);
    log.change(HoldChange::Unblock);
    assert_eq!(log.standing(OTHER), None);
}

#[test]
fn a_pause_ends_no_hold_and_its_resume_begins_a_new_one_above_its_floor() {
    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.apply(Command::Pause);
    assert!(log.state.has_met_predecessor());
    assert_eq!(log.vote(KEY), Ruling::AwaitingFloor);
    log.run_until(102);
    log.watched(IMPORTED, 101);
    assert_eq!(log.standing(OTHER), Some(HoldState::Waiting));

    log.resume(106);
    let returning = Group {
        since: 102,
        cause: HoldCause::Outage,
    };
    assert!(!log.state.has_met_predecessor());
    log.run_until(105);
    log.watched(returning, 104);
    assert_eq!(log.state.hold_of(&KEY), Some(Hold::waiting(returning)));
    log.run_until(107);
    log.watched(returning, 106);
    assert_eq!(log.vote(KEY), Ruling::Safe);
}

#[test]
fn a_restored_cluster_holds_its_keys_even_if_it_is_resumed_before_it_has_a_clock() {
    let mut log = Log::new();
    log.state = log.state.into_restored(RestoreInput {
        identity: identity(7),
        data_keys: vec![data_key(1)],
        keys: vec![sealed(KEY, 2)],
        rules_max: 8,
    });
    log.apply(Command::SetProtection(true));
    log.resume(102);

    let restored = Group {
        since: 101,
        cause: HoldCause::Restore,
    };
    assert_eq!(log.state.hold_of(&KEY), Some(Hold::waiting(restored)));
}

#[test]
fn a_correction_brings_back_a_hold_that_a_fast_clock_has_begun() {
    let mut log = Log::new();
    log.now_ms += 9 * EPOCH_MS;
    log.apply(note_time(None));
    log.now_ms -= 9 * EPOCH_MS;
    log.resume(102);
    assert_eq!(log.state.hold_of(&KEY).unwrap().group.since, 100);
}

#[test]
fn a_key_that_is_deleted_or_withheld_has_no_hold() {
    let mut log = Log::new();
    log.import(sealed(OTHER, 2));
    log.apply(delete_key(OTHER));
    log.withhold(KEY);
    log.now_ms += 2 * EPOCH_MS;
    log.apply(note_time(None));
    assert!(log.state.held_keys().is_empty());

    log.import(sealed(KEY, 2));
    assert_eq!(log.standing(KEY), Some(HoldState::Waiting));
}

#[test]
fn the_override_the_opt_out_and_a_missing_deposit_end_a_hold_and_leave_the_floor() {
    for command in [
        Command::ChangeHolds(HoldChange::Override),
        Command::ChangeHolds(HoldChange::NoDeposit(vec![OTHER])),
        Command::SetProtection(false),
    ] {
        let mut log = Log::new();
        log.import(sealed(OTHER, 2));
        log.apply(command);
        assert!(matches!(
            log.vote(OTHER),
            Ruling::Refused(Violation::BelowFloor(_))
        ));
        log.run_until(101);
        assert_eq!(log.vote(OTHER), Ruling::Safe);
    }
}

#[test]
fn older_rules_know_no_protection() {
    let mut state = ready();
    one(&mut state, Command::RaiseRules { version: 7 });
    for command in [Command::SetProtection(true), Command::Pause] {
        assert_eq!(
            one(&mut state, command),
            Outcome::Rejected(Rejection::NeedsRules { needed: 8 })
        );
    }
}
