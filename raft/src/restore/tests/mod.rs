mod losses;
mod survivor;

use super::*;
use crate::restore::backup::{BackupSummary, Maxima, read_backup};
use consigner_rules::command::{
    ClusterIdentity, DataKey, Floor, HistoryImport, ImportedAttestation, ImportedBlock, SignIntent,
};
use consigner_rules::primitives::{ClusterId, RequestId};
use consigner_rules::slashing::{AgreedDuty, Ruling};
use consigner_rules::state::RestoreInput;
use consigner_rules::{
    Command, CommandBatch, Network, Outcome, PublicKey, Root, SealedKey, State, codec,
};
use consigner_status::{Member, ResumeAt};
use consigner_storage::LogPosition;
use consigner_storage::backup::{OldMember, Restored, encode};
use consigner_testkit::seed;
use proptest::prelude::*;
use std::collections::BTreeMap;

const OLD: ClusterId = ClusterId([1; 16]);
const NEW: ClusterId = ClusterId([2; 16]);
const CHAIN: Root = Root([9; 32]);

fn identity(cluster_id: ClusterId) -> ClusterIdentity {
    ClusterIdentity {
        cluster_id,
        network: "test".to_owned(),
        genesis_validators_root: CHAIN,
    }
}

fn apply(state: &mut State, commands: Vec<Command>) -> Vec<Outcome> {
    state
        .apply(&CommandBatch {
            proposed_at_ms: 0,
            checkpoint: None,
            commands,
        })
        .outcomes
}

fn key(number: u8) -> PublicKey {
    PublicKey([number; 48])
}

fn sealed(number: u8) -> SealedKey {
    SealedKey {
        format: 1,
        public_key: key(number),
        data_key: [3; 16],
        nonce: [0; 12],
        ciphertext: vec![number; 48],
    }
}

fn data_key() -> DataKey {
    DataKey {
        id: [3; 16],
        sealer: "test".to_owned(),
        wrapped: vec![1],
    }
}

/// A cluster with four keys.
fn born() -> State {
    let mut state = State::default();
    let import = |number| Command::ImportKey {
        sealed: sealed(number),
        history: None,
        deletions_seen: 0,
    };
    let mut commands = vec![
        Command::Initialise(identity(OLD)),
        Command::AddDataKey(data_key()),
    ];
    commands.extend((0..4).map(import));
    apply(&mut state, commands);
    state
}

fn sign(state: &mut State, number: u8, duty: AgreedDuty, root: u8) -> Ruling {
    let intent = SignIntent {
        request_id: RequestId([7; 16]),
        public_key: key(number),
        duty,
        signing_root: Root([root; 32]),
        peer: "vc".to_owned(),
        policy_version: state.cluster().policy_version,
    };

    let outcome = apply(state, vec![Command::Sign(intent)]).remove(0);
    let Outcome::Judged(verdict) = outcome else {
        panic!("{outcome:?}")
    };
    verdict.ruling
}

fn source(name: &str, term: u64, index: u64, state: State) -> Source {
    let position = Some(LogPosition {
        term,
        node: 1,
        index,
    });
    let identity = state.identity().unwrap().clone();
    let (kind, restored) = (SourceKind::Backup, Restored::default());
    Source {
        name: name.to_owned(),
        kind,
        identity,
        position,
        uncommitted: 0,
        state,
        restored,
        diverged: None,
        node: None,
        superseded: None,
    }
}

fn records(name: &str, kind: RecordsKind, histories: Vec<HistoryImport>) -> Records {
    Records {
        name: name.to_owned(),
        kind,
        histories,
        identity: None,
        newest_ms: 0,
        removed: Vec::new(),
        held: Vec::new(),
    }
}

fn summary(state: &State) -> BackupSummary {
    BackupSummary {
        identity: state.identity().unwrap().clone(),
        position: None,
        digest: state.digest(),
        rules_version: state.rules_version(),
        members: BTreeMap::new(),
        node: 1,
        taken_at_ms: 7,
        version: "0.1.0".to_owned(),
        records: state.records().count() as u64,
        keys: state.keys().count() as u64,
        maxima: Maxima::of(state),
    }
}

