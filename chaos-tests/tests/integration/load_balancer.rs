//! Real load balancers, configured from `deploy/`, in front of three nodes that are stopped, killed
//! and restarted one at a time. Signing must continue.
//!
//! Unlike validator clients, these clients never
//! retry: anything but a signature or a redirect is a failure.

use crate::common::balancer;
use crate::common::balancer::{Balancer, HAPROXY, HAPROXY_LEADER, NGINX, Shipped};
use crate::common::world;
use crate::common::world::{LONG_LEASE, NODES, World, key};
use consigner_chaos::oracle::history::Clock;
use consigner_chaos::oracle::recorder::Address;
use consigner_chaos::oracle::{Exchange, History, RequestRecorder};
use consigner_chaos::perimeter::{Call, Subject};
use consigner_chaos::storm::Steady;
use consigner_rules::PublicKey;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// Clients of each balancer, each with a key of its own and one request under way at most.
const CLIENTS: u64 = 4;

/// Signatures through each balancer between two steps.
const SIGNED_MIN: usize = 30;

/// The id under which a balancer is addressed; lower ids are the nodes, which redirects point to.
const BALANCER: u64 = 10;

fn overlay(mode: &str) -> String {
    format!(
        "api: {{tls: API_TLS, balancers: [{}], follower-requests: {mode}, drain-delay: 3s}}\n\
         peer: {{tls: PEER_TLS}}\n{LONG_LEASE}",
        balancer::HAPROXY_SOURCE
    )
}

/// The shipped health checks give a node 500 ms, which one that shares its processor with other
/// clusters misses.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and nginx; runs alone"]
async fn signing_goes_on_while_each_node_in_turn_is_stopped_and_killed() {
    let shipped = [HAPROXY, HAPROXY_LEADER, NGINX];
    let world = World::start(&overlay("forward"), CLIENTS * shipped.len() as u64).await;
    let lines: Vec<Line> = Line::all(&world, &shipped).await;

    for node in NODES {
        for signal in [Signal::TERM, Signal::KILL] {
            strike(&world, &lines, node, signal).await;
        }
    }

    finish(lines).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and nginx"]
async fn redirects_behind_a_balancer_lead_to_the_leader_itself() {
    // `consigner dev` advertises each node's own address: one that clients reach without the
    // balancer.
    let world = World::start(&overlay("redirect"), CLIENTS).await;
    let lines = Line::all(&world, &[HAPROXY]).await;

    strike(&world, &lines, world.leader().await, Signal::TERM).await;
    strike(&world, &lines, world.leader().await, Signal::KILL).await;

    let redirected = lines[0]
        .exchanges()
        .iter()
        .filter(|one| one.is_redirected)
        .count();
    assert!(redirected > 0, "two of three nodes had to redirect");
    println!("redirected: {redirected}");

    finish(lines).await;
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
    async fn all(world: &World, shipped: &[Shipped]) -> Vec<Self> {
        // A certificate that may not sign.
        let health = world.identity("health", &Subject::client("health"));

        let mut lines = Vec::new();
        for (place, one) in (0_u64..).zip(shipped) {
            let program = one.need();
            let balancer = Balancer::start(
                NODES.map(|node| world.api(node)),
                &health.files,
                *one,
                &program,
            );

            let manifest = world.cluster.manifest();
            let nodes = manifest.nodes.iter().map(|node| Address {
                node: node.id,
                url: node.api_url.clone(),
            });
            let before = Address {
                node: BALANCER,
                url: format!("https://{}", balancer.address()),
            };
            let addresses = nodes.chain([before]).collect();
            let history = Arc::new(History::new(Clock::start()));
            let recorder =
                RequestRecorder::to(addresses, &manifest.client(), &manifest.admin(), history)
                    .unwrap();
            let (recorder, keys) = (
                Arc::new(recorder),
                keys(place * CLIENTS..(place + 1) * CLIENTS),
            );
            balancer.until_it_carries(&recorder, BALANCER).await;

            let load = Steady::start(
                &recorder,
                &world.chain,
                &keys,
                &[BALANCER],
                world.chain.modern_epoch(),
            );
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
async fn strike(world: &World, lines: &[Line], node: u64, signal: Signal) {
    until_signed_everywhere(lines).await;
    let before: Vec<usize> = lines.iter().map(|line| line.failed().len()).collect();

    let (pid, begun) = (world.cluster.pid(node).unwrap(), Instant::now());
    world.cluster.signal(pid, signal).unwrap();
    until("the node is started again", async || {
        world.cluster.pid(node).unwrap() != pid
    })
    .await;

    let admin = world.admin();
    let ready = async || {
        admin
            .call(world.api(node), &Call::get("/ready"))
            .await
            .status()
            == Some(200)
    };
    until("the node is ready again", ready).await;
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
            world.cluster.log_tails()
        );
    }
}

/// A killed node loses its requests in flight: at most one per client.
fn in_flight() -> usize {
    usize::try_from(CLIENTS).unwrap()
}

async fn until_signed_everywhere(lines: &[Line]) {
    for line in lines {
        world::until_signed(&line.load, SIGNED_MIN).await;
    }
}

async fn finish(lines: Vec<Line>) {
    for line in lines {
        let failed = line.failed().len();
        let (signed, _) = line.load.stop().await;
        println!("{}: {signed} signed, {failed} failed", line.shipped.name);
    }
}
