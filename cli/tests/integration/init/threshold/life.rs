//! The rare events of a cluster's life, by the commands that `init` prints for them.

use super::cluster::{Cluster, IMPORT};
use crate::init::front::reports_of;
use crate::init::site::{Site, assert_says};
use consigner_directory::plan::{Node, Plan};
use consigner_testkit::wait::eventually;

/// The printed commands, with the test's files in place of the operator's.
pub fn printed_commands(steps: &str) -> impl Iterator<Item = String> {
    let commands = steps
        .lines()
        .filter_map(|line| line.strip_prefix("  consigner "));
    commands.map(|line| {
        line.replace(
            "--from validator_keys --password-file password.txt",
            "--web3signer-config keys",
        )
        .replace("cluster restore", "cluster restore --yes")
        .replace("keys repair", "keys repair --yes")
    })
}

/// The commands of "Restore by hand" in the manual, for a directory of `init restore`, as `init` prints steps.
pub fn restore_by_hand(site: &Site, dir: &str) -> String {
    let plan = Plan::read(&site.path(dir)).unwrap();
    let config = |id: u64| format!("--config {dir}/node{id}/consigner.yaml");
    let (first, others) = plan.nodes.split_first().unwrap();

    let sources = "--backup BACKUP --passphrase-file PASSPHRASE";
    let mut commands = vec![
        format!(
            "cluster restore {} {sources} --resume-at-epoch now",
            config(first.id)
        ),
        format!("run {}", config(first.id)),
        format!("cluster status --dir {dir}"),
    ];
    for Node { id, host, .. } in others {
        let peer_addr = host.peer_addr();
        commands.extend([
            format!("cluster join-token --dir {dir} --id {id} --to {dir}/node{id}/join-token"),
            format!("run {}", config(*id)),
            format!("cluster add --dir {dir} --id {id} --peer-addr {peer_addr} --wait 2m"),
        ]);
    }
    if plan.has_threshold_keys {
        commands.push(format!(
            "keys repair --dir {dir} --web3signer-config keys --old-holders-stopped"
        ));
    }
    commands
        .iter()
        .map(|line| format!("  consigner {line}\n"))
        .collect::<Vec<_>>()
        .concat()
}

pub fn follow(cluster: &mut Cluster, steps: &str) {
    for line in printed_commands(steps) {
        match line.strip_prefix("run --config cluster/") {
            Some(path) => cluster.site.start(path.split_once('/').unwrap().0),
            None => drop(cluster.site.ends(0, &line)),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn shares_follow_a_new_master_key_a_wiped_host_and_a_restore() {
    let mut cluster = Cluster::with_shares(4);
    let key = cluster.keys()[0];
    let randao = cluster.chain.randao(1);

    let steps = cluster
        .site
        .ends(0, "init update --dir cluster --new-master-key");
    cluster.restart();
    let early = cluster
        .site
        .ends(2, "init update --dir cluster --drop-old-master-keys");
    assert_says(&early, &["run `consigner keys rewrap` first"]);
    let rewrapped = cluster.site.ends(0, "keys rewrap --dir cluster");
    assert_says(&rewrapped, &["3 threshold keys rewrapped"]);
    let sealed =
        || std::fs::read(cluster.site.path("cluster/node1/data/keyholder-watermarks")).unwrap();
    let before = sealed();
    cluster
        .site
        .ends(0, "keys rewrap --dir cluster --force-new-data-key");
    assert!(sealed() != before, "the holder has kept its own key");
    follow(&mut cluster, &steps);
    cluster.restart();
    cluster.assert_all_sign(1, &randao).await;

    replace_a_wiped_host(&mut cluster).await;
    cluster
        .site
        .write("PASSPHRASE", "a passphrase for the test");
    cluster.site.ends(
        0,
        "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
    );
    // Without node 3, nothing is signed unless the new holder takes part, and only that holder has a floor.
    let reports = reports_of(&cluster.site, key).await;
    let floor = reports[3].record.floor.unwrap().marks;
    eventually("the floor's end", || {
        (cluster.epoch() > floor.target).then_some(())
    });
    cluster.kill("node3");
    let target = cluster.until_votes(key).await;

    for node in ["node1", "node2", "node5"] {
        cluster.kill(node);
    }
    std::fs::rename(cluster.site.path("cluster"), cluster.site.path("lost")).unwrap();
    cluster.site.ends(0, "init restore --dir lost --to cluster");
    let steps = restore_by_hand(&cluster.site, "cluster");
    let (restore, rest) = steps.split_once("  consigner cluster status").unwrap();
    let (join, import) = rest.split_at(rest.find("  consigner keys repair").unwrap());
    // Only this file knows of the vote that came after the backup.
    cluster.site.shell("mkdir -m 700 cluster/node2/data; cp -p lost/node2/data/keyholder-watermarks cluster/node2/data");
    follow(&mut cluster, restore);
    cluster
        .until_status_says("Not signing: too few holders can sign. The only node serves")
        .await;
    follow(&mut cluster, join);
    cluster.until_status_says("too few holders can sign").await;
    assert_says(&cluster.site.ends(3, IMPORT), &["--old-holders-stopped"]);
    follow(&mut cluster, import);

    let admin = cluster.admin();
    let holders = admin.holders().unwrap().unwrap();
    for report in holders.inspect(&[key], false).await.reports(0) {
        let vote = report.unwrap().watermarks.as_import(key).attestation;
        assert_eq!(vote.unwrap().max_target_epoch, target);
    }
    cluster.until_votes(key).await;

    remove_a_needed_holder(&mut cluster).await;
}

async fn remove_a_needed_holder(cluster: &mut Cluster) {
    let remove = "cluster remove --dir cluster --id";
    cluster.site.ends(0, &format!("{remove} 5"));
    cluster.kill("node5");
    let refused = cluster.site.ends(1, &format!("{remove} 3"));
    assert_says(&refused, &["--allow-too-few-holders"]);

    cluster
        .site
        .ends(0, &format!("{remove} 3 --allow-too-few-holders"));
    cluster
        .until_status_says("Not signing: too few holders can sign")
        .await;
}

async fn replace_a_wiped_host(cluster: &mut Cluster) {
    cluster.kill("node4");
    std::fs::remove_dir_all(cluster.site.path("cluster/node4")).unwrap();
    let replace = format!(
        "init node --dir cluster {} --replaces 4",
        cluster.site.host(4)
    );
    let steps = cluster.site.ends(0, &replace);
    let (join, import) = steps.split_once("Repair the keys").unwrap();

    follow(cluster, join);
    cluster.assert_all_sign(4, &cluster.chain.randao(1)).await;
    cluster.until_status_says("node5 lacks shares").await;
    let refused = cluster.site.ends(1, "cluster remove --dir cluster --id 2");
    assert_says(&refused, &["--allow-too-few-holders"]);

    follow(cluster, import);
    cluster.until_ready();
    assert_says(&cluster.site.ends(0, IMPORT), &["3 duplicate"]);
}