fn content(summary: &BackupSummary, state: &State) -> Vec<u8> {
    encode(&codec::encode(summary), state.records())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: consigner_base::error::Result<T>, reason: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_backup_that_is_not_what_it_says_is_refused() {
    let mut state = born();
    assert_eq!(
        sign(&mut state, 1, AgreedDuty::Block { slot: 10 }, 1),
        Ruling::Safe
    );
    let good = summary(&state);

    let (read_summary, read_state) = read_backup(&content(&good, &state)).unwrap();
    assert_eq!(
        (read_summary, read_state.digest()),
        (good.clone(), state.digest())
    );

    let refused = |summary: BackupSummary, state: &State| {
        let error = read_backup(&content(&summary, state))
            .unwrap_err()
            .to_string();
        error
            .strip_prefix("the backup does not match its own summary")
            .unwrap()
            .to_owned()
    };

    // The newest records are missing: the count and the checksum of the file fit, the state does
    // not.
    let older = born();
    let count = older.records().count() as u64;
    assert!(refused(good.clone(), &older).contains("records instead of"));
    assert!(
        refused(
            BackupSummary {
                records: count,
                ..good.clone()
            },
            &older
        )
        .contains("digest")
    );

    let other = BackupSummary {
        identity: identity(NEW),
        ..good.clone()
    };
    assert!(refused(other, &state).contains("another cluster"));

    let maxima = Maxima {
        slot: Some(9),
        ..good.maxima
    };
    assert!(refused(BackupSummary { maxima, ..good }, &state).contains("slots and epochs"));
}

#[test]
fn the_most_advanced_source_is_the_base_and_a_deleted_key_stays_deleted() {
    let mut newer = born();
    apply(
        &mut newer,
        vec![Command::DeleteKey {
            public_key: key(2),
            deletions_seen: 0,
        }],
    );

    let mut older = born();
    assert_eq!(
        sign(&mut older, 2, AgreedDuty::Block { slot: 77 }, 1),
        Ruling::Safe
    );

    let sources = vec![source("old", 2, 900, older), source("new", 3, 5, newer)];
    let combined = combine(sources, Vec::new()).unwrap();

    assert_eq!(
        (combined.reports[0].name.as_str(), combined.reports[0].base),
        ("new", true)
    );
    let validator = combined.state.validator(&key(2)).unwrap();
    assert!(
        validator.key.is_none(),
        "the newest source says that it was deleted"
    );
    assert_eq!(
        validator.history.block.unwrap().max_slot,
        77,
        "and the older one what it signed"
    );

    assert_eq!(
        (
            combined.reports[1].name.as_str(),
            combined.reports[1].raised
        ),
        ("old", 1)
    );
    assert_eq!(combined.maxima.slot, Some(77));
}

#[test]
fn a_key_that_another_source_saw_deleted_is_not_held_any_more() {
    let mut lost = born();
    apply(
        &mut lost,
        vec![Command::DeleteKey {
            public_key: key(2),
            deletions_seen: 0,
        }],
    );

    // Its records were lost in an election, so it is not the base.
    let combined = combine(
        vec![source("lost", 2, 900, lost), source("base", 3, 5, born())],
        Vec::new(),
    )
    .unwrap();

    assert_eq!(
        (combined.removed.as_slice(), combined.state.holds(&key(2))),
        ([key(2)].as_slice(), false)
    );
}

#[test]
fn a_key_that_was_deleted_after_the_base_is_not_held_any_more() {
    let removal = |number, index| Removal {
        public_key: key(number),
        index,
    };
    let archive = Records {
        // Before the base, which holds it again; after it; by a later cluster; one that the base
        // never had.
        removed: vec![
            removal(0, Some(899)),
            removal(1, Some(901)),
            removal(2, None),
            removal(9, None),
        ],
        ..records("db", RecordsKind::Archive, Vec::new())
    };

    let combined = combine(vec![source("backup", 2, 900, born())], vec![archive]).unwrap();

    assert_eq!(combined.removed, [key(1), key(2)]);
    assert_eq!(
        combined.state.deletions(&key(9)),
        1,
        "a source that still offers it must not bring it back"
    );

    let held: Vec<PublicKey> = combined
        .state
        .keys()
        .map(|sealed| sealed.public_key)
        .collect();
    assert_eq!(held, [key(0), key(3)]);
    assert_eq!(
        combined.state.deletions(&key(1)),
        1,
        "a source that still offers it does not bring it back"
    );
}

#[test]
fn the_order_is_that_of_the_log() {
    // Two leaders of one term: the greater node id wins, and its log may be the shorter one.
    let (mut loser, mut winner) = (
        source("loser", 2, 900, born()),
        source("winner", 2, 5, born()),
    );
    loser.position = loser.position.map(|at| LogPosition { node: 1, ..at });
    winner.position = winner.position.map(|at| LogPosition { node: 3, ..at });

    let base = |sources| combine(sources, Vec::new()).unwrap().reports.remove(0).name;
    assert_eq!(base(vec![loser.clone(), winner.clone()]), "winner");

    // One that carries another digest is the base only if it is alone.
    winner.diverged = Some(Divergence {
        index: 4,
        here: Root([1; 32]),
        there: Root([2; 32]),
    });
    assert_eq!(base(vec![winner.clone(), loser]), "loser");
    assert_eq!(base(vec![winner]), "winner");
}

#[test]
fn without_keys_there_are_histories() {
    let block = Some(ImportedBlock {
        slot: 50,
        signing_root: None,
    });
    let history = HistoryImport {
        public_key: key(2),
        block,
        attestation: None,
    };
    let interchange = records("since.json", RecordsKind::Interchange, vec![history]);

    let combined = combine(Vec::new(), vec![interchange.clone()]).unwrap();
    assert_eq!(
        (
            combined.identity,
            combined.maxima.slot,
            combined.state.keys().count()
        ),
        (None, Some(50), 0)
    );

    let archive = Records {
        identity: Some(identity(OLD)),
        newest_ms: 9,
        ..records("db", RecordsKind::Archive, vec![])
    };
    let combined = combine(Vec::new(), vec![interchange, archive]).unwrap();
    assert_eq!(
        (combined.identity, combined.restored.newest_of.as_str()),
        (Some(identity(OLD)), "db")
    );
    assert!(combined.reports.iter().all(|report| !report.base));

    // A key that comes later finds its history, and the floor.
    let mut state = combined.state.into_restored(RestoreInput {
        identity: identity(NEW),
        data_keys: vec![],
        keys: vec![],
        rules_max: u32::MAX,
    });
    assert!(state.awaiting_floor());

    let import = Command::ImportKey {
        sealed: sealed(2),
        history: None,
        deletions_seen: 0,
    };
    let floor = consigner_rules::command::Floor {
        slot: 99,
        source: 2,
        target: 2,
    };
    apply(
        &mut state,
        vec![
            Command::AddDataKey(data_key()),
            import,
            Command::Resume(floor),
        ],
    );

    assert!(matches!(
        sign(&mut state, 2, AgreedDuty::Block { slot: 99 }, 1),
        Ruling::Refused(_)
    ));
    assert_eq!(
        sign(&mut state, 2, AgreedDuty::Block { slot: 100 }, 1),
        Ruling::Safe
    );
}

#[test]
fn a_clock_behind_the_newest_source_is_refused_with_both_times() {
    const HOUR_MS: u64 = 3_600_000;
    let now = 1_765_362_600_000;
    let dated = |name: &str, newest_ms| {
        let restored = Restored {
            newest_ms,
            newest_of: name.to_owned(),
            ..Restored::default()
        };
        Source {
            restored,
            ..source(name, 1, 1, born())
        }
    };
    let sources = vec![
        dated("old.consigner", now - 90 * HOUR_MS),
        dated("/mnt/node3", now),
    ];
    let restored = combine(sources, Vec::new()).unwrap().restored;

    assert_eq!(check_clock(&restored, now), Ok(()));
    assert_eq!(
        check_clock(&restored, now - 4_000),
        Ok(()),
        "two machines differ a little"
    );

    let refused = check_clock(&restored, now - HOUR_MS)
        .unwrap_err()
        .to_string();
    for expected in [
        "2025-12-10T10:30:00Z",
        "2025-12-10T09:30:00Z",
        "/mnt/node3",
        "set the clock",
    ] {
        assert!(refused.contains(expected), "{expected}: {refused}");
    }
}

#[test]
fn the_archive_raises_and_is_named_as_what_it_is() {
    let mut state = born();
    assert_eq!(
        sign(&mut state, 1, AgreedDuty::Block { slot: 10 }, 1),
        Ruling::Safe
    );

    let block = |number, slot| HistoryImport {
        public_key: key(number),
        block: Some(ImportedBlock {
            slot,
            signing_root: None,
        }),
        attestation: None,
    };
    let histories = vec![block(1, 9), block(2, 50), block(3, 60)];
    let archive = records("db/consigner", RecordsKind::Archive, histories);

    let combined = combine(vec![source("backup", 1, 1, state)], vec![archive]).unwrap();

    let report = &combined.reports[1];
    assert_eq!(
        (report.kind, report.base, report.raised, report.maxima.slot),
        ("archive", false, 2, Some(60))
    );
    let slot = |number| {
        combined
            .state
            .validator(&key(number))
            .unwrap()
            .history
            .block
            .unwrap()
            .max_slot
    };
    assert_eq!((slot(1), slot(2), slot(3)), (10, 50, 60));
}

#[test]
fn what_two_sources_know_differently_cannot_be_repeated() {
    let (mut one, mut two) = (born(), born());
    let duty = AgreedDuty::Attestation {
        source_epoch: 4,
        target_epoch: 5,
    };
    assert_eq!(sign(&mut one, 1, duty, 1), Ruling::Safe);
    assert_eq!(sign(&mut two, 1, duty, 2), Ruling::Safe);

    let mut combined = combine(
        vec![source("a", 1, 1, one), source("b", 2, 1, two)],
        Vec::new(),
    )
    .unwrap()
    .state;

    for root in [1, 2] {
        assert!(
            matches!(sign(&mut combined, 1, duty, root), Ruling::Refused(_)),
            "root {root}"
        );
    }
}

#[test]
fn sources_of_another_cluster_or_chain_are_refused() {
    let mut other = State::default();
    apply(&mut other, vec![Command::Initialise(identity(NEW))]);
    let refused = combine(
        vec![source("a", 1, 1, born()), source("b", 1, 1, other)],
        Vec::new(),
    );
    assert_refused(refused, "restore one cluster at a time");

    let mut other = State::default();
    let identity = ClusterIdentity {
        genesis_validators_root: Root([8; 32]),
        ..identity(OLD)
    };
    apply(&mut other, vec![Command::Initialise(identity)]);
    let refused = combine(
        vec![source("a", 1, 1, born()), source("b", 1, 1, other)],
        Vec::new(),
    );
    assert_refused(refused, "signs for the chain");

    assert_refused(
        combine(Vec::new(), Vec::new()),
        "no backup, survivor, archive or interchange file was given",
    );
}

/// Epoch 500 of [`clock`] has just begun.
const NOW_MS: u64 = 1_000_000 + 500 * 32 * 12_000;

fn clock() -> Network {
    Network::by_name("mainnet")
        .unwrap()
        .with_genesis_time(1_000)
}

/// The four validators of [`born`] and more: 1, 2, .. with last votes for these targets.
fn voted(targets: &[u64]) -> State {
    let mut state = born();
    let history = |(number, target): (u8, &u64)| {
        Command::ImportHistory(
            Floor {
                slot: 1,
                source: 1,
                target: *target,
            }
            .as_import(key(number)),
        )
    };
    apply(&mut state, (1..).zip(targets).map(history).collect());
    state
}

#[test]
fn records_in_the_future_are_named_and_move_no_floor() {
    let mut state = voted(&[501, 502, 42_000_001, u64::MAX, 499]);
    let block = Floor {
        slot: 1_350_000_000,
        source: 1,
        target: 2,
    };
    apply(
        &mut state,
        vec![Command::ImportHistory(block.as_import(PublicKey([6; 48])))],
    );

    let resumed = resume_floor(Some(&clock()), ResumeAt::Now, NOW_MS, &state, false).unwrap();

    assert_eq!((resumed.epoch, resumed.floor.target), (502, 501));
    let named: Vec<_> = resumed
        .ahead
        .iter()
        .map(|one| (one.pubkey.0[0], one.epoch))
        .collect();
    assert_eq!(
        named,
        [(2, 502), (3, 42_000_001), (4, u64::MAX), (6, 42_187_500)]
    );
    assert_eq!(resumed.ahead[0].date, "1970-01-03T05:49:28Z");

    let above = resume_floor(
        Some(&clock()),
        ResumeAt::Epoch(42_187_501),
        NOW_MS,
        &state,
        true,
    );
    assert!(
        matches!(above, Err(FloorError::TooLate { least: 502, .. })),
        "{above:?}"
    );
}

#[test]
fn a_clock_that_most_validators_contradict_gives_no_floor() {
    let floor = |at, allow_future| {
        resume_floor(
            Some(&clock()),
            at,
            NOW_MS,
            &voted(&[509, 510, 510]),
            allow_future,
        )
        .map(|resumed| resumed.epoch)
    };

    for at in [ResumeAt::Now, ResumeAt::Epoch(509)] {
        assert!(matches!(
            floor(at, false),
            Err(FloorError::SlowClock {
                ahead: 3,
                validators: 4,
                least: Some(511),
                ..
            })
        ));
    }

    assert_eq!(
        (
            floor(ResumeAt::Epoch(511), false),
            floor(ResumeAt::Now, true)
        ),
        (Ok(511), Ok(502))
    );
    assert_eq!(
        floor(ResumeAt::Epoch(510), false),
        Ok(510),
        "half are not most"
    );

    let far = |targets| {
        resume_floor(
            Some(&clock()),
            ResumeAt::Now,
            NOW_MS,
            &voted(targets),
            false,
        )
    };
    let years_behind = far(&[250_000, 250_001, 250_001]);
    assert!(
        matches!(years_behind, Err(FloorError::SlowClock { least: None, .. })),
        "{years_behind:?}"
    );
    assert_eq!(
        far(&[1_000, 20_000, 300_000]).unwrap().epoch,
        502,
        "three mistakes do not agree"
    );
    assert_eq!(
        far(&[42_000_000; 3]).unwrap().epoch,
        502,
        "no clock is five centuries behind"
    );
}

#[test]
fn a_floor_lies_a_little_above_the_clock() {
    assert_eq!(clock().epoch_at_time(NOW_MS), Some(500));
    assert_eq!(clock().epoch_at_time(5), Some(0), "before genesis");

    let floor = |at| resume_floor(Some(&clock()), at, NOW_MS, &born(), false);
    let Resumption {
        epoch,
        floor: least,
        wait,
        ..
    } = floor(ResumeAt::Now).unwrap();
    assert_eq!(
        (epoch, least.slot, least.source, least.target),
        (502, 502 * 32 - 1, 500, 501)
    );
    assert_eq!(
        wait.to_string(),
        "2 epochs after the current epoch 500: at 1970-01-03T05:49:28Z, in 13 min"
    );
    assert!(
        floor(ResumeAt::Epoch(727))
            .unwrap()
            .wait
            .to_string()
            .ends_with("in 24 h 13 min")
    );

    assert_eq!(
        floor(ResumeAt::Epoch(501)).unwrap_err(),
        FloorError::TooEarly {
            asked: 501,
            current: 500,
            least: 502
        }
    );
    for slip in [728, 5_020, u64::MAX] {
        assert!(
            matches!(
                floor(ResumeAt::Epoch(slip)),
                Err(FloorError::TooLate { least: 502, .. })
            ),
            "{slip}"
        );
    }

    for unknown in [None, Network::by_name("minimal").as_ref()] {
        assert_eq!(
            resume_floor(unknown, ResumeAt::Now, NOW_MS, &born(), false),
            Err(FloorError::NoGenesisTime)
        );
    }

    assert_eq!("now".parse::<ResumeAt>().unwrap(), ResumeAt::Now);
    assert!("later".parse::<ResumeAt>().is_err());
}

#[test]
fn only_an_empty_place_is_written_to() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let input = RestoreInput {
        identity: identity(NEW),
        data_keys: vec![data_key()],
        keys: vec![sealed(1)],
        rules_max: u32::MAX,
    };
    let state = born().into_restored(input);
    let node = NewNode {
        node_id: 1,
        cluster_id: NEW,
        member: Member::default(),
        data_dir: data_dir.clone(),
    };

    std::fs::create_dir(&data_dir).unwrap();
    std::fs::write(data_dir.join("notes"), "mine").unwrap();
    assert_refused(write(&node, &state, &Restored::default()), "is not empty");
    assert_eq!(
        std::fs::read_dir(&data_dir).unwrap().count(),
        1,
        "nothing was written"
    );

    std::fs::remove_file(data_dir.join("notes")).unwrap();
    std::fs::create_dir(data_dir.join("lost+found")).unwrap();
    write(&node, &state, &Restored::default()).unwrap();
    let again = write(&node, &state, &Restored::default());
    assert_refused(again, "is not empty");

    let lock = consigner_storage::Disk::lock(&consigner_storage::RealDisk, &data_dir.join("lock"))
        .unwrap();
    assert!(lock.is_some());
    assert_refused(check_vacant(&data_dir), "is in use by a running node");
    drop(lock);

    // What was written is what a later restore would read from this node's disk.
    let survivor = Source::from_survivor(&data_dir).unwrap();
    assert_eq!(
        (survivor.identity.cluster_id, survivor.state.digest()),
        (NEW, state.digest())
    );
    assert!(survivor.state.awaiting_floor());
}

