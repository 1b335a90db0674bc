//! `consigner keyholder image`, with a made-up program and kernel.

use crate::common::consigner;
use consigner_keys::{LocalSealer, MasterKey};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P384_SHA384, date_time_ymd};
use serde_json::Value;
use std::path::Path;
use tempfile::TempDir;

const ARN: &str = "arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";

/// The files `program`, `kernel`, `sealing.key`, and the certificates `valid.pem` and `old.pem`,
/// each with its key.
fn files() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
    write(
        "program",
        &[
            b"\x7fELF\x02\x01".as_slice(),
            &[0; 10],
            &[3, 0, 62],
            &[0; 45],
        ]
        .concat(),
    );
    write("kernel", &[[0; 0x202].as_slice(), b"HdrS"].concat());
    LocalSealer::create_key_file(&dir.path().join("sealing.key")).unwrap();

    let next_year = date_time_ymd(1971, 1, 1) + std::time::UNIX_EPOCH.elapsed().unwrap();
    for (name, year) in [
        ("valid.pem", 2100),
        ("short.pem", next_year.year()),
        ("old.pem", 2020),
    ] {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year, 1, 1);
        write(
            name,
            (params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).as_bytes(),
        );
    }

    dir
}

/// The exit code, and all that it printed.
fn image(dir: &Path, options: &str) -> (i32, String) {
    let mut command = consigner();
    command
        .current_dir(dir)
        .args(["keyholder", "image"])
        .args(options.split(' '));
    for (flag, default) in [
        ("--program", "program"),
        ("--kernel", "kernel"),
        ("--out", "out.eif"),
    ] {
        if !options.contains(flag) {
            command.args([flag, default]);
        }
    }

    let ended = command.output().unwrap();
    (
        ended.status.code().unwrap(),
        String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap(),
    )
}

/// The settings in `out.eif`.
fn settings(dir: &Path) -> Value {
    let image = std::fs::read(dir.join("out.eif")).unwrap();
    let image = String::from_utf8_lossy(&image);
    let file = image
        .split_once("keyholder.json\0")
        .unwrap()
        .1
        .trim_start_matches('\0');
    serde_json::Deserializer::from_str(file)
        .into_iter()
        .next()
        .unwrap()
        .unwrap()
}

#[test]
fn an_image_names_its_master_key_and_holds_no_secret() {
    let dir = files();
    let dir = dir.path();

    let (code, text) = image(dir, "--key-file sealing.key");
    assert!(code == 0 && text.contains("PCR8 none"), "{text}");
    let digest = MasterKey::from_key_file(&dir.join("sealing.key"))
        .unwrap()
        .digest();
    let expected = consigner_keyholder::Settings {
        key_file_digest: Some(digest),
        ..Default::default()
    };
    assert_eq!(settings(dir), serde_json::to_value(expected).unwrap());

    let (_, json) = image(
        dir,
        "--key-file sealing.key --signing-certificate valid.pem --signing-key valid.pem --json",
    );
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(settings(dir)["signer"], json["pcr8"]);
    let pcr0 = format!("PCR0 {}\n", json["pcr0"].as_str().unwrap());
    assert!(!text.contains(&pcr0), "the signer is measured");

    let (_, rebuilt) = image(
        dir,
        "--key-file sealing.key --signing-certificate valid.pem",
    );
    assert!(
        rebuilt.contains(&pcr0) && rebuilt.contains("PCR8 none"),
        "anybody can check PCR0: {rebuilt}"
    );

    assert_eq!(json["pcr8"].as_str().unwrap().len(), 96);
    assert!(
        json["certificate_expires"]
            .as_str()
            .unwrap()
            .starts_with("2100-01-01")
    );

    let role = "arn:aws:iam::111122223333:role/signer";
    let (code, text) = image(dir, &format!("--kms-key {ARN} --host-role {role}"));
    let pcr3 = hex::encode(consigner_keyholder::attestation::measure_role(role));
    assert!(
        code == 0 && text.contains(&format!("PCR3 {pcr3}")),
        "{text}"
    );
    assert_eq!(settings(dir)["host-role"], role);
    assert_eq!(settings(dir)["kms-key"], ARN);
    assert_eq!(
        settings(dir)["kms-ca"]
            .as_str()
            .unwrap()
            .matches("BEGIN CERTIFICATE")
            .count(),
        5
    );

    assert_eq!(
        image(
            dir,
            &format!("--kms-key {ARN} --kms-ca valid.pem --root-ca old.pem")
        )
        .0,
        0
    );
    for (setting, file) in [("kms-ca", "valid.pem"), ("root-ca", "old.pem")] {
        let file = std::fs::read_to_string(dir.join(file)).unwrap();
        assert_eq!(
            settings(dir)[setting],
            file.split_once("-----BEGIN PRIVATE").unwrap().0
        );
    }
}

#[test]
fn a_mistake_is_named_and_changes_no_file() {
    let dir = files();
    let dir = dir.path();
    std::os::unix::fs::symlink("/bin/sh", dir.join("shell")).unwrap();
    let key = std::fs::read(dir.join("sealing.key")).unwrap();

    for (options, expected) in [
        ("--json", "--key-file"),
        ("--kms-key alias/consigner", "not the ARN of a key"),
        (
            "--kms-key arn:aws:kms:eu-west-1:111122223333:alias/consigner",
            "not the ARN of a key",
        ),
        ("--key-file missing", "missing"),
        ("--key-file sealing.key --kms-ca valid.pem", "--kms-ca"),
        (
            "--key-file sealing.key --program shell",
            "shell is linked dynamically",
        ),
        (
            "--key-file sealing.key --module missing.ko",
            "cannot read missing.ko",
        ),
        (
            "--key-file sealing.key --signing-key valid.pem",
            "--signing-certificate",
        ),
        (
            "--key-file sealing.key --signing-certificate old.pem --signing-key old.pem",
            "to 2020-01-01",
        ),
        (
            "--key-file sealing.key --signing-certificate short.pem --signing-key short.pem",
            "openssl req -x509",
        ),
        (
            "--key-file sealing.key --host-role arn:aws:iam::111122223333:instance-profile/a",
            "not the ARN of a role",
        ),
        (
            "--key-file sealing.key --out sealing.key",
            "sealing.key exists and is not an image",
        ),
    ] {
        let (code, printed) = image(dir, options);
        assert!(
            code == 2 && printed.contains(expected),
            "{options}: {code} {printed}"
        );
    }

    assert_eq!(std::fs::read(dir.join("sealing.key")).unwrap(), key);
    assert!(!dir.join("out.eif").exists());
}
