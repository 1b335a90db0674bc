//! A cluster that lost its quorum, and its restore by an operator.

use super::harness::{ATTACKED, Harness, PERFORMING, key};
use consigner_chaos::fleet::{NodeConfig, new_cluster_id};
use consigner_chaos::oracle::recorder::Agent;
use consigner_chaos::oracle::{Content, Exchange, Message, Phase, Reply};
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Mainnet's genesis (Unix time) and the seconds of an epoch, for computing the current epoch.
const GENESIS: u64 = 1_606_824_023;
const EPOCH_SECONDS: u64 = 32 * 12;

/// How far past the current epoch the new cluster resumes: more than the required margin.
const MARGIN: Epoch = 4;

/// A backup and its secret.
pub struct Backup {
    file: PathBuf,
    passphrase: PathBuf,
}

/// `cluster backup` from a running cluster, and `verify`.
pub async fn back_up(harness: &Harness, members: &[u64]) -> Backup {
    let (file, passphrase) = (
        harness.shelf("cluster.backup"),
        harness.shelf("backup.pass"),
    );
    private(&passphrase, "six words that nobody would guess");

    let flags = ["--to", text(&file), "--passphrase-file", text(&passphrase)];
    harness
        .command(members, &["cluster", "backup"], &flags)
        .await;

    let verify = [
        "cluster",
        "backup",
        "verify",
        text(&file),
        "--passphrase-file",
        text(&passphrase),
    ];
    plainly(harness, &verify).await;

    Backup { file, passphrase }
}

/// Freezes the node, so that it misses all later entries.
pub fn freeze(harness: &mut Harness, id: u64) {
    harness.node(id).signal(Signal::STOP).unwrap();
}

/// A new cluster of one node, made of the backup and the survivor's disk; it runs and signs
/// nothing.
pub async fn restored(
    harness: &mut Harness,
    id: u64,
    backup: &Backup,
    survivor: u64,
) -> NodeConfig {
    let mut node_config = harness.fleet.node_config(id);
    node_config.cluster_id = new_cluster_id().unwrap();
    let config = harness.fleet.configure(&node_config).unwrap();

    let disk = harness.disk(survivor);
    let (file, passphrase) = (text(&backup.file), text(&backup.passphrase));
    let sources = [
        "--backup",
        file,
        "--passphrase-file",
        passphrase,
        "--survivor",
        text(&disk),
    ];
    let restore: Vec<&str> = ["cluster", "restore", "--yes", "--config", text(&config)]
        .into_iter()
        .chain(sources)
        .collect();
    let report = plainly(harness, &restore).await;
    println!("{report}");

    harness.start_at(&node_config);
    let waits = async || {
        let reply = ask(
            harness,
            &node_config,
            &fresh(harness, ATTACKED, present() + 100),
        )
        .await;
        matches!(reply, Some(Reply::Answer { status: 503, body, .. })
            if String::from_utf8_lossy(&body).contains("cluster resume"))
    };
    until("a refusal to sign that names `cluster resume`", waits).await;

    node_config
}

/// Runs `cluster resume` at an epoch past everything, and returns the first epoch that may be
/// signed.
pub async fn resumed(harness: &Harness, node_config: &NodeConfig) -> Epoch {
    let epoch = present() + MARGIN;
    let signed = harness
        .recorder
        .history()
        .exchanges()
        .into_iter()
        .filter_map(|one| target(&one))
        .max();
    assert!(
        signed < Some(epoch),
        "the load of this test has left the present behind"
    );

    harness
        .command(
            &[node_config.node],
            &["cluster", "resume"],
            &["--at-epoch", &epoch.to_string()],
        )
        .await;
    harness.until_ready(&[node_config.node]).await;

    epoch
}

/// The newest message of every validator and a rival of it are both refused, as the signed roots
/// are no longer known.
pub async fn nothing_from_before_is_signed(harness: &Harness, node_config: &NodeConfig) {
    let exchanges = harness.recorder.history().exchanges();
    let keys: Vec<PublicKey> = (0..ATTACKED + PERFORMING).map(key).collect();

    for key in keys {
        let signed = exchanges
            .iter()
            .filter(|one| one.message.validator == key && one.is_ok());
        let Some(newest) = signed.max_by_key(|one| one.sent_at) else {
            panic!("{key} never signed")
        };

        let rival = harness
            .chain
            .message(key, newest.message.content, u64::MAX - 1)
            .unwrap();

        for message in [newest.message.clone(), Arc::new(rival)] {
            let reply = ask(harness, node_config, &message).await;
            assert!(
                matches!(reply, Some(Reply::Answer { status: 412, .. })),
                "{message}: {reply:?}"
            );
        }
    }
}

fn fresh(harness: &Harness, validator: u64, target: Epoch) -> Arc<Message> {
    let content = Content::Attestation {
        source: target - 1,
        target,
    };
    Arc::new(
        harness
            .chain
            .message(key(validator), content, u64::MAX)
            .unwrap(),
    )
}

async fn ask(harness: &Harness, node_config: &NodeConfig, message: &Arc<Message>) -> Option<Reply> {
    harness
        .recorder
        .ask(node_config.node, message, Agent::Unknown, Phase::Storm)
        .await
}

fn target(exchange: &Exchange) -> Option<Epoch> {
    match exchange.message.content {
        Content::Attestation { target, .. } if exchange.is_ok() => Some(target),
        Content::Attestation { .. } | Content::Block { .. } | Content::Unslashable { .. } => None,
    }
}

/// The epoch by the network's clock.
fn present() -> Epoch {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    (since.as_secs() - GENESIS) / EPOCH_SECONDS
}

async fn plainly(harness: &Harness, arguments: &[&str]) -> String {
    let output = harness.fleet.cli(&[1]).plainly(arguments).await.unwrap();
    assert_eq!(
        output.code,
        Some(0),
        "{arguments:?}: {}{}",
        output.stdout,
        output.stderr
    );

    output.stdout
}

fn private(file: &Path, content: &str) {
    let mut options = std::fs::File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)
        .unwrap();
    std::io::Write::write_all(&mut file, content.as_bytes()).unwrap();
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
