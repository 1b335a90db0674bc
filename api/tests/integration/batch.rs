//! `POST /api/v1/eth2/sign` over real clusters: each key is treated like a request of its own, in
//! one log entry.

use crate::followers::cluster_with;
use crate::support::messages::{EPOCH, attestation, block, mainnet, randao};
use crate::support::policy::policy;
use crate::support::{Answer, Ask, Node, batch, post, sign_path};
use consigner_api::{ClientPolicy, FollowerRequests, Limits, RateLimit, router, token_router};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root, SignBatch, SignRequest};
use consigner_testkit::wait::Deadline;
use futures::future::{join, join_all, join3};
use http::header::{ACCEPT, LOCATION, RETRY_AFTER};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::{Value, json};
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

fn validators(count: usize) -> (Vec<SecretKey>, Vec<PublicKey>) {
    let secrets: Vec<SecretKey> = (0..).map(interop_secret).take(count).collect();
    let keys = secrets.iter().map(SecretKey::public_key).collect();
    (secrets, keys)
}

async fn node(count: usize) -> (Node, Vec<PublicKey>) {
    let (network, root) = mainnet();
    let (secrets, keys) = validators(count);
    (Node::with_keys(network, root, &secrets).await, keys)
}

fn single(key: &PublicKey, message: &Value) -> Ask {
    post(&sign_path(key), message.to_string())
}

fn vote(step: u64, block: u8) -> Value {
    attestation(EPOCH + step, EPOCH + step + 1, block)
}

/// For each log entry that records this message, the number of its signatures.
fn entries(node: &Node, message: &Value) -> Vec<usize> {
    let request = SignRequest::parse(
        PublicKey([0; 48]),
        message.to_string().as_bytes(),
        &mainnet().0,
    )
    .unwrap();

    let rows = node.app.cluster.recorded_after(0, 100_000).unwrap();
    let signed = rows
        .iter()
        .map(|row| row.changes.iter().filter_map(|change| change.signed()));
    let counts = signed.map(|signed| {
        signed
            .filter(|signed| signed.signing_root == request.signing_root)
            .count()
    });
    counts.filter(|count| *count > 0).collect()
}

