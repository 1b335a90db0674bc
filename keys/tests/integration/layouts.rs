//! The keystore directories of every client, and malformed ones.

use crate::support::{keystore, load_all, name, utf16, write};
use consigner_keys::keystore::DecryptPool;
use consigner_keys::source::{
    Candidate, DirectorySource, Leftover, LeftoverKind, LeftoverSearch, Material, Outcome,
    Passwords, SourceError, Warning,
};
use consigner_rules::PublicKey;
use consigner_testkit::need;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

fn source(keystores: impl Into<PathBuf>, passwords: Passwords) -> DirectorySource {
    DirectorySource {
        keystores: keystores.into(),
        passwords,
    }
}

fn read(keystores: &Path, passwords: Passwords) -> Vec<Candidate> {
    source(keystores, passwords).read().unwrap()
}

fn refusal(keystores: &Path, passwords: Passwords) -> String {
    source(keystores, passwords).read().unwrap_err().to_string()
}

/// Each file with its error, if any.
fn outcomes(root: &Path, candidates: &[Candidate]) -> Vec<(String, Option<String>)> {
    let outcome = |candidate: &Candidate| {
        let file = candidate
            .origin
            .strip_prefix(&format!("{}/", root.display()))
            .unwrap()
            .to_owned();
        match &candidate.material {
            Material::Keystore { .. } => (file, None),
            Material::Failed(error) => (file, Some(error.to_string())),
            Material::Wallet { .. } | Material::Raw(_) | Material::Remote(_) => {
                panic!("{candidate:?}")
            }
        }
    };
    candidates.iter().map(outcome).collect()
}

/// Opens everything; fails on anything that is not a secret.
async fn open(candidates: Vec<Candidate>) -> BTreeSet<PublicKey> {
    let loaded = load_all(
        candidates,
        DecryptPool::default(),
        None,
        |_| false,
        |_, _| {},
    )
    .await;

    let secret = |loaded: &consigner_keys::source::Loaded| match &loaded.outcome {
        Outcome::Secret(secret) => secret.public_key(),
        Outcome::Known | Outcome::Duplicate { .. } | Outcome::Failed(_) => panic!("{loaded:?}"),
    };
    loaded.iter().map(secret).collect()
}

#[tokio::test]
#[ignore = "needs the test vectors"]
async fn every_layout_of_the_vectors_gives_all_keys() {
    let root = need::vectors("keystore-layouts");
    let expected: BTreeSet<PublicKey> =
        serde_json::from_slice(&fs::read(root.join("pubkeys.json")).unwrap()).unwrap();
    let directory = |folder: &str| Passwords::Directory(root.join(folder));

    for (client, keystores, passwords) in [
        ("Lighthouse", "keys", directory("secrets")),
        ("Lighthouse, passwords found", "keys", Passwords::Beside),
        ("Teku, Web3Signer", "teku-keys", directory("teku-secrets")),
        ("Nimbus", "nimbus-keys", directory("secrets")),
        ("Lodestar", "keys", directory("lodestar-secrets")),
        (
            "Prysm, the wallet",
            "prysm",
            Passwords::File(root.join("prysm/empty_pass")),
        ),
        (
            "Prysm, below the wallet",
            "prysm/direct",
            Passwords::File(root.join("prysm/empty_pass")),
        ),
        (
            "Prysm, the file",
            "prysm/direct/accounts/all-accounts.keystore.json",
            Passwords::File(root.join("prysm/empty_pass")),
        ),
    ] {
        assert_eq!(
            open(read(&root.join(keystores), passwords)).await,
            expected,
            "{client}"
        );
    }
}

