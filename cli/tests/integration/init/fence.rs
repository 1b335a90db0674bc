//! Which nodes stop when two clusters with the same keys meet. The restores are made by hand, as on
//! Kubernetes, and onto hosts that the old nodes never call.

use super::site::{assert_says, objections};
use super::threshold::cluster::{Cluster, IMPORT};
use consigner_testkit::wait::eventually;
use std::net::TcpListener;

const RESTORE: &str = "cluster restore --config restored/node4/consigner.yaml --yes --backup backup --passphrase-file pass";
const RESUME: &str = "cluster resume --dir restored --at-epoch now";
const UNTIL_READY: &str = "cluster status --dir restored --wait 2min";

/// A cluster that signs, its backup, and the directory for a restore onto two other hosts.
fn backed_up() -> Cluster {
    let mut cluster = Cluster::init(3, "");
    cluster.form();
    let site = &cluster.site;
    site.ends(0, IMPORT);
    site.write("pass", "a passphrase for the test");
    site.ends(
        0,
        "cluster backup --dir cluster --to backup --passphrase-file pass",
    );
    site.ends(
        0,
        &format!(
            "init restore --dir cluster --to restored --host {},{}",
            site.host(4),
            site.host(5)
        ),
    );
    cluster
}

fn start_restored(cluster: &mut Cluster, node: &str) {
    let site = &mut cluster.site;
    site.spawn(
        node,
        &mut site.command(&format!("run --config restored/{node}/consigner.yaml")),
    );
}

/// Listens on the peer port of the old node at this place, and never waits for a caller.
fn peer_listener(cluster: &Cluster, place: u16) -> TcpListener {
    let host = cluster.site.host(place);
    let port: u16 = host.split_once(':').unwrap().1.parse().unwrap();
    let listener = TcpListener::bind(("127.0.0.1", port + 1)).unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

fn until_says(cluster: &Cluster, line: &str, words: &str) -> String {
    eventually(words, || {
        let output = cluster.site.command(line).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat())
            .ok()
            .filter(|text| text.contains(words))
    })
}

/// The old nodes are off, and node 4 has been restored and resumed.
fn restored_after_a_power_cut() -> Cluster {
    let mut cluster = backed_up();
    cluster.nodes().iter().for_each(|node| cluster.kill(node));
    cluster
        .site
        .ends(0, &format!("{RESTORE} --resume-at-epoch now"));
    start_restored(&mut cluster, "node4");
    cluster.site.ends(0, UNTIL_READY);
    cluster
}

