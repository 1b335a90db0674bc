//! A restored cluster signs nothing until all histories were raised, and nothing below the floor
//! after that.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

use crate::command::{Command, Floor, Rejection, SignIntent};
use crate::primitives::ClusterId;
use crate::slashing::ImportedBlock;
use crate::slashing::{AgreedDuty, Ruling, Violation};
use crate::state::RestoreFloor;
use crate::state::tests::*;
use crate::state::*;

const FLOOR: Floor = Floor {
    slot: 319,
    source: 9,
    target: 9,
};

fn identity(number: u8) -> ClusterIdentity {
    ClusterIdentity {
        cluster_id: ClusterId([number; 16]),
        network: "mainnet".to_owned(),
        genesis_validators_root: A,
    }
}

/// An intent admitted under the state's current policy version.
fn intent(duty: AgreedDuty, state: &State) -> SignIntent {
    SignIntent {
        duty,
        policy_version: state.cluster().policy_version,
        ..block(KEY, 0, A)
    }
}

fn vote(source_epoch: u64, target_epoch: u64) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}

/// Slot 20 and the vote 3 -> 4 are signed, OTHER was deleted; there is more that a restore must not
/// keep.
fn old_cluster() -> State {
    let mut state = raised();
    rule(&mut state, block(KEY, 20, A));
    rule(
        &mut state,
        SignIntent {
            duty: vote(3, 4),
            ..block(KEY, 0, A)
        },
    );

    let token = JoinToken {
        id: [1; 8],
        node: 4,
        hash: [1; 32],
        created_ms: 1,
        expires_ms: 2,
    };
    let anchor = AuditAnchor {
        node: 1,
        public_key: [1; 32],
        sequence: 1,
        hash: [1; 32],
    };
    let position = NodePosition {
        term: 1,
        leader: 1,
        index: 1,
    };
    let commands = vec![
        import_key(OTHER, Some(block_history(OTHER, 7, None))),
        delete_key(OTHER),
        Command::AddJoinToken(token),
        Command::RetireNode { node: 9 },
        Command::NotePositions([(1, position)].into()),
        Command::AnchorAudit(anchor),
        Command::SetHighWatermark(Some(HighWatermark {
            epoch: 1_000,
            slot: 32_000,
        })),
        Command::RaiseRules { version: 4 },
        Command::SetInstance(InstanceId([1; 16])),
    ];

    apply(&mut state, commands);
    state
}

fn restored() -> State {
    let keys = vec![SealedKey {
        data_key: [2; 16],
        ..sealed(KEY, 5)
    }];
    old_cluster().into_restored(RestoreInput {
        identity: identity(8),
        data_keys: vec![data_key(2)],
        keys,
        rules_max: u32::MAX,
    })
}

#[test]
fn a_restored_cluster_is_another_one_that_knows_what_was_signed() {
    let (old, new) = (old_cluster(), restored());

    assert_eq!(new.identity(), Some(&identity(8)));
    assert_eq!(
        (new.rules_version(), new.awaiting_floor(), new.floor()),
        (RULES_VERSION, true, None)
    );
    assert!(
        new.cluster().policy_version > old.cluster().policy_version,
        "whoever was admitted there is not here"
    );
    assert_eq!(new.cluster().high_watermark, old.cluster().high_watermark);
    assert!(new.histories().eq(old.histories()));
    assert_eq!((new.deletions(&OTHER), new.holds(&OTHER)), (1, false));

    // Only the resealed keys remain.
    assert!(new.keys().map(|key| (**key).clone()).eq([SealedKey {
        data_key: [2; 16],
        ..sealed(KEY, 5)
    }]));
    assert!(new.data_keys().eq([&data_key(2)]));

    assert_eq!(
        (
            new.tokens().len(),
            new.join_tokens().len(),
            new.nodes().len()
        ),
        (0, 0, 0)
    );
    assert_eq!((new.positions().len(), new.audit_anchors().len()), (0, 0));
    assert_eq!(
        (old.instance(), new.instance()),
        (Some(InstanceId([1; 16])), None)
    );

    assert_eq!(new.digest(), new.recomputed_digest());
    let loaded =
        State::from_records(new.records().map(|record| (record.key, record.value))).unwrap();
    assert_eq!(
        (loaded.digest(), loaded.awaiting_floor()),
        (new.digest(), true)
    );
    assert!(loaded.validators().eq(new.validators()));
}

