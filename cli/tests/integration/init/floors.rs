//! Floors on a cluster of `init`, by mainnet's clock: what sets one, what the commands learn from a
//! beacon node, and what the operator is told.

use super::beacon::Beacon;
use super::site::{Site, assert_says, ended, history_until, until_lists_a_key};
use crate::common::{mainnet, patiently};
use consigner_base::time::now_ms;
use consigner_client::{ClusterClient, admin, keys};
use consigner_dev::signing::{Duty, Signed, Vote, sign};
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::{eventually, until};
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

const IMPORT: &str = "keys import --dir cluster --web3signer-config keys";
const RESUME: &str = "cluster resume --dir cluster";

fn current_epoch() -> u64 {
    mainnet().network().epoch_at_time(now_ms()).unwrap()
}

fn single_node() -> Site {
    let mut site = Site::new();
    let host = site.host(1);
    site.ends(
        0,
        &format!("init --to cluster --network mainnet --host {host}"),
    );

    wait_for_room();
    site.spawn("node1", &mut on_node(&site, "run"));
    site.ends(0, "cluster init --dir cluster --wait 2min");
    site.ends(0, "cluster status --dir cluster --wait 2min");
    site
}

/// For a node that has a host to itself, `init` names the system's directory.
fn on_node(site: &Site, line: &str) -> Command {
    let mut command = site.command(&format!("{line} --config cluster/node1/consigner.yaml"));
    command.env("CONSIGNER_NODE_DATA_DIR", site.path("data"));
    command
}

/// Replaces the single node by a restored one, which waits to be resumed.
async fn restore(site: &mut Site) {
    site.kill("node1");
    std::fs::rename(site.path("cluster"), site.path("lost")).unwrap();
    std::fs::rename(site.path("data"), site.path("lost/data")).unwrap();
    site.ends(0, "init restore --dir lost --to cluster");
    ended(
        0,
        &mut on_node(site, "cluster restore --survivor lost/data --yes"),
    );
    site.spawn("node1", &mut on_node(site, "run"));
    let admin = site.client("admin", &site.host(1));
    until("the restored keys", async || {
        keys::list(&admin).await.is_ok()
    })
    .await;
}

async fn vote(site: &Site, public_key: PublicKey, source: u64, target: u64) -> Signed {
    let chain = mainnet();
    let body = chain.attestation(&Vote {
        slot: chain.first_slot(target),
        source,
        target,
        head: 1,
    });
    let client = site.client("clients/validator", &site.host(1));
    patiently(&client, &Duty { public_key, body }).await
}

/// The entry of each key in `history watermark show`.
fn watermarks(site: &Site) -> Vec<Value> {
    let shown = site.ends(0, "history watermark show --dir cluster --json");
    let shown: Value = serde_json::from_str(&shown).unwrap();
    shown["data"].as_array().unwrap().clone()
}

