//! Tests that only a command raises the rules, and that a binary applies nothing that it does not
//! know.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

use crate::codec::{self, DecodeError};
use crate::command::{Command, CommandBatch, Floor, NodePosition, Rejection};
use crate::state::tests::*;
use crate::state::*;

/// One of each command that came with rules version 2.
pub(super) fn commands_of_version_2() -> Vec<Command> {
    let token = JoinToken {
        id: [1; 8],
        node: 4,
        hash: [2; 32],
        created_ms: 3,
        expires_ms: 300,
    };
    let position = NodePosition {
        term: 1,
        leader: 2,
        index: 300,
    };
    vec![
        Command::AddJoinToken(token),
        Command::RevokeJoinToken { id: [1; 8] },
        Command::AdmitNode {
            node: 4,
            name: "node4".to_owned(),
            incarnation: [5; 16],
            token: [1; 8],
        },
        Command::RetireNode { node: 4 },
        Command::NotePositions([(1, position), (300, position)].into()),
        Command::Resume(Floor {
            slot: 300,
            source: 9,
            target: 10,
        }),
    ]
}

/// One of each command that came with rules version 3.
fn commands_of_version_3() -> Vec<Command> {
    let mark = crate::archive::ArchiveCursor {
        index: 9,
        rows: 3,
        chain: A,
    };
    vec![Command::AdvanceArchive { after: 0, mark }]
}

/// The command that came with rules version 4.
fn command_of_version_4() -> Vec<Command> {
    vec![Command::SetInstance(InstanceId([1; 16]))]
}

#[test]
fn rules_rise_by_a_command_and_never_fall() {
    let mut state = ready();

    let applied = apply(&mut state, vec![Command::RaiseRules { version: 2 }]);
    assert_eq!(
        (applied.outcomes, applied.changes),
        (vec![Outcome::RulesRaised(2)], vec![Change::RulesRaised(2)])
    );
    assert_eq!((applied.records.len(), state.rules_version()), (1, 2));

    // A retry after a lost response.
    let again = apply(&mut state, vec![Command::RaiseRules { version: 2 }]);
    assert_eq!(
        (again.outcomes, again.changes.len(), again.records.len()),
        (vec![Outcome::RulesRaised(2)], 0, 0)
    );

    for version in [0, 1] {
        let outcome = one(&mut state, Command::RaiseRules { version });
        assert_eq!(
            outcome,
            Outcome::Rejected(Rejection::RulesWentBack { current: 2 })
        );
    }
    assert_eq!(state.rules_version(), 2);

    // Nothing else of the cluster moves with the rules.
    assert_eq!(
        Cluster {
            rules_version: 1,
            ..state.cluster().clone()
        },
        *ready().cluster()
    );
}

#[test]
fn rules_are_not_raised_before_there_is_a_cluster() {
    let mut state = State::default();
    let outcome = one(&mut state, Command::RaiseRules { version: 2 });
    assert_eq!(outcome, Outcome::Rejected(Rejection::NotInitialised));
    assert_eq!(state.digest(), State::default().digest());
}

#[test]
fn a_policy_that_older_nodes_cannot_decode_waits_for_newer_rules() {
    let needed = |operation: &str| {
        let text = format!(
            "version: 1\nroles: {{signer: {{keys: all, operations: [{operation}]}}}}\n\
             clients: [{{name: one, certificate: {{common-name: one}}, roles: [signer]}}]"
        );
        let policy = Box::new(crate::policy::Policy::parse(&text).unwrap());
        Command::SetPolicy {
            policy,
            replaces: 0,
        }
        .rules_needed()
    };

    assert_eq!(
        (needed("duties"), needed("DEPOSIT"), needed("COMMIT_BOOST")),
        (1, 1, 5)
    );
    assert_eq!(
        ["admin.cluster", "\"admin.*\"", "COMMIT_BOOST, admin.backup"].map(needed),
        [1, 1, 8]
    );
}

#[test]
fn a_command_of_newer_rules_changes_nothing_under_older_ones() {
    let mut state = ready();
    let before = state.digest();
    let needing = |needed: u32, commands: Vec<Command>| {
        commands.into_iter().map(move |command| (needed, command))
    };
    let newer = needing(2, commands_of_version_2())
        .chain(needing(3, commands_of_version_3()))
        .chain(needing(4, command_of_version_4()));

    for (needed, command) in newer {
        assert_eq!(command.rules_needed(), needed);
        let applied = apply(&mut state, vec![command]);
        assert_eq!(
            applied.outcomes,
            [Outcome::Rejected(Rejection::NeedsRules { needed })]
        );
        assert_eq!(
            (applied.changes.len(), applied.records.len(), state.digest()),
            (0, 0, before)
        );
    }

    // In one batch the order decides, on every node alike.
    let mut commands = commands_of_version_2();
    commands.insert(1, Command::RaiseRules { version: 2 });
    let outcomes = apply(&mut state, commands).outcomes;
    assert_eq!(
        outcomes[0],
        Outcome::Rejected(Rejection::NeedsRules { needed: 2 })
    );
    assert_eq!(outcomes[2], Outcome::JoinTokenRevoked { was_held: false });
}

