//! `consigner keys exit` with shares, while the holders' lists change and no node restarts.

use super::cluster::Cluster;
use crate::init::beacon::{Beacon, assert_valid_exit};
use crate::init::site::assert_says;
use consigner_testkit::wait::eventually;

/// Waits until the last thing that each node has logged about its list is this.
fn until_read(cluster: &Cluster, nodes: &[String], words: &str) {
    for node in nodes {
        eventually(words, || {
            let log = cluster.site.read(&format!("{node}.log"));
            let last = log
                .lines()
                .rfind(|line| line.contains("keys.threshold.exits") && line.contains(" allows "))?;
            last.contains(words).then_some(())
        });
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn holders_follow_their_own_lists_of_exits() {
    let cluster = Cluster::with_shares(4);
    let site = &cluster.site;
    let nodes = cluster.nodes();
    let [first, second, third] = cluster.keys();
    let beacon = Beacon {
        network: Some(cluster.chain.network().clone()),
        validators: cluster.keys().into(),
        ..Beacon::default()
    };
    let url = beacon.clone().serve();
    let exit = |code, keys: &str| {
        site.ends(
            code,
            &format!("keys exit --dir cluster --beacon-url {url} --yes {keys}"),
        )
    };
    let allow = |list: &str, words| {
        site.write(
            "cluster/shared.yaml",
            &format!("keys.threshold.exits: [{list}]"),
        );
        assert_says(
            &site.ends(0, "init update --dir cluster"),
            &["without a restart"],
        );
        until_read(&cluster, &nodes, words);
    };
    let assert_refused = || {
        assert_says(
            &exit(1, &second.to_string()),
            &["keys.threshold.exits", "init update"],
        )
    };

    assert_refused();
    allow(&format!("{first}, {second}"), "allows 2");
    exit(3, &format!("{third} {first}"));
    allow("", "allows 0");
    assert_refused();

    // Three holders must agree, and two have no usable file.
    allow("all", "allows all");
    let file = "cluster/node1/consigner.yaml";
    let sound = site.read(file);
    site.write(file, &format!("{sound}log: ["));
    site.shell("rm cluster/node2/consigner.yaml");
    until_read(&cluster, &nodes[..2], "allows no exit");
    assert_refused();
    cluster.assert_all_sign(1, &cluster.chain.randao(1)).await;

    site.write(file, &sound);
    until_read(&cluster, &nodes[..1], "allows all");
    let said = exit(3, &format!("{first} {second}"));
    assert_says(&said, &["0: in_pool", "1: published"]);

    assert_eq!(beacon.exits().len(), 2);
    for (key, exit) in [first, second].iter().zip(beacon.exits()) {
        assert_valid_exit(cluster.chain.network(), key, &exit);
    }
}