fn source_of(site: &Site, key: PublicKey) -> u64 {
    let entries = watermarks(site);
    let entry = entries
        .iter()
        .find(|entry| entry["pubkey"] == key.to_string());
    let source = entry.unwrap()["source_epoch"].as_str().unwrap();
    source.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_with_a_current_history_sets_a_floor_and_everybody_says_when_it_ends() {
    let site = single_node();
    let secret = interop_secret(0);
    let (key, epoch) = (secret.public_key(), current_epoch());
    site.write_keys(&[secret]);
    site.write("history.json", &history_until(&[key], epoch - 1));

    let imported = site.ends(0, &format!("{IMPORT} --slashing-protection history.json"));
    let (_, rest) = imported.split_once("signs from epoch ").unwrap();
    let (first_epoch, rest) = rest.split_once(" on, which begins at ").unwrap();
    assert!(first_epoch.parse::<u64>().unwrap() > epoch, "{imported}");
    let time = rest.lines().next().unwrap();
    let advice = format!("Votes resume by themselves at {time} (epoch {first_epoch}). Do nothing.");

    // The floor lasts for at least 20 s.
    let Signed::Refused(refusal) = vote(&site, key, epoch - 1, epoch).await else {
        panic!("the file may lack a vote of this epoch");
    };
    assert_says(&refusal, &["when the key was imported", &advice]);

    let status = site.ends(0, "cluster status --dir cluster");
    assert_says(
        &status,
        &["Waiting: a floor holds back 1 validator", &advice],
    );
    assert!(!status.contains("only one client"), "{status}");

    let resumed = site.ends(1, &format!("{RESUME} --at-epoch now"));
    assert_says(&resumed, &[&advice]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_beacon_node_that_cannot_be_trusted_changes_nothing() {
    let site = single_node();
    let secret = interop_secret(0);
    let key = secret.public_key();
    site.write_keys(&[secret]);

    let beacon = |change: fn(&mut Beacon)| {
        let mut beacon = Beacon {
            validators: vec![key],
            ..Beacon::default()
        };
        change(&mut beacon);
        beacon.serve()
    };
    let (healthy, syncing) = (beacon(|_| ()), beacon(|beacon| beacon.is_syncing = true));

    for (url, expected) in [
        (
            format!("http://127.0.0.1:{}", reserve_port()),
            "unreachable",
        ),
        ("localhost:5052".to_owned(), "must begin with http://"),
        (format!("{healthy},{syncing}"), "is syncing"),
        (
            beacon(|beacon| beacon.other_root = Some(Root([7; 32]).to_string())),
            "another network",
        ),
        (
            beacon(|beacon| beacon.genesis_later_s = 1),
            "correct genesis-time",
        ),
        (beacon(|beacon| beacon.slots_ahead = 5), "set the clocks"),
        (beacon(|beacon| beacon.slots_ahead = -40), "set the clocks"),
        (
            beacon(|beacon| beacon.sync_distance = 40),
            "is 40 slots old",
        ),
    ] {
        for command in [IMPORT, RESUME] {
            let said = site.ends(1, &format!("{command} --beacon-url {url}"));
            assert_says(&said, &["nothing was", expected]);
        }
    }

    assert_eq!(watermarks(&site), [] as [Value; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_cluster_also_asks_before_it_takes_a_deleted_key_back() {
    let mut site = single_node();
    let secret = interop_secret(0);
    let key = secret.public_key();
    site.write_keys(&[secret]);
    site.ends(0, IMPORT);
    let delete = format!("keys delete --dir cluster {key} --slashing-protection-out out.json");
    site.ends(0, &delete);
    restore(&mut site).await;

    let import = format!("{IMPORT} --slashing-protection out.json");
    assert_says(&site.ends(2, &import), &["brings back the 1 deleted"]);
    assert_says(&site.ends(0, "keys list --dir cluster"), &["0 keys"]);
}

#[test]
#[ignore = "needs bash"]
fn beacon_nodes_are_stored_for_the_nodes_and_the_administrators() {
    let site = Site::new();
    site.init_three("--beacon-url http://a:5052,https://b/path");
    let naming = || site.shell("grep -rl a:5052 cluster --include=*.yaml --include=*.json | sort");

    for wrong in [
        "",
        "a:5052",
        "http://",
        "http://a:port",
        "http://a;http://b",
        "http://me:secret@a",
        "none,http://a",
    ] {
        let said = site.ends(
            2,
            &format!("init update --dir cluster --beacon-url={wrong}"),
        );
        assert!(!said.contains("secret"), "{said}");
    }
    site.ends(0, "init update --dir cluster");
    assert_eq!(
        naming(),
        "cluster/admin/profile.yaml\ncluster/node1/consigner.yaml\ncluster/node2/consigner.yaml\n\
         cluster/node3/consigner.yaml\ncluster/plan.json\n"
    );
    assert_says(
        &site.read("cluster/admin/profile.yaml"),
        &[r#"beacon-url: ["http://a:5052", "https://b/path"]"#],
    );

    site.ends(
        0,
        "init update --dir cluster --beacon-url none --no-doppelganger-protection",
    );
    assert_eq!(naming(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_justified_epoch_comes_from_the_chain_and_not_below_a_signed_source() {
    let site = single_node();
    let secret = interop_secret(0);
    let (key, epoch) = (secret.public_key(), current_epoch());
    site.write_keys(&[secret]);
    let stalled_at = |epoch| {
        let beacon = Beacon {
            stalled_at: Some(epoch),
            ..Beacon::default()
        };
        beacon.serve()
    };

    let urls = [epoch - 50, epoch - 60].map(stalled_at).join(",");
    site.ends(0, &format!("{IMPORT} --beacon-url {urls}"));
    assert_eq!(source_of(&site, key), epoch - 50);

    let healthy = Beacon::default().serve();
    let said = site.ends(0, &format!("{RESUME} --beacon-url {healthy}"));
    assert_says(&said, &["nothing was changed"]);
    assert_eq!(source_of(&site, key), epoch - 50);

    site.ends(
        0,
        &format!("{RESUME} --beacon-url {}", stalled_at(epoch - 70)),
    );
    assert_eq!(source_of(&site, key), epoch - 70);

    let other = interop_secret(1);
    let now = current_epoch();
    site.take_over(&other, now).await;
    let signed = vote(&site, other.public_key(), now - 1, now).await;
    assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");

    let by_hand = format!("{RESUME} --justified-epoch 0");
    let by_stale_node = format!("{RESUME} --beacon-url {}", stalled_at(epoch - 80));
    for line in [&by_hand, &by_stale_node] {
        assert_says(&site.ends(1, line), &["--allow-lower-source"]);
    }
    assert_eq!(source_of(&site, key), epoch - 70);

    site.ends(0, &format!("{by_hand} --allow-lower-source"));
    assert_eq!(source_of(&site, key), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_follower_with_a_wrong_clock_sets_no_floor_and_is_no_spare() {
    let mut site = Site::new();
    site.init_three("");
    site.form_three();
    let secret = interop_secret(0);
    site.take_over(&secret, current_epoch()).await;
    site.ends(0, "cluster transfer-leader --dir cluster --to 1");

    site.kill("node3");
    let epoch = current_epoch();
    let signed = vote(&site, secret.public_key(), epoch - 1, epoch).await;
    assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");

    let mut run = site.run_command("node3");
    site.spawn("node3", run.envs(need::wrong_clock(-7)));
    eventually("node 3 to give up waiting for a leader", || {
        let log = site.read("node3.log");
        log.contains("this node follows no leader").then_some(())
    });
    // A floor that does not come is no event to wait for.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(watermarks(&site)[0]["floor"], Value::Null);

    let status = site.ends(3, "cluster status --dir cluster");
    assert_says(&status, &["One more failure stops all signing"]);
    let removed = site.ends(1, "cluster remove --dir cluster --id 2");
    assert_says(&removed, &["node 3 is down"]);

    // An import waits for every member that is not down.
    site.write_keys(&[interop_secret(1)]);
    site.ends(0, IMPORT);
}

/// A cluster from before the gap rule, which node 3 leads.
struct OldCluster {
    site: Site,
    key: PublicKey,
}

impl OldCluster {
    const NODES: [&str; 3] = ["node1", "node2", "node3"];

    async fn new() -> Self {
        let mut site = Site::new();
        site.init_three("");
        let secret = interop_secret(0);
        let key = secret.public_key();

        wait_for_room();
        for node in Self::NODES {
            let mut run = site.run_command(node);
            run.env("CONSIGNER_RAFT_RULES_MAX", "4");
            // So that the leader still takes a request while its followers are frozen.
            run.env("CONSIGNER_RAFT_LEASE", "10s");
            site.spawn(node, &mut run);
        }
        site.ends(0, "cluster init --dir cluster --wait 2min");
        site.ends(0, "cluster status --dir cluster --wait 2min");
        site.take_over(&secret, current_epoch()).await;
        site.ends(0, "cluster transfer-leader --dir cluster --to 3");

        let cluster = Self { site, key };
        cluster.settle().await;
        cluster
    }

    /// Waits until all logs are equal and stay so. The last thing that such a cluster writes is the
    /// members' positions, which are due every 2 s.
    async fn settle(&self) {
        until("the logs to settle", async || {
            let before = self.log_ends().await;
            // An entry that does not come is no event to wait for.
            tokio::time::sleep(Duration::from_secs(3)).await;
            before.iter().all(|end| *end == before[2]) && self.log_ends().await == before
        })
        .await;
    }

    /// The last index of each node, if it answers node 3.
    async fn log_ends(&self) -> Vec<Option<u64>> {
        let client = self.site.client("admin", &self.site.host(3));
        let members = admin::status(&client).await.unwrap().nodes.into_iter();
        members
            .map(|member| member.status?.last_log_index)
            .collect()
    }

    /// Kills all nodes, and starts them with the newest rules and node 3's clock ahead.
    fn restart_with_a_wrong_clock(&mut self) {
        for node in Self::NODES {
            self.site.kill(node);
        }

        let mut run = self.site.run_command("node3");
        self.site.spawn("node3", run.envs(need::wrong_clock(7)));
        self.site.start("node1");
        self.site.start("node2");
    }

    fn client(&self, place: u16) -> ClusterClient {
        self.site
            .client("clients/validator", &self.site.host(place))
    }

    async fn assert_has_a_floor(&self) {
        until_lists_a_key(&self.client(1)).await;

        let epoch = current_epoch();
        let verdict = vote(&self.site, self.key, epoch - 1, epoch).await;
        let Signed::Refused(refusal) = verdict else {
            panic!("these disks may lack a vote of this epoch: {verdict:?}");
        };
        assert_says(&refusal, &["refused by the floor"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn disks_from_before_the_gap_rule_get_their_floor_although_one_clock_is_wrong() {
    let mut cluster = OldCluster::new().await;
    cluster.restart_with_a_wrong_clock();
    cluster.assert_has_a_floor().await;
}

/// The others cannot tell its last entry from a record that they have lost, and no gap rule covers it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn disks_from_before_the_gap_rule_wait_for_the_clock_of_the_node_with_the_longest_log() {
    let mut cluster = OldCluster::new().await;
    let settled_end = cluster.log_ends().await[2];
    for follower in ["node1", "node2"] {
        let process = cluster.site.process(follower);
        process.signal(Signal::STOP);
        waitpid(Some(Pid::from_child(process)), WaitOptions::UNTRACED).unwrap();
    }

    let client = cluster.client(3);
    let chain = mainnet();
    let block = Duty {
        public_key: cluster.key,
        body: chain.block(chain.first_slot(current_epoch()), 1),
    };
    let answer = sign(&client, &block).await;
    assert!(cluster.log_ends().await[2] > settled_end, "{answer:?}");
    cluster.restart_with_a_wrong_clock();

    eventually("node 1 to give up waiting for a leader", || {
        let log = cluster.site.read("node1.log");
        log.contains("this node follows no leader").then_some(())
    });
    let status = cluster.site.ends(3, "cluster status --dir cluster");
    assert_says(&status, &["Not signing", "correct the one that is wrong"]);

    cluster.site.kill("node3");
    cluster.site.start("node3");
    cluster.assert_has_a_floor().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn under_older_rules_nothing_is_imported_while_a_clock_is_wrong() {
    let mut site = Site::new();
    site.init_three("");
    site.write("cluster/shared.yaml", "raft: {rules-max: 4}\n");
    site.ends(0, "init update --dir cluster");
    site.form_three();
    site.write_keys(&[interop_secret(0)]);

    site.kill("node3");
    let mut run = site.run_command("node3");
    site.spawn("node3", run.envs(need::wrong_clock(86_400)));
    eventually("the clock to be noticed", || {
        let status = site
            .command("cluster status --dir cluster --json")
            .output()
            .unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        (status.matches("clocks of this node and node 3").count() >= 2).then_some(())
    });

    let output = site.command(IMPORT).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_says(&said, &["s apart", "repeat the import"]);
    assert!(watermarks(&site).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_leader_resigns_before_its_clock_reaches_the_tolerance() {
    let mut site = Site::new();
    site.init_three("");
    site.form_three();
    site.ends(0, "cluster transfer-leader --dir cluster --to 1");

    site.kill("node3");
    let mut run = site.run_command("node3");
    site.spawn(
        "node3",
        run.envs(need::wrong_clock(0)).env("FAKETIME", "+3.7s"),
    );
    eventually("node 3 to lead and resign", || {
        let transfer = "cluster transfer-leader --dir cluster --to 3";
        site.command(transfer).output().unwrap();
        site.read("node3.log")
            .contains("clock is far from")
            .then_some(())
    });

    eventually("another leader", || {
        let status = site.command("cluster status --dir cluster --json").output();
        let status: Value = serde_json::from_slice(&status.unwrap().stdout).ok()?;
        let leader = status["nodes"][0]["status"]["leader"].as_u64();
        leader.filter(|leader| *leader != 3)
    });
    let secret = interop_secret(0);
    let epoch = current_epoch();
    site.take_over(&secret, epoch).await;
    let signed = vote(&site, secret.public_key(), epoch - 1, epoch).await;
    assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");
}