#[tokio::test]
async fn the_data_directories_of_clients_are_recognised() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let key = |file: &str, index| write(&root.join(file), keystore(index, "p").to_json());
    let password = |file: &str| write(&root.join(file), "p\n");

    for (place, secrets, file) in [
        (
            "lighthouse/validators",
            "lighthouse/secrets",
            "voting-keystore.json",
        ),
        (
            "imported/validators",
            "imported/secrets",
            "keystore-m_12381_3600_0_0_0-1700000000.json",
        ),
        ("nimbus/validators", "nimbus/secrets", "keystore.json"),
        (
            "lodestar/keystores",
            "lodestar/secrets",
            "voting-keystore.json",
        ),
        ("inside/keys", "inside/keys/secrets", "voting-keystore.json"),
    ] {
        for index in [1, 2] {
            key(&format!("{place}/{}/{file}", name(index)), index);
            password(&format!("{secrets}/{}", name(index)));
        }
    }

    for (keys, passwords) in [
        ("teku/keys", "teku/passwords"),
        ("flat/validator_keys", "flat/validator_keys"),
    ] {
        for index in [1, 2] {
            key(&format!("{keys}/key-{index}.json"), index);
            password(&format!("{passwords}/key-{index}.txt"));
        }
    }

    // Other files that clients put beside their keystores are skipped.
    write(
        &root
            .join("nimbus/validators")
            .join(name(3))
            .join("remote_keystore.json"),
        "{\"version\": 3}",
    );
    write(
        &root.join("lighthouse/validators/validator_definitions.yml"),
        "- enabled: true",
    );
    write(
        &root.join("flat/validator_keys/deposit_data-1700000000.json"),
        "[{}]",
    );
    write(&root.join("flat/validator_keys/pubkeys.json"), "[\"0x\"]");
    let interchange = "{\"metadata\": {\"interchange_format_version\": \"5\"}, \"data\": []}";
    write(
        &root.join("flat/validator_keys/slashing-protection.json"),
        interchange,
    );
    write(
        &root.join("flat/validator_keys/.key-1.json.swp.json"),
        "rest of an editor",
    );

    let expected = BTreeSet::from([1, 2].map(|index| name(index).parse().unwrap()));
    for client in [
        "lighthouse",
        "imported",
        "nimbus",
        "lodestar",
        "inside",
        "teku",
        "flat",
    ] {
        assert_eq!(
            open(read(&root.join(client), Passwords::Beside)).await,
            expected,
            "{client}"
        );
    }
}

#[tokio::test]
async fn the_nearest_password_is_taken() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("keys");
    write(&root.join("a.json"), keystore(1, "p").to_json());
    let places = [
        "keys/a.txt",
        "keys/a.password",
        "keys/secrets/a.txt",
        "keys/passwords/a.txt",
        "secrets/a.txt",
        "passwords/a",
    ];

    // From the farthest to the nearest: each new file takes precedence over those before it.
    for (index, place) in places.iter().enumerate().rev() {
        for (other, path) in places.iter().enumerate().skip(index) {
            write(
                &folder.path().join(path),
                if other == index { "p" } else { "wrong" },
            );
        }

        let opened = open(read(&root, Passwords::Beside)).await;
        assert_eq!(
            opened,
            BTreeSet::from([name(1).parse().unwrap()]),
            "{place}"
        );
    }
}

#[tokio::test]
async fn a_single_file_is_a_source() {
    let folder = tempfile::tempdir().unwrap();
    let (file, password) = (
        folder.path().join("one.json"),
        folder.path().join("password"),
    );
    write(&file, keystore(1, "p").to_json());
    write(&password, "p");

    let opened = open(read(&file, Passwords::File(password))).await;
    assert_eq!(opened, BTreeSet::from([name(1).parse().unwrap()]));
}

#[tokio::test]
async fn mounted_kubernetes_secrets_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    write(
        &root.join("..2026_11_22/a.json"),
        keystore(1, "p").to_json(),
    );
    write(&root.join("..2026_11_22/a.txt"), "p");
    symlink("..2026_11_22", root.join("..data")).unwrap();
    symlink("..data/a.json", root.join("a.json")).unwrap();
    symlink("..data/a.txt", root.join("a.txt")).unwrap();

    let candidates = read(root, Passwords::Beside);
    assert_eq!(candidates.len(), 1);
    assert_eq!(
        open(candidates).await,
        BTreeSet::from([name(1).parse().unwrap()])
    );
}