#[test]
fn a_restored_cluster_keeps_the_policy_drops_the_floors_of_keys_and_pauses_by_default() {
    let policy = Policy::parse("version: 1\nroles: {a: {operations: [\"admin.*\"]}}").unwrap();
    let mut old = old_cluster();
    let commands = vec![
        Command::RaiseRules { version: 5 },
        Command::SetPolicy {
            policy: Box::new(policy.clone()),
            replaces: 1,
        },
        import_with_floor(sealed(OTHER, 1), FLOOR),
    ];
    apply(&mut old, commands);
    assert!(old.validator(&OTHER).unwrap().floor.is_some());
    assert!(!old.timeline().pauses_by_default());

    let new = old.into_restored(RestoreInput {
        identity: identity(8),
        data_keys: vec![data_key(1)],
        keys: vec![sealed(OTHER, 5)],
        rules_max: u32::MAX,
    });

    assert_eq!(new.policy(), Some(&Arc::new(policy)));
    assert_eq!(new.validator(&OTHER).unwrap().floor, None);
    assert!(new.timeline().pauses_by_default());
}

#[test]
fn a_key_that_is_not_sealed_anew_is_not_held() {
    let new = old_cluster().into_restored(RestoreInput {
        identity: identity(8),
        data_keys: Vec::new(),
        keys: Vec::new(),
        rules_max: u32::MAX,
    });

    assert_eq!((new.keys().count(), new.data_keys().count()), (0, 0));
    assert!(new.histories().eq(old_cluster().histories()));
    assert_eq!(new.digest(), new.recomputed_digest());
}

#[test]
fn nothing_is_signed_before_the_floor() {
    let mut state = restored();
    let before = state.digest();
    let exit = AgreedDuty::VoluntaryExit {
        epoch: 1,
        validator_index: 1,
    };

    // Even repeats are refused: a later record may have been lost.
    for duty in [
        AgreedDuty::Block { slot: 20 },
        AgreedDuty::Block { slot: 30_000 },
        vote(900, 901),
        exit,
    ] {
        let intent = intent(duty, &state);
        let applied = apply(&mut state, vec![Command::Sign(intent)]);
        assert_eq!(
            applied.outcomes.into_iter().find_map(ruling),
            Some(Ruling::AwaitingFloor),
            "{duty:?}"
        );
        assert_eq!(
            (applied.changes.len(), applied.records.len(), state.digest()),
            (0, 0, before)
        );
    }

    // Keys and histories can still be imported.
    let outcome = one(
        &mut state,
        Command::ImportHistory(block_history(KEY, 25, None)),
    );
    assert_eq!(
        outcome,
        Outcome::HistoryMerged {
            public_key: KEY,
            raised: true
        }
    );
}

#[test]
fn a_history_above_the_floor_is_kept_and_silences_nobody_else() {
    let mut state = restored();
    one(
        &mut state,
        Command::ImportHistory(block_history(OTHER, 1_350_000_000, None)),
    );

    assert_eq!(
        one(&mut state, Command::Resume(FLOOR)),
        Outcome::Resumed { raised: 2 }
    );

    let ahead = state.validator(&OTHER).unwrap().history;
    assert_eq!(ahead.block.unwrap().max_slot, 1_350_000_000);
    assert_eq!(
        ahead.attestation.unwrap().max_target,
        FLOOR.target,
        "what lies below rises like everybody's"
    );

    let next = intent(
        AgreedDuty::Block {
            slot: FLOOR.slot + 1,
        },
        &state,
    );
    assert_eq!(rule(&mut state, next), Ruling::Safe);
}

#[test]
fn no_floor_lowers_a_history() {
    let mut state = restored();
    let before = state.validator(&KEY).unwrap().history;

    one(
        &mut state,
        Command::Resume(Floor {
            slot: 0,
            source: 0,
            target: 0,
        }),
    );

    assert_eq!(
        (
            state.awaiting_floor(),
            state.validator(&KEY).unwrap().history
        ),
        (false, before)
    );
}

