//! Tags: how a key gets one, and what follows from it.

use crate::support::keystores::{KEYSTORES, delete_keys, history, import_of, post_keys, statuses};
use crate::support::messages::{EPOCH, attestation, deposit, mainnet};
use crate::support::policy::policy;
use crate::support::{Answer, Ask, Node, get, post, sign_path};
use consigner_api::{ClientPolicy, IdleGauges};
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root};
use consigner_wire::path;
use serde_json::{Value, json};

const VAULT: Root = Root([1; 32]);

fn key(index: u64) -> PublicKey {
    interop_secret(index).public_key()
}

/// Each of the callers `a` and `b` has the tag of its name, `both` has both, and `rest` the untagged keys. The list
/// of `b` names key 9, which the cluster lacks.
async fn pools() -> Node {
    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[interop_secret(0)]).await;
    let operations =
        "[duties, DEPOSIT, 'keymanager.*', admin.tokens, admin.status, admin.keys-list]";
    let roles = format!(
        "  a: {{keys: {{tags: [a]}}, operations: {operations}, withdrawal-credentials: ['{VAULT}']}}
  b: {{keys: {{tags: [b]}}, operations: {operations}}}
  rest: {{keys: untagged, operations: [duties, keymanager.import]}}
  a-lister: {{keys: {{tags: [a]}}, operations: [keymanager.list]}}
  b-lister: {{keys: {{tags: [b]}}, operations: [keymanager.list]}}
  lister: {{operations: [keymanager.list]}}
  a-depositor: {{keys: {{tags: [a]}}, operations: [DEPOSIT]}}
"
    );
    let clients =
        [("a", "a"), ("b", "b"), ("both", "a, b"), ("rest", "rest")].map(|(name, roles)| {
            format!(
                "  - {{name: {name}, certificate: {{common-name: {name}}}, roles: [{roles}]}}\n"
            )
        });
    let tags = format!("tags: {{a: [], b: ['{}'], nobody: []}}\n", key(9));
    node.applied(&(policy(&roles, &clients.concat()) + &tags))
        .await;
    node
}

impl Node {
    pub async fn call(&self, caller: &str, ask: Ask) -> Answer {
        let app = self.app_with(|app| {
            crate::support::keystores::enabled(app);
            app.clients = ClientPolicy::ByPolicy;
        });
        ask.by(caller).through(&consigner_api::router(app)).await
    }

    async fn upload(&self, caller: &str, index: u64) -> Answer {
        let request = post_keys(KEYSTORES, &import_of(&[interop_secret(index)], None));
        self.call(caller, request).await
    }

    pub async fn tag(&self, tag: &str, keys: &[PublicKey]) -> Answer {
        let request = post_keys(path::KEYS_TAGS, &json!({"tag": tag, "pubkeys": keys}));
        self.call("admin", request).await
    }

    async fn signing_keys(&self, caller: &str) -> Value {
        self.call(caller, get("/api/v1/eth2/publicKeys"))
            .await
            .json()
    }

