//! All certificates of a running cluster are replaced under load: valid clients notice nothing,
//! revoked ones are cut off.

use crate::common::callers::LISTS;
use crate::common::harness::{Harness, NODES, key, until_signed};
use consigner_chaos::fleet::{DEADLINE, Setup};
use consigner_chaos::perimeter::caller::CALL_DEADLINE;
use consigner_chaos::perimeter::credentials::CLIENT;
use consigner_chaos::perimeter::relay::{Relay, Route};
use consigner_chaos::perimeter::{Call, Caller, Credentials, Identity, Subject};
use consigner_chaos::storm::Steady;
use consigner_net::{ClientTls, HttpsClient};
use consigner_testkit::wait::until;
use http::Method;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

/// Signatures between two steps, so that the loads are running fully.
const SIGNED_MIN: usize = 30;

/// The TLS configurations that a step may change.
const LISTENERS: [&str; 3] = ["api", "peer", "peer-outgoing"];

/// Connections to each node that a client holds open when it is revoked.
const HELD: usize = 4;

/// The documented limit (docs/reference/access.md). It is only printed; the test asserts
/// [`DEADLINE`], as this machine may stall.
const PROMISED: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn authorities_roll_over_under_load_and_a_revoked_client_is_out() {
    let settings = format!("api: {{tls: {{crl: {LISTS}}}}}\n");
    let harness = Harness::idle(Setup::new(3, 4).with_settings(&settings)).await;
    harness.revoke(&[]);
    harness.form(|config| config).await;
    harness.fleet.allow_exits().await.unwrap();
    harness.until_floors_pass(1).await;

    // First, clients must trust the new server CA alongside the old one.
    let next = Credentials::new("2");
    let both = |group: &str, new: &str| {
        std::fs::read_to_string(harness.shelf(&format!("ca/{group}.pem"))).unwrap() + new
    };
    let trusted = harness.fleet.signer().ca;
    std::fs::write(trusted, both("nodes", next.servers.pem())).unwrap();

    let load = load_of(&harness, &harness.fleet.signer(), [0, 1]);
    until_signed(&load, SIGNED_MIN).await;

    let before = reloads(&harness).await;
    revoke(&harness, &next, &[]);
    trust(
        &harness,
        &both("clients", next.clients.pem()),
        &both("nodes", next.peers.pem()),
    );
    reloaded_since(&harness, &before).await;
    until_signed(&load, SIGNED_MIN).await;

    let before = reloads(&harness).await;
    certify_the_nodes(&harness, &next);
    reloaded_since(&harness, &before).await;
    only_the_new_servers_are_shown(&harness, &next).await;

    let client = |stem| harness.identity_of(stem, next.clients.issue(&Subject::client(CLIENT)));
    let renewed = client("renewed");
    let load_renewed = load_of(&harness, &renewed.files, [2, 3]);
    until_signed(&load, SIGNED_MIN).await;
    until_signed(&load_renewed, SIGNED_MIN).await;
    without_failure(&harness, load).await;

    let before = reloads(&harness).await;
    trust(&harness, next.clients.pem(), next.peers.pem());
    reloaded_since(&harness, &before).await;
    until_signed(&load_renewed, SIGNED_MIN).await;
    nobody_of_the_old_authority_comes_in(&harness).await;

    let leaver = client("leaver");
    a_revoked_client_is_out(&harness, &next, &leaver).await;
    until_signed(&load_renewed, SIGNED_MIN).await;
    without_failure(&harness, load_renewed).await;

    every_step_is_recorded(&harness, &leaver).await;
}

/// Replaces the CAs that every node trusts.
fn trust(harness: &Harness, clients: &str, nodes: &str) {
    for node in NODES {
        harness.write(&format!("node{node}/tls/clients-ca.pem"), clients);
        harness.write(&format!("node{node}/tls/nodes-ca.pem"), nodes);
    }
}

fn certify_the_nodes(harness: &Harness, next: &Credentials) {
    for node in NODES {
        let subject = Subject::node(&format!("node{node}"));
        for (listener, authority) in [("api", &next.servers), ("peer", &next.peers)] {
            let leaf = authority.issue(&subject);
            let stem = format!("node{node}/tls/node{node}-{listener}");
            harness.write(&format!("{stem}.key"), &leaf.key);
            harness.write(&format!("{stem}.pem"), &leaf.cert);
        }
    }
}

/// Writes the lists of the old and the new CA of the clients; the new one revokes these serials.
fn revoke(harness: &Harness, next: &Credentials, serials: &[u64]) {
    let old = harness.authority("clients").revoked(&[]);
    harness.write("clients.crl", &(old + &next.clients.revoked(serials)));
}

fn load_of(harness: &Harness, files: &ClientTls, keys: [u64; 2]) -> Steady {
    Steady::start(
        &harness.recorder_for(files),
        &harness.chain,
        &keys.map(key),
        &NODES,
    )
}

/// Ends a load; not one of its requests may have failed.
async fn without_failure(harness: &Harness, load: Steady) {
    let (signed, failed) = load.stop().await;
    assert_eq!(
        failed,
        Vec::<String>::new(),
        "beside {signed} signatures\n{}",
        harness.fleet.log_tails()
    );
}

