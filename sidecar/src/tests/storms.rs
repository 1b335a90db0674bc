//! Many requests at once: their order, their connections and their retries.

use super::harness::{FakeNode, Manner, NOT_NOW, SIGN, SIGNED, World, is_signed};
use crate::connections::CONNECTIONS_PER_LANE;
use crate::queue::Class;
use crate::{ConnectOptions, Listen, Sidecar};
use consigner_net::Response;
use consigner_testkit::wait::until;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::Instant;

const REGISTRATION: &str = "VALIDATOR_REGISTRATION";
const KINDS: [(&str, Class); 4] = [
    (REGISTRATION, Class::Rest),
    ("AGGREGATION_SLOT", Class::OtherDuties),
    ("ATTESTATION", Class::Votes),
    ("BLOCK_V2", Class::Proposals),
];

fn storm(world: &World, sidecar: &Sidecar, kind: &str, count: usize) -> Vec<JoinHandle<Response>> {
    (0..count)
        .map(|_| world.send_type_later(sidecar, kind))
        .collect()
}

async fn count_signed(requests: Vec<JoinHandle<Response>>) -> usize {
    let answers = futures::future::try_join_all(requests).await.unwrap();
    answers.into_iter().filter(is_signed).count()
}

async fn gated_node(world: &World) -> (FakeNode, Arc<Semaphore>) {
    let gate = Arc::new(Semaphore::new(0));
    (
        FakeNode::start(world, Manner::Gated(gate.clone())).await,
        gate,
    )
}

async fn until_asked(node: &FakeNode, count: usize) {
    until("the requests to reach the node", async || {
        node.count() >= count
    })
    .await;
}

#[tokio::test]
async fn each_class_passes_the_backlog_of_all_less_urgent_ones() {
    let world = World::new();
    let (node, gate) = gated_node(&world).await;
    let sidecar = world.sidecar(&[&node]).await;

    let mut requests = Vec::new();
    let mut at_node = 0;
    for (kind, class) in KINDS {
        requests.extend(storm(&world, &sidecar, kind, class.places() + 10));
        at_node += class.places();
        until_asked(&node, at_node).await;
    }
    assert_eq!(node.count(), at_node);

    let count = requests.len();
    gate.add_permits(count);
    assert_eq!(count_signed(requests).await, count);
}

#[tokio::test]
async fn registrations_spread_over_the_nodes_and_votes_do_not() {
    let world = World::new();
    for (kind, expected) in [(REGISTRATION, [16, 16]), ("ATTESTATION", [32, 0])] {
        let gate = Arc::new(Semaphore::new(0));
        let manner = Manner::Gated(gate.clone());
        let first = FakeNode::start(&world, manner.clone()).await;
        let second = FakeNode::start(&world, manner).await;
        let sidecar = world.sidecar(&[&first, &second]).await;

        let requests = storm(&world, &sidecar, kind, 32);
        until("the requests", async || {
            first.count() + second.count() == 32
        })
        .await;
        assert_eq!([first.count(), second.count()], expected, "{kind}");
        gate.add_permits(32);
        assert_eq!(count_signed(requests).await, 32);
    }
}

#[tokio::test]
async fn the_deadline_of_blocks_and_votes_counts_from_their_arrival() {
    let world = World::new();
    let node = FakeNode::start(&world, Manner::Frozen).await;
    let deadline = Duration::from_secs(3);
    let options = world.impatient_options(&[&node.url], deadline);
    let sidecar = Sidecar::start(options).await.unwrap();

    for (kind, class) in [
        ("BLOCK_V2", Class::Proposals),
        ("ATTESTATION", Class::Votes),
    ] {
        let began = Instant::now();
        for request in storm(&world, &sidecar, kind, class.places() + 10) {
            assert_eq!(request.await.unwrap().status, 503);
        }
        let took = began.elapsed();
        assert!((deadline..2 * deadline).contains(&took), "{kind}: {took:?}");
    }
}

#[tokio::test]
async fn a_node_is_not_blamed_for_a_request_that_had_no_time_left() {
    let world = World::new();
    let frozen = FakeNode::start(&world, Manner::Frozen).await;
    let healthy = FakeNode::start(&world, SIGNED).await;
    let options = ConnectOptions {
        tie_margin: Duration::from_millis(500),
        ..world.impatient_options(&[&frozen.url, &healthy.url], Duration::from_secs(1))
    };
    let sidecar = Sidecar::start(options).await.unwrap();

    // A late body uses up the time as the queue would.
    let Listen::Tcp(address) = sidecar.listen else {
        panic!("the sidecar listens on TCP");
    };
    let mut client = TcpStream::connect(address).await.unwrap();
    let head = format!("POST {SIGN} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n");
    client.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(750)).await;
    client.write_all(b"{}").await.unwrap();
    let mut status = [0; 12];
    client.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 503");

    frozen.behave(SIGNED);
    assert!(is_signed(&world.sign(&sidecar).await));
    assert_eq!((frozen.count(), healthy.count()), (2, 0));
}

