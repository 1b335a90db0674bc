//! A caller that has every right for one tag calls every route of the API's table, in a random order and with random
//! keys. It must never learn of another key, sign with one, change one, or get its history.
//!
//! It lacks only `admin.policy-write` and `admin.cluster`, with which it could lift its limit. A route that it can
//! reach and that [`request`] does not know fails the test.

use crate::support::keystores::{KEYSTORES, REMOTE_KEYS, history, import_of, post_keys, with_body};
use crate::support::messages::{EPOCH, attestation, block, deposit, mainnet, randao};
use crate::support::policy::policy;
use crate::support::{Ask, Node, ask, batch, get, post, sign_path};
use consigner_keys::development::interop_secret;
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_rules::{PublicKey, Root};
use consigner_testkit::seed::Dice;
use consigner_wire::path;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;

const ROUNDS: usize = 12;

/// The caller's keys. The others have another tag, have none, or are in the list of another tag. One of each kind is
/// deleted.
const OWN: Range<u64> = 0..3;
const FOREIGN: Range<u64> = 3..9;

/// A key that no request names.
const BYSTANDER: u64 = 9;

/// Only the foreign keys have signed in this epoch and its first slot, so either number betrays a history.
const SECRET_EPOCH: u64 = EPOCH - 777;

fn key(index: u64) -> PublicKey {
    interop_secret(index).public_key()
}

async fn cluster() -> Node {
    let (network, root) = mainnet();
    let secrets: Vec<_> = (0..=BYSTANDER).map(interop_secret).collect();
    let node = Node::with_keys(network, root, &secrets).await;
    for index in FOREIGN {
        for message in [
            attestation(SECRET_EPOCH - 1, SECRET_EPOCH, 1),
            block(SECRET_EPOCH * 32, 1),
        ] {
            let answer = post(&sign_path(&key(index)), message.to_string())
                .of(&node)
                .await;
            assert_eq!(answer.status, 200, "{}", answer.body);
        }
    }

    // These nodes have no clock, and tell everybody the newest vote's epoch as the present one.
    let newer = post(
        &sign_path(&key(BYSTANDER)),
        attestation(EPOCH - 1, EPOCH, 1).to_string(),
    );
    assert_eq!(newer.of(&node).await.status, 200);

    let is_unlimited = |operation: &Operation| {
        matches!(
            operation,
            Operation::Admin(AdminVerb::PolicyWrite | AdminVerb::Cluster)
        )
    };
    let operations: Vec<_> = Operation::all()
        .filter(|operation| !is_unlimited(operation))
        .map(Operation::name)
        .collect();
    let roles = format!(
        "  own: {{keys: {{tags: [own]}}, operations: {}}}\n  wide: {{keys: all, operations: ['keymanager.*']}}\n",
        json!(operations)
    );
    let client = "  - {name: caller, certificate: {common-name: caller}, roles: [own]}\n";
    let tags = format!(
        "tags: {{own: [], other: [], listed: {}}}\n",
        json!([key(7), key(8)])
    );
    node.applied(&(policy(&roles, client) + &tags)).await;

    for (tag, keys) in [("own", OWN), ("other", 3..5)] {
        assert_eq!(
            node.tag(tag, &keys.map(key).collect::<Vec<_>>())
                .await
                .status,
            200
        );
    }
    let deletion = json!({"pubkeys": [key(2), key(4), key(6), key(8)]});
    assert_eq!(
        node.call("admin", post_keys(path::KEYS_DELETE, &deletion))
            .await
            .status,
        200
    );
    node
}

