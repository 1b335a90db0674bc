//! New keys: whatever way they come, nothing is signed that may have been signed before.

use crate::support::keystores::{KEYSTORES, enabled, history, import_of, post_keys};
use crate::support::messages::{EPOCH, attestation, block, mainnet};
use crate::support::{self, Node, openapi, post, sign_path};
use axum::routing::MethodRouter;
use consigner_api::{App, ArchiveAccess, ArchiveAccessError, ArchiveCall, archive_reader};
use consigner_base::time::format_clock_time;
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_raft::Recorded;
use consigner_rules::command::{Command, Floor, HistoryImport, ImportedAttestation};
use consigner_rules::{Network, PublicKey};
use consigner_signer::{ImportCandidate, ImportStatus, KeyFloor};
use consigner_wire::{BackfillReport, ExporterStatus};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const IMPORT: &str = "/admin/v1/keys/import";

/// Mainnet, with a genesis time that puts the clock this many seconds after the start of [`EPOCH`].
fn clock(seconds: i64) -> Network {
    let now = i64::try_from(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs(),
    )
    .unwrap();
    let begun = now - seconds - i64::try_from(EPOCH).unwrap() * 384;
    mainnet().0.with_genesis_time(u64::try_from(begun).unwrap())
}

fn floor(clock: Option<Network>, archive: Option<Arc<dyn ArchiveAccess>>) -> KeyFloor {
    KeyFloor {
        clock: clock.map(Arc::new),
        is_development: false,
        archive: archive.map(archive_reader),
    }
}

/// A cluster of one node, and a router that gives keys this floor.
async fn with(floor: KeyFloor) -> (Node, MethodRouter) {
    let (network, root) = mainnet();
    let network = floor.clock.as_deref().cloned().unwrap_or(network);
    let node = Node::lonely(network, root).await;
    node.initialise(&[&node]).await;
    node.until_ready().await;
    let change = |app: &mut App| {
        enabled(app);
        app.signer = node.signer_with(floor);
    };
    let router = consigner_api::router(node.app_with(change));
    (node, router)
}

async fn signs(node: &Node, key: &SecretKey, message: Value) -> bool {
    let answer = post(&sign_path(&key.public_key()), message.to_string())
        .of(node)
        .await;
    assert!([200, 412].contains(&answer.status), "{}", answer.body);
    answer.status == 200
}

/// Imports plain secrets as `consigner keys import` does, and returns the results.
async fn import(router: &MethodRouter, secrets: &[SecretKey], past: Option<&Value>) -> Vec<Value> {
    import_at(IMPORT, router, secrets, past).await
}

/// Likewise for `consigner keys take-over`.
async fn take_over(router: &MethodRouter, secrets: &[SecretKey], past: &Value) -> Vec<Value> {
    let path = format!("{IMPORT}?signer_stopped=true");
    import_at(&path, router, secrets, Some(past)).await
}

async fn import_at(
    path: &str,
    router: &MethodRouter,
    secrets: &[SecretKey],
    past: Option<&Value>,
) -> Vec<Value> {
    let keys: Vec<Value> = secrets
        .iter()
        .map(|secret| json!({"secret": secret.expose_hex().as_str()}))
        .collect();
    let mut body = json!({ "keys": keys });
    if let Some(past) = past {
        body["slashing_protection"] = json!(past.to_string());
    }

    let answer = post_keys(path, &body).through(router).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.json()["data"].as_array().unwrap().clone()
}

/// What an import says about a key that signs from this epoch on.
fn signs_from(floor: &KeyFloor, epoch: u64) -> String {
    let start_ms = floor.clock.as_ref().unwrap().epoch_start_ms(epoch).unwrap();
    let start = format_clock_time(start_ms, start_ms);
    format!("signs from epoch {epoch} on, which begins at {start}")
}

