//! Nodes with a keyholder: its death costs only the time of its restart, and its own watermarks
//! stop what a cluster wrongly agrees to.

use crate::common::harness::{ATTACKED, Harness, LONG_LEASE, NODES, key, nodes, status};
use crate::common::keyholder;
use consigner_chaos::fleet::{
    DEADLINE, KEY_MANAGER, NodeConfig, REDIRECTS, SEALING_KEY, Setup, disk,
};
use consigner_chaos::invariants::{genuine, s1};
use consigner_chaos::keymanager::{KeyManager, LockedKey};
use consigner_chaos::oracle::recorder::Agent;
use consigner_chaos::oracle::{Content, Evidence, Exchange, Phase, Reply};
use consigner_chaos::storm::{Generator, Plan, Storm, vote_for};
use consigner_keys::LocalSealer;
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, SigningType};
use consigner_testkit::seed::seed;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Enough that requests are under way at each kill, few enough for two shared cores.
const ROUNDS_PER_SECOND: u32 = 15;

const SLASHABLE: &str = r#"consigner_keyholder_refusals_total{reason="slashable"}"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn keyholders_that_are_killed_or_hang_under_load_fail_requests_only_until_they_are_back() {
    let setup = nodes(3).with_settings(&format!("{REDIRECTS}{LONG_LEASE}"));
    let harness = Harness::found(setup).await.watched();

    let seed = seed();
    println!("seed {seed}");
    let generator = Generator::new(seed, harness.chain.clone(), NODES.to_vec(), ATTACKED).unwrap();
    let plan = Plan {
        seed,
        validators: ATTACKED,
        rounds_per_second: ROUNDS_PER_SECOND,
    };
    let storm = Storm::start(harness.recorder.clone(), generator, &plan);
    all_sign(&harness).await;

    let mut outages: Vec<(u64, Range<Duration>)> = Vec::new();
    let mut killed = Vec::new();
    for signal in [Signal::KILL, Signal::KILL, Signal::STOP] {
        let leader = vec![harness.leader(&NODES).await];
        let follower = vec![harness.follower(&NODES).await];
        let victims = if signal == Signal::KILL {
            vec![leader, follower, NODES.to_vec()]
        } else {
            vec![leader]
        };

        for nodes in victims {
            let begun = harness.now();
            let mut children = Vec::new();
            for id in &nodes {
                children.push(keyholder::child(&harness, *id).await);
            }

            storm.challenger().challenge();
            children
                .iter()
                .for_each(|pid| keyholder::signal(&harness, *pid, signal));

            for (id, pid) in nodes.into_iter().zip(children) {
                if signal == Signal::KILL {
                    keyholder::until_replaced(&harness, id, pid).await;
                    killed.push(id);
                } else {
                    until("the keyholder to count as down", async || {
                        harness.metric(id, "consigner_keyholder_up").await == 0
                    })
                    .await;
                    until("another leader", async || {
                        harness.leader(&NODES).await != id
                    })
                    .await;
                    keyholder::signal(&harness, pid, Signal::CONT);
                    harness.until_ready(&[id]).await;
                }
                outages.push((id, begun..harness.now()));
            }

            storm.challenger().challenge();
            all_sign(&harness).await;
        }
    }
    storm.stop().await;

    for id in NODES {
        let connections = 1 + killed.iter().filter(|node| **node == id).count() as u64;
        assert_eq!(
            harness
                .metric(id, "consigner_keyholder_connections_total")
                .await,
            connections,
            "node {id}"
        );
        assert_eq!(
            harness.metric(id, SLASHABLE).await,
            0,
            "a false alarm on node {id}"
        );
    }

    let evidence = judged(harness, &NODES).await;
    let is_excused = |one: &Exchange| {
        let meets = |outage: &Range<Duration>| {
            one.sent_at < outage.end && one.answered_at() > Some(outage.start)
        };
        one.status() == Some(503)
            && outages
                .iter()
                .any(|(node, outage)| *node == one.node && meets(outage))
    };
    let failed = evidence
        .exchanges
        .iter()
        .filter(|one| !matches!(one.status(), Some(200 | 307 | 412)));
    let (excused, others): (Vec<_>, Vec<_>) = failed.partition(|one| is_excused(one));
    assert_eq!(
        others.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [""; 0],
        "outages: {outages:?}"
    );

    let refused = evidence
        .exchanges
        .iter()
        .filter(|one| one.status() == Some(412))
        .count();
    assert!(
        refused > 0 && !excused.is_empty(),
        "the storm met no conflict or no outage"
    );
    println!(
        "{} signed, {refused} refused, {} failed in {outages:.2?}",
        evidence.releases.len(),
        excused.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_signs_until_its_node_has_stopped_and_never_outlives_it() {
    let harness = Harness::idle(nodes(1)).await.watched();
    harness.form(|config| config).await;
    let child = keyholder::child(&harness, 1).await;
    let name = std::fs::read_to_string(format!("/proc/{child}/comm")).unwrap();
    assert_eq!(name, "consigner-keys\n");

    harness.kill(1).await;
    until("the end of the child", async || {
        !keyholder::runs(&harness, child)
    })
    .await;

    harness.start(1);
    harness.until_ready(&[1]).await;
    harness.until_floors_pass(1).await;
    let child = keyholder::child(&harness, 1).await;

    // Holds a request between its record and its signature.
    keyholder::signal(&harness, child, Signal::STOP);
    let target = harness.next_epoch();
    let message = Arc::new(harness.chain.message(key(0), vote_for(target), 1).unwrap());
    let recorder = harness.recorder.clone();
    let request = tokio::spawn(async move {
        recorder
            .ask(1, &message, Agent::Unknown, Phase::Storm)
            .await
    });
    let target = format!("\"{target}\"");
    until("the record", async || {
        look(&harness, 1, "/admin/v1/history/export")
            .await
            .1
            .contains(&target)
    })
    .await;

    harness.node(1).signal_group(Signal::TERM).unwrap();
    keyholder::signal(&harness, child, Signal::CONT);
    let reply = request.await.unwrap();
    assert!(
        matches!(reply, Some(Reply::Answer { status: 200, .. })),
        "{reply:?}"
    );

    assert!(
        harness.node(1).ended(DEADLINE).await.unwrap().success(),
        "{}",
        harness.fleet.log_tails()
    );

    until("the end of the child", async || {
        !keyholder::runs(&harness, child)
    })
    .await;
    assert_eq!(keyholder::children(&harness, 1), [child]);
    judged(harness, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_its_keyholder_on_a_socket_restart_apart_and_what_was_deleted_meanwhile_stays_deleted()
 {
    let harness = Harness::idle(nodes(1).with_settings(KEY_MANAGER))
        .await
        .watched();
    let mut process = keyholder::listen(&harness);
    harness
        .form(|config| keyholder::on_socket(&harness, config))
        .await;

    let manager = KeyManager::new(harness.recorder.clone());
    let deleted = import(&harness, 1_000).await;
    harness.until_floors_pass(1).await;
    assert_eq!(sign(&harness, deleted, harness.next_vote(), 1).await, 200);

    restart(&harness, harness.node(1).config()).await;
    harness.until_floors_pass(1).await;
    assert!(process.try_wait().unwrap().is_none());
    let signed = harness.next_vote();
    assert_eq!(sign(&harness, deleted, signed, 1).await, 200);

    process.kill().await.unwrap();
    until("the gauge", async || {
        harness.metric(1, "consigner_keyholder_up").await == 0
    })
    .await;
    let (status, reason) = look(&harness, 1, "/ready").await;
    assert!(
        status == 503 && reason.contains("keyholder"),
        "{status} {reason}"
    );
    let delayed = harness.next_vote();
    assert_eq!(sign(&harness, key(0), delayed, 1).await, 503);

    assert_eq!(
        manager.delete(1, &[deleted]).await.unwrap().statuses,
        ["deleted"]
    );

    let _process = keyholder::listen(&harness);
    harness.until_ready(&[1]).await;
    assert_eq!(sign(&harness, key(0), delayed, 1).await, 200);

    for content in [
        signed,
        delayed,
        Content::Unslashable {
            kind: SigningType::RandaoReveal,
        },
    ] {
        assert_eq!(sign(&harness, deleted, content, 1).await, 404, "{content}");
    }

    until("the gauge", async || {
        harness.metric(1, "consigner_keyholder_up").await == 1
    })
    .await;
    judged(harness, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_imported_and_move_to_another_key_file_through_a_keyholder() {
    let mut harness = Harness::idle(nodes(1).with_settings(KEY_MANAGER))
        .await
        .watched();
    harness.form(|config| config).await;
    let before = import(&harness, 1_000).await;

    let old = harness.node_config(1).dir.join(SEALING_KEY);
    let new = harness.shelf("new.key");
    LocalSealer::create_key_file(&new).unwrap();
    let with_new_key = |harness: &Harness| {
        harness
            .node_config(1)
            .with("keys.sealer.local.key-file", new.display())
    };

    let both = with_new_key(&harness).with("keys.sealer.local.previous-key-files", old.display());
    restart(&harness, &both).await;
    harness.command(&[1], &["keys", "rewrap"], &[]).await;

    let keys = [key(0), before, import(&harness, 1_001).await];
    all_vote(&harness, &keys).await;

    // What a keyholder has sealed opens in another one, and without any.
    std::fs::remove_file(&old).unwrap();
    restart(&harness, &with_new_key(&harness)).await;
    all_vote(&harness, &keys).await;

    drop_the_keyholder(&mut harness).await;
    restart(&harness, &with_new_key(&harness)).await;
    harness.fleet.check_mode(&[1]).await.unwrap();
    all_vote(&harness, &keys).await;

    judged(harness, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyholder_refuses_the_rivals_that_a_cluster_without_its_history_agrees_to() {
    let why = "any other node sets a floor at the import, and agrees to no rival";
    let mut harness = Harness::idle(nodes(1).with_development_nodes(why)).await;
    let mut process = keyholder::listen(&harness);
    let config = keyholder::on_socket(&harness, harness.node_config(1));
    harness.form(|_| config.clone()).await;

    let epoch = harness.next_epoch();
    let messages = [vote_for(epoch), harness.chain.block_of(epoch)];
    assert_eq!(statuses(&harness, &messages, 1).await, [200, 200]);

    let around = Content::Attestation {
        source: epoch - 2,
        target: epoch + 1,
    };

    for (rivals, is_killed) in [([around, messages[1]], false), (messages, true)] {
        if is_killed {
            process.kill().await.unwrap();
            process = keyholder::listen(&harness);
        }
        forget(&harness, &config).await;
        assert_eq!(statuses(&harness, &rivals, 2).await, [412, 412]);
        assert_eq!(harness.metric(1, SLASHABLE).await, 2);
        until("the audit", async || is_on_the_audit(&harness)).await;
    }

    let later = [harness.next_vote(), harness.next_block()];
    assert_eq!(statuses(&harness, &later, 2).await, [200, 200]);
    assert_eq!(s1::check(&so_far(&harness)), []);
    assert_ne!(harness.fleet.keyholder_alarms(), []);

    // The control: nothing but the keyholder has stopped them.
    drop_the_keyholder(&mut harness).await;
    forget(&harness, &harness.node_config(1)).await;
    assert_eq!(statuses(&harness, &messages, 2).await, [200, 200]);
    assert_eq!(s1::check(&so_far(&harness)).len(), 2);
}

/// Fails with the planted bug `refusal-taken-for-consent`.
#[tokio::test(flavor = "multi_thread")]
async fn no_rival_is_signed_without_a_keyholder() {
    rivals(nodes(1).without_keyholder("it would hide a wrong verdict")).await;
}

/// Holds with that bug too.
#[tokio::test(flavor = "multi_thread")]
async fn no_rival_is_signed_with_a_keyholder() {
    rivals(nodes(1)).await;
}

async fn drop_the_keyholder(harness: &mut Harness) {
    let change = |setup: Setup| setup.without_keyholder("the test compares both");
    harness.fleet.reconfigure(change).await.unwrap();
}

/// Asks for a vote and a block, and then for a rival of each.
async fn rivals(setup: Setup) {
    let harness = Harness::found(setup).await;
    let messages = [harness.next_vote(), harness.next_block()];
    assert_eq!(statuses(&harness, &messages, 1).await, [200, 200]);

    let answers = statuses(&harness, &messages, 2).await;
    println!(
        "rivals: {answers:?}, {} refused by a keyholder",
        harness.metric(1, SLASHABLE).await
    );

    assert_safe(&so_far(&harness));
    assert_eq!(answers, [412, 412]);
}

/// Founds the cluster anew on an empty disk, as an operator might who has lost it. The keyholder
/// knows the node still.
async fn forget(harness: &Harness, config: &NodeConfig) {
    harness.kill(1).await;

    let data = harness.disk(1);
    let old = harness.shelf("old");
    disk::take_out(&data, &old).unwrap();
    std::fs::create_dir(&data).unwrap();
    std::fs::set_permissions(&data, old.metadata().unwrap().permissions()).unwrap();
    std::fs::rename(
        old.join("keyholder-node.key"),
        data.join("keyholder-node.key"),
    )
    .unwrap();
    disk::wipe(&old).unwrap();

    harness.form(|_| config.clone()).await;
}

fn is_on_the_audit(harness: &Harness) -> bool {
    let files = std::fs::read_dir(harness.disk(1).join("audit")).unwrap();
    let text: String = files
        .filter_map(|file| std::fs::read_to_string(file.unwrap().path()).ok())
        .collect();
    let parts = [
        "\"keyholder\"",
        "\"refused\"",
        "slashable: ",
        &key(0).to_string(),
    ];
    text.lines()
        .any(|line| parts.iter().all(|part| line.contains(part)))
}

async fn restart(harness: &Harness, config: &NodeConfig) {
    harness.kill(1).await;
    harness.start_at(config);
    harness.until_ready(&[1]).await;
}

async fn import(harness: &Harness, number: u64) -> PublicKey {
    let locked = LockedKey::new(&interop_secret(number), "a password").unwrap();
    let manager = KeyManager::new(harness.recorder.clone());
    assert_eq!(
        manager
            .import(1, std::slice::from_ref(&locked), None)
            .await
            .unwrap(),
        ["imported"]
    );
    locked.validator
}

/// Asks node 1, and returns the status.
async fn sign(harness: &Harness, validator: PublicKey, content: Content, head: u64) -> u16 {
    status(harness.ask(1, validator, content, head).await)
        .unwrap_or_else(|| panic!("no answer\n{}", harness.fleet.log_tails()))
}

async fn statuses(harness: &Harness, messages: &[Content], head: u64) -> Vec<u16> {
    futures::future::join_all(
        messages
            .iter()
            .map(|content| sign(harness, key(0), *content, head)),
    )
    .await
}

async fn all_vote(harness: &Harness, keys: &[PublicKey]) {
    harness.until_floors_pass(1).await;
    for validator in keys {
        let vote = harness.next_vote();
        assert_eq!(sign(harness, *validator, vote, 1).await, 200, "{validator}");
    }
}

async fn all_sign(harness: &Harness) {
    let since = harness.now();
    until("a signature of each node", async || {
        harness.recorder.history().signers_since(since).len() == NODES.len()
    })
    .await;
}

async fn look(harness: &Harness, id: u64, path: &str) -> (u16, String) {
    let answer = harness
        .recorder
        .look(&harness.node_config(id).api_url(), path)
        .await
        .unwrap();
    (
        answer.status.as_u16(),
        String::from_utf8_lossy(&answer.body).into_owned(),
    )
}

fn so_far(harness: &Harness) -> Evidence {
    Evidence::new(
        vec![1],
        harness.recorder.history(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
    )
}

async fn judged(harness: Harness, nodes: &[u64]) -> Evidence {
    let evidence = harness.evidence(nodes.to_vec()).await;
    assert_safe(&evidence);
    evidence
}

/// Asserts that every signature is valid, and none is slashable.
fn assert_safe(evidence: &Evidence) {
    let violations = [genuine::check(evidence), s1::check(evidence)].concat();
    assert!(
        violations.is_empty(),
        "{}",
        violations
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("\n")
    );
}