/// A valid request about the `chosen` keys, or about all keys if there are none. `None` for a route that the caller
/// must not reach at all.
fn request(method: &Method, route: &str, chosen: &[u64], dice: &mut Dice) -> Option<Ask> {
    let keys: Vec<_> = chosen.iter().copied().map(key).collect();
    let one = keys.first().copied().unwrap_or(key(0));
    let epoch = EPOCH + dice.below(1000) as u64;
    let file = history(mainnet().1, &keys, epoch * 32, epoch - 1, epoch);
    let tag = ["own", "other", "listed", ""][dice.below(4)];
    let list: Vec<_> = keys.iter().map(ToString::to_string).collect();
    let filter = if keys.is_empty() {
        String::new()
    } else {
        format!("pubkeys={}", list.join(","))
    };
    let query = |query: &str| get(&format!("{route}?{query}"));
    let body = |body: Value| with_body(method.clone(), route, &body);

    Some(match (method.as_str(), route) {
        ("POST", "/api/v1/eth2/sign/{identifier}") => {
            let messages = [
                attestation(epoch - 1, epoch, 1),
                block(epoch * 32, 1),
                randao(epoch),
                deposit(&one, Root([1; 32])),
            ];
            post(&sign_path(&one), messages[dice.below(4)].to_string()).accept_json()
        }
        ("POST", "/api/v1/eth2/sign") => batch(&keys, &attestation(epoch - 1, epoch, 1)),
        ("POST", "/signer/v1/request_signature" | "/signer/v1/generate_proxy_key") => {
            body(json!({"type": "consensus", "pubkey": one, "object_root": Root([5; 32])}))
        }
        ("POST", KEYSTORES) => {
            let secrets: Vec<_> = chosen.iter().copied().map(interop_secret).collect();
            let mut import = import_of(&secrets, (dice.below(2) == 0).then_some(&file));
            import["accept"] = json!(keys);
            if dice.below(3) == 0 {
                import["passwords"] = json!(vec!["wrong"; keys.len()]);
            }
            body(import)
        }
        ("POST", path::KEYS_IMPORT) => {
            let secrets = chosen
                .iter()
                .map(|index| json!({"secret": *interop_secret(*index).expose_hex()}));
            let mut import =
                json!({"keys": [], "slashing_protection": file.to_string(), "accept": keys});
            match dice.below(3) {
                0 => import["keys"] = secrets.collect(),
                1 => import["check"] = json!(keys),
                _ => import["shared"] = json!(keys),
            }
            if !tag.is_empty() {
                import["tag"] = json!(tag);
            }
            body(import)
        }
        ("DELETE", KEYSTORES | REMOTE_KEYS) | ("POST", path::KEYS_DELETE) => {
            body(json!({"pubkeys": keys}))
        }
        ("POST", path::KEYS_TAGS) => body(json!({"tag": tag, "pubkeys": keys})),
        ("GET", path::KEYS_TAGS | path::KEYS_IDLE) => query(&format!("tag={tag}")),
        ("GET", path::HISTORY_EXPORT | path::HISTORY_RECORDED | path::WATERMARKS) => query(&filter),
        ("GET", path::HISTORY_EXPLAIN | path::EXPLAIN_PAGE) => query(&format!("pubkey={one}")),
        ("POST", path::HISTORY_IMPORT) => body(file),
        ("POST", path::WATERMARKS_RAISE) if keys.is_empty() => {
            body(json!({"slot": epoch * 32, "all": true}))
        }
        ("POST", path::WATERMARKS_RAISE) => body(json!({"slot": epoch * 32, "pubkeys": keys})),
        ("POST", path::KEYS_REWRAP) => body(json!({"data_key": "00".repeat(16)})),
        ("POST", path::POLICY_CHECK) => {
            body(json!({"as": ["cn:admin"], "operation": "admin.keys-list", "key": one}))
        }
        ("POST", path::TOKENS) => body(json!({"name": "wide", "roles": ["wide"]})),
        (
            "GET",
            "/api/v1/eth2/publicKeys"
            | "/api/v1/eth2/highWatermark"
            | "/signer/v1/get_pubkeys"
            | "/upcheck"
            | "/healthcheck"
            | "/leader"
            | "/ready"
            | "/reload"
            | KEYSTORES
            | REMOTE_KEYS
            | path::CLUSTER_STATUS
            | path::CLUSTER_OVERVIEW
            | path::STATUS_PAGE
            | path::BACKUP
            | path::KEYHOLDER
            | path::KEYS
            | path::DATA_KEYS
            | path::POLICY
            | path::TOKENS
            | path::AUDIT_ANCHORS
            | path::ARCHIVE,
        )
        | (
            "POST",
            "/reload"
            | REMOTE_KEYS
            | path::DATA_KEYS
            | path::DATA_KEYS_REMOVE
            | path::DATA_KEYS_ERASE
            | path::TOKENS_REVOKE,
        ) => ask(method.clone(), route),
        _ => return None,
    })
}