#[test]
fn one_bad_file_does_not_stop_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let text = keystore(1, "p").to_json();
    write(&root.join("a-good.json"), &text);
    write(&root.join("a-good.txt"), "p");
    write(&root.join("b-truncated.json"), &text[..100]);
    write(&root.join("c-empty.json"), "");
    write(&root.join("d-no-password.json"), &text);
    write(&root.join("e-object.json"), "{\"some\": \"thing\"}");
    write(&root.join("f-large.json"), vec![b' '; 65_537]);
    symlink("nowhere", root.join("g-dangling.json")).unwrap();
    write(&root.join("h-binary-password.json"), &text);
    write(
        &root.join("h-binary-password.txt"),
        [0xff, 0xfe, 0x00, 0xd8],
    );
    write(&root.join("i-long-password.json"), &text);
    write(&root.join("i-long-password.txt"), vec![b'p'; 4097]);
    fs::create_dir(root.join("j-directory.json")).unwrap();

    let root_shown = root.display();
    let public_key = name(1);
    let expected = [
        ("a-good.json", None),
        (
            "b-truncated.json",
            Some("the keystore is truncated: its JSON ends at line 1 column 100".to_owned()),
        ),
        ("c-empty.json", Some("the keystore is empty".to_owned())),
        (
            "d-no-password.json",
            Some(format!(
                "no password; looked for {root_shown}/d-no-password.txt, \
                 {root_shown}/d-no-password, {root_shown}/d-no-password.password, \
                 {root_shown}/{public_key}, \
                 {root_shown}/{public_key}.txt; specify one password file for all keystores with \
                 --password-file (keys.source.keystores-password-file)"
            )),
        ),
        ("e-object.json", Some("version is missing".to_owned())),
        (
            "f-large.json",
            Some(format!(
                "{root_shown}/f-large.json is larger than 65536 bytes"
            )),
        ),
        (
            "g-dangling.json",
            Some(format!("cannot read {root_shown}/g-dangling.json")),
        ),
        (
            "h-binary-password.json",
            Some(format!(
                "{root_shown}/h-binary-password.txt: line 1 is not UTF-8 or UTF-16 text: save the file as UTF-8"
            )),
        ),
        (
            "i-long-password.json",
            Some(format!(
                "{root_shown}/i-long-password.txt is larger than 4096 bytes"
            )),
        ),
    ];
    let expected = expected.map(|(file, outcome)| (file.to_owned(), outcome));
    assert_eq!(outcomes(root, &read(root, Passwords::Beside)), expected);
}

#[test]
fn other_json_files_do_not_hide_the_keystores_below() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    write(&root.join(keystore_of(1)), keystore(1, "p").to_json());
    write(&root.join("secrets").join(name(1)), "p");
    let history = r#"{"metadata": {"interchange_format_version": "5"}, "data": []}"#;
    write(
        &root.join("history.json"),
        utf16(&format!("\u{feff}{history}")),
    );
    write(
        &root.join("long-history.json"),
        history.replace("[]", &format!("[{}]", " ".repeat(70_000))),
    );
    write(
        &root.join("pubkeys.json"),
        format!("\u{feff}[\"{}\"]", name(1)),
    );
    write(
        &root.join("deleted.json"),
        r#"{"data": [], "slashing_protection": "{}"}"#,
    );
    write(
        &root.join("validators/validator_key_cache.json"),
        r#"{"crypto": {}, "uuids": []}"#,
    );
    write(&root.join("empty.json"), "");

    let empty = (
        "empty.json".to_owned(),
        Some("the keystore is empty".to_owned()),
    );
    let below = (keystore_of(1).display().to_string(), None);
    assert_eq!(
        outcomes(root, &read(root, Passwords::Beside)),
        [below, empty.clone()]
    );

    // Keystores in the directory itself take precedence, even while one is being written.
    write(&root.join("a.json"), r#"{"crypto": {"kdf": "#);
    let names: Vec<String> = outcomes(root, &read(root, Passwords::Beside))
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    assert_eq!(names, ["a.json", "empty.json"]);

    write(&root.join("a.json"), keystore(2, "p").to_json());
    write(&root.join("a.txt"), "p");
    assert_eq!(
        outcomes(root, &read(root, Passwords::Beside)),
        [("a.json".to_owned(), None), empty]
    );
}

