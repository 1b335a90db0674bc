//! What one host can do to a restore, a backup, a removal and a change of the policy.

use super::cluster::{Cluster, IMPORT};
use super::life::printed_commands;
use crate::common::START;
use crate::init::front::{Front, Handling, post, reports_of};
use crate::init::site::assert_says;
use bytes::Bytes;
use consigner_base::time::now_secs;
use consigner_net::Response;
use consigner_rules::PublicKey;
use consigner_testkit::wait::eventually;
use consigner_wire::{HOLDERS_STOPPED, Resumed, path};
use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};

const BACKUP: &str = "cluster backup --passphrase-file PASSPHRASE --to";
const DELETE: &str = "keys delete --dir cluster --without-slashing-protection";
const RESTORE: &str = "restore --dir cluster --yes --web3signer-config keys --allow-future";

/// Stops all nodes, and writes the directory of their successors.
fn lose(cluster: &mut Cluster) {
    for node in cluster.nodes() {
        cluster.kill(&node);
    }
    cluster.site.shell("mv cluster lost");
    cluster.site.ends(0, "init restore --dir lost --to cluster");
}

/// Runs a restore that ends by asking for nodes, and starts them.
fn start_nodes(cluster: &mut Cluster, line: &str) {
    let said = cluster.site.ends(3, line);
    for start in printed_commands(&said).filter(|line| line.starts_with("run ")) {
        let node = start.split('/').nth(1).unwrap();
        cluster.site.start(node);
        cluster.site.until_started(node);
    }
}

/// Loses the cluster, and starts all nodes of a restore whose holders are new, and so cannot contradict the log.
fn begin_restore_with_new_holders(cluster: &mut Cluster) {
    lose(cluster);
    cluster
        .site
        .shell("rm lost/node*/data/keyholder-watermarks");
    start_nodes(cluster, RESTORE);
    start_nodes(cluster, RESTORE);
}

