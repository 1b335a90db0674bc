//! Importing, deleting and re-importing keys: which keys a role may use, and how their histories
//! are treated.

use crate::support;
use crate::support::keystores::{KEYSTORES, delete_keys, history, import_of, post_keys, statuses};
use crate::support::messages::{EPOCH, attestation, mainnet};
use crate::support::policy::policy;
use crate::support::{Answer, Node, get, post, sign_path};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root};
use serde_json::{Value, json};

const HISTORY: &str = "/admin/v1/history/import";

async fn holding(count: u64) -> (Node, Root, Vec<SecretKey>, Vec<PublicKey>) {
    let (network, root) = mainnet();
    let secrets: Vec<SecretKey> = (0..count).map(interop_secret).collect();
    let node = Node::with_keys(network, root, &secrets).await;
    let keys = secrets.iter().map(SecretKey::public_key).collect();
    (node, root, secrets, keys)
}

async fn votes(node: &Node, key: &PublicKey, target: u64) -> bool {
    let answer = post(
        &sign_path(key),
        attestation(target - 1, target, 9).to_string(),
    )
    .of(node)
    .await;
    assert!([200, 412].contains(&answer.status), "{}", answer.body);
    answer.status == 200
}

/// Lets the certificate `tool` do this with these keys.
async fn tool(node: &Node, keys: &str, operations: &str) {
    let roles = format!(
        "  some: {{{keys}operations: [{operations}]}}\n  duties: {{keys: all, operations: [duties]}}\n"
    );
    let clients = "  - {name: tool, certificate: {common-name: tool}, roles: [some]}\n  - {name: vc, certificate: \
                   {common-name: client}, roles: [duties]}\n";
    node.applied(&policy(&roles, clients)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_reaches_its_keys_with_every_verb_and_no_other() {
    let (node, root, secrets, keys) = holding(3).await;
    tool(
        &node,
        &format!("keys: [\"{}\"], ", keys[0]),
        "\"keymanager.*\", \"admin.*\"",
    )
    .await;
    let router = node.manager();
    let ask = async |ask: support::Ask| ask.by("tool").through(&router).await;
    let listed = |answer: &Answer, field: &str| -> Vec<Value> {
        answer.json()["data"]
            .as_array()
            .unwrap()
            .iter()
            .map(|line| line[field].clone())
            .collect()
    };

    assert_eq!(
        listed(&ask(get(KEYSTORES)).await, "validating_pubkey"),
        [json!(keys[0])]
    );
    assert_eq!(
        listed(&ask(get("/admin/v1/keys")).await, "pubkey"),
        [json!(keys[0])]
    );

    let other = keys[1];
    let marks = |pubkeys: Value| json!({"slot": "1", "pubkeys": pubkeys}).to_string();
    let file = history(root, &[keys[0], other], 7, EPOCH - 9, EPOCH - 8).to_string();
    for (refused, names_key) in [
        (
            get(&format!("/admin/v1/history/export?pubkeys={other}")),
            true,
        ),
        (
            get(&format!("/admin/v1/history/recorded?pubkeys={other}")),
            true,
        ),
        (
            get(&format!("/admin/v1/history/watermarks?pubkeys={other}")),
            true,
        ),
        (
            post("/admin/v1/history/watermarks/raise", marks(json!([other]))),
            true,
        ),
        (post(HISTORY, file), true),
        (get("/admin/v1/history/export"), false),
        (get("/admin/v1/history/watermarks"), false),
        (
            post(
                "/admin/v1/history/watermarks/raise",
                json!({"slot": "1", "all": true}).to_string(),
            ),
            false,
        ),
        (
            post(
                "/admin/v1/history/watermarks/high",
                json!({"epoch": "9999999", "slot": "1"}).to_string(),
            ),
            false,
        ),
        (get("/admin/v1/cluster/backup"), false),
    ] {
        let answer = ask(refused).await;
        assert_eq!(answer.status, 403, "{}", answer.body);
        assert_eq!(
            answer.body.contains(&other.to_string()),
            names_key,
            "only what was named is named: {}",
            answer.body
        );
    }

    for deletion in [
        delete_keys(KEYSTORES, &[other]),
        post_keys("/admin/v1/keys/delete", &json!({"pubkeys": [other]})),
    ] {
        assert_eq!(statuses(&ask(deletion).await.json()), ["error"]);
    }

    let response = ask(post_keys(KEYSTORES, &import_of(&secrets[1..2], None))).await;
    assert_eq!(
        response.status, 403,
        "nor does it tell whether the key is held: {}",
        response.body
    );
    assert!(
        votes(&node, &keys[0], EPOCH).await && votes(&node, &other, EPOCH).await,
        "nothing was changed"
    );

    for (operation, is_allowed) in [("admin.keys-rewrap", false), ("admin.history-export", true)] {
        let question = json!({"as": ["cn:tool"], "operation": operation}).to_string();
        let checked = ask(post("/admin/v1/policy/check", question)).await.json();
        assert_eq!(checked["allowed"], is_allowed, "{checked}");
        assert!(
            checked["reason"]
                .as_str()
                .unwrap()
                .contains("for some keys only"),
            "{checked}"
        );
    }

    let exported = ask(get(&format!(
        "/admin/v1/history/export?pubkeys={}",
        keys[0]
    )))
    .await;
    assert_eq!(
        (exported.status, listed(&exported, "pubkey")),
        (200, vec![json!(keys[0])]),
        "{}",
        exported.body
    );

    assert_eq!(
        statuses(&ask(delete_keys(KEYSTORES, &keys[..1])).await.json()),
        ["deleted"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_only_import_keys_does_not_silence_one_that_is_held() {
    let (node, root, secrets, keys) = holding(1).await;
    tool(&node, "", "keymanager.import").await;
    let router = node.manager();
    let past = history(root, &keys, 11_839_990, EPOCH + 8, EPOCH + 9);

    let answer = post_keys(KEYSTORES, &import_of(&secrets, Some(&past)))
        .by("tool")
        .through(&router)
        .await
        .json();
    assert!(
        answer["data"][0]["message"]
            .as_str()
            .unwrap()
            .contains("admin.history-import"),
        "{answer}"
    );
    assert!(votes(&node, &keys[0], EPOCH).await, "it signs on");

    tool(&node, "", "keymanager.import, admin.history-import").await;
    let answer = post_keys(KEYSTORES, &import_of(&secrets, Some(&past)))
        .by("tool")
        .through(&router)
        .await
        .json();
    assert_eq!(statuses(&answer), ["duplicate"], "{answer}");
    assert!(!votes(&node, &keys[0], EPOCH + 9).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_counts_though_its_keystore_did_not_open() {
    let (node, root, ..) = holding(0).await;
    let router = node.manager();
    let secrets = [interop_secret(5)];
    let key = secrets[0].public_key();
    let past = history(root, &[key], 7, EPOCH - 1, EPOCH);

    let mut wrong = import_of(&secrets, Some(&past));
    wrong["passwords"] = json!(["another"]);
    assert_eq!(
        statuses(&post_keys(KEYSTORES, &wrong).through(&router).await.json()),
        ["error"]
    );

    assert_eq!(
        statuses(
            &post_keys(KEYSTORES, &import_of(&secrets, None))
                .through(&router)
                .await
                .json()
        ),
        ["imported"]
    );
    assert!(
        !votes(&node, &key, EPOCH).await,
        "it voted for that elsewhere"
    );
    assert!(votes(&node, &key, EPOCH + 1).await);

    // Nor is a keystore that cannot even be tried without a name.
    let other = [interop_secret(6)];
    let key = other[0].public_key();
    let mut unusable = import_of(&other, Some(&history(root, &[key], 7, EPOCH - 1, EPOCH)));
    unusable["keystores"][0] = json!(
        unusable["keystores"][0]
            .as_str()
            .unwrap()
            .replace("aes-128-ctr", "aes-256-cbc")
    );

    assert_eq!(
        statuses(
            &post_keys(KEYSTORES, &unusable)
                .through(&router)
                .await
                .json()
        ),
        ["error"]
    );

    assert_eq!(
        statuses(
            &post_keys(KEYSTORES, &import_of(&other, None))
                .through(&router)
                .await
                .json()
        ),
        ["imported"]
    );
    assert!(
        !votes(&node, &key, EPOCH).await,
        "it voted for that elsewhere"
    );

    let mut misspelt = import_of(&secrets, None);
    for field in [
        "slashing_protections",
        "slashingProtection",
        "Slashing_Protection",
        "interchange",
    ] {
        misspelt[field] = json!(past.to_string());
        let answer = post_keys(KEYSTORES, &misspelt).through(&router).await;
        assert!(
            answer.status == 400 && answer.body.contains("slashing_protection"),
            "{field}: {}",
            answer.body
        );
        misspelt.as_object_mut().unwrap().remove(field);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_far_ahead_of_the_clock_silences_a_validator_by_mistake() {
    let (node, root, _, keys) = holding(1).await;
    let admin = async |path: &str, body: String| post(path, body).by("admin").of(&node).await;
    let far = history(root, &keys, u64::MAX, u64::MAX, u64::MAX).to_string();
    let raise = |more: Value| {
        let mut body = json!({"slot": "999999999999", "all": true});
        body.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        body.to_string()
    };

    for refused in [
        admin(HISTORY, far).await,
        admin("/admin/v1/history/watermarks/raise", raise(json!({}))).await,
    ] {
        assert!(
            refused.status == 400 && refused.body.contains("allow"),
            "{}",
            refused.body
        );
    }
    assert!(votes(&node, &keys[0], EPOCH).await);

    let stranger = [interop_secret(5)];
    let past = history(root, &[stranger[0].public_key()], 1, 1, u64::MAX - 1);
    let answer = post_keys(KEYSTORES, &import_of(&stranger, Some(&past)))
        .through(&node.manager())
        .await
        .json();
    assert!(
        answer["data"][0]["message"]
            .as_str()
            .unwrap()
            .contains("--allow-future"),
        "{answer}"
    );

    let allowed = admin(
        "/admin/v1/history/watermarks/raise",
        raise(json!({"allow_future": true})),
    )
    .await;
    assert_eq!(
        (allowed.status, &allowed.json()["data"][0]["status"]),
        (200, &json!("raised")),
        "{}",
        allowed.body
    );

    let far = history(root, &keys, 1, 6_000_000, 6_000_001).to_string();
    let allowed = admin(&format!("{HISTORY}?allow-future=true"), far).await;
    assert_eq!(
        (allowed.status, &allowed.json()["data"][0]["status"]),
        (200, &json!("merged")),
        "{}",
        allowed.body
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_signers_of_one_key_are_told_of_and_asked_for() {
    let (node, root, ..) = holding(0).await;
    let secrets = [interop_secret(5)];
    let key = secrets[0].public_key();
    let vote = |root: u8| json!({"source_epoch": "5", "target_epoch": "6", "signing_root": format!("0x{}", hex::encode([root; 32]))});
    let mut past = history(root, &[key], 7, 5, 6);
    past["data"][0]["signed_attestations"] = json!([vote(1), vote(2)]);
    let mut body = import_of(&secrets, Some(&past));

    let refused = post_keys(KEYSTORES, &body)
        .through(&node.manager())
        .await
        .json();
    assert!(
        refused["data"][0]["message"]
            .as_str()
            .unwrap()
            .contains("two signers"),
        "{refused}"
    );

    let merged = post(HISTORY, past.to_string())
        .by("admin")
        .of(&node)
        .await
        .json();
    assert_eq!(merged["data"][0]["two_signers"], true, "{merged}");

    let request =
        json!({"keys": [], "check": [key], "slashing_protection": past.to_string()}).to_string();
    let objections = post("/admin/v1/keys/import", request)
        .by("admin")
        .of(&node)
        .await
        .json();
    assert!(
        objections["data"][0]["message"]
            .as_str()
            .unwrap()
            .contains("two signers"),
        "{objections}"
    );

    body["accept"] = json!([key]);
    assert_eq!(
        statuses(
            &post_keys(KEYSTORES, &body)
                .through(&node.manager())
                .await
                .json()
        ),
        ["imported"]
    );

    body["accept"] = json!([]);
    let duplicate = post_keys(KEYSTORES, &body)
        .through(&node.manager())
        .await
        .json();
    assert_eq!(statuses(&duplicate), ["duplicate"]);
    assert!(
        duplicate["data"][0]["message"]
            .as_str()
            .unwrap()
            .contains("two signers"),
        "{duplicate}"
    );

    // The rival is not the file's newest record, and the file is consistent in itself.
    for (target, has_keystore) in [(EPOCH - 4, true), (EPOCH - 2, false)] {
        assert!(votes(&node, &key, target).await);
        let rival = |target: u64| json!({"source_epoch": target - 1, "target_epoch": target, "signing_root": root});
        past["data"][0]["signed_attestations"] = json!([rival(target), rival(target + 1)]);

        let answer = if has_keystore {
            post_keys(KEYSTORES, &import_of(&secrets, Some(&past)))
                .through(&node.manager())
                .await
        } else {
            post(HISTORY, past.to_string()).by("admin").of(&node).await
        };

        assert!(
            answer.json()["data"][0]["message"]
                .as_str()
                .unwrap()
                .contains("two signers"),
            "{}",
            answer.body
        );
    }
}