#[test]
#[ignore = "slow"]
fn old_nodes_stop_for_good_though_they_are_revoked_and_the_first_new_node_has_left() {
    let mut cluster = restored_after_a_power_cut();
    cluster.site.ends(
        0,
        "cluster join-token --dir restored --id 5 --to restored/node5/join-token",
    );
    start_restored(&mut cluster, "node5");

    let site = &cluster.site;
    let port: u16 = site.host(5).split_once(':').unwrap().1.parse().unwrap();
    site.ends(
        0,
        &format!(
            "cluster add --dir restored --id 5 --peer-addr 127.0.0.1:{} --wait 2min",
            port + 1
        ),
    );
    eventually("the record's copy", || {
        site.path("restored/node5/data/restored")
            .exists()
            .then_some(())
    });
    site.ends(0, "cluster remove --dir restored --id 4");
    cluster.site.kill("node4");
    cluster.kill("node5");
    cluster
        .site
        .ends(0, "init update --dir restored --revoke node2,node3");
    start_restored(&mut cluster, "node5");
    cluster.site.ends(0, UNTIL_READY);

    cluster
        .nodes()
        .iter()
        .for_each(|node| cluster.site.start(node));
    for node in cluster.nodes() {
        eventually(&node, || cluster.site.has_ended(&node).then_some(()));
        let refusal = cluster
            .site
            .ends(1, &format!("run --config cluster/{node}/consigner.yaml"));
        assert_says(&refusal, &["this node never runs again"]);
    }
    let site = &cluster.site;
    assert_says(
        &site.ends(0, UNTIL_READY),
        &[
            "the same keys has run",
            "node 1 of cluster",
            "node 3 of cluster",
        ],
    );

    site.ends(0, "init restore --dir cluster --to again");
    let again = "cluster restore --config again/node1/consigner.yaml --survivor cluster/node1/data --survivor cluster/node2/data";
    assert_says(
        &site.ends(2, again),
        &["3 keys will be restored", "must be gone for good"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_abandoned_restore_stops_nobody() {
    let mut cluster = backed_up();
    cluster.nodes().iter().for_each(|node| cluster.kill(node));
    cluster.site.ends(0, RESTORE);
    start_restored(&mut cluster, "node4");
    cluster
        .nodes()
        .iter()
        .for_each(|node| cluster.site.start(node));
    cluster.until_ready();

    until_says(&cluster, RESUME, "the old cluster still runs");
    cluster.until_votes(cluster.keys()[0]).await;
    cluster.until_ready();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_resumed_drill_alarms_both_clusters_and_pauses_itself() {
    let mut cluster = backed_up();
    cluster.site.ends(0, RESTORE);
    // Without its record it looks for nobody, as if it had no route.
    cluster.site.shell("mv restored/node4/data/restored record");
    start_restored(&mut cluster, "node4");
    until_says(&cluster, RESUME, "the cluster signs from epoch");
    cluster.until_votes(cluster.keys()[0]).await;
    cluster.kill("node4");
    cluster.site.shell("mv record restored/node4/data/restored");
    cluster.restart();
    start_restored(&mut cluster, "node4");

    for (dir, other) in [
        ("cluster", "node 4 of cluster"),
        ("restored", "node 1 of cluster"),
    ] {
        let status = format!("cluster status --dir {dir}");
        until_says(&cluster, &status, other);
        assert_says(
            &cluster.site.ends(3, &status),
            &["another cluster with the same keys runs"],
        );
        let doctor = cluster
            .site
            .command(&format!("doctor --dir {dir} --json"))
            .output()
            .unwrap();
        let objections = objections(str::from_utf8(&doctor.stdout).unwrap());
        assert!(
            objections.contains(&"fail cluster.other-signers".to_owned()),
            "{objections:?}"
        );
    }

    until_says(&cluster, "cluster status --dir restored", "paused itself");
    assert_says(&cluster.site.ends(1, RESUME), &["has the same keys"]);
    cluster.until_votes(cluster.keys()[0]).await;
    assert!(
        cluster
            .nodes()
            .iter()
            .all(|node| !cluster.site.has_ended(node))
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_resumed_restore_that_was_given_up_does_not_stop_the_returned_cluster() {
    let mut cluster = restored_after_a_power_cut();
    cluster.kill("node4");

    cluster
        .nodes()
        .iter()
        .for_each(|node| cluster.site.start(node));
    cluster.until_ready();
    start_restored(&mut cluster, "node4");

    until_says(&cluster, "cluster status --dir restored", "paused itself");
    cluster.until_votes(cluster.keys()[0]).await;
    for node in cluster.nodes() {
        assert!(!cluster.site.has_ended(&node), "{node}");
    }

    // What listens at an old address afterwards keeps nobody silent.
    cluster.nodes().iter().for_each(|node| cluster.kill(node));
    let listener = peer_listener(&cluster, 2);
    eventually("the resume", || {
        listener.incoming().map_while(Result::ok).for_each(drop);
        let status = cluster
            .site
            .command("cluster status --dir restored")
            .output();
        let is_met =
            String::from_utf8_lossy(&status.unwrap().stdout).contains("unidentified listener");
        (is_met
            && cluster
                .site
                .command(RESUME)
                .output()
                .unwrap()
                .status
                .success())
        .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_host_under_a_new_name_is_not_taken_for_an_old_node() {
    let mut cluster = backed_up();
    cluster.nodes().iter().for_each(|node| cluster.kill(node));
    let site = &cluster.site;
    let renamed = site.host(1).replace("127.0.0.1", "localhost");
    site.shell("rm -r restored");
    site.ends(
        0,
        &format!(
            "init restore --dir cluster --to restored --host {renamed},{}",
            site.host(5)
        ),
    );
    site.ends(0, RESTORE);
    start_restored(&mut cluster, "node4");
    until_says(&cluster, RESUME, "the cluster signs from epoch");
}

#[test]
#[ignore = "slow"]
fn an_old_node_whose_allowlist_shuts_out_its_successor_raises_the_alarm() {
    let cluster = restored_after_a_power_cut();

    // That is what a listener does with a caller that its list lacks.
    let listener = peer_listener(&cluster, 2);
    let status = "cluster status --dir restored";
    let said = eventually("the alarm", || {
        listener.incoming().map_while(Result::ok).for_each(drop);
        let output = cluster.site.command(status).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat())
            .ok()
            .filter(|text| text.contains("unidentified listener"))
    });
    assert_says(&said, &["another cluster with the same keys runs"]);

    drop(listener);
    until_says(&cluster, status, "the same keys has run");
}

#[test]
#[ignore = "slow"]
fn a_restore_that_could_not_stop_the_lost_nodes_leaves_the_resume_to_the_operator() {
    let mut cluster = Cluster::init(3, "");
    cluster.form();
    cluster.site.ends(0, IMPORT);
    cluster.nodes().iter().for_each(|node| cluster.kill(node));
    let site = &cluster.site;
    site.shell("rm -r cluster/node2 cluster/node3");
    let hosts = format!("{},{}", site.host(4), site.host(5)).replace("127.0.0.1", "127.0.0.2");
    let first = format!("init restore --dir cluster --to abandoned --host {hosts}");
    site.ends(0, &first);
    site.ends(0, "init restore --dir abandoned --to restored");

    let refusal = site.ends(1, "restore --dir restored --yes");
    let lost = refusal
        .lines()
        .filter_map(|line| Some(line.split_once("add --switched-off ")?.1));
    let restore = format!(
        "restore --dir restored --yes --switched-off {}",
        lost.into_iter().collect::<Vec<_>>().join(",")
    );
    for node in ["node4", "node5"] {
        assert_says(&cluster.site.ends(3, &restore), &[node]);
        start_restored(&mut cluster, node);
        cluster.site.until_started(node);
    }

    let site = &cluster.site;
    assert_says(
        &site.ends(1, &restore),
        &["could not be stopped", "cluster resume"],
    );
    site.ends(3, "cluster status --dir restored");
    site.ends(0, RESUME);
    assert_says(&site.ends(0, &restore), &["Done."]);
}
