//! Doppelganger protection on real nodes: what holds a key, what ends the hold, and what the operator is
//! told.

use super::beacon::Beacon;
use super::site::{Site, assert_says};
use super::threshold::cluster::Frozen;
use super::threshold::life::{printed_commands, restore_by_hand};
use super::watched::{RESUME, STATUS, Watched};
use crate::common::patiently;
use crate::history::moves::{create_database, create_moves_table};
use crate::history::web3signer::DATABASE;
use consigner_base::time::now_ms;
use consigner_dev::signing::{Duty, Signed, Vote};
use consigner_rules::PublicKey;
use consigner_testkit::need;
use consigner_testkit::ports::{reserve_nodes, reserve_port};
use consigner_testkit::postgres::{Postgres, ROLE};
use consigner_testkit::wait::until;
use consigner_wire::cluster_health::ClusterHealth;
use std::sync::atomic::Ordering;
use std::time::Duration;

const OVERRIDE: &str = "cluster resume --dir cluster --no-other-signer";
const LIST: &str = "keys list --dir cluster";

async fn refusal(watched: &Watched, key: PublicKey) -> String {
    let answer = watched.vote(key).await;
    let Signed::Refused(reason) = answer else {
        panic!("{answer:?}");
    };
    reason
}

/// Imports a key that then signs without a watch.
async fn start_running(watched: &Watched, key: PublicKey) {
    watched.import(0, &[key], "");
    watched.cluster.site.ends(0, OVERRIDE);
    watched.cluster.until_votes(key).await;
}

/// A node passes no variable to a keyholder that it starts, so this one runs beside it.
fn start_with_wrong_clock(site: &mut Site, node: &str, seconds: i64) {
    let socket = site.path(&format!("keyholder{seconds}.sock"));
    let line = format!("keyholder run --watermarks cluster/{node}/data/keyholder-watermarks");
    let mut keyholder = site.command(&line);
    keyholder.arg("--listen").arg(&socket);
    site.spawn("keyholder", keyholder.envs(need::wrong_clock(seconds)));

    let mut run = site.run_command(node);
    run.env("CONSIGNER_KEYS_KEYHOLDER_ADDRESS", socket);
    site.spawn(node, run.envs(need::wrong_clock(seconds)));
}

fn leader(watched: &Watched) -> String {
    format!(
        "node{}",
        watched.status("cluster").unwrap().leader().unwrap()
    )
}