#[test]
fn the_floor_raises_every_history_and_lets_the_keys_sign() {
    let mut state = restored();

    let applied = apply(&mut state, vec![Command::Resume(FLOOR)]);
    assert_eq!(applied.outcomes, [Outcome::Resumed { raised: 2 }]);
    assert_eq!(applied.changes, [Change::Resumed(FLOOR)]);
    assert_eq!(
        (state.awaiting_floor(), state.floor()),
        (false, Some(FLOOR))
    );

    for history in state.histories() {
        assert_eq!(
            history.block.unwrap(),
            ImportedBlock {
                slot: 319,
                signing_root: None
            }
        );
        let votes = history.attestation.unwrap();
        assert_eq!(
            (
                votes.max_source_epoch,
                votes.max_target_epoch,
                votes.at_max_target
            ),
            (9, 9, None)
        );
    }

    let intent_for = |duty| intent(duty, &state);
    let cases = [
        (
            intent_for(AgreedDuty::Block { slot: 20 }),
            Ruling::Refused(Violation::BlockBelow {
                asked: 20,
                stored: 319,
            }),
        ),
        (
            intent_for(AgreedDuty::Block { slot: 319 }),
            Ruling::Refused(Violation::DoubleBlock { slot: 319 }),
        ),
        (intent_for(AgreedDuty::Block { slot: 320 }), Ruling::Safe),
        (intent_for(vote(9, 10)), Ruling::Safe),
        (
            intent_for(vote(8, 11)),
            Ruling::Refused(Violation::SourceBelow {
                asked: 8,
                target_epoch: 11,
                stored: 9,
            }),
        ),
    ];

    for (intent, expected) in cases {
        assert_eq!(rule(&mut state, intent), expected);
    }
}

#[test]
fn a_key_that_comes_after_the_floor_signs_nothing_below_it() {
    // It may have signed in the old cluster after the backup was made.
    let mut state = restored();
    apply(
        &mut state,
        vec![Command::AddDataKey(data_key(1)), Command::Resume(FLOOR)],
    );

    let late = PublicKey([3; 48]);
    assert_eq!(
        one(&mut state, import_key(late, None)),
        Outcome::KeyImported {
            public_key: late,
            duplicate: false
        }
    );

    let late_block = |slot, state: &State| SignIntent {
        public_key: late,
        ..intent(AgreedDuty::Block { slot }, state)
    };
    let below = late_block(300, &state);
    assert_eq!(
        rule(&mut state, below),
        Ruling::Refused(Violation::BlockBelow {
            asked: 300,
            stored: 319
        })
    );

    let above = late_block(320, &state);
    assert_eq!(rule(&mut state, above), Ruling::Safe);

    // Its own history applies where it is higher.
    let known = PublicKey([4; 48]);
    one(
        &mut state,
        import_key(known, Some(block_history(known, 500, None))),
    );
    assert_eq!(
        state
            .validator(&known)
            .unwrap()
            .history
            .block
            .unwrap()
            .max_slot,
        500
    );
}

#[test]
fn the_floor_is_set_once() {
    let mut state = restored();
    assert_eq!(
        one(&mut state, Command::Resume(FLOOR)),
        Outcome::Resumed { raised: 2 }
    );

    // A retry after a lost response.
    let again = apply(&mut state, vec![Command::Resume(FLOOR)]);
    assert_eq!(
        (again.outcomes, again.records.len()),
        (vec![Outcome::Resumed { raised: 0 }], 0)
    );

    let higher = Floor {
        slot: 640,
        source: 19,
        target: 19,
    };
    assert_eq!(
        one(&mut state, Command::Resume(higher)),
        Outcome::Rejected(Rejection::NotAwaitingFloor)
    );

    // And a cluster that was never restored has none.
    assert_eq!(
        one(&mut raised(), Command::Resume(FLOOR)),
        Outcome::Rejected(Rejection::NotAwaitingFloor)
    );

    let record = state.records().find(|record| record.key == b"f").unwrap();
    assert_eq!(
        crate::codec::decode::<RestoreFloor>(&record.value).unwrap(),
        RestoreFloor::Raised(FLOOR)
    );
}

#[test]
fn a_restored_cluster_keeps_the_rules_to_which_its_nodes_are_held() {
    let restored_rules = |old_rules, rules_max| {
        let mut old = old_cluster();
        old.cluster.rules_version = old_rules;
        let input = RestoreInput {
            identity: old.identity().unwrap().clone(),
            data_keys: Vec::new(),
            keys: Vec::new(),
            rules_max,
        };
        old.into_restored(input).rules_version()
    };

    assert_eq!(restored_rules(7, 7), 7);
    assert_eq!(restored_rules(7, u32::MAX), RULES_VERSION);
    assert_eq!(restored_rules(8, 7), 8, "rules never go back");
    assert_eq!(restored_rules(3, 3), crate::command::RULES_WITH_TIMELINE);
}
