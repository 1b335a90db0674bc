//! `consigner history` on a live cluster: exports, imports, watermarks, and the ways from and to
//! Web3Signer.

#[cfg(feature = "postgres")]
pub(crate) mod moves;
#[cfg(feature = "postgres")]
pub(crate) mod web3signer;

use crate::common::{attestation, consigner, deployment, mainnet, patiently, start_dev};
use consigner_dev::signing::{Signed, public_keys};
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_wire::{Data, ImportedHistory};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;

/// A cluster of one node with the development validators.
fn dev(dir: &Path) -> Dev {
    let port = reserve_nodes(1).to_string();
    let mut dev = start_dev(
        dir,
        &["--nodes", "1", "--base-port", &port, "--validators", "3"],
    );
    dev.until_ready();
    dev
}

/// Runs `consigner history ..` on it without a terminal; returns exit code, stdout and stderr.
fn history(dir: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = consigner();
    command
        .arg("history")
        .args(arguments)
        .arg("--dir")
        .arg(dir)
        .stdin(Stdio::null());

    let output = command.output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap_or(-1),
        text(output.stdout),
        text(output.stderr),
    )
}

fn json_of(dir: &Path, arguments: &[&str], code: i32) -> Value {
    let (exit, stdout, stderr) = history(dir, &[arguments, &["--json"]].concat());
    assert_eq!(exit, code, "{arguments:?}: {stdout} {stderr}");
    serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}"))
}