/// All that the state has of the foreign keys, and the tokens, which could reach them.
fn foreign_state(node: &Node) -> String {
    node.app.cluster.read(|state| {
        let keys = FOREIGN.map(key);
        let keys: Vec<_> = keys
            .map(|key| (state.validator(&key), state.key_tags().of(&key)))
            .collect();
        format!("{keys:?} {:?} {}", state.cluster(), state.tokens().len())
    })
}

/// Every method on every path that is answered at all.
async fn routes(node: &Node) -> Vec<(Method, &'static str)> {
    let mut routes = Vec::new();
    for route in consigner_api::endpoint_paths().collect::<BTreeSet<_>>() {
        for method in [
            Method::GET,
            Method::POST,
            Method::PUT,
            Method::PATCH,
            Method::DELETE,
        ] {
            let path = route.replace("{identifier}", &key(0).to_string());
            if node
                .call("stranger", ask(method.clone(), &path))
                .await
                .status
                != 405
            {
                routes.push((method, route));
            }
        }
    }
    routes
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_reaches_a_key_outside_the_callers_tags() {
    let node = cluster().await;
    let before = foreign_state(&node);
    let routes = routes(&node).await;
    let mut dice = Dice::seeded();
    let mut successes = BTreeSet::new();

    for round in 0..ROUNDS {
        let mut remaining = routes.clone();
        while !remaining.is_empty() {
            let (method, route) = remaining.swap_remove(dice.below(remaining.len()));
            // Each foreign key comes first in some round, whatever the seed.
            let mut chosen: Vec<_> = OWN.chain(FOREIGN).skip(round).take(1).collect();
            let further = if round < OWN.count() {
                0
            } else {
                dice.below(3)
            };
            chosen.extend((0..further).map(|_| dice.below(FOREIGN.end as usize) as u64));
            let call = format!("{method} {route} with keys {chosen:?}");

            let Some(request) = request(&method, route, &chosen, &mut dice) else {
                let answer = node.call("caller", ask(method, route)).await;
                assert!(
                    matches!(answer.status, 403 | 404),
                    "{call} needs a request in this test: {}",
                    answer.body
                );
                continue;
            };
            let answer = node.call("caller", request).await;
            judge(&call, &chosen, route, answer.status, &answer.body);
            assert_eq!(foreign_state(&node), before, "{call}");
            successes.extend((answer.status == 200).then_some(route));
        }
    }

    for route in [
        KEYSTORES,
        path::HISTORY_EXPORT,
        path::HISTORY_IMPORT,
        path::KEYS_DELETE,
        path::WATERMARKS_RAISE,
    ] {
        assert!(
            successes.contains(route),
            "{route} refuses even the caller's own keys"
        );
    }
}

fn judge(call: &str, chosen: &[u64], route: &str, status: u16, body: &str) {
    let numbers = body.split(|character: char| !character.is_ascii_alphanumeric());
    let secrets = [SECRET_EPOCH, SECRET_EPOCH * 32].map(|number| number.to_string());
    assert!(
        !numbers
            .into_iter()
            .any(|word| secrets.iter().any(|secret| secret == word)),
        "{call} has a history: {body}"
    );
    assert!(route != path::BACKUP || status == 403, "{call}");

    // The pages and the status repeat refusals, which must not name a key either.
    for index in FOREIGN
        .chain([BYSTANDER])
        .filter(|index| !chosen.contains(index))
    {
        assert!(
            !body.contains(&key(index).to_string()[2..10]),
            "{call} names key {index}: {body}"
        );
    }

    let is_foreign = |position: usize| {
        chosen
            .get(position)
            .is_some_and(|index| FOREIGN.contains(index))
    };
    let answer: Value = serde_json::from_str(body).unwrap_or_default();
    if route.contains("/sign") && !route.ends_with("get_pubkeys") && !answer.is_array() {
        assert!(!is_foreign(0) || status != 200, "{call} signs: {body}");
    }
    let results = answer
        .as_array()
        .or(answer["data"].as_array())
        .into_iter()
        .flatten();
    for (_, result) in results
        .enumerate()
        .filter(|(position, _)| is_foreign(*position) && route != REMOTE_KEYS)
    {
        let is_refused = result["status"]
            .as_str()
            .is_none_or(|status| status == "error");
        assert!(
            is_refused && result["signature"].is_null(),
            "{call}: {body}"
        );
    }
}
