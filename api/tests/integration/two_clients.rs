//! Two validator clients with the same keys: whose turn it is, and which duties are lost.

use crate::followers::cluster_with;
use crate::support::messages::{EPOCH, attestation, block, mainnet, randao};
use crate::support::policy::policy;
use crate::support::{Ask, Node, batch, get, post, sign_path};
use axum::routing::MethodRouter;
use consigner_api::{PreferredClient, router};
use consigner_base::time::now_ms;
use consigner_keys::development::interop_secret;
use consigner_net::wire::{CAN_WAIT_HEADER, HAS_WAITED_HEADER, WAIT_MS_HEADER};
use consigner_rules::PublicKey;
use consigner_rules::clock::SlotClock;
use consigner_testkit::wait::until;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const SLOT: u64 = EPOCH * 32;

fn key(number: u64) -> PublicKey {
    interop_secret(number).public_key()
}

fn sign(number: u64, message: &Value) -> Ask {
    post(&sign_path(&key(number)), message.to_string())
}

/// A vote in [`SLOT`].
fn vote(head: u8) -> Value {
    attestation(EPOCH - 1, EPOCH, head)
}

/// The node's API with `vc-a` preferred, on a chain whose [`SLOT`] has just begun. Also returns when
/// it began.
fn preferring(node: &Node) -> (MethodRouter, u64) {
    let slot_start = now_ms() / 1000;
    let clock = SlotClock::new(slot_start - SLOT * 12, 12_000, 32).unwrap();
    let preferred = PreferredClient::watch("vc-a".to_owned(), clock, &node.app.cluster);
    (api_with(node, preferred), slot_start * 1000)
}

/// `vc-a` as the preferred client, with a clock that stands still so many milliseconds into [`SLOT`].
fn preferred_at<const MS: u64>(node: &Node) -> Arc<PreferredClient> {
    let clock = SlotClock::new(0, 12_000, 32).unwrap();
    let time = || SLOT * 12_000 + MS;
    PreferredClient::watch_with_time("vc-a".to_owned(), clock, time, &node.app.cluster)
}

fn api_with(node: &Node, preferred: Arc<PreferredClient>) -> MethodRouter {
    router(node.app_with(|app| {
        app.clients = consigner_api::ClientPolicy::AnyAccepted;
        app.preferred_client = Some(preferred);
        app.unsigned_duties = node.app.unsigned_duties.clone();
    }))
}

