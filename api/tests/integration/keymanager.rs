//! The key manager API over real clusters: imports, deletions, and the history that remains.

use crate::support;
use crate::support::keystores::{
    KEYSTORES, REMOTE_KEYS, delete_keys, history, import_of, keystore, post_keys, statuses,
};
use crate::support::messages::{EPOCH, attestation, block, mainnet, randao};
use crate::support::openapi;
use crate::support::{Answer, Node, Site, ask, get, post, sign_path};
use axum::routing::MethodRouter;
use consigner_base::error::Error;
use consigner_keys::development::interop_secret;
use consigner_keys::{PlainDataKey, Sealer, SealerError, SecretKey};
use consigner_net::wire::ACCEPT_DELETED_HEADER;
use consigner_rules::command::DataKey;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::ClusterId;
use consigner_rules::slashing::ImportedBlock;
use consigner_rules::{Change, HistoryImport, PublicKey, Root};
use consigner_signer::Protection;
use futures::future::{BoxFuture, ready};
use http::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An empty cluster of one node.
async fn empty() -> (Node, Root) {
    let (network, root) = mainnet();
    let node = Node::lonely(network, root).await;
    node.initialise(&[&node]).await;
    node.until_ready().await;
    (node, root)
}

fn secrets(count: u64) -> Vec<SecretKey> {
    (0..count).map(interop_secret).collect()
}

fn keys(secrets: &[SecretKey]) -> Vec<PublicKey> {
    secrets.iter().map(SecretKey::public_key).collect()
}

/// Compares an answer with the specification.
fn conforms(method: &str, answer: &Answer) {
    openapi::check("local_keystores.yaml", method, answer);
}

async fn import(router: &MethodRouter, body: &Value) -> Answer {
    let answer = post_keys(KEYSTORES, body).through(router).await;
    conforms("post", &answer);
    answer
}

async fn delete(router: &MethodRouter, keys: &[PublicKey]) -> (Vec<String>, Value) {
    let answer = delete_keys(KEYSTORES, keys).through(router).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    conforms("delete", &answer);
    let body = answer.json();
    let statuses = statuses(&body).into_iter().map(ToOwned::to_owned).collect();
    (
        statuses,
        serde_json::from_str(body["slashing_protection"].as_str().expect("a string")).unwrap(),
    )
}