#[tokio::test]
async fn what_was_guessed_about_a_password_is_said() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    write(&root.join("a.json"), "");
    write(&root.join("b.json"), keystore(1, "Tür").to_json());
    write(&root.join("password"), b"T\xfcr\r\nsince May\r\n");

    let candidates = read(root, Passwords::File(root.join("password")));
    let loaded = load_all(
        candidates,
        DecryptPool::default(),
        None,
        |_| false,
        |_, _| {},
    )
    .await;

    assert!(
        matches!(loaded[1].outcome, Outcome::Secret(_)),
        "{loaded:?}"
    );
    let shown = root.display();
    let expected = [
        format!("the password file {shown}/password is read as Windows-1252: save it as UTF-8"),
        format!(
            "{shown}/b.json could be decrypted only by using the first line of the secret alone"
        ),
    ];
    assert_eq!(
        loaded[1]
            .warnings
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn a_failed_file_names_its_validator_if_its_place_does() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    write(&root.join(name(1)).join("voting-keystore.json"), "{");
    write(&root.join(format!("{}.json", name(2))), "{");

    let candidates = read(root, Passwords::Beside);
    let named: BTreeSet<_> = candidates
        .iter()
        .map(|candidate| candidate.public_key.unwrap().to_string())
        .collect();
    assert_eq!(named, BTreeSet::from([name(1), name(2)]));
}

#[test]
fn what_concerns_every_keystore_is_an_error_of_the_source() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let shown = root.display();
    let looked_for = "looked for *.json and <public key>/*.json (also in the subfolders validators, \
         keystores, keys and validator_keys), and Prysm's all-accounts.keystore.json";

    assert_eq!(
        refusal(root, Passwords::Beside),
        format!("no keystore in {shown}; {looked_for}")
    );

    write(&root.join("list.json"), "[]");
    assert_eq!(
        refusal(root, Passwords::Beside),
        format!("no keystore in {shown}; {looked_for}")
    );

    assert_eq!(
        refusal(&root.join("none"), Passwords::Beside),
        format!("cannot read {shown}/none")
    );

    write(&root.join("a.json"), keystore(1, "p").to_json());
    let missing = root.join("none");
    for passwords in [
        Passwords::File(missing.clone()),
        Passwords::Directory(missing),
    ] {
        assert_eq!(
            refusal(root, passwords),
            format!("cannot read {shown}/none")
        );
    }

    let directory = Passwords::File(root.to_path_buf());
    assert_eq!(
        refusal(root, directory),
        format!("{shown} is not a regular file")
    );
}