#[test]
fn the_first_instance_stays() {
    let mut state = ready();
    let applied = apply(
        &mut state,
        vec![
            Command::RaiseRules { version: 4 },
            Command::SetInstance(InstanceId([1; 16])),
        ],
    );
    assert_eq!(
        (applied.outcomes.last(), applied.records.len()),
        (Some(&Outcome::Initialised), 2)
    );

    let applied = apply(&mut state, vec![Command::SetInstance(InstanceId([2; 16]))]);
    assert_eq!(
        (applied.outcomes, applied.records.len()),
        (vec![Outcome::Initialised], 0)
    );
    assert_eq!(state.instance(), Some(InstanceId([1; 16])));
    assert_eq!(reloaded(&state).instance(), state.instance());
    assert_eq!(state.digest(), state.recomputed_digest());
}

#[test]
fn a_batch_of_unknown_rules_is_not_to_be_applied() {
    let batch = |commands| CommandBatch {
        proposed_at_ms: 1,
        checkpoint: None,
        commands,
    };

    for version in 0..=RULES_VERSION {
        assert_eq!(
            State::check_rules_supported(&batch(vec![Command::RaiseRules { version }])),
            Ok(())
        );
    }

    let known = [
        commands_of_version_2(),
        commands_of_version_3(),
        command_of_version_4(),
    ]
    .concat();
    assert_eq!(State::check_rules_supported(&batch(known)), Ok(()));

    // At any position in the batch; otherwise the commands before it would be applied on their own.
    let newer = Command::RaiseRules {
        version: RULES_VERSION + 1,
    };
    let error = State::check_rules_supported(&batch(vec![
        Command::RenewPolicy,
        newer,
        Command::RenewPolicy,
    ]))
    .unwrap_err();
    assert_eq!(
        error,
        TooNew {
            found: RULES_VERSION + 1
        }
    );
    assert!(error.to_string().contains("run a newer binary"), "{error}");
}

#[test]
fn an_unknown_command_is_told_from_a_damaged_one() {
    // {"Levitate": [7]} in a batch of format 1.
    let unknown = [
        &[1, 0x93, 1, 0xc0, 0x91, 0x81, 0xa8][..],
        b"Levitate",
        &[0x91, 7],
    ]
    .concat();

    let error = codec::decode::<CommandBatch>(&unknown).unwrap_err();
    assert!(
        matches!(error, DecodeError::Unknown(_)) && error.is_newer(),
        "{error}"
    );
    assert!(
        error.to_string().contains("run a newer binary") && error.to_string().contains("Levitate"),
        "{error}"
    );

    for (damaged, newer) in [
        (&unknown[..9], false),
        (&[2, 7], true),
        (&[0, 7], false),
        (&[1, 0xc1], false),
    ] {
        assert_eq!(
            codec::decode::<CommandBatch>(damaged)
                .unwrap_err()
                .is_newer(),
            newer,
            "{damaged:?}"
        );
    }
}

#[test]
fn newer_rules_are_named_before_a_record_that_came_with_them() {
    let newer = Cluster {
        rules_version: RULES_VERSION + 1,
        ..ready().cluster().clone()
    };
    let cluster = records::cluster_record(&newer);

    // Records come in the order of their keys: one that this binary cannot know may come first.
    for unknown in [
        b"B".to_vec(),
        b"z".to_vec(),
        b"d-of-another-length".to_vec(),
    ] {
        let mut records = [
            (unknown, vec![1, 7]),
            (cluster.key.clone(), cluster.value.clone()),
        ];
        for _ in 0..2 {
            let error = State::from_records(records.iter().cloned()).unwrap_err();
            let found = RULES_VERSION + 1;
            assert!(
                matches!(error, CorruptRecord::NewerRules { found: is } if is == found),
                "{error}"
            );
            records.reverse();
        }
    }
}

/// Nodes of two versions apply one log during an upgrade. A limit that changes needs a new version
/// of the rules, and the old one under the old rules.
#[test]
fn limits_that_apply_reads_belong_to_the_rules() {
    use crate::policy::{POLICY_BYTES_MAX, TOKENS_MAX};
    assert_eq!(
        [AUDIT_ANCHORS_MAX, JOIN_TOKENS_MAX, NODES_MAX, TOKENS_MAX],
        [1_024, 64, 1_024, 1_024]
    );
    assert_eq!(POLICY_BYTES_MAX, 224 * 1024);
}