/// The time within the slot until which a sidecar of `client` is told to wait.
async fn told_to_wait(node: &Node, client: &str, ask: Ask) -> Option<u64> {
    const ASKED_AT: u64 = 500;
    let api = api_with(node, preferred_at::<ASKED_AT>(node));
    let request = ask.by(client).header(CAN_WAIT_HEADER, "1");
    let answer = request.through(&api).await;

    let Some(wait) = answer.headers.get(WAIT_MS_HEADER) else {
        assert_eq!(answer.status, 200, "{}", answer.body);
        return None;
    };
    assert_eq!(answer.status, 425);
    Some(ASKED_AT + wait.to_str().unwrap().parse::<u64>().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_open_blocks_and_votes_that_the_preferred_client_may_sign_wait_for_it() {
    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[0, 1, 2].map(interop_secret)).await;
    let roles = format!(
        "  all: {{keys: all, operations: [duties]}}\n  two: {{keys: [\"{}\", \"{}\"], operations: [duties]}}\n",
        key(0),
        key(1)
    );
    let clients = "  - {name: a, certificate: {common-name: vc-a}, roles: [two]}\n  \
                   - {name: b, certificate: {common-name: vc-b}, roles: [all]}\n";
    node.applied(&policy(&roles, clients)).await;

    for (turn_ends, message) in [(2_400, block(SLOT, 1)), (4_800, vote(1))] {
        assert_eq!(
            told_to_wait(&node, "vc-b", sign(0, &message)).await,
            Some(turn_ends)
        );

        assert_eq!(told_to_wait(&node, "vc-a", sign(0, &message)).await, None);
        assert_eq!(told_to_wait(&node, "vc-b", sign(0, &message)).await, None);
        assert_eq!(told_to_wait(&node, "vc-b", sign(2, &message)).await, None);
    }

    // Mainnet has no date for Gloas in this release, so only the request can tell.
    let mut in_gloas = vote(1);
    in_gloas["fork_info"]["fork"]["current_version"] = json!("0x07000000");
    assert_eq!(
        told_to_wait(&node, "vc-b", sign(1, &in_gloas)).await,
        Some(3_600)
    );

    let both = || batch(&[key(0), key(1)], &vote(1));
    assert!(told_to_wait(&node, "vc-b", both()).await.is_some());
    let again = both().header(HAS_WAITED_HEADER, "1");
    assert_eq!(told_to_wait(&node, "vc-b", again).await, None);

    for message in [randao(EPOCH), block(SLOT - 1, 1), block(SLOT + 1, 1)] {
        assert_eq!(told_to_wait(&node, "vc-b", sign(1, &message)).await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_message_waits_only_if_it_differs_from_the_preferred_clients() {
    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[0, 1].map(interop_secret)).await;
    let message = |head: &str| {
        json!({"type": "SYNC_COMMITTEE_MESSAGE", "fork_info": randao(EPOCH)["fork_info"],
            "sync_committee_message": {
                "beacon_block_root": format!("0x{}", head.repeat(32)), "slot": SLOT.to_string()}})
    };

    let api = api_with(&node, preferred_at::<4_000>(&node));
    let mut statuses = Vec::new();
    for (client, number, head) in [
        ("vc-b", 0, "22"),
        ("vc-a", 0, "11"),
        ("vc-b", 0, "11"),
        ("vc-b", 1, "22"),
        ("vc-b", 0, "22"),
    ] {
        let request = sign(number, &message(head)).by(client);
        let answer = request.header(CAN_WAIT_HEADER, "1").through(&api).await;
        statuses.push(answer.status);
    }

    assert_eq!(statuses, [200, 200, 200, 200, 425]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payload_vote_waits_unless_it_equals_the_preferred_clients() {
    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[interop_secret(0)]).await;
    let api = api_with(&node, preferred_at::<9_000>(&node));

    let mut waits = Vec::new();
    for (client, is_present) in [
        ("vc-b", true),
        ("vc-a", true),
        ("vc-b", false),
        ("vc-b", true),
    ] {
        let message = json!({"type": "PAYLOAD_ATTESTATION_MESSAGE", "fork_info": randao(EPOCH)["fork_info"],
            "payload_attestation_message": {"beacon_block_root": format!("0x{}", "11".repeat(32)),
                "slot": SLOT.to_string(), "payload_present": is_present, "blob_data_available": true}});
        let request = sign(0, &message).by(client).header(CAN_WAIT_HEADER, "1");
        let answer = request.through(&api).await;
        waits.push((answer.status, answer.headers.get(WAIT_MS_HEADER).cloned()));
    }

    let waited = (425, Some(900.into()));
    assert_eq!(waits, [waited.clone(), (200, None), waited, (200, None)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_silent_client_gets_one_turn_and_is_seen_again_through_another_node() {
    let nodes = cluster_with(&[0, 1].map(interop_secret)).await;
    let (api, slot_start) = preferring(&nodes[1]);
    let as_sidecar = |slot| sign(0, &block(slot, 1)).header(CAN_WAIT_HEADER, "1");
    let sleep_until = |ms: u64| {
        tokio::time::sleep(Duration::from_millis(
            (slot_start + ms).saturating_sub(now_ms()),
        ))
    };

    // The node itself holds the request of a client that has no sidecar.
    let held = sign(0, &vote(1)).through(&api).await;
    assert_eq!(held.status, 200, "{}", held.body);
    assert!(now_ms() >= slot_start + 4_800);

    // A request may come early, so each of these has a window of almost 5 s.
    sleep_until(12_000 - 2_500).await;
    assert_eq!(as_sidecar(SLOT + 1).through(&api).await.status, 200);

    let (elsewhere, _) = preferring(&nodes[0]);
    let back = sign(1, &vote(1)).by("vc-a").through(&elsewhere).await;
    assert_eq!(back.status, 200, "{}", back.body);

    sleep_until(24_000 - 2_500).await;
    assert_eq!(as_sidecar(SLOT + 2).through(&api).await.status, 425);
}

/// The runtime has one thread, so that the recorder sees every task.
#[tokio::test]
#[ignore = "slow"]
async fn a_duty_is_lost_only_if_no_request_gets_it_signed() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let lost = || {
        let text = recorder.handle().render();
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("consigner_duties_lost_total"));
        let mut lines: Vec<String> = lines.map(str::to_owned).collect();
        lines.sort();
        lines
    };

    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[0, 1, 2, 3].map(interop_secret)).await;
    let full = node.app_with(|app| app.limits.sign_requests_max = 1);
    let overloaded = router(full);
    let is_refusal_reported = async || {
        let overview = get("/admin/v1/cluster/overview")
            .by("admin")
            .of(&node)
            .await;
        overview.json()["findings"].to_string().contains("refused")
    };

    // Rivals, one of them from a fork with an older source.
    for (message, status) in [
        (vote(1), 200),
        (vote(2), 412),
        (attestation(EPOCH - 2, EPOCH, 3), 412),
        (block(SLOT, 1), 200),
        (block(SLOT, 2), 412),
    ] {
        assert_eq!(sign(0, &message).of(&node).await.status, status);
    }
    assert!(!is_refusal_reported().await);

    // A refusal before the duty is signed, and a failure before it is.
    let surround = attestation(EPOCH - 2, EPOCH + 1, 1);
    assert_eq!(sign(0, &surround).of(&node).await.status, 412);
    assert_eq!(
        sign(0, &attestation(EPOCH, EPOCH + 1, 1))
            .of(&node)
            .await
            .status,
        200
    );
    let shed = batch(&[key(1), key(2), key(3)], &vote(1))
        .through(&overloaded)
        .await;
    assert_eq!(shed.statuses(), [200, 503, 503]);
    assert_eq!(sign(2, &vote(1)).of(&node).await.status, 200);
    until("the refusal to count as a rival", async || {
        !is_refusal_reported().await
    })
    .await;

    // A sidecar is told to wait, and never comes back.
    assert!(
        told_to_wait(&node, "client", sign(2, &block(SLOT, 1)))
            .await
            .is_some()
    );

    // Nobody gets this one signed, nor that block, nor the vote of key 3.
    assert_eq!(sign(1, &surround).of(&node).await.status, 412);
    assert!(is_refusal_reported().await);
    until("three lost duties", async || lost().len() >= 3).await;
    assert_eq!(
        lost(),
        [
            "{reason=\"abandoned\"} 1",
            "{reason=\"source_below\"} 1",
            "{reason=\"unavailable\"} 1"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_find_no_room_to_wait_go_on_at_once() {
    let (network, root) = mainnet();
    let node = Node::with_keys(
        network,
        root,
        &(0..8).map(interop_secret).collect::<Vec<_>>(),
    )
    .await;
    let api = router(node.app_with(|app| {
        app.limits.sign_requests_max = 2;
        app.preferred_client = Some(preferred_at::<0>(&node));
    }));

    // Each request is polled until it waits or is answered, so only one at a time needs a slot.
    let mut waiting = Vec::new();
    for number in 0..8 {
        let mut request = Box::pin(sign(number, &vote(1)).through(&api));
        match tokio::time::timeout(Duration::from_millis(300), &mut request).await {
            Ok(answer) => assert_eq!(answer.status, 200, "{}", answer.body),
            Err(_elapsed) if waiting.is_empty() => waiting.push(request),
            Err(_elapsed) => assert_eq!(request.await.status, 200),
        }
    }
}
