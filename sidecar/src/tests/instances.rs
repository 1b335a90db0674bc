//! Several clusters behind one sidecar: one of them signs, whatever the others say.

use super::harness::{FakeNode, NOT_NOW, SIGNED, World, error_of, is_signed};
use crate::Sidecar;
use consigner_net::wire::INSTANCE_HEADER;
use http::StatusCode;
use std::time::Duration;

const OURS: &str = "0x0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a";
const THEIRS: &str = "0x0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b";

async fn node(world: &World, instance: &'static str) -> FakeNode {
    let node = FakeNode::start(world, SIGNED).await;
    node.join(instance);
    node
}

/// Gives up early: these tests wait for it.
async fn sidecar(world: &World, nodes: &[&FakeNode]) -> Sidecar {
    let urls: Vec<&str> = nodes.iter().map(|node| node.url.as_str()).collect();
    let options = world.impatient_options(&urls, Duration::from_secs(4));
    Sidecar::start(options).await.unwrap()
}

#[tokio::test]
async fn a_leader_of_another_cluster_is_never_asked() {
    let world = World::new();
    let (stranger, first, second) = (
        node(&world, THEIRS).await,
        node(&world, OURS).await,
        node(&world, OURS).await,
    );
    stranger.lead();
    let sidecar = sidecar(&world, &[&stranger, &first, &second]).await;

    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!(first.count() + second.count(), 1);
    let request = [first.seen(), second.seen()].concat().remove(0);
    assert_eq!(
        request.headers[INSTANCE_HEADER], OURS,
        "a node that changed sides refuses"
    );
    // Not even when no other node can sign, nor after the next probes find it leading.
    first.behave(NOT_NOW);
    second.behave(NOT_NOW);
    assert_eq!(
        world.sign(&sidecar).await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
    assert_eq!(stranger.count(), 0);
}

#[tokio::test]
async fn among_equals_nobody_is_asked() {
    let world = World::new();
    let (one, other) = (node(&world, OURS).await, node(&world, THEIRS).await);
    let sidecar = sidecar(&world, &[&one, &other]).await;

    let answer = world.sign(&sidecar).await;

    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(
        error_of(&answer).contains("do not identify it as part of the expected cluster"),
        "{}",
        error_of(&answer)
    );
    assert_eq!((one.count(), other.count()), (0, 0));
}

/// Between two probes: the node signs, and the sidecar withholds the signature.
#[tokio::test]
async fn a_signature_of_a_node_that_changed_sides_does_not_get_out() {
    let world = World::new();
    let node = node(&world, OURS).await;
    let sidecar = sidecar(&world, &[&node]).await;
    assert!(is_signed(&world.sign(&sidecar).await));

    node.join(THEIRS);
    assert_eq!(
        world.sign(&sidecar).await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
}

/// A rolling upgrade ends: the cluster gets its instance while the sidecar runs.
#[tokio::test]
async fn a_cluster_that_gets_its_instance_is_served_on() {
    let world = World::new();
    let (first, second) = (
        FakeNode::start(&world, SIGNED).await,
        FakeNode::start(&world, SIGNED).await,
    );
    let sidecar = world.sidecar(&[&first, &second]).await;

    assert!(is_signed(&world.sign(&sidecar).await));
    assert!(!first.seen()[0].headers.contains_key(INSTANCE_HEADER));

    first.join(OURS);
    second.join(OURS);
    for _ in 0..3 {
        assert!(is_signed(&world.sign(&sidecar).await));
    }

    // Either node may have been the first to name the instance, and is then the one that is asked.
    // Only the request that brought the news can lack the header.
    let requests = [first.seen(), second.seen()].concat();
    let named: Vec<_> = requests
        .iter()
        .filter_map(|request| request.headers.get(INSTANCE_HEADER))
        .collect();
    assert_eq!(requests.len(), 4);
    assert!(named == [OURS; 2] || named == [OURS; 3], "{named:?}");
}

#[tokio::test]
async fn new_endpoints_take_over_only_within_the_cluster() {
    let world = World::new();
    let old = node(&world, OURS).await;
    let new = node(&world, OURS).await;
    let stranger = node(&world, THEIRS).await;
    let other = node(&world, THEIRS).await;
    let mut sidecar = world.sidecar(&[&old]).await;
    assert!(is_signed(&world.sign(&sidecar).await));

    for wrong in [stranger.url.as_str(), "not a URL"] {
        sidecar
            .change_endpoints(&world.options(&[wrong]))
            .await
            .unwrap_err();
        assert!(is_signed(&world.sign(&sidecar).await));
    }

    let outvoted = world.options(&[&stranger.url, &other.url, &new.url]);
    sidecar.change_endpoints(&outvoted).await.unwrap();
    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!(
        [old, new, stranger, other].map(|node| node.count()),
        [3, 1, 0, 0]
    );
}
