//! One table against each node of a live cluster: without a policy, with one, and on a node that
//! was down meanwhile.

mod document;
mod row;
mod scene;
mod table;

use crate::common::harness::{NODES, key};
use consigner_chaos::oracle::RequestRecorder;
use consigner_chaos::storm::Steady;
use consigner_net::ClientTls;
use consigner_testkit::wait::until;
use row::{Listener, Row};
use scene::{Phase, Scene};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::{AROUND, OPERATING, SIGNING, TOKENS};

/// Answers required from a restarted node before the result counts.
const ANSWERS_MIN: usize = 10;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn every_node_answers_and_records_as_the_table_says_before_and_after_a_policy() {
    let begun = Instant::now();
    let mut scene = Scene::start().await;
    println!("the cluster with all its listeners: {:?}", begun.elapsed());

    as_the_table_says(&scene, &NODES, Phase::Before).await;
    println!(
        "{} rows on 3 nodes without a policy: {:?}",
        rows().len(),
        begun.elapsed()
    );

    // Not the leader, and not node 1, through which the policy is applied.
    let leader = scene.harness.leader(&NODES).await;
    let down = NODES
        .into_iter()
        .find(|node| *node != leader && *node != 1)
        .unwrap();
    let up: Vec<u64> = NODES.into_iter().filter(|node| *node != down).collect();
    let absent = Absent::go(&scene, down).await;
    scene.apply(1).await;
    let acknowledged = absent.now();
    scene.make_tokens(up[1]).await;

    as_the_table_says(&scene, &up, Phase::After).await;

    absent.comes_back(&scene, acknowledged).await;
    as_the_table_says(&scene, &[down], Phase::After).await;

    every_chain_is_whole(&scene).await;
}

fn rows() -> Vec<&'static Row> {
    [SIGNING, AROUND, OPERATING, TOKENS]
        .into_iter()
        .flatten()
        .collect()
}

async fn as_the_table_says(scene: &Scene, nodes: &[u64], phase: Phase) {
    let mut differences = Vec::new();
    for node in nodes {
        differences.extend(scene.differences(*node, phase, &rows()).await);
    }

    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences.join("\n")
    );
}

/// A node that is down while the policy changes, and a client that asks it for signatures all the
/// time.
struct Absent {
    node: u64,
    recorder: Arc<RequestRecorder>,
    asking: Steady,
}

impl Absent {
    /// Starts the client and takes the node down.
    async fn go(scene: &Scene, node: u64) -> Self {
        let (harness, last) = (&scene.harness, key(scene::VALIDATORS - 1));
        let recorder = harness.recorder_for(&harness.fleet.signer());
        let asking = Steady::start(&recorder, &harness.chain, &[last], &[node]);
        until("signatures of the node that will be down", async || {
            asking.signed() >= ANSWERS_MIN
        })
        .await;

        harness.kill(node).await;

        Self {
            node,
            recorder,
            asking,
        }
    }

    fn now(&self) -> Duration {
        self.recorder.history().clock().now()
    }

    /// Starts the node again; from its first answer on it refuses the client.
    async fn comes_back(self, scene: &Scene, acknowledged: Duration) {
        scene.harness.fleet.restart(&[self.node]).await.unwrap();
        scene.harness.until_ready(&NODES).await;

        let answers = || {
            self.recorder
                .history()
                .answers_of(self.node, &key(scene::VALIDATORS - 1), acknowledged)
        };
        let refused = || {
            answers()
                .iter()
                .filter(|one| one.status() == Some(403))
                .count()
        };
        until("refusals of the node that was down", async || {
            refused() >= ANSWERS_MIN
        })
        .await;

        let signed: Vec<String> = answers()
            .iter()
            .filter(|one| one.is_ok())
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            signed,
            Vec::<String>::new(),
            "node {} signed by the policy of before",
            self.node
        );
        let _signed_before = self.asking.stop().await;
    }
}

/// Runs `consigner audit verify` on each running node, against another node's record of it, and on
/// a copy that lacks one line.
async fn every_chain_is_whole(scene: &Scene) {
    for node in NODES {
        let lines = scene.audit(node).len();
        assert!(
            lines > rows().len() / 2,
            "node {node} recorded {lines} events only"
        );

        let other = scene.address(node % 3 + 1, Listener::Admin);
        let dir = scene.harness.disk(node);
        let verify = [
            &["audit", "verify", "--data-dir", dir.to_str().unwrap()][..],
            &operator(scene, other),
        ]
        .concat();
        let output = scene.harness.plainly(&verify).await;
        assert_eq!(
            output.code,
            Some(0),
            "node {node}: {}{}",
            output.stdout,
            output.stderr
        );
        println!("node {node}, {lines} events: {}", output.stdout.trim_end());
    }

    why_was_it_refused(scene).await;
    a_line_less_is_noticed(scene).await;
}

/// Flags for a command that asks a node.
fn operator(scene: &Scene, listener: SocketAddr) -> Vec<&'static str> {
    let ClientTls { cert, key, ca } = scene.harness.fleet.operator();
    let file = |path: PathBuf| path.to_str().unwrap().to_owned();
    let flags = [
        "--endpoint".to_owned(),
        format!("https://{listener}"),
        "--ca".to_owned(),
        file(ca),
    ];
    let flags = flags.into_iter().chain([
        "--cert".to_owned(),
        file(cert),
        "--key".to_owned(),
        file(key),
    ]);
    flags.map(|flag| -> &'static str { flag.leak() }).collect()
}

/// An operator can find out why a request was refused.
async fn why_was_it_refused(scene: &Scene) {
    let second = key(2).to_string();
    for node in NODES {
        let dir = format!("--data-dir={}", scene.harness.disk(node).display());
        let show = [
            "audit",
            "show",
            &dir,
            "--pubkey",
            &second,
            "--outcome",
            "refused",
            "--json",
        ];
        let output = scene.harness.plainly(&show).await;

        assert!(
            output.code == Some(0) && output.stdout.contains("does not grant ATTESTATION"),
            "node {node}: {}{}",
            output.stdout,
            output.stderr
        );
    }
}

async fn a_line_less_is_noticed(scene: &Scene) {
    let copy = scene.harness.shelf("a-line-less");
    let whole = scene.harness.shelf("node1/data/audit");
    std::fs::create_dir(&copy).unwrap();

    let mut removed = String::new();
    for entry in std::fs::read_dir(whole)
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().is_file())
    {
        let mut bytes = std::fs::read(entry.path()).unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let victim = text
            .lines()
            .find(|line| line.contains("\"operation\":\"policy_apply\""));
        if let Some(line) = victim.filter(|_| removed.is_empty()) {
            removed = entry.file_name().to_string_lossy().into_owned();
            bytes = text.replace(&format!("{line}\n"), "").into_bytes();
        }
        std::fs::write(copy.join(entry.file_name()), bytes).unwrap();
    }
    let removed_from = if removed.is_empty() {
        panic!("node 1 did not record a policy")
    } else {
        removed
    };

    let output = scene
        .harness
        .plainly(&["audit", "verify", "--data-dir", copy.to_str().unwrap()])
        .await;
    let said = format!("{}{}", output.stdout, output.stderr);
    assert!(
        output.code == Some(1) && said.contains(&removed_from),
        "a line less in {removed_from}: {said}"
    );
}