/// Asserts that a file has exactly the fields of EIP-3076.
fn assert_schema(text: &[u8]) {
    let file: Value = serde_json::from_slice(text).unwrap();
    let fields = |value: &Value| {
        value
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    let decimal =
        |value: &Value| assert!(value.as_str().unwrap().parse::<u64>().is_ok(), "{value}");
    let bytes = |value: &Value, length: usize| {
        let digits = value.as_str().unwrap().strip_prefix("0x").unwrap();
        assert!(
            digits.len() == 2 * length && digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
            "{value}"
        );
    };

    assert_eq!(fields(&file), ["data", "metadata"]);
    assert_eq!(
        fields(&file["metadata"]),
        ["genesis_validators_root", "interchange_format_version"]
    );
    assert_eq!(file["metadata"]["interchange_format_version"], "5");
    bytes(&file["metadata"]["genesis_validators_root"], 32);

    for validator in file["data"].as_array().unwrap() {
        assert_eq!(
            fields(validator),
            ["pubkey", "signed_attestations", "signed_blocks"]
        );
        bytes(&validator["pubkey"], 48);
        for (list, numbers) in [
            ("signed_blocks", vec!["slot"]),
            ("signed_attestations", vec!["source_epoch", "target_epoch"]),
        ] {
            for record in validator[list].as_array().unwrap() {
                numbers.iter().for_each(|number| decimal(&record[number]));
                let roots: Vec<String> = fields(record)
                    .into_iter()
                    .filter(|field| !numbers.contains(&field.as_str()))
                    .collect();
                assert!(roots.is_empty() || roots == ["signing_root"], "{record}");
                roots.iter().for_each(|root| bytes(&record[root], 32));
            }
        }
    }

    Interchange::parse(text).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_file_too_large_for_a_node_keeps_its_newest_records_and_its_warnings() {
    /// With their roots, these take more than a node accepts.
    const VOTES: u64 = 1_800_000;

    let dir = tempfile::tempdir().unwrap();
    let _dev = dev(dir.path());
    let [busy, doubled, idle] = [0, 1, 2].map(|number| interop_secret(number).public_key());

    let entry = |key, votes: String| {
        format!(r#"{{"pubkey":"{key}","signed_blocks":[],"signed_attestations":[{votes}]}}"#)
    };
    let vote = |target: u64, root: u64| {
        let source = target - 1;
        format!(
            r#"{{"source_epoch":"{source}","target_epoch":"{target}","signing_root":"0x{root:064x}"}}"#
        )
    };
    let many: Vec<_> = (1..=VOTES).map(|target| vote(target, 1)).collect();
    let entries = [
        entry(busy, many.join(",")),
        entry(doubled, [vote(5, 1), vote(5, 2), vote(9, 1)].join(",")),
        entry(idle, String::new()),
    ];
    let root = mainnet().network().genesis_validators_root();
    let metadata = json!({"interchange_format_version": "5", "genesis_validators_root": root});
    let file = dir.path().join("large.json");
    let text = format!(
        r#"{{"metadata":{metadata},"data":[{}]}}"#,
        entries.join(",")
    );
    std::fs::write(&file, text).unwrap();

    let from = file.to_str().unwrap();
    let arguments = ["import", "--allow-future", "--json", "--from", from];
    let (exit, stdout, stderr) = history(dir.path(), &arguments);
    assert!(
        exit == 3
            && stderr.contains("the file is large")
            && stderr.contains("no record at all of 1"),
        "{exit} {stderr}"
    );

    let report: Data<ImportedHistory> = serde_json::from_str(&stdout).unwrap();
    let line_of = |key: PublicKey| {
        let line = report
            .data
            .iter()
            .find(|history| history.pubkey == key.to_string());
        line.map(|history| (history.target_epoch.clone().unwrap(), history.two_signers))
    };
    assert_eq!(line_of(busy), Some((VOTES.to_string(), false)));
    assert_eq!(line_of(doubled), Some(("9".to_owned(), true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_leave_come_back_and_are_limited() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let _dev = dev(dir);
    let (chain, signer) = (
        mainnet(),
        deployment(dir).signer(1).unwrap().following_redirects(true),
    );
    let keys = public_keys(&signer).await.unwrap();

    for (key, step) in [(0, 0), (0, 1), (0, 2), (1, 0)] {
        let duty = attestation(&chain, keys[key], step, 1);
        assert!(matches!(
            patiently(&signer, &duty).await,
            Signed::Signature(_)
        ));
    }

    let (minimal, complete) = (dir.join("minimal.json"), dir.join("complete.json"));
    let (minimal, complete) = (minimal.to_str().unwrap(), complete.to_str().unwrap());
    let one = keys[0].to_string();
    assert_eq!(
        json_of(dir, &["export", "--to", minimal], 0)["validators"],
        2
    );

    let report = json_of(dir, &["export", "--complete", "--to", complete], 0);
    assert_eq!(
        (&report["complete"], &report["complete_from_log_index"]),
        (&json!(true), &json!("1")),
        "{report}"
    );
    assert_eq!(
        (&report["validators"], &report["records"]),
        (&json!(2), &json!(4))
    );

    for file in [minimal, complete] {
        assert_schema(&std::fs::read(file).unwrap());
    }

    let read = |file: &str| Interchange::parse(std::fs::read(file).unwrap()).unwrap();
    assert_eq!(
        read(complete).reduce(),
        read(minimal).reduce(),
        "the same newest records"
    );
    assert_eq!(read(complete).validators()[&keys[0]].attestations.len(), 3);

    let (exit, stdout, _) = history(dir, &["export", "--complete", "--keys", &one]);
    assert_eq!(
        (
            exit,
            Interchange::parse(&stdout).unwrap().validators().len()
        ),
        (0, 1)
    );

    let again = json_of(dir, &["import", "--from", complete], 0);
    assert!(
        again["data"]
            .as_array()
            .unwrap()
            .iter()
            .all(|line| line["status"] == "unchanged"),
        "{again}"
    );

    let foreign = std::fs::read_to_string(minimal)
        .unwrap()
        .replace("0x4b363db9", "0x00000000");
    let foreign_file = dir.join("foreign.json");
    std::fs::write(&foreign_file, foreign).unwrap();
    let (exit, _, stderr) = history(dir, &["import", "--from", foreign_file.to_str().unwrap()]);
    assert!(
        exit == 1 && (stderr.contains("another chain") || stderr.contains("belongs to the chain")),
        "{exit} {stderr}"
    );

    let mut bare: Value = serde_json::from_slice(&std::fs::read(minimal).unwrap()).unwrap();
    bare["data"] = json!([{"pubkey": one, "signed_blocks": [], "signed_attestations": []}]);
    let bare_file = dir.join("bare.json");
    std::fs::write(&bare_file, bare.to_string()).unwrap();
    let (exit, _, stderr) = history(dir, &["import", "--from", bare_file.to_str().unwrap()]);
    assert!(
        exit == 3 && stderr.contains("no record at all of 1 validators"),
        "it is no history: {exit} {stderr}"
    );

    one_file_per_key(dir, &bare["metadata"]);
    watermarks(dir, &one);

    let duty = attestation(&chain, keys[0], 3, 1);
    assert!(
        matches!(patiently(&signer, &duty).await, Signed::Refused(_)),
        "raised above it"
    );
}

/// Imports a folder of files that leave out their empty lists: all of it, or nothing.
fn one_file_per_key(dir: &Path, metadata: &Value) {
    let folder = dir.join("per-key");
    std::fs::create_dir(&folder).unwrap();
    let keys = [0x81, 0x82].map(|byte| consigner_rules::PublicKey([byte; 48]).to_string());
    let write = |key: &str, list: &str| {
        let data = json!([{"pubkey": key, list: [{"slot": "77", "signing_root": "0x12"}]}]);
        let file = folder.join(format!("slashing_protection-{key}.json"));
        std::fs::write(
            file,
            json!({"metadata": metadata, "data": data}).to_string(),
        )
        .unwrap();
    };
    let import = ["import", "--from", folder.to_str().unwrap()];

    write(&keys[0], "signed_blocks");
    write(&keys[1], "signedBlocks");
    let (exit, _, stderr) = history(dir, &import);
    assert!(
        exit == 1 && stderr.contains(&keys[1]) && stderr.contains("\"signedBlocks\" is unknown"),
        "{exit} {stderr}"
    );

    write(&keys[1], "signed_blocks");
    let lines = json_of(dir, &import, 0);
    for line in [&lines["data"][0], &lines["data"][1]] {
        assert!(
            line["status"] == "merged" && line["slot"] == "77",
            "nothing was merged before: {line}"
        );
        assert!(
            line["message"]
                .as_str()
                .unwrap()
                .contains("1 signing roots are not 32 bytes long"),
            "{line}"
        );
    }
}

/// Raises the watermarks of the key above the next steps of the chain, and sets and clears the
/// limit.
fn watermarks(dir: &Path, key: &str) {
    let shown = json_of(dir, &["watermark", "show", "--keys", key], 0);
    assert_eq!(
        (
            shown["data"].as_array().unwrap().len(),
            &shown["high_watermark"]
        ),
        (1, &Value::Null)
    );

    let target: u64 = shown["data"][0]["target_epoch"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let (source, target) = (target.to_string(), (target + 1).to_string());
    let raise = [
        "watermark",
        "raise",
        "--keys",
        key,
        "--source",
        &source,
        "--target",
        &target,
    ];

    let (exit, _, stderr) = history(dir, &raise);
    assert!(
        exit == 2 && stderr.contains("--yes"),
        "nobody can be asked: {exit} {stderr}"
    );

    assert_eq!(
        history(dir, &["watermark", "raise", "--slot", "1", "--yes"]).0,
        2,
        "of whom?"
    );

    let dry_run = json_of(dir, &[&raise[..], &["--dry-run"]].concat(), 0);
    assert_eq!(
        (&dry_run["dry_run"], &dry_run["data"][0]["status"]),
        (&json!(true), &json!("raised"))
    );
    let unchanged = json_of(dir, &["watermark", "show", "--keys", key], 0);
    assert_eq!(
        unchanged, shown,
        "neither a question without an answer nor a dry run changes anything"
    );

    let raised = json_of(dir, &[&raise[..], &["--yes"]].concat(), 0);
    assert_eq!(raised["data"][0]["after"]["target_epoch"], target.as_str());

    let lower = [
        "watermark",
        "raise",
        "--keys",
        key,
        "--source",
        "1",
        "--target",
        "2",
        "--yes",
    ];
    assert_eq!(
        json_of(dir, &lower, 0)["data"][0]["status"],
        "unchanged",
        "it is never lowered"
    );

    let high = |epoch: &'static str| {
        [
            "watermark",
            "set-high",
            "--epoch",
            epoch,
            "--slot",
            "99000000",
            "--yes",
        ]
    };

    let (exit, _, stderr) = history(dir, &high("7"));
    assert!(
        exit == 1 && stderr.contains("high watermark"),
        "{exit} {stderr}"
    );

    assert_eq!(
        json_of(dir, &high("9000000"), 0)["after"]["epoch"],
        "9000000"
    );
    assert_eq!(
        json_of(dir, &["watermark", "show"], 0)["high_watermark"]["slot"],
        "99000000"
    );

    assert_eq!(history(dir, &["watermark", "clear-high"]).0, 2);
    assert_eq!(
        json_of(dir, &["watermark", "clear-high", "--yes"], 0)["after"],
        Value::Null
    );
}