#[test]
fn a_public_network_needs_beacon_nodes_or_the_opt_out() {
    let site = Site::new();
    let init = |code, flags: &str| {
        let mut command = site.operator.init(&[site.host(1)], flags);
        command.args(["--network", "hoodi", "--fee-recipient", "any"]);
        super::site::ended(code, &mut command)
    };
    let both = ["--beacon-url", "--no-doppelganger-protection"];
    assert_says(&init(2, ""), &both);
    assert_says(&init(2, "--beacon-url none"), &both);

    init(0, "--no-doppelganger-protection");
    let config = || site.read("cluster/node1/consigner.yaml");
    assert_says(&config(), &["doppelganger-protection: false"]);

    site.ends(0, "init update --dir cluster --beacon-url http://a:5052");
    assert_says(&config(), &[r#"beacon: {url: ["http://a:5052"]}"#]);
    assert!(!config().contains("doppelganger-protection"));
    for line in ["update --dir cluster", "restore --dir cluster --to new"] {
        let refusal = site.ends(2, &format!("init {line} --beacon-url none"));
        assert_says(&refusal, &both);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_live_key_blocks_its_group_until_the_operator_resumes_and_stops_no_running_key() {
    let watched = Watched::formed(3, "");
    let cluster = &watched.cluster;
    let site = &cluster.site;
    let [running, live, silent] = cluster.keys();
    start_running(&watched, running).await;

    // The beacon node is wrong about the running key, too.
    watched
        .beacon
        .other_signer
        .lock()
        .unwrap()
        .extend([running, live]);
    let said = watched.import(0, &[live, silent], "");
    assert_says(&said, &["is held", "at the earliest", "cluster status"]);

    let client = cluster.validator(2);
    let ask = async |body| {
        let duty = Duty {
            public_key: silent,
            body,
        };
        patiently(&client, &duty).await
    };
    let slot = cluster.chain.first_slot(cluster.epoch());
    for body in [
        cluster.chain.randao(slot),
        cluster.chain.sync_message(slot, 1),
    ] {
        let answer = ask(body).await;
        assert!(
            matches!(&answer, Signed::Refused(reason) if reason.contains("doppelganger")),
            "{answer:?}"
        );
    }
    let answer = ask(cluster.chain.selection_proof(slot)).await;
    assert!(matches!(answer, Signed::Signature(_)), "{answer:?}");

    watched
        .until_holds("the block", |holds| holds.blocked == 2)
        .await;
    assert_says(
        &site.ends(3, STATUS),
        &["another signer blocks 2 validators", &live.to_string()],
    );
    assert_says(
        &site.ends(0, LIST),
        &["seen with another signer", "another key of its group"],
    );
    let epoch = cluster.epoch();
    assert_says(&refusal(&watched, live).await, &["seen with it in epoch"]);
    let explain = format!("history explain --dir cluster --pubkey {live} --epoch {epoch}");
    let explained = site.command(&explain).output().unwrap();
    // The refusal may have fallen into the next epoch.
    if cluster.epoch() == epoch {
        assert_says(
            &String::from_utf8_lossy(&explained.stdout),
            &["doppelganger protection"],
        );
    }

    watched.beacon.other_signer.lock().unwrap().remove(&live);
    assert_says(&site.ends(3, OVERRIDE), &["2 keys", "cluster resume"]);
    let correction = site.ends(1, &format!("{RESUME} --at-epoch now"));
    assert_says(&correction, &["without --at-epoch"]);
    watched
        .assert_votes_until(running, cluster.epoch() + 4)
        .await;
    assert_says(
        &refusal(&watched, silent).await,
        &["is blocked", "cluster resume"],
    );

    assert_says(
        &site.ends(0, RESUME),
        &["2 keys are held", "at the earliest"],
    );
    cluster.until_votes(live).await;
    cluster.until_votes(silent).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_block_outlasts_a_restore_and_the_correction_of_a_floor() {
    let watched = Watched::formed(3, "");
    let cluster = &watched.cluster;
    let site = &cluster.site;
    let [key, ..] = cluster.keys();
    watched.beacon.other_signer.lock().unwrap().insert(key);
    let justified = cluster.epoch() - 5;
    watched.import(0, &[key], "");
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;
    watched.beacon.other_signer.lock().unwrap().clear();

    site.write("PASSPHRASE", "a passphrase for the test");
    site.ends(
        0,
        "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
    );
    let hosts = [(); 3].map(|()| format!("127.0.0.1:{}", reserve_nodes(1)));
    let hosts = hosts.join(",");
    site.ends(
        0,
        &format!("init restore --dir cluster --to restored --host {hosts}"),
    );
    let steps = restore_by_hand(site, "restored");
    let restore = printed_commands(&steps).find(|line| line.contains("cluster restore"));
    let restore = restore.unwrap().replace("--resume-at-epoch now", "");
    assert_says(&site.ends(0, &restore), &["1 keys were blocked"]);

    let stalled = Beacon {
        stalled_at: Some(justified),
        ..watched.beacon.clone()
    };
    let resume = format!("{RESUME} --beacon-url {}", stalled.serve());
    let target = cluster.epoch();
    let vote = Duty {
        public_key: key,
        body: cluster.chain.attestation(&Vote {
            slot: cluster.chain.first_slot(target),
            source: justified,
            target,
            head: 1,
        }),
    };
    let answer = patiently(&cluster.validator(1), &vote).await;
    assert!(matches!(answer, Signed::Refused(_)), "{answer:?}");
    assert_says(
        &site.ends(3, &resume),
        &[&format!("source epoch {justified}"), "shows no floor"],
    );
    until("the floor's end", async || {
        let status = watched.status("cluster");
        status.is_some_and(|status| ClusterHealth::of(&status).floor.is_none())
    })
    .await;
    assert_says(&site.ends(0, &resume), &["at the earliest"]);
    assert_eq!(watched.holds("cluster").unwrap().blocked, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_hold_outlasts_a_failover_and_a_frozen_leader_and_restarts_begin_none() {
    let mut watched = Watched::formed(3, "");
    let [key, ..] = watched.cluster.keys();
    watched.beacon.has_no_blocks.store(true, Ordering::Relaxed);
    watched.import(0, &[key], "");

    let first = leader(&watched);
    watched.cluster.kill(&first);
    watched.cluster.site.start(&first);
    watched
        .cluster
        .until_status_says("3 of 3 nodes serve")
        .await;

    let [pid, _] = watched.cluster.pids(&leader(&watched));
    let frozen = Frozen::new(pid);
    watched.until_epoch(watched.cluster.epoch() + 2).await;
    drop(frozen);
    assert_says(&refusal(&watched, key).await, &["is held since epoch"]);

    watched.beacon.has_no_blocks.store(false, Ordering::Relaxed);
    watched.cluster.until_votes(key).await;
    for node in watched.cluster.nodes() {
        watched.cluster.kill(&node);
        watched.cluster.site.start(&node);
        watched.cluster.until_ready();
        assert_eq!(watched.holds("cluster").unwrap().held(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn requests_that_wait_for_a_returning_cluster_are_not_signed_before_its_hold() {
    let mut watched = Watched::formed(3, "");
    let [key, ..] = watched.cluster.keys();
    start_running(&watched, key).await;
    // With that, the hold cannot end before the answers come.
    watched.beacon.other_signer.lock().unwrap().insert(key);
    for node in watched.cluster.nodes() {
        watched.cluster.kill(&node);
    }
    watched.until_epoch(watched.cluster.epoch() + 5).await;

    for node in watched.cluster.nodes() {
        watched.cluster.site.start(&node);
    }
    let cluster = &watched.cluster;
    let duty = Duty {
        public_key: key,
        body: cluster
            .chain
            .randao(cluster.chain.first_slot(cluster.epoch())),
    };
    let first_answer = async |place| {
        let client = cluster.validator(place);
        let answer = patiently(&client, &duty).await;
        assert!(matches!(answer, Signed::Refused(_)), "{answer:?}");
    };
    tokio::join!(first_answer(1), first_answer(2), first_answer(3));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_chain_without_blocks_gives_no_evidence_and_the_override_is_audited() {
    let watched = Watched::formed(3, "");
    let site = &watched.cluster.site;
    let [key, ..] = watched.cluster.keys();
    watched.beacon.has_no_blocks.store(true, Ordering::Relaxed);
    watched.import(0, &[key], "");

    watched
        .until_holds("an overdue hold", |holds| holds.overdue == 1)
        .await;
    assert_says(
        &site.ends(3, STATUS),
        &["Not signing", "for too long", "cannot use the beacon node"],
    );
    assert_says(&refusal(&watched, key).await, &["--no-other-signer"]);

    assert_says(&site.ends(0, OVERRIDE), &["no key is held"]);
    watched.cluster.until_votes(key).await;
    until("the audit line", async || {
        let lines = site.shell("grep -rh cluster_resume cluster/node*/data || true");
        lines.contains("without evidence")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_beacon_node_that_lags_too_far_to_end_a_hold_is_named() {
    let mut watched = Watched::unprotected(3, "");
    watched.beacon.sync_distance = 3;
    watched.update(&format!("--beacon-url {}", watched.beacon.clone().serve()));
    watched.cluster.form();
    watched.import(0, &watched.cluster.keys(), "");

    until("the warning", async || {
        let status = watched.cluster.site.command(STATUS).output().unwrap();
        String::from_utf8_lossy(&status.stdout).contains("lagged by several slots")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_status_and_the_doctor_name_a_fork_that_only_a_beacon_node_knows() {
    let mut watched = Watched::unprotected(3, "");
    let ahead = Beacon {
        further_fork: Some(("0x0a0000f1", 9_000_000)),
        ..watched.beacon.clone()
    };
    let url = ahead.serve();
    watched.update(&format!("--beacon-url {},{url}", watched.beacon_url));
    watched.cluster.form();

    watched
        .cluster
        .until_status_says("0x0a0000f1 at epoch 9000000")
        .await;
    for line in [STATUS, "doctor --dir cluster"] {
        let output = watched.cluster.site.command(line).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_says(&words, &[&format!("{url} has another schedule")]);
        assert!(
            !words.contains(&format!("{} has another", watched.beacon_url)),
            "{said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn keys_that_have_long_lacked_holders_are_held_when_one_returns() {
    let mut watched = Watched::formed(4, "--threshold");
    let [key, ..] = watched.cluster.keys();
    start_running(&watched, key).await;
    watched.cluster.renew_holder("node3").await;
    watched
        .assert_votes_until(key, watched.cluster.epoch() + 4)
        .await;

    watched.cluster.kill("node4");
    watched
        .until_holds("the hold", |holds| holds.held() == 1)
        .await;
    // Nobody is seen for longer than a hold lasts, and the key cannot show itself either.
    watched.until_epoch(watched.cluster.epoch() + 6).await;
    assert_eq!(watched.holds("cluster").unwrap().waiting, 1);
    watched.beacon.other_signer.lock().unwrap().insert(key);
    watched.cluster.site.start("node4");
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_whole_key_signs_on_and_hides_no_outage_of_the_split_ones() {
    let mut watched = Watched::formed(3, "");
    let [whole, split, _] = watched.cluster.keys();
    watched.import(0, &[whole], "");
    let site = &watched.cluster.site;
    site.shell("cp cluster/node3/consigner.yaml without-threshold.yaml");
    watched.update("--threshold");
    watched.cluster.restart();
    start_running(&watched, split).await;
    watched.cluster.until_votes(whole).await;

    // Two nodes are left as a quorum, but one has its old settings and is no holder.
    watched.cluster.kill("node3");
    let site = &mut watched.cluster.site;
    site.shell("cp without-threshold.yaml cluster/node3/consigner.yaml");
    site.start("node3");
    watched
        .cluster
        .until_status_says("3 of 3 nodes serve")
        .await;
    watched.cluster.kill("node2");
    watched
        .until_holds("the hold", |holds| holds.held() == 1)
        .await;
    assert_says(&refusal(&watched, split).await, &["after an outage"]);
    watched
        .assert_votes_until(whole, watched.cluster.epoch() + 2)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn keys_are_held_while_all_keyholders_hang_but_not_while_one_responds() {
    let watched = Watched::formed(3, "");
    let [key, ..] = watched.cluster.keys();
    start_running(&watched, key).await;
    let freeze_keyholder = |node: &str| {
        let [_, keyholder] = watched.cluster.pids(node);
        Frozen::new(keyholder)
    };

    let mut frozen = vec![freeze_keyholder("node1"), freeze_keyholder("node2")];
    watched.until_epoch(watched.cluster.epoch() + 6).await;
    assert_eq!(watched.holds("cluster").unwrap().held(), 0);

    frozen.push(freeze_keyholder("node3"));
    watched
        .until_holds("the hold", |holds| holds.held() == 1)
        .await;
    watched.beacon.other_signer.lock().unwrap().insert(key);
    drop(frozen);
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn the_open_keys_of_a_node_with_a_wrong_clock_hide_no_outage() {
    let mut watched = Watched::formed(3, "");
    let [key, ..] = watched.cluster.keys();
    start_running(&watched, key).await;

    watched.cluster.kill("node3");
    let site = &mut watched.cluster.site;
    site.spawn(
        "node3",
        site.run_command("node3").envs(need::wrong_clock(-120)),
    );
    watched.until_epoch(watched.cluster.epoch() + 3).await;
    assert_eq!(watched.holds("cluster").unwrap().held(), 0);

    let _frozen = ["node1", "node2"].map(|node| {
        let [_, keyholder] = watched.cluster.pids(node);
        Frozen::new(keyholder)
    });
    watched
        .until_holds("the hold", |holds| holds.held() == 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_holder_with_a_wrong_clock_starts_a_hold_only_if_it_refuses_most_votes() {
    // The epochs are long enough for a holder to refuse votes in the first three slots of each, and no longer.
    let mut watched = Watched::with_slots(4, "--threshold", (1_000, 20));
    watched.update(&format!("--beacon-url {}", watched.beacon_url));
    watched.cluster.form();
    let [key, early, _] = watched.cluster.keys();
    watched.import(0, &[early], "");
    start_running(&watched, key).await;
    watched.cluster.renew_holder("node4").await;

    // The other three make a quorum without this node, but no signature.
    watched.cluster.kill("node3");
    start_with_wrong_clock(&mut watched.cluster.site, "node3", -7);
    let first = watched.cluster.epoch() + 1;
    for epoch in first..first + 3 {
        watched.until_epoch(epoch).await;
        let duty = watched.cluster.vote(early, epoch, 1);
        let answer = consigner_dev::signing::sign(&watched.cluster.validator(1), &duty).await;
        let is_signed = matches!(answer, Ok(Signed::Signature(_)));
        let network = watched.cluster.chain.network();
        let holder_has_caught_up = network.epoch_at_time(now_ms() - 3_000) >= Some(epoch);
        assert!(!is_signed || holder_has_caught_up, "epoch {epoch}");
        watched.cluster.until_votes(key).await;
        assert_eq!(watched.holds("cluster").unwrap().held(), 0);
    }

    // Nobody asks for a vote now, so only the holder's clock shows that it would refuse.
    let site = &mut watched.cluster.site;
    site.kill("node3");
    site.kill("keyholder");
    start_with_wrong_clock(site, "node3", -120);
    watched
        .until_holds("the hold", |holds| holds.held() == 2)
        .await;
    assert_says(
        &watched.cluster.site.ends(3, STATUS),
        &["node3 refuses attestations", "Check the hosts' clocks"],
    );
}

/// To a cluster whose clocks are all behind, its client is ahead.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_vote_ahead_of_the_clock_starts_a_hold_only_if_none_is_signed_after_it() {
    let mut watched = Watched::formed(3, "");
    let cluster = &watched.cluster;
    let [key, early, _] = cluster.keys();
    watched.import(0, &[early], "");
    start_running(&watched, key).await;

    // Epochs this short count as 12 s each, so a wrong hold would come after six of them.
    for _ in 0..8 {
        watched.assert_votes_until(key, cluster.epoch() + 1).await;
        let duty = cluster.vote(early, cluster.epoch() + 100, 1);
        let answer = patiently(&cluster.validator(2), &duty).await;
        assert!(matches!(answer, Signed::Refused(_)), "{answer:?}");
    }

    // The next leader knows of that vote only from the log.
    let killed = leader(&watched);
    watched.cluster.kill(&killed);
    watched
        .until_holds("the hold", |holds| holds.held() == 2)
        .await;

    // A key that started now would stay silent, and so be hidden from a signer that replaces this one.
    let cluster = &watched.cluster;
    let client = cluster.validator(if killed == "node1" { 2 } else { 1 });
    let last = cluster.epoch() + 5;
    while cluster.epoch() < last {
        let answer = patiently(&client, &cluster.vote(early, cluster.epoch() + 100, 1)).await;
        assert!(matches!(answer, Signed::Refused(_)), "{answer:?}");
        // This only paces the client. The loop waits for the epoch.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // A slow failover begins the hold before the early votes have lasted long enough for the alarm.
    cluster.until_status_says("has held 2 validators").await;
    assert_says(
        &cluster.site.ends(3, STATUS),
        &["has held 2 validators", "Check the clocks of the hosts"],
    );

    let answer = patiently(&client, &cluster.vote(key, cluster.epoch(), 1)).await;
    assert!(matches!(answer, Signed::Refused(_)), "{answer:?}");
    watched
        .until_holds("its end", |holds| holds.held() == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn followers_watch_for_a_leader_without_a_beacon_node_and_a_key_without_a_deposit_passes() {
    let mut watched = Watched::unprotected(3, "");
    let [known, unknown, _] = watched.cluster.keys();
    watched.beacon.validators = vec![known];
    let url = watched.beacon.clone().serve();
    watched.update(&format!("--beacon-url http://127.0.0.1:{}", reserve_port()));
    watched.cluster.form();

    let nodes = watched.cluster.nodes();
    let follower = nodes
        .iter()
        .rfind(|node| **node != leader(&watched))
        .unwrap();
    watched.cluster.kill(follower);
    let site = &mut watched.cluster.site;
    site.spawn(
        follower,
        site.run_command(follower).env("CONSIGNER_BEACON_URL", url),
    );
    watched.cluster.until_ready();

    watched.beacon.other_signer.lock().unwrap().insert(known);
    watched.import(0, &[known, unknown], "");
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;
    watched.cluster.until_votes(unknown).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_signing_cluster_with_a_dead_url_signs_on_and_takes_no_key_until_one_answers() {
    let mut watched = Watched::unprotected(3, "");
    let [running, new, _] = watched.cluster.keys();
    watched.cluster.form();
    watched.import(0, &[running], "");
    let mut roll_out = |flags: &str| {
        watched.update(flags);
        for node in watched.cluster.nodes() {
            watched.cluster.kill(&node);
            watched.cluster.site.start(&node);
            watched.cluster.until_ready();
        }
    };
    roll_out(&format!(
        "--beacon-url http://127.0.0.1:{}/secret-token",
        reserve_port()
    ));

    watched.cluster.until_votes(running).await;
    let said = watched.cluster.site.ends(0, STATUS);
    assert_says(&said, &["not on yet", "cannot use the beacon node"]);
    assert!(!said.contains("secret-token"), "{said}");
    assert_says(
        &watched.import(3, &[running, new], ""),
        &[
            "0 imported, 1 duplicate, 1 error",
            "beacon.url",
            "--no-doppelganger-protection",
        ],
    );

    // One node with a usable beacon node turns it on, and one that opts out does not turn it off.
    for (node, variable, value) in [
        ("node1", "CONSIGNER_BEACON_URL", watched.beacon_url.clone()),
        (
            "node2",
            "CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION",
            "false".to_owned(),
        ),
    ] {
        watched.cluster.kill(node);
        let site = &mut watched.cluster.site;
        site.spawn(node, site.run_command(node).env(variable, value));
        watched.cluster.until_ready();
    }
    watched
        .until_holds("the protection", |holds| holds.is_on)
        .await;
    watched.beacon.has_no_blocks.store(true, Ordering::Relaxed);
    watched.import(0, &[new], "");
    watched
        .assert_votes_until(running, watched.cluster.epoch() + 2)
        .await;
    assert_eq!(watched.holds("cluster").unwrap().held(), 1);

    watched.update("--no-doppelganger-protection");
    watched.cluster.restart();
    watched.cluster.until_votes(new).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repair_holds_only_a_key_that_was_silent_although_the_log_records_its_votes() {
    const REPAIR: &str = "keys repair --dir cluster --web3signer-config keys --yes";
    let mut watched = Watched::formed(4, "--threshold");
    let [key, bystander, _] = watched.cluster.keys();
    assert_says(&watched.import(0, &[key], ""), &["is held"]);
    watched.beacon.has_no_blocks.store(true, Ordering::Relaxed);
    watched
        .cluster
        .site
        .ends(0, &format!("{REPAIR} --fresh-shares"));
    assert_eq!(watched.holds("cluster").unwrap().held(), 1);
    watched.beacon.has_no_blocks.store(false, Ordering::Relaxed);
    watched.cluster.until_votes(key).await;

    // The validator client goes on asking throughout.
    let client = watched.cluster.validator(1);
    let votes: Vec<Duty> = (watched.cluster.epoch()..)
        .take(200)
        .map(|epoch| watched.cluster.vote(key, epoch, 1))
        .collect();
    let first = watched.cluster.epoch();
    let clock = watched.cluster.chain.network().clock().unwrap();
    let asking = tokio::spawn(async move {
        let mut slots = tokio::time::interval(std::time::Duration::from_millis(500));
        loop {
            slots.tick().await;
            let passed = clock.epoch_at(consigner_base::time::now_ms()) - first;
            let duty = &votes[usize::try_from(passed).unwrap()];
            let _any_answer = consigner_dev::signing::sign(&client, duty).await;
        }
    });

    watched.cluster.renew_holder("node4").await;
    watched.cluster.site.ends(0, REPAIR);
    assert_eq!(watched.holds("cluster").unwrap().held(), 0);
    watched.cluster.until_votes(key).await;

    watched.cluster.renew_holder("node3").await;
    // Another key keeps enough shares, or the outage of all keys would begin the hold before the repair.
    watched.import(0, &[bystander], "");
    watched.cluster.renew_holder("node4").await;
    watched.beacon.other_signer.lock().unwrap().insert(key);
    watched.until_epoch(watched.cluster.epoch() + 3).await;
    // The other signer's history is no sign of life here.
    watched.write_history(key);
    let site = &watched.cluster.site;
    site.ends(3, "history import --dir cluster --from history.json");
    let said = site.ends(0, &format!("{REPAIR} --old-holders-stopped"));
    assert_says(&said, &["is held"]);
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;
    asking.abort();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn a_blocked_key_is_not_handed_to_web3signer_and_a_take_over_names_its_block() {
    let server = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(server.path());
    let watched = Watched::formed(3, "");
    let cluster = &watched.cluster;
    let site = &cluster.site;
    let [key, ..] = cluster.keys();
    let root = cluster.chain.network().genesis_validators_root().unwrap();
    create_database(&postgres, root, &[key]);
    postgres.sql(DATABASE, &create_moves_table());
    let flags = format!(
        "--dir cluster --yes --web3signer-db {} --db-ca {1}/ca.pem --db-cert {1}/signer.pem \
         --db-key {1}/signer-key.pem --db-password-file {1}/password",
        postgres.url(ROLE, DATABASE),
        postgres.dir.display()
    );

    watched.beacon.other_signer.lock().unwrap().insert(key);
    watched.import(0, &[key], "");
    watched
        .until_holds("the block", |holds| holds.blocked == 1)
        .await;

    let take_over = format!("keys take-over --web3signer-config keys {flags}");
    assert_says(
        &site.ends(1, &take_over),
        &["but blocked", "cluster resume"],
    );
    let hand_back = format!("keys hand-back {key} {flags}");
    assert_says(&site.ends(1, &hand_back), &["it is blocked"]);
    let enabled = postgres.sql(DATABASE, "SELECT count(*) FROM validators WHERE enabled");
    assert_eq!(enabled.trim(), "0");
}