#[test]
fn files_that_others_can_read_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    for index in [1, 2] {
        write(
            &root.join(format!("{index}.json")),
            keystore(index, "p").to_json(),
        );
        write(&root.join(format!("{index}.txt")), "p");
    }
    let open_file = root.join("1.txt");
    fs::set_permissions(&open_file, fs::Permissions::from_mode(0o644)).unwrap();

    let candidates = read(root, Passwords::Beside);
    let warning = Warning::OpenToOthers {
        path: open_file.clone(),
        mode: 0o644,
    };
    assert_eq!(candidates[0].warnings, std::slice::from_ref(&warning));
    assert_eq!(candidates[1].warnings, []);

    let shown = format!(
        "{} holds a secret and has mode 644; others can read it: chmod 600 it",
        open_file.display()
    );
    assert_eq!(warning.to_string(), shown);

    // A shared password file is reported once.
    let candidates = read(root, Passwords::File(open_file.clone()));
    assert_eq!(
        candidates
            .iter()
            .map(|candidate| candidate.warnings.len())
            .collect::<Vec<_>>(),
        [1, 0]
    );

    write(&open_file, "\n");
    let blank = Warning::Other(format!(
        "the password file {} is blank",
        open_file.display()
    ));
    assert_eq!(read(root, Passwords::Beside)[0].warnings, [blank]);
}

#[tokio::test]
async fn the_folder_of_a_key_is_a_claim_that_is_checked() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let mut document: serde_json::Value =
        serde_json::from_str(&keystore(1, "p").to_json()).unwrap();
    document.as_object_mut().unwrap().remove("pubkey");
    write(
        &root.join(name(2)).join("voting-keystore.json"),
        document.to_string(),
    );
    write(&root.join("secrets").join(name(2)), "p");

    let loaded = load_all(
        read(root, Passwords::Beside),
        DecryptPool::default(),
        None,
        |_| false,
        |_, _| {},
    )
    .await;

    let Outcome::Failed(error @ SourceError::Invalid(_)) = &loaded[0].outcome else {
        panic!("{loaded:?}");
    };
    assert_eq!(
        error.to_string(),
        format!(
            "the source declares the public key {} but holds the key of {}",
            name(2),
            name(1)
        )
    );
}

/// As Lighthouse saves them, and as people shorten them; KEY, PATH and ROOT are filled in.
const DEFINITIONS: &str = r#"---
- enabled: true
  voting_public_key: "KEY1"
  description: ""
  type: local_keystore
  voting_keystore_path: /srv/lighthouse/PATH1
  voting_keystore_password_path: /srv/lighthouse/secrets/KEY1
- enabled: true
  voting_public_key: "KEY2"
  graffiti: ~
  type: local_keystore
  voting_keystore_path: /srv/lighthouse/PATH2
  voting_keystore_password: "p #1"
- enabled: true
  type: local_keystore
  voting_keystore_path: '/srv/lighthouse/PATH3'
  voting_keystore_password_path: ROOT/elsewhere/password
- enabled: false
  voting_public_key: "KEY4"
  type: local_keystore
  voting_keystore_path: /srv/lighthouse/PATH4
- enabled: false
  voting_public_key: KEY5
  type: web3signer
- enabled: false
  voting_keystore_path: "/srv/lighthouse/PATH6"
- enabled: false
  voting_keystore_path: ./KEY7/voting-keystore.json
"#;

fn keystore_of(index: u64) -> PathBuf {
    Path::new("validators")
        .join(name(index))
        .join("voting-keystore.json")
}