async fn listed(router: &MethodRouter) -> Vec<Value> {
    let answer = get(KEYSTORES).by("admin").through(router).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    conforms("get", &answer);
    answer.json()["data"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_and_its_history_are_one_log_entry() {
    let (node, _root) = empty().await;
    let app = &node.app;
    let secret = interop_secret(0);
    let key = secret.public_key();
    let block = Some(ImportedBlock {
        slot: 11_839_990,
        signing_root: None,
    });
    let history = HistoryImport {
        public_key: key,
        block,
        attestation: None,
    };
    let root = app.identity.genesis_validators_root;
    let file = Interchange::minimal(root, [history]).to_json();
    let protection = Protection::parse(Some(&file), Default::default(), &root).unwrap();

    let import = app.signer.begin_import(protection).await.unwrap();
    let candidate = import.screen().admit(key, secret.into()).unwrap();
    app.signer.import_keys(vec![candidate]).await;

    let entries = app.cluster.recorded_after(0, 100).unwrap();
    let entry = entries
        .iter()
        .find(|entry| entry.changes.contains(&Change::KeyAdded(key)))
        .unwrap();
    assert!(
        entry
            .changes
            .iter()
            .any(|change| matches!(change, Change::HistoryMerged(_))),
        "{:?}",
        entry.changes
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keystore_comes_with_its_history_and_leaves_with_it() {
    let (node, root) = empty().await;
    let manager = node.manager();
    let (secrets, names) = (secrets(3), keys(&secrets(3)));
    assert_eq!(listed(&manager).await, Vec::<Value>::new());

    let past = history(root, &names, 11_839_990, EPOCH - 2, EPOCH - 1);
    let answer = import(&manager, &import_of(&secrets, Some(&past))).await;
    assert_eq!(
        (answer.status, answer.json()),
        (
            200,
            json!({"data": [
                {"status": "imported"}, {"status": "imported"}, {"status": "imported"},
            ]})
        )
    );

    let mut sorted = names.clone();
    sorted.sort();
    let expected: Vec<Value> = sorted
        .iter()
        .map(|key| json!({"validating_pubkey": key, "readonly": false}))
        .collect();
    assert_eq!(listed(&manager).await, expected);

    // The key signs at once, above what it signed elsewhere and not below.
    let sign = |body: Value| post(&sign_path(&names[0]), body.to_string());
    assert_eq!(
        sign(attestation(EPOCH - 2, EPOCH - 1, 9))
            .of(&node)
            .await
            .status,
        412
    );
    assert_eq!(sign(block(11_839_990, 9)).of(&node).await.status, 412);
    assert_eq!(
        sign(attestation(EPOCH - 1, EPOCH, 9))
            .of(&node)
            .await
            .status,
        200
    );
    assert_eq!(sign(block(11_840_001, 9)).of(&node).await.status, 200);

    let (statuses, exported) = delete(
        &manager,
        &[names[0], names[1], names[0], PublicKey([0xaa; 48])],
    )
    .await;
    assert_eq!(statuses, ["deleted", "deleted", "not_active", "not_found"]);
    let validators: Vec<&Value> = exported["data"].as_array().unwrap().iter().collect();
    assert_eq!(validators.len(), 2, "{exported}");
    let mine = validators
        .iter()
        .find(|validator| validator["pubkey"] == json!(names[0]))
        .unwrap();
    assert_eq!(mine["signed_blocks"][0]["slot"], "11840001");
    assert_eq!(
        mine["signed_attestations"][0]["target_epoch"],
        EPOCH.to_string()
    );
    assert_eq!(exported["metadata"]["genesis_validators_root"], json!(root));

    for body in [attestation(EPOCH, EPOCH + 1, 9), randao(EPOCH)] {
        let answer = sign(body).of(&node).await;
        assert_eq!(answer.status, 404, "{}", answer.body);
    }
    assert_eq!(listed(&manager).await.len(), 1);

    let again = delete(&manager, &[names[1], names[0]]).await;
    assert_eq!(
        again,
        (
            vec!["not_active".to_owned(), "not_active".to_owned()],
            exported.clone()
        ),
        "kept for ever"
    );

    // Back again with what it signed since, and still bound by what it signed here.
    let answer = import(&manager, &import_of(&secrets[..1], None))
        .await
        .json();
    let message = answer["data"][0]["message"].as_str().unwrap();
    assert!(
        message.contains("deleted here") && message.contains("--accept"),
        "it may sign elsewhere: {answer}"
    );

    assert_eq!(
        support::keystores::statuses(
            &import(&manager, &import_of(&secrets[..1], Some(&past)))
                .await
                .json()
        ),
        ["error"],
        "an older file"
    );

    let answer = import(&manager, &import_of(&secrets[..1], Some(&exported))).await;
    assert_eq!(answer.json(), json!({"data": [{"status": "imported"}]}));
    assert_eq!(
        sign(attestation(EPOCH - 1, EPOCH, 8))
            .of(&node)
            .await
            .status,
        412
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_keystore_stands_for_itself_and_in_its_place() {
    let (node, _) = empty().await;
    let manager = node.manager();
    let good = secrets(3);
    let mut stranger: Value = serde_json::from_str(&keystore(&interop_secret(7), "seven")).unwrap();
    stranger["pubkey"] = json!(hex::encode(interop_secret(8).public_key().as_bytes()));
    let body = json!({
        "keystores": [
            keystore(&good[0], "right"), keystore(&good[1], "right"), "{\"version\":", "not a keystore",
            stranger.to_string(), keystore(&good[0], "other"), keystore(&good[2], "pass\tword"),
        ],
        "passwords": ["right", "wrong", "", "", "seven", "other", "password"],
    });

    let answer = import(&manager, &body).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let response = answer.json();
    // EIP-2335: control characters are stripped from passwords.
    let expected = [
        "imported",
        "error",
        "error",
        "error",
        "error",
        "duplicate",
        "imported",
    ];
    assert_eq!(statuses(&response), expected, "{response}");

    for (index, expected_text) in [
        (1, "wrong password"),
        (2, "truncated"),
        (3, "not JSON"),
        (4, "holds the key of"),
    ] {
        let message = response["data"][index]["message"]
            .as_str()
            .expect("an error says why");
        assert!(
            message.contains(expected_text)
                && !message.contains("right")
                && !message.contains("seven"),
            "{message}"
        );
    }

    assert_eq!(listed(&manager).await.len(), 2);
    let answer = import(&manager, &import_of(&good, None)).await;
    assert_eq!(
        statuses(&answer.json()),
        ["duplicate", "imported", "duplicate"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_still_brings_its_history_and_a_stranger_in_the_file_does_not() {
    let (node, root) = empty().await;
    let manager = node.manager();
    let (both, names) = (secrets(2), keys(&secrets(2)));

    assert_eq!(
        statuses(&import(&manager, &import_of(&both[..1], None)).await.json()),
        ["imported"]
    );

    let past = history(root, &names, 11_839_990, EPOCH - 1, EPOCH);
    let answer = import(&manager, &import_of(&both[..1], Some(&past))).await;
    assert_eq!(statuses(&answer.json()), ["duplicate"]);

    let refused = post(
        &sign_path(&names[0]),
        attestation(EPOCH - 1, EPOCH, 9).to_string(),
    )
    .of(&node)
    .await;
    assert_eq!(refused.status, 412, "{}", refused.body);

    let (statuses, exported) = delete(&manager, &names).await;
    assert_eq!(
        statuses,
        ["deleted", "not_found"],
        "nothing of the other validator was kept"
    );
    assert_eq!(exported["data"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_call_changes_nothing() {
    let (node, root) = empty().await;
    let manager = node.manager();
    let (one, names) = (secrets(1), keys(&secrets(1)));
    let good = import_of(&one, None);
    let with = |field: &str, value: Value| {
        let mut body = good.clone();
        body[field] = value;
        body.to_string()
    };
    let foreign = history(Root([0xee; 32]), &names, 1, 1, 2).to_string();
    let broken = history(root, &names, 1, 1, 2)
        .to_string()
        .replace("\"5\"", "\"4\"");

    for (body, expected) in [
        (String::new(), "the JSON ends too early"),
        ("[]".to_owned(), "the body is not"),
        ("{}".to_owned(), "missing field `keystores`"),
        (with("passwords", json!([])), "1 keystores but 0 passwords"),
        (
            with("passwords", json!(["password 0", "more"])),
            "1 keystores but 2 passwords",
        ),
        (with("passwords", json!("password 0")), "another type"),
        (with("keystores", json!([1])), "another type"),
        (with("slashing_protection", json!({})), "another type"),
        (
            with("slashing_protection", json!("{")),
            "slashing_protection: the interchange file is truncated",
        ),
        (
            with("slashing_protection", json!(broken)),
            "version \"4\" is not supported",
        ),
        (with("slashing_protection", json!(foreign)), "0xeeee"),
    ] {
        let answer = post_keys(KEYSTORES, &Value::Null)
            .with(body.clone())
            .through(&manager)
            .await;
        assert_eq!(
            (answer.status, answer.content_type()),
            (400, "application/json; charset=utf-8"),
            "{body}"
        );

        conforms("post", &answer);
        let message = answer.json()["message"]
            .as_str()
            .expect("a message")
            .to_owned();
        assert!(
            message.contains(expected) && !message.contains("password 0"),
            "{body}: {message}"
        );
    }
    assert_eq!(listed(&manager).await, Vec::<Value>::new());

    for body in [
        "",
        "{}",
        "{\"pubkeys\":[\"0x12\"]}",
        "{\"pubkeys\":[null]}",
        "{\"pubkeys\":\"0x\"}",
    ] {
        let answer = ask(Method::DELETE, KEYSTORES)
            .by("admin")
            .with(body.to_owned())
            .through(&manager)
            .await;
        assert_eq!(answer.status, 400, "{body}: {}", answer.body);
        conforms("delete", &answer);
    }

    for no_history in [Value::Null, json!("")] {
        let nothing = json!({"keystores": [], "passwords": [], "slashing_protection": no_history});
        assert_eq!(import(&manager, &nothing).await.json(), json!({"data": []}));
    }
    assert_eq!(delete(&manager, &[]).await.0, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signer_that_has_no_remote_keys_refuses_their_import() {
    let (node, _) = empty().await;
    let manager = node.manager();
    let conforms =
        |method: &str, answer: &Answer| openapi::check("remote_keystores.yaml", method, answer);
    let names = keys(&secrets(2));

    let list = get(REMOTE_KEYS).by("admin").through(&manager).await;
    assert_eq!((list.status, list.json()), (200, json!({"data": []})));
    conforms("get", &list);

    let remote = json!({"remote_keys": [{"pubkey": names[0], "url": "https://signer"}, {"pubkey": names[1]}, {"pubkey": "0x"}]});
    let posted = post_keys(REMOTE_KEYS, &remote).through(&manager).await;
    assert_eq!(posted.status, 400);
    assert!(posted.body.contains("as a keystore"), "{}", posted.body);

    let nothing = json!({"remote_keys": []});
    let posted = post_keys(REMOTE_KEYS, &nothing).through(&manager).await;
    assert_eq!((posted.status, posted.json()), (200, json!({"data": []})));
    conforms("post", &posted);

    let deleted = delete_keys(REMOTE_KEYS, &names).through(&manager).await;
    assert_eq!(
        (deleted.status, deleted.json()),
        (
            200,
            json!({"data": [{"status": "not_found"}, {"status": "not_found"}]})
        )
    );
    conforms("delete", &deleted);

    for malformed in [
        json!([]),
        json!({"remote_keys": [{"pubkey": names[0], "url": null}]}),
        json!({"remote_keys": [{}]}),
    ] {
        assert_eq!(
            post_keys(REMOTE_KEYS, &malformed)
                .through(&manager)
                .await
                .status,
            400,
            "{malformed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_cluster_lists_nothing_rather_than_none() {
    let (network, root) = mainnet();
    let node = Node::lonely(network, root).await;
    let manager = node.manager();

    let list = get(KEYSTORES).by("admin").through(&manager).await;
    assert_eq!(list.status, 503, "{}", list.body);
    assert!(list.json()["message"].is_string(), "{}", list.body);

    let answer = post_keys(KEYSTORES, &import_of(&secrets(1), None))
        .through(&manager)
        .await;
    assert_eq!(answer.status, 503, "{}", answer.body);

    assert_eq!(
        delete_keys(KEYSTORES, &keys(&secrets(1)))
            .through(&manager)
            .await
            .status,
        503
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_broke_off_is_repeated_and_goes_on_where_it_was() {
    let (node, _) = empty().await;
    let manager = node.manager();
    let body = import_of(&secrets(60), None);
    let held = || node.app.cluster.read(|state| state.keys().count());

    let first_key_held = async {
        while held() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = first_key_held => {}
        answer = post_keys(KEYSTORES, &body).through(&manager) => assert_eq!(answer.status, 200, "{}", answer.body),
    }

    let answer = import(&manager, &body).await;

    let response = answer.json();
    let statuses = statuses(&response);
    let duplicates = statuses
        .iter()
        .filter(|status| **status == "duplicate")
        .count();
    let imported = statuses
        .iter()
        .filter(|status| **status == "imported")
        .count();
    assert_eq!((duplicates + imported, held()), (60, 60), "{response}");
    assert!(duplicates > 0, "{response}");
}

/// Three serving nodes without keys.
async fn three(lease: Duration) -> (Vec<Node>, Root) {
    let (network, root) = mainnet();
    let nodes = Site::new(network, root).three_nodes(lease).await;
    for node in &nodes {
        node.until_ready().await;
    }
    (nodes, root)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_one_node_acknowledged_holds_on_all() {
    let (nodes, root) = three(support::LONG_LEASE).await;
    let managers: Vec<MethodRouter> = nodes.iter().map(Node::manager).collect();
    let (all, names) = (secrets(6), keys(&secrets(6)));

    for (round, importer) in managers.iter().enumerate() {
        let (pair, name) = (&all[2 * round..2 * round + 2], names[2 * round]);
        let past = history(root, &names, 11_000_000, EPOCH - 10, EPOCH - 9);
        let answer = import(importer, &import_of(pair, Some(&past))).await;
        assert_eq!(
            statuses(&answer.json()),
            ["imported", "imported"],
            "{}",
            answer.body
        );

        for (number, node) in nodes.iter().enumerate() {
            let signed = post(&sign_path(&name), randao(EPOCH).to_string())
                .of(node)
                .await;
            assert_eq!(signed.status, 200, "node {number} at once: {}", signed.body);
            let number = number as u64;
            let vote = attestation(EPOCH + number, EPOCH + number + 1, 9).to_string();
            let signed = post(&sign_path(&name), vote).of(node).await;
            assert_eq!(signed.status, 200, "node {number} at once: {}", signed.body);
        }

        let (statuses, exported) = delete(&managers[(round + 1) % 3], &[name]).await;
        assert_eq!(statuses, ["deleted"]);
        let covered = &exported["data"][0]["signed_attestations"][0];
        assert_eq!(
            covered["target_epoch"],
            (EPOCH + 3).to_string(),
            "{exported}"
        );

        for node in &nodes {
            assert!(
                !node.app.signer.keys().is_open(&name),
                "its secret is gone everywhere"
            );
            for body in [randao(EPOCH), attestation(EPOCH + 7, EPOCH + 8, 9)] {
                let answer = post(&sign_path(&name), body.to_string()).of(node).await;
                assert_eq!(answer.status, 404, "{}", answer.body);
            }
        }
        assert_eq!(listed(&managers[(round + 2) % 3]).await.len(), round + 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_deletion_waits_for_a_node_out_of_contact_and_never_guesses_without_a_quorum() {
    let (mut nodes, root) = three(support::SHORT_LEASE).await;
    let (both, names) = (secrets(2), keys(&secrets(2)));
    let past = history(root, &names, 11_000_000, EPOCH - 10, EPOCH - 9);
    let answer = import(&nodes[0].manager(), &import_of(&both, Some(&past))).await;
    assert_eq!(statuses(&answer.json()), ["imported", "imported"]);

    let third = nodes.pop().unwrap();
    third.committer.shutdown(support::LONG).await;
    drop(third);

    let started = Instant::now();
    let (statuses, exported) = delete(&nodes[0].manager(), &names[..1]).await;
    assert!(
        started.elapsed() > support::SHORT_LEASE,
        "the absent node's lease may still be running"
    );
    assert_eq!(
        (statuses, exported["data"][0]["pubkey"].clone()),
        (vec!["deleted".to_owned()], json!(names[0]))
    );

    let second = nodes.pop().unwrap();
    second.committer.shutdown(support::LONG).await;
    drop(second);

    let answer = delete_keys(KEYSTORES, &names[1..])
        .through(&nodes[0].manager())
        .await;
    assert_eq!(answer.status, 503, "{}", answer.body);
    assert!(answer.json()["message"].is_string(), "{}", answer.body);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_history_leaves_until_every_node_has_confirmed_the_deletion() {
    let (nodes, root) = three(support::LONG_LEASE).await;
    let manager = nodes[0].manager();
    let names = keys(&secrets(1));
    let past = history(root, &names, 11_000_000, EPOCH - 10, EPOCH - 9);
    let answer = import(&manager, &import_of(&secrets(1), Some(&past))).await;
    assert_eq!(statuses(&answer.json()), ["imported"]);

    let delay = nodes[2].keyring_delay.lock().await;
    let answer = delete_keys(KEYSTORES, &names).through(&manager).await;
    assert_eq!(answer.status, 503, "{}", answer.body);
    for part in ["do not sign with the keys elsewhere yet", "node 3"] {
        assert!(answer.body.contains(part), "{}", answer.body);
    }

    drop(delay);
    let (statuses, exported) = delete(&manager, &names).await;
    assert_eq!(statuses, ["not_active"]);
    assert_eq!(exported["data"][0]["pubkey"], json!(names[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_of_any_length_costs_no_memory() {
    let (node, _) = empty().await;
    let (longest, longer) = ("x".repeat(4096), "x".repeat(4097));
    let keystores: Vec<String> = secrets(2)
        .iter()
        .map(|secret| keystore(secret, &longest))
        .collect();

    let answer = import(
        &node.manager(),
        &json!({"keystores": keystores, "passwords": [longer, longest]}),
    )
    .await;

    let response = answer.json();
    assert_eq!(statuses(&response), ["error", "imported"], "{response}");
    assert_eq!(
        response["data"][0]["message"],
        "password longer than 4096 bytes"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_says_what_this_node_could_not_open() {
    let (node, _) = empty().await;
    let secrets = secrets(2);
    node.import_damaged(&secrets[0]).await;

    let response = import(&node.manager(), &import_of(&secrets, None))
        .await
        .json();

    assert_eq!(statuses(&response), ["duplicate", "imported"], "{response}");
    let message = response["data"][0]["message"]
        .as_str()
        .expect("why it is not open");
    assert!(
        message.contains("this node has not unsealed it") && message.contains("altered"),
        "{message}"
    );
    assert_eq!(response["data"][1], json!({"status": "imported"}));
}

/// A key service that cannot be reached.
struct SealerThatIsDown;

impl SealerThatIsDown {
    fn fail<T: Send + 'static>() -> BoxFuture<'static, Result<T, SealerError>> {
        Box::pin(ready(Err(SealerError::Config(Error::new("it is down")))))
    }
}

impl Sealer for SealerThatIsDown {
    fn kind(&self) -> &'static str {
        "vault-transit"
    }

    fn master(&self) -> String {
        "key".to_owned()
    }

    fn is_current(&self, _: &DataKey) -> bool {
        true
    }

    fn generate(
        &self,
        _: &ClusterId,
    ) -> BoxFuture<'_, Result<(DataKey, PlainDataKey), SealerError>> {
        Self::fail()
    }

    fn unwrap(
        &self,
        _: &DataKey,
        _: &ClusterId,
    ) -> BoxFuture<'_, Result<PlainDataKey, SealerError>> {
        Self::fail()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_the_cluster_cannot_store_gets_503() {
    let (network, root) = mainnet();
    let site = Site::with_sealer_in_use(network, root, Arc::new(SealerThatIsDown));
    let node = site.node(support::NODE).await;
    node.initialise(&[&node]).await;
    node.until_ready().await;
    let manager = node.manager();

    let answer = post_keys(KEYSTORES, &import_of(&secrets(2), None))
        .through(&manager)
        .await;

    assert_eq!(answer.status, 503, "{}", answer.body);
    assert!(answer.body.contains("it is down"), "{}", answer.body);
    assert_eq!(listed(&manager).await, Vec::<Value>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_that_replays_its_deletions_gets_deleted_again_with_the_history() {
    let (node, root) = empty().await;
    let (manager, secrets) = (node.manager(), secrets(2));
    let keys = keys(&secrets);
    let past = history(root, &keys[..1], 7, EPOCH - 1, EPOCH);
    import(&manager, &import_of(&secrets[..1], Some(&past))).await;
    let (_, first_history) = delete(&manager, &keys).await;

    let replayed = delete_keys(KEYSTORES, &keys)
        .header(ACCEPT_DELETED_HEADER, "1")
        .through(&manager)
        .await
        .json();

    assert_eq!(statuses(&replayed), ["deleted", "not_found"]);
    let text = replayed["slashing_protection"].as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(text).unwrap(), first_history);
    assert_eq!(first_history["data"][0]["pubkey"], json!(keys[0]));
    assert_eq!(delete(&manager, &keys).await.0, ["not_active", "not_found"]);
}

#[test]
#[ignore = "needs the test vectors"]
fn the_answers_conform_to_the_specification() {
    openapi::with_specification(&[
        a_keystore_comes_with_its_history_and_leaves_with_it,
        each_keystore_stands_for_itself_and_in_its_place,
        a_duplicate_still_brings_its_history_and_a_stranger_in_the_file_does_not,
        a_malformed_call_changes_nothing,
        a_signer_that_has_no_remote_keys_refuses_their_import,
        a_call_that_broke_off_is_repeated_and_goes_on_where_it_was,
        what_one_node_acknowledged_holds_on_all,
        a_deletion_waits_for_a_node_out_of_contact_and_never_guesses_without_a_quorum,
        a_password_of_any_length_costs_no_memory,
        an_import_says_what_this_node_could_not_open,
    ]);
}
