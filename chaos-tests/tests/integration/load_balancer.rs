//! Real load balancers, configured from `deploy/`, in front of three nodes that are stopped, killed
//! and restarted one at a time. Signing must continue.
//!
//! Unlike validator clients, these clients never
//! retry: anything but a signature or a redirect is a failure.

use crate::common::balancer;
use crate::common::balancer::{Balancer, HAPROXY, NGINX, Shipped};
use crate::common::harness::{Harness, LONG_LEASE, NODES, key, until_signed};
use crate::common::keyholder;
use consigner_chaos::fleet::Setup;
use consigner_chaos::oracle::recorder::Address;
use consigner_chaos::oracle::{Exchange, RequestRecorder};
use consigner_chaos::perimeter::caller::{CALL_DEADLINE, Caller};
use consigner_chaos::perimeter::relay::{Relay, Route};
use consigner_chaos::storm::Steady;
use consigner_net::HttpsClient;
use consigner_rules::PublicKey;
use consigner_testkit::wait::{Deadline, until};
use http::Method;
use rustix::process::Signal;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Clients of each balancer, each with a key of its own and one request under way at most.
const CLIENTS: u64 = 4;

/// Signatures through each balancer between two steps.
const SIGNED_MIN: usize = 30;

/// The id under which a balancer is addressed; lower ids are the nodes, which redirects point to.
const BALANCER: u64 = 10;

async fn cluster(follower_requests: &str, validators: u64) -> Harness {
    let settings = format!(
        "api: {{balancers: [{}], follower-requests: {follower_requests}, drain-delay: 3s}}\n{LONG_LEASE}",
        balancer::HAPROXY_SOURCE
    );
    let harness = Harness::found(Setup::new(3, validators).with_settings(&settings)).await;
    harness.fleet.allow_exits().await.unwrap();
    harness
}