/// How often each node has reloaded each listener's files.
async fn reloads(harness: &Harness) -> Vec<u64> {
    let mut counts = Vec::new();
    for node in NODES {
        for listener in LISTENERS {
            let series =
                format!(r#"consigner_tls_reloads_total{{door="{listener}",outcome="reloaded"}}"#);
            counts.push(harness.metric(node, &series).await);
        }
    }
    counts
}

/// A step's files appear at once, and the nodes must notice by themselves.
async fn reloaded_since(harness: &Harness, before: &[u64]) {
    until("all nodes have read their files again", async || {
        reloads(harness)
            .await
            .iter()
            .zip(before)
            .all(|(now, before)| now > before)
    })
    .await;
}

async fn only_the_new_servers_are_shown(harness: &Harness, next: &Credentials) {
    let believing = |ca| {
        let client = ClientTls {
            ca,
            ..harness.fleet.signer()
        };
        Caller::new(&client).unwrap()
    };
    let old = believing(harness.shelf("ca/nodes.pem"));
    let new = believing(harness.write("new-ca.pem", next.servers.pem()).into());

    for node in NODES {
        let outcome = new.call(harness.api(node), &Call::get("/upcheck")).await;
        assert_eq!(outcome.status(), Some(200), "node {node}: {outcome}");
        let outcome = old.call(harness.api(node), &Call::get("/upcheck")).await;
        assert!(
            outcome.text().contains("UnknownIssuer"),
            "node {node} shows its old certificate: {outcome}"
        );
    }
}

async fn nobody_of_the_old_authority_comes_in(harness: &Harness) {
    let old = Caller::new(&harness.fleet.signer()).unwrap();
    for node in NODES {
        let outcome = old.call(harness.api(node), &Call::get("/upcheck")).await;
        assert_eq!(outcome.status(), None, "node {node}: {outcome}");
    }
}

/// A client that talks to all nodes without a pause and holds connections open beside.
async fn a_revoked_client_is_out(harness: &Harness, next: &Credentials, leaver: &Identity) {
    let caller = Caller::new(&leaver.files).unwrap();
    let mut held = Vec::new();
    for node in NODES {
        let route = Route {
            to: harness.api(node),
            from: Ipv4Addr::LOCALHOST,
            on_behalf_of: None,
        };
        let relay = Relay::start(route).await.unwrap();
        let client = caller.keeping(HELD);

        // At once, so that each needs a connection of its own.
        let calls = (0..HELD).map(|_| upcheck(&client, relay.address()));
        let statuses = futures::future::join_all(calls).await;
        assert!(
            statuses.iter().all(|status| *status == Some(200)),
            "node {node}: {statuses:?}"
        );
        assert!(relay.open() > 0, "node {node} closed what is idle at once");
        held.push((node, relay, client));
    }

    let talkers: Vec<_> = NODES
        .map(|node| tokio::spawn(talk(caller.clone(), harness.api(node))))
        .into();

    revoke(harness, next, &[leaver.leaf.serial]);
    let revoked = Instant::now();
    let mut last = revoked;
    for talker in talkers {
        last = last.max(talker.await.unwrap());
    }
    println!(
        "the last answer to the revoked client came {:?} after the list",
        last - revoked
    );

    for (node, relay, client) in held {
        until("the revoked client's connections are closed", async || {
            relay.open() == 0
        })
        .await;
        assert_eq!(
            upcheck(&client, relay.address()).await,
            None,
            "node {node} lets the revoked client in again"
        );
    }
    println!(
        "all its connections were closed {:?} after the list; promised: {PROMISED:?}",
        revoked.elapsed()
    );
}

/// Calls until the node stops answering, and returns the time of the last answer.
async fn talk(caller: Caller, listener: SocketAddr) -> Instant {
    let (begun, client) = (Instant::now(), caller.keeping(1));
    let mut last = begun;
    while upcheck(&client, listener).await == Some(200) {
        last = Instant::now();
        assert!(last - begun < DEADLINE, "a revoked client is still served");
    }
    last
}

async fn upcheck(client: &HttpsClient, listener: SocketAddr) -> Option<u16> {
    let url = format!("https://{listener}/upcheck");
    let answer = client
        .request(Method::GET, &url, &[], bytes::Bytes::new(), CALL_DEADLINE)
        .await;
    answer.ok().map(|answer| answer.status.as_u16())
}

/// Each node's audit log is complete, and records the reloads and the disconnected client.
async fn every_step_is_recorded(harness: &Harness, leaver: &Identity) {
    for node in NODES {
        let dir = harness.disk(node);
        // Offline: the administrator does not know the new CA of the servers.
        let verify = ["audit", "verify", "--data-dir", dir.to_str().unwrap()];
        let verified = harness.plainly(&verify).await;
        assert_eq!(verified.code, Some(0), "node {node}: {verified:?}");

        let show = [
            "audit",
            "show",
            "--json",
            "--data-dir",
            dir.to_str().unwrap(),
            "--operation",
        ];
        let read = harness
            .plainly(&[&show[..], &["tls_reload", "--outcome", "done"]].concat())
            .await;
        assert!(
            read.stdout.lines().count() >= 2 * LISTENERS.len(),
            "node {node}: {}{}",
            read.stdout,
            read.stderr
        );

        let out = [
            "connection",
            "--outcome",
            "refused",
            "--identity",
            &leaver.leaf.fingerprint,
        ];
        let out = harness.plainly(&[&show[..], &out].concat()).await;
        assert!(
            out.stdout.lines().count() >= HELD,
            "node {node}: {}{}",
            out.stdout,
            out.stderr
        );
    }
}