#[tokio::test]
async fn the_time_in_the_queue_does_not_count_against_a_registration() {
    let world = World::new();
    let node = FakeNode::start(&world, Manner::Frozen).await;
    let deadline = Duration::from_secs(1);
    let sidecar = Sidecar::start(world.impatient_options(&[&node.url], deadline))
        .await
        .unwrap();

    let began = Instant::now();
    let backlog = storm(&world, &sidecar, REGISTRATION, 3 * Class::Rest.places());
    assert_eq!(count_signed(backlog).await, 0);
    assert!(
        began.elapsed() >= 3 * deadline,
        "each had its whole deadline"
    );
}

#[tokio::test]
async fn a_request_ends_when_its_client_gives_up() {
    let world = World::new();
    let node = FakeNode::start(&world, Manner::Frozen).await;
    let options = world.impatient_options(&[&node.url], Duration::from_secs(3_600));
    let sidecar = Sidecar::start(options).await.unwrap();

    let abandoned = storm(&world, &sidecar, REGISTRATION, 2 * Class::Rest.places());
    until_asked(&node, Class::Rest.places()).await;
    node.behave(SIGNED);
    abandoned.iter().for_each(JoinHandle::abort);

    assert_eq!(
        count_signed(storm(&world, &sidecar, REGISTRATION, 1)).await,
        1
    );
}

#[tokio::test]
async fn neither_a_burst_nor_its_failover_makes_a_handshake() {
    let world = World::new();
    let (first, _never_open) = gated_node(&world).await;
    let spare = FakeNode::start(&world, SIGNED).await;
    let sidecar = world.sidecar(&[&first, &spare]).await;
    let warm = [first.until_connected().await, spare.until_connected().await];

    let places = Class::Votes.places();
    let burst = storm(&world, &sidecar, "ATTESTATION", places);
    until_asked(&first, places).await;
    first.die();
    assert_eq!(count_signed(burst).await, places);

    for (node, warm) in [first, spare].iter().zip(warm) {
        assert_eq!(node.count(), places);
        assert!(node.seen().iter().all(|seen| warm.contains(&seen.from)));
    }
}

async fn two_nodes(world: &World, manner: Manner, deadline: Duration) -> ([FakeNode; 2], Sidecar) {
    let first = FakeNode::start(world, manner.clone()).await;
    let second = FakeNode::start(world, manner).await;
    let options = ConnectOptions {
        try_timeout: Duration::from_millis(400),
        tie_margin: Duration::from_millis(5),
        deadline,
        ..world.options(&[&first.url, &second.url])
    };
    ([first, second], Sidecar::start(options).await.unwrap())
}

#[tokio::test]
async fn no_queue_copies_a_burst_to_a_cluster_that_hangs_or_repeats_it_at_a_node_that_sheds_load() {
    let world = World::new();
    let deadline = Duration::from_millis(2_800);
    let check = async |kind, places: usize, manner, first_tries: usize, tries_of_scout: usize| {
        let (nodes, sidecar) = two_nodes(&world, manner, deadline).await;
        let began = Instant::now();
        assert_eq!(count_signed(storm(&world, &sidecar, kind, places)).await, 0);

        let asked: usize = nodes.iter().map(FakeNode::count).sum();
        let scouts = usize::try_from(began.elapsed().as_millis() / 400).unwrap() + 1;
        assert!(
            asked <= places * first_tries + scouts * tries_of_scout,
            "{kind}: {asked}"
        );
    };

    // A scout is sent again after each timeout that it has left, or after each pause.
    for (manner, first_tries, tries_of_scout) in [(Manner::Frozen, 1, 3), (NOT_NOW, 2, 16)] {
        let queues = KINDS.map(|(kind, class)| {
            check(
                kind,
                class.places(),
                manner.clone(),
                first_tries,
                tries_of_scout,
            )
        });
        futures::future::join_all(queues).await;
    }
}

#[tokio::test]
async fn no_queue_adds_much_to_the_steady_load_of_a_slow_cluster() {
    const IN_FLIGHT: usize = 24;
    const ROUNDS: usize = 5;
    let world = World::new();
    let queues = KINDS.map(async |(kind, _)| {
        let slow = Manner::Late(Duration::from_secs(1));
        let (nodes, sidecar) = two_nodes(&world, slow, Duration::from_secs(50)).await;
        for _ in 0..ROUNDS {
            assert_eq!(
                count_signed(storm(&world, &sidecar, kind, IN_FLIGHT)).await,
                IN_FLIGHT
            );
        }
        let asked: usize = nodes.iter().map(FakeNode::count).sum();
        assert!(asked <= IN_FLIGHT * ROUNDS * 5 / 4, "{kind}: {asked}");
    });
    futures::future::join_all(queues).await;
}

/// One request in each interval would not get this many signed before the deadline.
#[tokio::test]
async fn a_burst_is_signed_once_the_only_endpoint_recovers() {
    let places = Class::Votes.places();
    let world = World::new();
    for (manner, first_tries) in [(Manner::Frozen, 1), (NOT_NOW, CONNECTIONS_PER_LANE)] {
        let node = FakeNode::start(&world, manner).await;
        let sidecar = world.hedging_sidecar(&[&node]).await;

        let burst = storm(&world, &sidecar, "ATTESTATION", places);
        until_asked(&node, places * first_tries + 2).await;
        node.behave(SIGNED);
        assert_eq!(count_signed(burst).await, places);
    }
}
