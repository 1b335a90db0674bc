//! The routes of Commit-Boost: off until a policy grants them, limited to the granted keys, and
//! audited.

use crate::audit_trail::node;
use crate::support::policy::policy;
use crate::support::{Ask, get, post, sign_path};
use consigner_keys::bls;
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root, Signature};
use serde_json::{Value, json};

const GET_PUBKEYS: &str = "/signer/v1/get_pubkeys";
const REQUEST_SIGNATURE: &str = "/signer/v1/request_signature";

/// A request of the ordinary signing route, whose signing root another program has computed.
fn known() -> Value {
    let known: Value = serde_json::from_str(include_str!(
        "../../../rules/tests/known-roots/commit_boost.json"
    ))
    .unwrap();
    known["request"].clone()
}

fn key(index: u64) -> PublicKey {
    interop_secret(index).public_key()
}

fn commitment(kind: &str, key: PublicKey) -> Ask {
    post(
        REQUEST_SIGNATURE,
        json!({"type": kind, "pubkey": key, "object_root": known()["object_root"]}).to_string(),
    )
}

/// A policy under which `client` signs the duties of all keys, and the commitments of these.
fn granting(keys: &[PublicKey]) -> String {
    let roles = format!(
        "  validator: {{keys: all, operations: [duties]}}\n  commits: {{keys: {}, operations: [COMMIT_BOOST]}}\n",
        json!(keys)
    );
    let clients =
        "  - {name: client, certificate: {common-name: client}, roles: [validator, commits]}\n";
    policy(&roles, clients)
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_gets_a_commitment_unless_a_policy_names_the_operation() {
    let (node, router, _) = node(0).await;
    let requests = || {
        [
            commitment("consensus", key(0)),
            get(GET_PUBKEYS),
            post(&sign_path(&key(0)), known().to_string()),
        ]
    };

    for caller in ["client", "admin"] {
        for request in requests() {
            let answer = request.by(caller).through(&router).await;
            assert_eq!(answer.status, 403, "{}", answer.body);
            assert!(
                answer.error().contains("grant COMMIT_BOOST"),
                "{}",
                answer.body
            );
        }
    }

    node.applied(&granting(&[key(0)]).replace("[validator, commits]", "[validator]"))
        .await;
    for request in requests() {
        let answer = request.through(&router).await;
        assert_eq!(answer.status, 403, "{}", answer.body);
        assert!(
            answer.error().contains("does not grant COMMIT_BOOST"),
            "{}",
            answer.body
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_granted_key_signs_in_the_domain_of_commit_boost_and_each_root_is_audited() {
    let (node, router, sink) = node(0).await;
    node.applied(&granting(&[key(0)])).await;

    let answer = commitment("consensus", key(0)).through(&router).await;
    assert_eq!(
        (answer.status, answer.content_type()),
        (200, "application/json; charset=utf-8"),
        "{}",
        answer.body
    );
    let signature: Signature = answer.json().as_str().unwrap().parse().unwrap();
    let signing_root: Root = known()["signingRoot"].as_str().unwrap().parse().unwrap();
    assert!(bls::verify(&key(0), &signing_root, &signature));

    let lines = sink.take();
    let [line] = &lines[..] else {
        panic!("{lines:?}")
    };
    assert_eq!(
        (line.operation, line.outcome, line.key),
        ("COMMIT_BOOST", "done", Some(key(0)))
    );
    assert_eq!(
        line.reason,
        format!(
            "signed object root {}",
            known()["object_root"].as_str().unwrap()
        )
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_module_sees_and_uses_only_the_keys_of_its_role() {
    let (node, router, _) = node(0).await;
    node.import(&[interop_secret(1)]).await;
    node.applied(&granting(&[key(1), key(2)])).await;

    let listed = get(GET_PUBKEYS).through(&router).await.json();
    assert_eq!(
        listed,
        json!({"keys": [{"consensus": key(1), "proxy_bls": [], "proxy_ecdsa": []}]})
    );

    for (index, status) in [(0, 403), (1, 200), (2, 404)] {
        assert_eq!(
            commitment("consensus", key(index))
                .through(&router)
                .await
                .status,
            status,
            "key {index}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_keys_and_malformed_requests_are_refused_by_name() {
    let (node, router, _) = node(0).await;
    node.applied(&granting(&[key(0)])).await;
    let with_root = |root: Value| {
        post(
            REQUEST_SIGNATURE,
            json!({"type": "consensus", "pubkey": key(0), "object_root": root}).to_string(),
        )
    };

    for (request, reason) in [
        (
            commitment("proxy_bls", key(0)),
            "proxy_bls keys are not supported",
        ),
        (
            post(
                REQUEST_SIGNATURE,
                json!({"type": "proxy_ecdsa"}).to_string(),
            ),
            "proxy_ecdsa keys are not supported",
        ),
        (
            post("/signer/v1/generate_proxy_key", "{}".to_owned()),
            "proxy keys are not supported",
        ),
        (commitment("ATTESTATION", key(0)), "unknown kind of key"),
        (with_root(json!("0x1234")), "object_root"),
        (with_root(Value::Null), "object_root"),
    ] {
        let answer = request.through(&router).await;
        assert_eq!(answer.status, 400, "{reason}: {}", answer.body);
        assert!(answer.error().contains(reason), "{reason}: {}", answer.body);
    }
}