#[tokio::test]
async fn what_lighthouse_disabled_is_not_imported_by_being_found() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let definitions = root.join("validators/validator_definitions.yml");
    write(&root.join("elsewhere/password"), "p #1\n");

    let mut saved = DEFINITIONS.replace("ROOT", &root.display().to_string());
    for index in 1..=7 {
        write(
            &root.join(keystore_of(index)),
            keystore(index, "p #1").to_json(),
        );
        // The definitions hold the passwords of the second and third.
        if !matches!(index, 2 | 3) {
            write(&root.join("secrets").join(name(index)), "p #1");
        }
        saved = saved.replace(
            &format!("PATH{index}"),
            &keystore_of(index).display().to_string(),
        );
        saved = saved.replace(&format!("KEY{index}"), &name(index));
    }

    let as_on_windows = format!("\u{feff}{}", saved.replace('\n', "\r\n"));
    for text in [
        saved.into_bytes(),
        utf16(&as_on_windows),
        as_on_windows.into_bytes(),
    ] {
        write(&definitions, text);
        for directory in [root.to_path_buf(), root.join("validators")] {
            let (usable, disabled): (Vec<_>, Vec<_>) = read(&directory, Passwords::Beside)
                .into_iter()
                .partition(|candidate| matches!(candidate.material, Material::Keystore { .. }));
            assert_eq!(
                open(usable).await,
                BTreeSet::from([1, 2, 3].map(|index| name(index).parse().unwrap()))
            );

            assert_eq!(disabled.len(), 4);
            for (_, reason) in outcomes(root, &disabled) {
                let reason = reason.unwrap();
                let prefix = format!(
                    "disabled in {}, perhaps because the validator moved",
                    definitions.display()
                );
                assert!(
                    reason.starts_with(&prefix)
                        && reason.contains("pass the path of the keystore file itself"),
                    "{reason}"
                );
            }

            // Moved into this cluster: nothing is wrong.
            let loaded =
                load_all(disabled, DecryptPool::default(), None, |_| true, |_, _| {}).await;
            assert!(
                loaded
                    .iter()
                    .all(|loaded| matches!(loaded.outcome, Outcome::Known)),
                "{loaded:?}"
            );
        }
    }

    for index in 1..=7 {
        let opened = open(read(&root.join(keystore_of(index)), Passwords::Beside)).await;
        assert_eq!(
            opened,
            BTreeSet::from([name(index).parse().unwrap()]),
            "named itself"
        );
    }
}

#[test]
fn definitions_that_cannot_be_read_are_an_error_of_the_source() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let definitions = root.join("validator_definitions.yml");
    write(&root.join("a.json"), keystore(1, "p").to_json());
    write(&root.join("a.txt"), "p");

    for (text, reason) in [
        ("- enabled: perhaps", "enabled: neither true nor false"),
        (
            "- enabled: false\n  voting_public_key: \"0x12\"",
            "voting_public_key: not a public key",
        ),
        ("- enabled: [", "not readable as YAML"),
        ("nothing but text", "not readable as YAML"),
    ] {
        write(&definitions, text);
        let error = source(root, Passwords::Beside).read().unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with(&format!("cannot use {}", definitions.display())),
            "{error}"
        );
        assert!(
            error
                .to_string()
                .contains(&format!("the disabled validators: {reason}")),
            "{error}"
        );
    }

    for text in ["", "---\n", "--- []\n", "# none yet\n"] {
        write(&definitions, text);
        assert_eq!(
            outcomes(root, &read(root, Passwords::Beside)),
            [("a.json".to_owned(), None)],
            "{text:?}"
        );
    }
}

#[test]
fn a_keystore_that_another_signer_has_locked_is_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    for file in ["a", "b", "copy-of-a"] {
        write(
            &root.join(format!("{file}.json")),
            keystore(if file == "b" { 2 } else { 1 }, "p").to_json(),
        );
        write(&root.join(format!("{file}.txt")), "p");
    }

    let lock = root.join("a.json.lock");
    let failed = || {
        let outcomes = outcomes(root, &read(root, Passwords::Beside));
        let failed: Vec<_> = outcomes
            .into_iter()
            .filter_map(|(file, reason)| Some((file, reason?)))
            .collect();
        let prefix = format!(
            "another signer runs with this key and holds the lock {}: stop that signer, export \
             its history",
            lock.display()
        );
        assert!(
            failed.iter().all(|(_, reason)| reason.starts_with(&prefix)),
            "{failed:?}"
        );
        failed.into_iter().map(|(file, _)| file).collect::<Vec<_>>()
    };
    let both = ["a.json", "copy-of-a.json"];

    // Lighthouse leaves the file behind when it is killed.
    let lighthouse = File::create(&lock).unwrap();
    assert!(failed().is_empty());
    lighthouse.lock().unwrap();
    assert_eq!(failed(), both);

    // If merely closed, the file would stay locked by a process that another test has just forked.
    lighthouse.unlock().unwrap();
    assert!(failed().is_empty());

    // Teku writes its process id.
    write(&lock, 4711_u64.to_be_bytes());
    assert_eq!(failed(), both);
    fs::remove_file(&lock).unwrap();

    // Lodestar touches a directory.
    fs::create_dir(&lock).unwrap();
    assert_eq!(failed(), both);

    File::open(&lock)
        .unwrap()
        .set_modified(SystemTime::now() - Duration::from_secs(60))
        .unwrap();
    assert!(failed().is_empty());
}

