//! A cluster that lost its quorum, and its restore by an operator.

use super::harness::{ATTACKED, Harness, PERFORMING, key};
use consigner_chaos::oracle::recorder::Agent;
use consigner_chaos::oracle::{Phase, Reply};
use consigner_rules::PublicKey;
use consigner_testkit::wait::until;
use std::path::Path;
use std::sync::Arc;

/// A backup and its secret.
pub struct Backup {
    file: String,
    passphrase: String,
}

/// `cluster backup` from a running cluster, and `verify`.
pub async fn back_up(harness: &Harness, members: &[u64]) -> Backup {
    let file = harness.shelf("cluster.backup").display().to_string();
    let passphrase = harness.write("backup.pass", "six words that nobody would guess");

    let flags = ["--to", &file, "--passphrase-file", &passphrase];
    harness
        .command(members, &["cluster", "backup"], &flags)
        .await;

    let verify = [
        "cluster",
        "backup",
        "verify",
        &file,
        "--passphrase-file",
        &passphrase,
    ];
    plainly(harness, &verify).await;

    Backup { file, passphrase }
}

/// Makes a new cluster of one node from the backup and the survivor's disk; it runs and signs
/// nothing. Returns the report of `cluster restore`.
pub async fn restored(harness: &Harness, id: u64, backup: &Backup, survivor: u64) -> String {
    let node_config = harness.fleet.init_restore(id).await.unwrap();

    let disk = harness.disk(survivor);
    let restore = [
        "cluster",
        "restore",
        "--yes",
        "--config",
        text(&node_config.file),
        "--backup",
        &backup.file,
        "--passphrase-file",
        &backup.passphrase,
        "--survivor",
        text(&disk),
    ];
    let report = plainly(harness, &restore).await;
    println!("{report}");

    harness.start_at(&node_config);
    let waits = async || {
        let reply = harness.ask(id, key(0), harness.next_vote(), u64::MAX).await;
        matches!(reply, Some(Reply::Answer { status: 503, body, .. })
            if String::from_utf8_lossy(&body).contains("cluster resume"))
    };
    until("a refusal to sign that names `cluster resume`", waits).await;

    report
}

/// Runs `cluster resume`, and returns its output.
pub async fn resumed(harness: &Harness, id: u64) -> String {
    let output = harness
        .command(&[id], &["cluster", "resume"], &["--at-epoch", "now"])
        .await;
    harness.until_ready(&[id]).await;
    harness.fleet.check_mode(&[id]).await.unwrap();

    output.stdout + &output.stderr
}

/// The newest message of every validator and a rival of it are both refused, as the signed roots
/// are no longer known.
pub async fn nothing_from_before_is_signed(harness: &Harness, id: u64) {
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
            let reply = harness
                .recorder
                .ask(id, &message, Agent::Unknown, Phase::Storm)
                .await;
            assert!(
                matches!(reply, Some(Reply::Answer { status: 412, .. })),
                "{message}: {reply:?}"
            );
        }
    }
}

async fn plainly(harness: &Harness, arguments: &[&str]) -> String {
    let output = harness.plainly(arguments).await;
    assert_eq!(
        output.code,
        Some(0),
        "{arguments:?}: {}{}",
        output.stdout,
        output.stderr
    );

    output.stdout + &output.stderr
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