/// How many holders have a share of the key, and how many know of its deletion.
async fn at_holders(cluster: &Cluster, key: PublicKey) -> (usize, usize) {
    let reports = reports_of(&cluster.site, key).await;
    assert_eq!(reports.len(), 4);
    let records = || reports.iter().map(|report| &report.record);
    (
        records().filter(|record| record.share.is_some()).count(),
        records().flat_map(|record| record.deleted_at_ms()).count(),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repeated_restore_gives_the_holders_only_the_operators_deletions() {
    let mut cluster = Cluster::with_shares(4);
    let [staying, unlisted, named] = cluster.keys();
    let route = format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE);
    post(&cluster.admin(), &route, &json!({"pubkeys": [unlisted]})).await;
    lose(&mut cluster);

    start_nodes(&mut cluster, &format!("{RESTORE} --deleted {named}"));
    start_nodes(&mut cluster, RESTORE);
    let said = cluster.site.ends(1, RESTORE);
    assert_says(&said, &[&unlisted.to_string(), "the log lacks this key"]);
    assert_eq!(at_holders(&cluster, staying).await, (4, 0));
    assert_eq!(at_holders(&cluster, unlisted).await, (0, 0));
    assert_eq!(at_holders(&cluster, named).await, (0, 4));

    cluster
        .site
        .ends(0, &format!("{RESTORE} --deleted {unlisted}"));
    assert_eq!(at_holders(&cluster, unlisted).await, (0, 4));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restore_without_the_logs_keeps_the_holders_deletions() {
    let mut cluster = Cluster::with_shares(4);
    let [staying, deleted, _] = cluster.keys();
    let site = &cluster.site;
    site.write("PASSPHRASE", "a passphrase for the test");
    site.ends(0, &format!("{BACKUP} BACKUP --dir cluster"));
    site.ends(0, &format!("{DELETE} {deleted}"));
    lose(&mut cluster);

    let lost = cluster.site.path("lost").canonicalize().unwrap();
    let disks = cluster.nodes().into_iter();
    let disks: Vec<_> = disks
        .map(|node| format!("{}/{node}", lost.display()))
        .collect();
    let restore = format!("{RESTORE} --backup BACKUP --passphrase-file PASSPHRASE");
    start_nodes(
        &mut cluster,
        &format!("{restore} --ignore-disk {}", disks.join(",")),
    );
    start_nodes(&mut cluster, &restore);

    let said = cluster.site.ends(1, &restore);
    assert_says(&said, &[&deleted.to_string(), "the key was deleted here"]);
    assert_eq!(at_holders(&cluster, staying).await, (4, 0));
    assert_eq!(at_holders(&cluster, deleted).await, (0, 4));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restore_deals_no_key_that_a_member_adds_to_the_new_log() {
    let mut cluster = Cluster::init(4, "--threshold");
    cluster.form();
    let [own, _, foreign] = cluster.keys();
    cluster.site.write("keys.txt", &own.to_string());
    cluster
        .site
        .ends(0, &format!("{IMPORT} --pubkey-file keys.txt"));
    begin_restore_with_new_holders(&mut cluster);
    let forged = json!({"keys": [], "shared": [foreign]});
    post(&cluster.admin(), path::KEYS_IMPORT, &forged).await;

    let said = cluster.site.ends(1, RESTORE);
    assert_says(
        &said,
        &[&foreign.to_string(), "the restore's sources lack it"],
    );
    assert_eq!(at_holders(&cluster, own).await, (4, 0));
    assert_eq!(at_holders(&cluster, foreign).await, (0, 0));

    cluster
        .site
        .ends(0, &format!("{RESTORE} --deleted {foreign}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restore_fails_if_a_member_takes_a_key_out_of_the_new_log() {
    let mut cluster = Cluster::with_shares(4);
    let [_, _, taken] = cluster.keys();
    begin_restore_with_new_holders(&mut cluster);
    let route = format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE);
    let admin = cluster.admin();
    let request = json!({"pubkeys": [taken]});
    // The key leaves the log, but a cluster that is not resumed gives no history.
    admin.post::<Value>(&route, &request).await.unwrap_err();

    let said = cluster.site.ends(1, RESTORE);
    assert_says(
        &said,
        &[&taken.to_string(), "the log no longer lists this key"],
    );

    cluster
        .site
        .ends(0, &format!("{DELETE} {taken} --old-holders-stopped"));
    cluster.site.ends(0, RESTORE);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_a_removal_and_a_policy_need_the_word_of_two_nodes() {
    let mut cluster = Cluster::init(4, "--threshold");
    let front = Front::form(&mut cluster).await;
    cluster.site.ends(0, IMPORT);

    an_earlier_backup_is_left_aside(&cluster, &front).await;
    a_feigned_change_fails(&cluster, &front);
}

async fn an_earlier_backup_is_left_aside(cluster: &Cluster, front: &Front) {
    let site = &cluster.site;
    let node = front.node("admin");
    let earlier = node.call(Method::GET, path::BACKUP, &[], Bytes::new(), START);
    let earlier = earlier.await.unwrap().ok().unwrap().response;
    site.ends(0, &format!("{DELETE} {}", cluster.keys()[0]));
    front.meddle(move |_| Handling::Answer(Some(earlier.clone())));

    site.write("PASSPHRASE", "a passphrase for the test");
    site.shell("mkdir backups");
    let keep_one = format!("{BACKUP} backups --keep 1 --dir cluster");
    assert_says(&site.ends(0, &keep_one), &["2 threshold keys"]);

    // A backup is named after the second in which it is taken.
    let taken_by = now_secs();
    eventually("the next second", || (now_secs() > taken_by).then_some(()));

    // Only the liar can be reached.
    site.shell("cp cluster/admin/holders.json .");
    for place in 2..=4 {
        let host = site.host(place);
        site.shell(&format!(
            "sed -i s/{host}/127.0.0.1:{place}/ cluster/admin/holders.json"
        ));
    }
    assert_says(&site.ends(3, &keep_one), &["only one node's word"]);
    assert_eq!(site.files("backups").len(), 2);
    site.shell("cp holders.json cluster/admin/");
}

fn a_feigned_change_fails(cluster: &Cluster, front: &Front) {
    front.meddle(|call| {
        let body = match call.uri.path() {
            path::MEMBERS_REMOVE => {
                json!({"voters": [2, 3, 4], "learners": [], "leader": 2, "warnings": []})
            }
            path::POLICY_APPLY => json!({"version": 9, "changes": [], "warnings": []}),
            _ => return Handling::Forward(Box::new(Some)),
        };
        Handling::Answer(Some(Response {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: body.to_string().into(),
        }))
    });

    let site = &cluster.site;
    let removal = site.ends(1, "cluster remove --dir cluster --id 1");
    assert_says(&removal, &["node 1 may still be a member"]);
    let withdrawal = site.ends(1, "policy apply --dir cluster --withdraw validator");
    assert_says(&withdrawal, &["the policy may not be in force"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn one_host_cannot_feign_that_a_waiting_cluster_holds_no_key() {
    let mut cluster = Cluster::with_shares(4);
    begin_restore_with_new_holders(&mut cluster);
    cluster.kill("node1");
    let front = Front::serve(&cluster.site, &["admin"]).await;
    let mut run = front.run_command(&cluster.site, "node1");
    cluster.site.spawn("node1", &mut run);
    cluster.site.until_started("node1");

    front.meddle(|call| match call.uri.path() {
        path::RESUME => Handling::Answer(Some(Response {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: json!(Resumed::default()).to_string().into(),
        })),
        _ => Handling::Forward(Box::new(Some)),
    });
    for flag in ["", "--no-other-signer"] {
        let line = format!("cluster resume --dir cluster {flag}");
        let said = cluster.site.ends(1, line.trim_end());
        assert_says(&said, &["the holds may be as they were"]);
    }
}