#[test]
#[ignore = "needs python3"]
fn a_keystore_that_is_locked_itself_is_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keystore.json");
    write(&file, keystore(1, "p").to_json());
    write(&folder.path().join("keystore.txt"), "p");

    // As Nimbus does; such a lock keeps out other processes only.
    let script = "import fcntl, sys\nheld = open(sys.argv[1], 'r+')\nfcntl.lockf(held, fcntl.LOCK_EX)\nprint('locked', \
                  flush=True)\nsys.stdin.read()";
    let mut command = need::command("python3");
    let mut nimbus = command
        .args(["-c", script])
        .arg(&file)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    BufReader::new(nimbus.stdout.take().unwrap())
        .read_line(&mut String::new())
        .unwrap();

    let reason = outcomes(folder.path(), &read(folder.path(), Passwords::Beside))
        .remove(0)
        .1
        .unwrap();
    assert!(
        reason.starts_with("another signer runs with this key"),
        "{reason}"
    );

    drop(nimbus.stdin.take());
    nimbus.wait().unwrap();
    assert_eq!(
        outcomes(folder.path(), &read(folder.path(), Passwords::Beside))[0].1,
        None
    );
}

#[test]
fn what_looks_like_a_key_or_a_history_and_was_not_read_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    for (file, index) in [
        ("a.json", 1),
        ("copy/a.json", 1),
        ("b.json.txt", 2),
        ("x/y/c.json", 3),
        ("x/y/d", 4),
    ] {
        write(&root.join(file), utf16(&keystore(index, "p").to_json()));
    }

    let padded = |start: &str| format!("{start:100}");
    write(&root.join("a.txt"), "p");
    write(&root.join("notes.txt"), padded("nothing of interest"));
    write(&root.join("backup"), padded("PK\x03\x04"));
    write(
        &root.join("history.json"),
        padded(r#"{"metadata": {"interchange_format_version": "5"}}"#),
    );
    write(
        &root.join("x/e.yaml"),
        padded("type: file-keystore\nkeystoreFile: e.json"),
    );
    let definition = format!(
        "- voting_public_key: \"{}\"\n  voting_keystore_path: /srv/f.json",
        name(5)
    );
    write(&root.join("validator_definitions.yml"), definition);
    symlink(root, root.join("x/loop")).unwrap();

    let candidates = read(root, Passwords::Beside);
    assert_eq!(outcomes(root, &candidates), [("a.json".to_owned(), None)]);

    let expected = [
        (LeftoverKind::Keystore, vec!["b.json.txt"]),
        (LeftoverKind::Keystore, vec!["x/y/c.json", "x/y/d"]),
        (LeftoverKind::Defined, vec!["/srv/f.json"]),
        (LeftoverKind::Configuration, vec!["x/e.yaml"]),
        (LeftoverKind::History, vec!["history.json"]),
        (LeftoverKind::Archive, vec!["backup"]),
    ];
    assert_eq!(
        LeftoverSearch::new(&candidates).run(Some(root.to_owned()), None),
        expected.map(|(kind, files)| Leftover {
            kind,
            paths: files.iter().map(|file| root.join(file)).collect()
        })
    );
}