#[test]
fn a_restore_that_was_killed_starts_nowhere() {
    let dir = tempfile::tempdir().unwrap();
    let place = |name: &str| dir.path().join(name);
    let state = born().into_restored(RestoreInput {
        identity: identity(NEW),
        data_keys: vec![],
        keys: vec![],
        rules_max: u32::MAX,
    });
    let node = NewNode {
        node_id: 1,
        cluster_id: NEW,
        member: Member::default(),
        data_dir: place("whole"),
    };

    let member = OldMember {
        cluster: OLD,
        node: 3,
        peer_addr: "node3:9001".to_owned(),
    };
    let restored = Restored {
        newest_ms: 7,
        newest_of: "a".to_owned(),
        old_members: [member].into(),
        ..Restored::default()
    };
    write(&node, &state, &restored).unwrap();

    let list = || {
        std::fs::read_dir(place("whole"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
    };
    let (marker, mut names): (Vec<_>, Vec<_>) = list().partition(|name| name == "initialized");
    names.extend(marker);
    assert!(names.len() > 5, "{names:?}");

    let open = |data_dir: &std::path::Path| {
        let identity = consigner_storage::NodeIdentity {
            node_id: 1,
            cluster_id: NEW.0,
        };
        consigner_storage::DataDir::open(
            std::sync::Arc::new(consigner_storage::RealDisk),
            data_dir,
            identity,
        )
    };

    // Killed while the directory below `restoring` was filled (`made` of its files), or while they
    // were moved up.
    let steps = (0..names.len())
        .map(|made| (made, 0))
        .chain((0..=names.len()).map(|moved| (names.len(), moved)));
    for (made, moved) in steps {
        let killed = place(&format!("killed-{made}-{moved}"));
        std::fs::create_dir_all(killed.join("restoring")).unwrap();
        for (number, name) in names.iter().take(made).enumerate() {
            let to = if number < moved {
                killed.join(name)
            } else {
                killed.join("restoring").join(name)
            };
            copy(&place("whole").join(name), &to);
        }

        let opened = open(&killed);
        if moved == names.len() {
            assert!(
                !opened.unwrap().is_fresh(),
                "only `restoring` was not removed yet"
            );
            assert_eq!(Restored::read(&killed).unwrap(), Some(restored.clone()));
            // Once it has lost its marker, nobody may take its data for an unfinished restore.
            std::fs::remove_file(killed.join("initialized")).unwrap();
            assert_refused(open(&killed), "holds data but no `initialized` marker");
            continue;
        }

        let refused = opened.unwrap_err().to_string();
        assert!(
            refused.contains("interrupted, and nothing else: empty this directory"),
            "{made} {moved}: {refused}"
        );
        assert_refused(check_vacant(&killed), &refused);
    }
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    if from.is_file() {
        std::fs::copy(from, to).unwrap();
        return;
    }
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        copy(&from.join(&name), &to.join(&name));
    }
}

/// What one source knows of one validator: block slot, source and target epoch.
type Mark = (Option<u64>, Option<(u64, u64)>);

fn mark() -> impl Strategy<Value = Mark> {
    let votes = (0_u64..12, 0_u64..12).prop_map(|(one, two)| (one.min(two), one.max(two)));
    (proptest::option::of(0_u64..20), proptest::option::of(votes))
}

fn marks() -> impl Strategy<Value = Vec<Mark>> {
    proptest::collection::vec(mark(), 4)
}

/// A source in which half of the marks were signed here and half imported.
fn knowing(marks: &[Mark], term: u64) -> Source {
    let mut state = born();
    for (number, (slot, vote)) in (0_u8..).zip(marks) {
        if number % 2 == 0 {
            if let Some(slot) = *slot {
                sign(&mut state, number, AgreedDuty::Block { slot }, term as u8);
            }
            if let Some((source_epoch, target_epoch)) = *vote {
                sign(
                    &mut state,
                    number,
                    AgreedDuty::Attestation {
                        source_epoch,
                        target_epoch,
                    },
                    term as u8,
                );
            }
        } else {
            apply(
                &mut state,
                vec![Command::ImportHistory(import(number, slot, vote))],
            );
        }
    }

    source(&format!("source {term}"), term, 1, state)
}

fn import(number: u8, slot: &Option<u64>, vote: &Option<(u64, u64)>) -> HistoryImport {
    HistoryImport {
        public_key: key(number),
        block: slot.map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        }),
        attestation: vote.map(|(source, target)| ImportedAttestation {
            max_source_epoch: source,
            max_target_epoch: target,
            at_max_target: None,
        }),
    }
}