/// [`entries`], once there are any: rows are written after the verdicts.
async fn recorded(node: &Node, message: &Value) -> Vec<usize> {
    let deadline = Deadline::default();
    while entries(node, message).is_empty() {
        deadline.pause("nothing was recorded").await;
    }
    entries(node, message)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_shared_type_gives_the_signatures_of_single_requests_in_order() {
    let (node, keys) = node(5).await;
    let slot = (EPOCH * 32).to_string();
    let root = Root([4; 32]);
    let message_of = |name: &str, field: &str, object: Value| json!({"type": name, "fork_info": randao(EPOCH)["fork_info"], field: object});
    let selection = json!({"slot": slot, "subcommittee_index": "1"});
    let identifiers = [
        keys[3].to_string(),
        format!("0x{}", hex::encode_upper(keys[0].0)),
        hex::encode(keys[4].0),
    ];

    for message in [
        vote(0, 1),
        randao(EPOCH),
        message_of(
            "AGGREGATION_SLOT",
            "aggregation_slot",
            json!({"slot": slot}),
        ),
        message_of(
            "SYNC_COMMITTEE_MESSAGE",
            "sync_committee_message",
            json!({"slot": slot, "beacon_block_root": root}),
        ),
        message_of(
            "SYNC_COMMITTEE_SELECTION_PROOF",
            "sync_aggregator_selection_data",
            selection,
        ),
    ] {
        let answer = batch(&identifiers, &message)
            .header(ACCEPT, "text/plain")
            .of(&node)
            .await;

        let mut expected = Vec::new();
        for identifier in &identifiers {
            let signature = single(&identifier.parse().unwrap(), &message)
                .of(&node)
                .await
                .body;
            expected.push(json!({"identifier": identifier, "signature": signature}));
        }

        assert_eq!(
            (answer.status, answer.json()),
            (200, json!(expected)),
            "{message}"
        );
        assert_eq!(answer.content_type(), "application/json; charset=utf-8");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_fails_has_the_error_of_a_single_request_and_fails_no_other() {
    let (node, keys) = node(3).await;
    let damaged = interop_secret(7);
    node.import_damaged(&damaged).await;
    assert_eq!(single(&keys[1], &vote(0, 1)).of(&node).await.status, 200);
    let requested = [
        PublicKey([1; 48]),
        keys[0],
        keys[1],
        damaged.public_key(),
        PublicKey([2; 48]),
        keys[2],
    ];

    let recorder = PrometheusBuilder::new().build_recorder();
    let guard = metrics::set_default_local_recorder(&recorder);
    let answer = batch(&requested, &vote(0, 2)).of(&node).await;
    drop(guard);
    assert_eq!(answer.statuses(), [404, 200, 412, 503, 404, 200]);

    let rendered = recorder.handle().render();
    for (outcome, count) in [
        ("signed", 2),
        ("unknown_key", 2),
        ("refused", 1),
        ("unavailable", 1),
    ] {
        let line = format!(
            "consigner_sign_requests_total{{type=\"ATTESTATION\",outcome=\"{outcome}\"}} {count}\n"
        );
        assert!(rendered.contains(&line), "{line} in {rendered}");
    }
    assert!(!rendered.contains("abandoned"), "{rendered}");

    for position in [0, 2, 3] {
        let alone = single(&requested[position], &vote(0, 2)).of(&node).await;
        let error = json!({"code": alone.status, "message": alone.error()});
        assert_eq!(
            answer.json()[position],
            json!({"identifier": requested[position], "error": error})
        );
    }

    assert_eq!(
        batch(&keys, &vote(0, 3)).of(&node).await.statuses(),
        [412; 3]
    );

    let mut elsewhere = randao(EPOCH);
    elsewhere["fork_info"]["genesis_validators_root"] = json!(Root([9; 32]));
    assert_eq!(
        batch(&keys, &elsewhere).of(&node).await.statuses(),
        [412; 3]
    );

    let none_served = batch(&[PublicKey([1; 48]), damaged.public_key()], &randao(EPOCH))
        .of(&node)
        .await;
    assert_eq!(
        (
            none_served.status,
            none_served.headers[RETRY_AFTER].to_str().unwrap()
        ),
        (503, "1")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_batch_is_refused_as_a_whole_and_records_nothing() {
    let (node, keys) = node(1).await;
    let key = keys[0].to_string();
    let good = vote(0, 1);
    let mut wrong_root = good.clone();
    wrong_root["signingRoot"] = json!(Root([1; 32]));
    let cases = [
        (
            batch(&[key.clone(), key.to_uppercase()], &good),
            "repeats identifiers[0]",
        ),
        (batch(&keys[..0], &good), "identifiers: the list is empty"),
        (
            batch(&[&key, "0x1234"], &good),
            "identifiers[1]: expected 48 bytes, found 2",
        ),
        (
            batch(&[json!(key), Value::Null], &good),
            "identifiers[1]: expected a string, found null",
        ),
        (
            batch(&vec![&key; SignBatch::KEYS_MAX + 1], &good),
            "1025 keys, but a batch takes at most 1024",
        ),
        (
            batch(&keys, &block(EPOCH * 32, 1)),
            "signing_request.type: BLOCK_V2 is specific to one validator",
        ),
        (
            batch(&keys, &json!({"type": "VOLUNTARY_EXIT"})),
            "A batch takes ATTESTATION, AGGREGATION_SLOT",
        ),
        (
            batch(&keys, &json!({"type": "ATTESTATION"})),
            "signing_request.",
        ),
        (
            batch(&keys, &json!([good])),
            "signing_request: expected an object, found an array",
        ),
        (batch(&keys, &wrong_root), "signingRoot: the request says"),
        (
            post("//api/v1/eth2/sign/", good.to_string()),
            "identifiers: missing",
        ),
    ];

    for (ask, expected) in cases {
        let answer = ask.of(&node).await;
        assert_eq!(answer.status, 400, "{expected}: {}", answer.body);
        assert!(
            answer.error().contains(expected),
            "{expected}: {}",
            answer.body
        );
    }

    assert_eq!(batch(&keys, &vote(0, 2)).of(&node).await.statuses(), [200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn the_largest_batch_is_one_entry_at_any_node_beside_other_requests_and_under_any_name() {
    let (secrets, keys) = validators(SignBatch::KEYS_MAX + 40);
    let nodes = cluster_with(&secrets).await;
    let (ours, others) = keys.split_at(SignBatch::KEYS_MAX);

    let redirecting = nodes[1].router_with(FollowerRequests::Redirect);
    let redirected = batch(&[PublicKey([1; 48]), ours[0]], &vote(0, 9))
        .through(&redirecting)
        .await;
    assert_eq!(redirected.status, 307, "{}", redirected.body);
    assert_eq!(
        redirected.headers[LOCATION],
        format!("{}/api/v1/eth2/sign", nodes[0].member.api_url)
    );

    for (step, node) in (0..).zip(&nodes[..2]) {
        let router = router(node.app_with(|app| app.clients = ClientPolicy::AnyAccepted));
        let singles = |keys: &[PublicKey]| {
            join_all(
                keys.iter()
                    .map(|key| single(key, &vote(step, 2)).through(&router)),
            )
        };
        // Of the two, the smaller is parsed at once, so it waits for its entry in the midst of the
        // single requests.
        for (block, count) in [(1, 500), (3, SignBatch::KEYS_MAX)] {
            let message = vote(10 * step + u64::from(block), block);
            let batch = batch(&ours[..count], &message)
                .by(&"𝕏".repeat(200))
                .through(&router);
            let (before, answer, after) =
                join3(singles(&others[..20]), batch, singles(&others[20..])).await;
            assert_eq!(answer.statuses(), vec![200; count]);
            assert!(
                before
                    .iter()
                    .chain(&after)
                    .all(|answer| answer.status == 200)
            );
            assert_eq!(recorded(&nodes[0], &message).await, [count]);
        }
    }

    assert!(
        entries(&nodes[0], &vote(0, 9)).is_empty(),
        "a redirect records nothing"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn of_conflicting_batches_and_single_requests_at_all_nodes_one_wins_for_each_key() {
    let (secrets, keys) = validators(12);
    let nodes = cluster_with(&secrets).await;
    let reversed: Vec<PublicKey> = keys.iter().rev().copied().collect();

    for step in 0..9 {
        let at = |offset: u64| &nodes[usize::try_from((step + offset) % 3).unwrap()];
        let singles = join_all(keys.iter().map(|key| single(key, &vote(step, 1)).of(at(0))));
        let batches = join(
            batch(&keys, &vote(step, 2)).of(at(1)),
            batch(&reversed, &vote(step, 3)).of(at(2)),
        );
        let (singles, (one, other)): (Vec<Answer>, _) = join(singles, batches).await;

        for ((single, one), other) in singles
            .iter()
            .zip(one.statuses())
            .zip(other.statuses().into_iter().rev())
        {
            let mut statuses = [u64::from(single.status), one, other];
            statuses.sort_unstable();
            assert_eq!(statuses, [200, 412, 412], "step {step}");
        }
    }
}

fn attesting_with(keys: &[PublicKey]) -> String {
    let role = format!(
        "  attester: {{keys: {}, operations: [ATTESTATION]}}\n",
        json!(keys)
    );
    policy(
        &role,
        "  - {name: vc, certificate: {common-name: client}, roles: [attester]}\n",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_decides_for_each_key_on_arrival_and_again_before_the_answer_leaves() {
    let (node, keys) = node(4).await;
    node.applied(&attesting_with(&keys[1..])).await;

    assert_eq!(
        batch(&keys, &vote(0, 1)).of(&node).await.statuses(),
        [403, 200, 200, 200]
    );
    assert_eq!(recorded(&node, &vote(0, 1)).await, [3]);

    assert_eq!(
        batch(&keys, &randao(EPOCH)).of(&node).await.statuses(),
        [403; 4]
    );

    assert_eq!(
        batch(&keys, &vote(0, 1))
            .by("stranger")
            .of(&node)
            .await
            .status,
        403
    );

    let tokens = token_router(
        node.app.clone(),
        node.app.hosts.clone(),
        Arc::new(|| Ok(())),
    );
    let (_, token) = node.token("vc-token", &["attester"]).await;
    let bare = || batch(&keys, &vote(0, 1)).without_certificate();
    assert_eq!(
        bare().bearer(&token).through(&tokens).await.statuses(),
        [403, 200, 200, 200]
    );
    assert_eq!(bare().through(&tokens).await.status, 401);

    // Nobody polls this batch between its record and the change, as in a frozen process.
    let mut frozen = pin!(batch(&keys, &vote(1, 1)).of(&node));
    assert!(futures::poll!(&mut frozen).is_pending());
    assert_eq!(recorded(&node, &vote(1, 1)).await, [3]);
    node.applied(&attesting_with(&[keys[0], keys[1], keys[3]]))
        .await;
    assert_eq!(frozen.await.statuses(), [403, 200, 403, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_counts_against_the_rate() {
    let (node, keys) = node(30).await;
    let per_identity = Some(RateLimit {
        burst: 20,
        per_second: 1,
    });
    let router = router(node.app_with(|app| {
        app.limits = Limits {
            per_identity,
            ..Limits::default()
        }
    }));

    let began = Instant::now();
    let statuses = batch(&keys, &vote(0, 1)).through(&router).await.statuses();

    let signed = statuses.iter().take_while(|status| **status == 200).count();
    let refilled = usize::try_from(began.elapsed().as_secs()).unwrap();
    assert!((20..=20 + refilled).contains(&signed), "{statuses:?}");
    assert_eq!(statuses[signed..], vec![429; keys.len() - signed]);
    assert_eq!(recorded(&node, &vote(0, 1)).await, [signed]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_takes_a_slot_and_a_client_that_leaves_gives_them_back() {
    let (node, keys) = node(20).await;
    let router = router(node.app_with(|app| {
        app.limits = Limits {
            sign_requests_max: 20,
            ..Limits::default()
        }
    }));

    let mut waiting = Box::pin(batch(&keys[..15], &vote(0, 1)).through(&router));
    assert!(futures::poll!(&mut waiting).is_pending());

    assert_eq!(
        batch(&keys[15..18], &vote(0, 1))
            .through(&router)
            .await
            .status,
        503,
        "attestations get 17 slots"
    );
    assert_eq!(
        batch(&keys[15..17], &vote(0, 1))
            .through(&router)
            .await
            .statuses(),
        [200; 2]
    );

    assert_eq!(
        single(&keys[0], &block(EPOCH * 32, 1))
            .through(&router)
            .await
            .status,
        200
    );

    drop(waiting);
    let beyond_the_share = batch(&keys, &vote(0, 1)).through(&router).await.statuses();
    assert_eq!(beyond_the_share, [[200; 17].as_slice(), &[503; 3]].concat());
}
