//! Nodes that must not take part. Each is started while a client asks it for signatures; it must
//! name the fix and sign nothing, while the cluster keeps signing.

use super::harness::{BAIT, Harness, goes_on, key};
use consigner_chaos::fleet::{DEADLINE, NodeConfig};
use consigner_chaos::storm::{Duties, Steady};
use consigner_testkit::wait::until;
use std::time::Duration;

/// The node on the machine `place` must refuse to run. Returns its output.
pub async fn refused(
    harness: &Harness,
    node_config: &NodeConfig,
    place: u64,
    load: &Duties,
    way_out: &str,
) -> String {
    let (since, asking) = (harness.now(), harness.steady(&[key(BAIT)], &[place]));

    let node = harness.fleet.spawn(node_config).unwrap();
    let ended = node.ended(DEADLINE).await;
    let output = node.said();
    let status = ended
        .unwrap_or_else(|error| panic!("place {place}: {error}\n{}", statuses(harness, place)));

    assert!(
        !status.success(),
        "place {place} ended with {status}:\n{output}"
    );
    assert!(
        output.contains(way_out),
        "place {place} does not name {way_out:?}:\n{output}"
    );

    signs_nothing(harness, place, since, asking, load, &output).await;
    output
}

/// Like [`refused`], for a node with an empty disk, which knows no peer that it could trust to tell
/// it to exit. It stays isolated.
pub async fn left_alone(
    harness: &Harness,
    node_config: &NodeConfig,
    place: u64,
    load: &Duties,
    way_out: &str,
) -> String {
    let (since, asking) = (harness.now(), harness.steady(&[key(BAIT)], &[place]));

    let node = harness.fleet.spawn(node_config).unwrap();
    until("the way out to be named", async || {
        node.said().contains(way_out)
    })
    .await;
    assert!(!node.is_over(), "place {place} ended:\n{}", node.said());

    let output = node.said();
    signs_nothing(harness, place, since, asking, load, &output).await;
    node.kill().await.unwrap();
    output
}

async fn signs_nothing(
    harness: &Harness,
    place: u64,
    since: Duration,
    asking: Steady,
    load: &Duties,
    output: &str,
) {
    goes_on(load).await;
    asking.stop().await;

    let exchanges = harness.recorder.history().exchanges();
    let mut signed = exchanges
        .iter()
        .filter(|one| one.node == place && one.sent_at >= since && one.is_ok());
    assert!(signed.next().is_none(), "place {place} signed:\n{output}");
}

fn statuses(harness: &Harness, place: u64) -> String {
    let seen = harness.watch().seen().statuses;
    let of_place = seen
        .iter()
        .rev()
        .filter(|sample| sample.node == place)
        .take(3);
    of_place.map(|sample| format!("{sample:?}\n")).collect()
}