    async fn votes(&self, caller: &str, index: u64) -> u16 {
        let vote = attestation(EPOCH - 1, EPOCH, 1).to_string();
        self.call(caller, post(&sign_path(&key(index)), vote))
            .await
            .status
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_gets_only_keys_that_are_nobodys() {
    let node = pools().await;
    assert_eq!(node.signing_keys("a").await, json!([]));
    assert_eq!(statuses(&node.upload("a", 1).await.json()), ["imported"]);
    assert_eq!(statuses(&node.upload("a", 1).await.json()), ["duplicate"]);
    assert_eq!(node.signing_keys("a").await, json!([key(1)]));
    assert_eq!(node.signing_keys("rest").await, json!([key(0)]));

    for (caller, foreign) in [("a", 0), ("a", 9), ("b", 1)] {
        assert_eq!(node.upload(caller, foreign).await.status, 403, "{foreign}");
    }
    assert!(
        node.upload("both", 2)
            .await
            .error()
            .contains("several tags")
    );

    let deletion = || delete_keys(KEYSTORES, &[key(0), key(1), key(2)]);
    assert_eq!(node.votes("a", 1).await, 200);
    let answer = node.call("a", deletion()).await.json();
    assert_eq!(statuses(&answer), ["error", "deleted", "not_found"]);

    // A deleted key stays its pool's.
    let answer = node.call("b", deletion()).await.json();
    assert_eq!(statuses(&answer), ["error", "error", "not_found"]);
    assert!(!answer["slashing_protection"].to_string().contains("pubkey"));
    assert_eq!(node.upload("b", 1).await.status, 403);
    let again = node.call("a", deletion()).await.json();
    assert_eq!(statuses(&again), ["error", "not_active", "not_found"]);
    assert_eq!(node.votes("rest", 0).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_tools_that_import_a_key_at_once_one_gets_it() {
    let node = pools().await;
    for index in 10..20 {
        let (a, b) = tokio::join!(node.upload("a", index), node.upload("b", index));
        let winner = match (a.status, b.status) {
            (200, 403 | 503) => "a",
            (403 | 503, 200) => "b",
            _ => panic!("{}, {}", a.body, b.body),
        };
        let tags = node.app.cluster.read(|state| state.key_tags().clone());
        assert_eq!(tags.of(&key(index)), Some(winner));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_import_tags_new_keys_and_moves_none() {
    let node = pools().await;
    let import = async |tag: &str| {
        let keys = [0, 1].map(|index| json!({"secret": *interop_secret(index).expose_hex()}));
        let file = history(mainnet().1, &[key(0)], 1, EPOCH, EPOCH + 1).to_string();
        let request = json!({"keys": keys, "tag": tag, "slashing_protection": file});
        node.call("admin", post_keys(path::KEYS_IMPORT, &request))
            .await
    };

    assert!(
        import("c")
            .await
            .error()
            .contains("the policy has no tag c")
    );
    assert_eq!(statuses(&import("a").await.json()), ["error", "imported"]);
    assert_eq!(statuses(&import("b").await.json()), ["error", "error"]);
    assert_eq!(
        [node.votes("rest", 0).await, node.votes("a", 1).await],
        [200; 2]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_tag_moves_a_key_to_its_callers_and_never_to_nobody() {
    let node = pools().await;
    let keys = [key(0), key(1)];
    assert!(
        node.tag("nobody", &keys)
            .await
            .error()
            .contains("could then attest")
    );
    assert!(node.tag("c", &keys).await.error().contains("no tag c"));

    assert_eq!(
        statuses(&node.tag("a", &keys).await.json()),
        ["tagged", "not_found"]
    );
    assert_eq!(
        statuses(&node.tag("a", &keys).await.json()),
        ["unchanged", "not_found"]
    );
    assert_eq!(
        [node.votes("a", 0).await, node.votes("rest", 0).await],
        [200, 403]
    );

    node.tag("", &keys).await;
    assert_eq!(
        [node.votes("a", 0).await, node.votes("rest", 0).await],
        [403, 200]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_without_the_secret_stops_no_key_that_is_yet_to_come() {
    let node = pools().await;
    let file = history(mainnet().1, &[key(1)], 1, EPOCH + 100, EPOCH + 101);
    let mut import = import_of(&[interop_secret(1)], Some(&file));
    import["passwords"] = json!(["wrong"]);
    for caller in ["a", "rest"] {
        let answer = node.call(caller, post_keys(KEYSTORES, &import)).await;
        assert!(
            answer.body.contains("history was not merged"),
            "{}",
            answer.body
        );
    }

    node.upload("b", 1).await;
    assert_eq!(node.votes("b", 1).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_key_is_imported_to_nobody_or_put_into_two_pools() {
    let node = pools().await;
    let import = async |index, tag: Option<&str>| {
        let keys = [json!({"secret": *interop_secret(index).expose_hex()})];
        let mut request = json!({"keys": keys, "accept": [key(index)]});
        if let Some(tag) = tag {
            request["tag"] = json!(tag);
        }
        node.call("admin", post_keys(path::KEYS_IMPORT, &request))
            .await
            .body
    };
    assert!(
        import(1, Some("nobody"))
            .await
            .contains("could then attest")
    );
    assert!(import(9, Some("a")).await.contains("two pools"));

    assert!(import(9, None).await.contains("imported"));
    assert!(node.tag("a", &[key(9)]).await.error().contains("two pools"));
    let of_tag = |tag: &str| get(&format!("{}?tag={tag}", path::KEYS_TAGS));
    assert_eq!(
        node.call("admin", of_tag("")).await.json()["data"],
        json!([key(0)])
    );
    assert_eq!(node.call("a", of_tag("b")).await.status, 403);

    // A deleted key would come back with its tag.
    node.call("admin", delete_keys(KEYSTORES, &[key(0)])).await;
    assert_eq!(node.tag("nobody", &[key(0)]).await.status, 200);
    assert!(import(0, None).await.contains("for the tag nobody"));
    assert!(import(0, Some("a")).await.contains("imported"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposit_must_name_the_pinned_credentials() {
    let node = pools().await;
    node.upload("a", 1).await;
    node.upload("b", 2).await;
    let elsewhere = Root([2; 32]);

    for (caller, index, credentials, status) in [
        ("a", 1, VAULT, 200),
        ("a", 1, elsewhere, 403),
        ("a", 2, VAULT, 403),
        ("b", 2, elsewhere, 200),
        ("both", 1, elsewhere, 403),
    ] {
        let request = post(
            &sign_path(&key(index)),
            deposit(&key(index), credentials).to_string(),
        );
        let answer = node.call(caller, request).await;
        assert_eq!(answer.status, status, "{caller}, {index}: {}", answer.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reaches_no_further_than_its_creator() {
    let node = pools().await;
    for (role, status) in [
        ("a", 200),
        ("a-lister", 200),
        ("b-lister", 403),
        ("lister", 403),
        ("rest", 403),
        ("a-depositor", 403),
    ] {
        let request = post_keys(path::TOKENS, &json!({"name": role, "roles": [role]}));
        let answer = node.call("a", request).await;
        assert_eq!(answer.status, status, "{role}: {}", answer.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_caller_with_a_tokens_keys_revokes_it() {
    let node = pools().await;
    let request = post_keys(path::TOKENS, &json!({"name": "a", "roles": ["a"]}));
    let revocation = json!({"id": node.call("a", request).await.json()["id"]});
    for (caller, status) in [("b", 403), ("a", 200)] {
        let request = post_keys(path::TOKENS_REVOKE, &revocation);
        assert_eq!(node.call(caller, request).await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_the_page_and_the_metrics_count_each_tag() {
    let node = pools().await;
    for (caller, index) in [("a", 1), ("a", 2), ("b", 9)] {
        node.upload(caller, index).await;
    }
    assert_eq!(node.votes("a", 1).await, 200);

    let counts = async |caller| {
        node.call(caller, get(path::CLUSTER_OVERVIEW)).await.json()["validators"]["tags"].take()
    };
    let row = |tag: Option<&str>, signing: u8, silent: u8| json!({"tag": tag, "signing": signing, "silent": silent});
    let all = [
        row(None, 0, 1),
        row(Some("a"), 1, 1),
        row(Some("b"), 0, 1),
        row(Some("nobody"), 0, 0),
    ];
    assert_eq!(counts("admin").await, json!(all));
    assert_eq!(counts("a").await, json!([all[1]]));

    let page = node.call("admin", get(path::STATUS_PAGE)).await.body;
    assert!(page.contains("<bdi>nobody</bdi>"), "{page}");
    let series = IdleGauges::default().record(&node.app);
    assert!(
        series.contains("consigner_tag_validators{tag=\"a\",state=\"signing\"} 1\n"),
        "{series}"
    );

    let idle = node
        .call("admin", get(&format!("{}?tag=a", path::KEYS_IDLE)))
        .await
        .json();
    assert_eq!(
        (&idle["keys"], &idle["data"][0]["pubkey"]),
        (&json!(2), &json!(key(2)))
    );
}