proptest! {
    #![proptest_config(seed::cases(96))]
    /// S3: no watermark of the new cluster lies below that of any source, and none is invented.
    #[test]
    fn every_watermark_is_the_greatest_of_all_sources(
        known in proptest::collection::vec(marks(), 1..4),
        foreign in proptest::option::of(marks()),
        order in any::<prop::sample::Index>(),
    ) {
        let mut sources: Vec<Source> = (1..).zip(&known).map(|(term, marks)| knowing(marks, term)).collect();
        let turn = order.index(sources.len());
        sources.rotate_left(turn);
        let interchange = foreign.iter().map(|marks| {
            let histories = (0..).zip(marks).map(|(number, (slot, vote))| import(number, slot, vote)).collect();
            let kind = if turn == 0 { RecordsKind::Interchange } else { RecordsKind::Archive };
            records("elsewhere", kind, histories)
        });

        let combined = combine(sources, interchange.collect()).unwrap();
        let input = RestoreInput {
            identity: identity(NEW),
            data_keys: vec![data_key()],
            keys: (0..4).map(sealed).collect(),
            rules_max: u32::MAX,
        };
        let state = combined.state.into_restored(input);

        for number in 0..4_u8 {
            let all = || known.iter().chain(&foreign).map(|marks| marks[usize::from(number)]);
            let history = state.validator(&key(number)).unwrap().history;
            prop_assert_eq!(history.block.map(|block| block.max_slot), all().filter_map(|(slot, _)| slot).max());
            let votes = history.attestation;
            let (source, target) = (votes.map(|vote| vote.max_source), votes.map(|vote| vote.max_target));
            prop_assert_eq!(source, all().filter_map(|(_, vote)| Some(vote?.0)).max());
            prop_assert_eq!(target, all().filter_map(|(_, vote)| Some(vote?.1)).max());
        }

        prop_assert!(state.awaiting_floor());
        prop_assert_eq!(combined.maxima, Maxima::of(&state));
        let digest = state.recomputed_digest();
        prop_assert_eq!(state.digest(), digest);
    }
}