/// Checks that a key imported during [`EPOCH`] signs nothing of that epoch, and everything of the
/// next.
async fn signs_from_the_next_epoch_on(node: &Node, key: &SecretKey) {
    assert!(!signs(node, key, attestation(EPOCH - 1, EPOCH, 9)).await);
    assert!(!signs(node, key, block(EPOCH * 32 + 31, 9)).await);
    assert!(
        !signs(node, key, attestation(EPOCH - 2, EPOCH + 1, 9)).await,
        "it could surround a lost vote"
    );
    assert!(signs(node, key, attestation(EPOCH, EPOCH + 1, 9)).await);
    assert!(signs(node, key, block(EPOCH * 32 + 32, 9)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_signs_from_the_next_epoch_on_whatever_way_it_comes() {
    let floor = floor(Some(clock(60)), None);
    let (node, router) = with(floor.clone()).await;
    let keys: Vec<SecretKey> = (0..5).map(interop_secret).collect();
    let signs_from = signs_from(&floor, EPOCH + 1);

    let answer = post_keys(KEYSTORES, &import_of(&keys[..1], None))
        .through(&router)
        .await;
    let expected = json!({"data": [{"status": "imported", "message": format!("without a history: {signs_from}")}]});
    assert_eq!(answer.json(), expected);
    openapi::check("local_keystores.yaml", "post", &answer);
    signs_from_the_next_epoch_on(&node, &keys[0]).await;

    let line = &import(&router, &keys[1..2], None).await[0];
    assert_eq!(
        (&line["status"], &line["message"]),
        (
            &json!("imported"),
            &json!(format!("without a history: {signs_from}"))
        )
    );
    signs_from_the_next_epoch_on(&node, &keys[1]).await;

    // As the watched sources of a node do.
    let cluster = &node.app.cluster;
    let offered = ImportCandidate::without_history(keys[2].public_key(), interop_secret(2));
    let results = node.signer_with(floor).import_keys(vec![offered]).await;

    assert_eq!(results[0].status, ImportStatus::Imported);
    cluster.settle(support::LONG).await.unwrap();
    signs_from_the_next_epoch_on(&node, &keys[2]).await;

    // A validator that is listed without records.
    let mut past = history(
        mainnet().1,
        &[keys[3].public_key(), keys[4].public_key()],
        7,
        EPOCH - 9,
        EPOCH - 8,
    );
    past["data"][0]["signed_blocks"] = json!([]);
    past["data"][0]["signed_attestations"] = json!([]);

    let lines = import(&router, &keys[3..], Some(&past)).await;
    assert_eq!(
        lines[0]["message"],
        format!("without a history: {signs_from}")
    );
    signs_from_the_next_epoch_on(&node, &keys[3]).await;

    assert_eq!(lines[1]["message"], signs_from, "it has a history");
    signs_from_the_next_epoch_on(&node, &keys[4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_take_over_from_a_signer_in_use_waives_the_floor() {
    let floor = floor(Some(clock(60)), None);
    let (node, router) = with(floor.clone()).await;
    let keys = [0, 1, 2].map(|number| [interop_secret(number)]);
    let [imported, taken_over, idle] = &keys;
    let until = |[key]: &[SecretKey; 1], epoch| {
        history(mainnet().1, &[key.public_key()], 7, epoch - 1, epoch)
    };

    for (line, key) in [
        (
            import(&router, imported, Some(&until(imported, EPOCH - 1))).await,
            imported,
        ),
        (
            take_over(&router, idle, &until(idle, EPOCH - 2)).await,
            idle,
        ),
    ] {
        assert_eq!(line[0]["message"], signs_from(&floor, EPOCH + 1));
        signs_from_the_next_epoch_on(&node, &key[0]).await;
    }

    let line = take_over(&router, taken_over, &until(taken_over, EPOCH - 1)).await;
    assert_eq!(line[0]["message"], "signs at once");
    assert!(signs(&node, &taken_over[0], block(EPOCH * 32, 9)).await);

    // A repeated import does not silence a key that is held.
    let line = import(&router, taken_over, None).await;
    assert_eq!(line[0]["status"], "duplicate");
    assert!(signs(&node, &taken_over[0], attestation(EPOCH - 1, EPOCH, 9)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_epoch_that_an_import_names_follows_an_earlier_history_too() {
    let floor = floor(Some(clock(60)), None);
    let (_node, router) = with(floor.clone()).await;
    let one = [interop_secret(0)];
    let past = history(mainnet().1, &[one[0].public_key()], 7, EPOCH, EPOCH + 3);
    let answer = post_keys("/admin/v1/history/import", &past)
        .through(&router)
        .await;
    assert_eq!(answer.status, 200, "{}", answer.body);

    let line = &import(&router, &one, None).await[0];
    assert!(
        line["message"]
            .to_string()
            .contains(&signs_from(&floor, EPOCH + 4)),
        "{line}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_has_not_begun_needs_no_floor_and_one_without_a_clock_gets_none() {
    let one = [interop_secret(0)];
    let to_come = clock(-1_000 - 384 * i64::try_from(EPOCH).unwrap());

    for (clock, expected) in [
        (Some(to_come), "signs from epoch 0 on"),
        (None, "set genesis-time in the configuration"),
    ] {
        let (node, router) = with(floor(clock, None)).await;
        let line = &import(&router, &one, None).await[0];
        assert_eq!(line["status"], "imported");
        assert!(line["message"].to_string().contains(expected), "{line}");
        assert!(signs(&node, &one[0], attestation(0, 1, 9)).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_stalled_chain_an_import_asks_for_the_justified_epoch_or_names_the_command() {
    let (node, router) = with(floor(Some(clock(60)), None)).await;
    let keys = [0, 1].map(interop_secret);
    let justified = EPOCH - 700;
    let past = history(
        mainnet().1,
        &keys.each_ref().map(SecretKey::public_key),
        7,
        justified,
        EPOCH - 20,
    );
    let next_vote = || attestation(justified, EPOCH + 1, 9);

    let line = &import(&router, &keys[..1], Some(&past)).await[0];
    assert!(
        line["status"] == "error" && line["message"].to_string().contains("--justified-epoch"),
        "{line}"
    );

    for (epoch, status) in [(EPOCH + 1, 400), (justified, 200)] {
        let secret = json!({"secret": keys[0].expose_hex().as_str()});
        let body = json!({"keys": [secret], "slashing_protection": past.to_string(), "justified_epoch": epoch});
        assert_eq!(
            post_keys(IMPORT, &body).through(&router).await.status,
            status
        );
    }

    assert!(!signs(&node, &keys[0], attestation(justified, EPOCH, 9)).await);
    assert!(signs(&node, &keys[0], next_vote()).await);

    // That vote is in the future, so another key has to put the stall on record.
    let punctual = [interop_secret(2)];
    let recent = history(
        mainnet().1,
        &[punctual[0].public_key()],
        7,
        justified,
        EPOCH - 1,
    );
    take_over(&router, &punctual, &recent).await;
    assert!(signs(&node, &punctual[0], attestation(justified, EPOCH, 9)).await);

    // The key manager API cannot ask.
    let answer = post_keys(KEYSTORES, &import_of(&keys[1..], None))
        .through(&router)
        .await;
    assert!(
        answer.body.contains("cluster resume --justified-epoch"),
        "{}",
        answer.body
    );
    assert!(!signs(&node, &keys[1], next_vote()).await);
    assert!(
        node.app
            .cluster
            .status()
            .description
            .floor_alert()
            .is_some()
    );

    for (body, status) in [
        (json!({"at": "now"}), 409),
        (json!({"justified_epoch": justified}), 200),
    ] {
        let answer = post_keys("/admin/v1/cluster/resume", &body)
            .through(&router)
            .await;
        assert_eq!(answer.status, status, "{}", answer.body);
    }

    assert_eq!(node.app.cluster.status().description.floor_alert(), None);
    assert!(!signs(&node, &keys[1], attestation(justified - 1, EPOCH + 1, 9)).await);
    assert!(signs(&node, &keys[1], next_vote()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_epoch_lowers_a_floor_that_lies_ahead() {
    let (node, router) = with(floor(Some(clock(60)), None)).await;
    let ahead = Floor {
        slot: (EPOCH + 100) * 32,
        source: EPOCH + 99,
        target: EPOCH + 100,
    };
    node.committer
        .propose(vec![Command::RaiseFloor(ahead)], support::LONG)
        .await
        .unwrap();

    for (body, first_epoch) in [
        (json!({"justified_epoch": 7}), EPOCH + 101),
        (json!({"at": "now"}), EPOCH + 2),
    ] {
        let answer = post_keys("/admin/v1/cluster/resume", &body)
            .through(&router)
            .await
            .json();
        assert!(
            answer["epoch"] == first_epoch && answer["floor"]["source_epoch"] == 7,
            "{answer}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_ends_at_the_clusters_floor_gets_a_new_one_and_an_import_says_when_the_old_binds()
 {
    let (node, router) = with(floor(Some(clock(60)), None)).await;
    let keys = [0, 1].map(interop_secret);
    let marks = Floor {
        slot: (EPOCH - 3) * 32,
        source: EPOCH - 4,
        target: EPOCH - 3,
    };
    node.committer
        .propose(vec![Command::RaiseFloor(marks)], support::LONG)
        .await
        .unwrap();

    let own_export = history(
        mainnet().1,
        &[keys[0].public_key()],
        marks.slot,
        marks.source,
        marks.target,
    );

    import(&router, &keys[..1], Some(&own_export)).await;
    signs_from_the_next_epoch_on(&node, &keys[0]).await;

    let body =
        json!({"keys": [{"secret": keys[1].expose_hex().as_str()}], "justified_epoch": EPOCH - 5});
    let answer = post_keys(IMPORT, &body).through(&router).await;
    assert!(
        answer.body.contains("cluster resume --justified-epoch"),
        "{}",
        answer.body
    );
}

/// An archive that knows of a vote, is unreachable, or never answers.
enum Archive {
    Knows(u64),
    Away,
    Hangs,
}

impl ArchiveAccess for Archive {
    fn status(&self) -> ExporterStatus {
        panic!("an import does not ask")
    }

    fn recorded(&self, _: u64, _: u64, _: usize) -> ArchiveCall<'_, Vec<Recorded>> {
        panic!("an import does not ask")
    }

    fn of_duty(
        &self,
        _: PublicKey,
        _: std::ops::RangeInclusive<u64>,
        _: u64,
    ) -> ArchiveCall<'_, Vec<Recorded>> {
        panic!("an import does not ask")
    }

    fn complete_after(&self) -> ArchiveCall<'_, u64> {
        panic!("an import does not ask")
    }

    fn signed_at_most<'a>(&'a self, keys: &'a [PublicKey]) -> ArchiveCall<'a, Vec<HistoryImport>> {
        Box::pin(async {
            let target = match self {
                Self::Knows(target) => *target,
                Self::Away => return Err(ArchiveAccessError::Away("it is down".to_owned())),
                Self::Hangs => std::future::pending().await,
            };
            let vote = ImportedAttestation {
                max_source_epoch: target - 1,
                max_target_epoch: target,
                at_max_target: None,
            };
            Ok(vec![HistoryImport {
                public_key: keys[0],
                block: None,
                attestation: Some(vote),
            }])
        })
    }

    fn backfill(&self, _: bool) -> ArchiveCall<'_, BackfillReport> {
        panic!("an import does not ask")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_archive_knows_counts_too_and_nothing_depends_on_it() {
    let one = [interop_secret(0)];

    for (archive, first) in [
        (Archive::Knows(EPOCH + 4), EPOCH + 5),
        (Archive::Knows(9), EPOCH + 1),
        (Archive::Away, EPOCH + 1),
        (Archive::Hangs, EPOCH + 1),
    ] {
        let floor = floor(Some(clock(60)), Some(Arc::new(archive)));
        let (node, router) = with(floor.clone()).await;
        let line = &import(&router, &one, None).await[0];
        assert_eq!(
            line["message"],
            format!("without a history: {}", signs_from(&floor, first))
        );

        assert!(!signs(&node, &one[0], attestation(first - 2, first - 1, 9)).await);
        assert!(!signs(&node, &one[0], block(EPOCH * 32 + 31, 9)).await);
        assert!(signs(&node, &one[0], attestation(first - 1, first, 9)).await);
    }
}

#[test]
#[ignore = "needs the test vectors"]
fn the_answers_conform_to_the_specification() {
    openapi::with_specification(&[a_new_key_signs_from_the_next_epoch_on_whatever_way_it_comes]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_cannot_escape_its_floor_under_another_name() {
    let floor = floor(Some(clock(60)), None);
    let (node, _) = with(floor.clone()).await;

    let misnamed =
        ImportCandidate::without_history(interop_secret(0).public_key(), interop_secret(1));
    let results = node.signer_with(floor).import_keys(vec![misnamed]).await;

    assert!(
        matches!(&results[0].status, ImportStatus::Failed(why) if why.contains("does not belong")),
        "{results:?}"
    );
    assert_eq!(node.app.cluster.read(|state| state.keys().count()), 0);
}