/// The shipped health checks give a node 500 ms, which one that shares its processor with other
/// clusters misses.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and nginx"]
async fn signing_goes_on_while_each_node_in_turn_is_stopped_and_killed() {
    let shipped = [HAPROXY, NGINX];
    let harness = cluster("forward", CLIENTS * shipped.len() as u64).await;
    let lines: Vec<Line> = Line::all(&harness, &shipped).await;

    for node in NODES {
        for signal in [Signal::TERM, Signal::KILL] {
            strike(&harness, &lines, node, signal).await;
        }
    }

    finish(lines).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and nginx"]
async fn redirects_behind_a_balancer_lead_to_the_leader_itself() {
    // Each node advertises its own address: one that clients reach without the balancer.
    let harness = cluster("redirect", CLIENTS).await;
    let lines = Line::all(&harness, &[HAPROXY]).await;

    strike(&harness, &lines, harness.leader(&NODES).await, Signal::TERM).await;
    strike(&harness, &lines, harness.leader(&NODES).await, Signal::KILL).await;

    let redirected = lines[0]
        .exchanges()
        .iter()
        .filter(|one| one.is_redirected)
        .count();
    assert!(redirected > 0, "two of three nodes had to redirect");
    println!("redirected: {redirected}");

    finish(lines).await;
}

/// A client's pooled connection through HAProxy to one node.
struct Pooled {
    client: HttpsClient,
    /// Shows whether the connection is open.
    relay: Relay,
    _balancer: Balancer,
}

impl Pooled {
    /// Also starts the cluster. The node is a follower, which a balancer that spreads soon chooses.
    async fn to_a_follower() -> (Harness, u64, Self) {
        let program = HAPROXY.need();
        let settings = format!(
            "api: {{balancers: [{}]}}\n{LONG_LEASE}",
            balancer::HAPROXY_SOURCE
        );
        let harness = Harness::found(Setup::new(3, 1).with_settings(&settings)).await;
        let follower = harness.follower(&NODES).await;
        let nodes = NODES.map(|node| harness.api(node));
        let balancer = Balancer::start(nodes, &harness.fleet.health_checker(), HAPROXY, &program);
        let route = Route {
            to: balancer.address(),
            from: Ipv4Addr::LOCALHOST,
            on_behalf_of: None,
        };

        let deadline = Deadline::default();
        loop {
            let relay = Relay::start(route).await.unwrap();
            let client = Caller::new(&harness.fleet.signer()).unwrap().keeping(1);
            let url = format!("https://{}/leader", relay.address());
            let answer = client
                .request(Method::GET, &url, &[], "".into(), CALL_DEADLINE)
                .await;
            let body = answer.map(|answer| answer.body).unwrap_or_default();
            if serde_json::from_slice(&body)
                .is_ok_and(|body: serde_json::Value| body["node"] == follower)
            {
                return (
                    harness,
                    follower,
                    Self {
                        client,
                        relay,
                        _balancer: balancer,
                    },
                );
            }
            deadline.pause("no connection reaches the follower").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn a_pooled_connection_to_a_node_that_hangs_is_closed() {
    let (harness, node, pooled) = Pooled::to_a_follower().await;
    harness.signal(node, Signal::STOP);

    // HAProxy ends any idle connection after twice this time.
    let closed = until("the connection to close", async || pooled.relay.open() == 0);
    tokio::time::timeout(Duration::from_secs(60), closed)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn an_orderly_stop_cuts_no_slow_request() {
    let (harness, node, pooled) = Pooled::to_a_follower().await;
    let child = keyholder::child(&harness, node).await;
    let vote = harness
        .chain
        .message(key(0), harness.next_vote(), 1)
        .unwrap();
    let url = format!(
        "https://{}/api/v1/eth2/sign/{}",
        pooled.relay.address(),
        key(0)
    );

    keyholder::signal(&harness, child, Signal::STOP);
    harness.signal(node, Signal::TERM);
    let release = async {
        // Longer than the drain delay and two health checks.
        tokio::time::sleep(Duration::from_secs(3)).await;
        keyholder::signal(&harness, child, Signal::CONT);
    };
    let request = pooled
        .client
        .request(Method::POST, &url, &[], vote.body, CALL_DEADLINE);

    let (answer, ()) = tokio::join!(request, release);
    assert_eq!(answer.unwrap().status, 200);
}

/// A balancer under load.
struct Line {
    shipped: Shipped,
    _balancer: Balancer,
    recorder: Arc<RequestRecorder>,
    load: Steady,
}

impl Line {
    /// All that are installed, each with clients of its own.
    async fn all(harness: &Harness, shipped: &[Shipped]) -> Vec<Self> {
        // A certificate that may not sign.
        let health = harness.fleet.health_checker();

        let mut lines = Vec::new();
        for (place, one) in (0_u64..).zip(shipped) {
            let program = one.need();
            let balancer =
                Balancer::start(NODES.map(|node| harness.api(node)), &health, *one, &program);

            let before = Address {
                node: BALANCER,
                url: format!("https://{}", balancer.address()),
            };
            let recorder = harness
                .fleet
                .recorder_for(&harness.fleet.signer(), vec![before])
                .unwrap();
            let (recorder, keys) = (
                Arc::new(recorder),
                keys(place * CLIENTS..(place + 1) * CLIENTS),
            );
            balancer.until_it_carries(&recorder, BALANCER).await;

            let load = Steady::start(&recorder, &harness.chain, &keys, &[BALANCER]);
            lines.push(Self {
                shipped: *one,
                _balancer: balancer,
                recorder,
                load,
            });
        }

        lines
    }

    fn exchanges(&self) -> Vec<Exchange> {
        self.recorder.history().exchanges()
    }

    /// The failures so far.
    fn failed(&self) -> Vec<String> {
        let ended = self
            .exchanges()
            .into_iter()
            .filter(|one| one.reply.is_some());
        ended
            .filter(|one| !one.is_ok() && one.status() != Some(307))
            .map(|one| one.to_string())
            .collect()
    }
}

fn keys(numbers: Range<u64>) -> Vec<PublicKey> {
    numbers.map(key).collect()
}

/// Stops and restarts one node while all clients keep signing, and checks how many requests each
/// balancer lost.
async fn strike(harness: &Harness, lines: &[Line], node: u64, signal: Signal) {
    until_signed_everywhere(lines).await;
    let before: Vec<usize> = lines.iter().map(|line| line.failed().len()).collect();

    let begun = Instant::now();
    harness.signal(node, signal);
    harness.fleet.restart(&[node]).await.unwrap();
    harness.until_ready(&[node]).await;
    until_signed_everywhere(lines).await;

    for (line, before) in lines.iter().zip(before) {
        let (failed, name) = (line.failed().split_off(before), line.shipped.name);
        println!(
            "{name}: node {node} {signal:?}: {} failed, back after {:?}",
            failed.len(),
            begun.elapsed()
        );

        let allowed = if signal == Signal::TERM {
            line.shipped.lost_by_a_stop
        } else {
            in_flight()
        };
        assert!(
            failed.len() <= allowed,
            "{name}, node {node}, {signal:?}: {failed:#?}\n{}",
            harness.fleet.log_tails()
        );
    }
}

/// A killed node loses its requests in flight: at most one per client.
fn in_flight() -> usize {
    usize::try_from(CLIENTS).unwrap()
}

async fn until_signed_everywhere(lines: &[Line]) {
    for line in lines {
        until_signed(&line.load, SIGNED_MIN).await;
    }
}

async fn finish(lines: Vec<Line>) {
    for line in lines {
        let failed = line.failed().len();
        let (signed, _) = line.load.stop().await;
        println!("{}: {signed} signed, {failed} failed", line.shipped.name);
    }
}
