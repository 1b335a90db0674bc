//! S7: a full run of import, signatures, deletion and rewrap with all logging on leaves no secret
//! anywhere.
//!
//! Everything that the run used is searched for, in every form, in every file of the cluster, in
//! every answer, in what the commands printed and in the metrics. What may hold a secret is named
//! in one place: [`may_hold`].
//!
//! With a keyholder, no key is in the memory of the node either.

use crate::common::harness::{Harness, NODES, nodes, until_signed};
use crate::common::image;
use crate::common::keyholder;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use consigner_chaos::fleet::{KEY_MANAGER, NodeConfig, SEALING_KEY, Setup, process};
use consigner_chaos::keymanager::{KEYSTORES, KeyManager, LockedKey};
use consigner_chaos::oracle::RequestRecorder;
use consigner_chaos::secrecy::{Finding, Needles};
use consigner_keys::{Keystore, MasterKey, Password, SecretKey};
use consigner_rules::PublicKey;
use consigner_testkit::need;
use consigner_testkit::wait::until;
use http::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The bearer token's file, beside the cluster's files.
const TOKEN_FILE: &str = "keymanager-token";

/// All logging on, snapshots every few entries.
const SETTINGS: &str =
    "log: {level: trace}\nraft: {snapshot-every: 40}\nkeymanager: {enabled: true}\n";

/// Signatures before the search: enough for several snapshots.
const SIGNED_MIN: usize = 150;

/// A data key under a key file: version, fingerprint, cluster id, nonce, key and tag.
const WRAPPED_BYTES: usize = 85;

/// Makes secrets and remembers all of them.
struct Vault {
    needles: Needles,
}

impl Vault {
    fn key(&mut self, name: &str) -> (SecretKey, String) {
        let (secret, bytes) = random_key();
        self.needles.add_bytes(name, &bytes);
        (secret, hex::encode(bytes))
    }

    fn text(&mut self, name: &str) -> String {
        let text = hex::encode(random());
        self.needles.add_text(name, &text);
        text
    }
}

fn random_key() -> (SecretKey, [u8; 32]) {
    let mut bytes = random();
    // Below the order of the group, which begins with 0x73.
    bytes[0] &= 0x3f;
    (SecretKey::from_bytes(&bytes).unwrap(), bytes)
}

fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).unwrap();
    bytes
}

/// The files that hold secrets by design; all have mode 0600.
fn may_hold(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name == TOKEN_FILE || name == SEALING_KEY)
}

/// Collected answers and command output.
#[derive(Default)]
struct Heard(Vec<(String, Vec<u8>)>);

impl Heard {
    fn hear(&mut self, place: &str, text: impl Into<Vec<u8>>) {
        self.0.push((place.to_owned(), text.into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs cat and setpriv"]
async fn no_secret_is_left_anywhere_by_a_full_run_with_all_logging_on() {
    let mut vault = Vault {
        needles: Needles::default(),
    };
    let mut harness = Harness::idle(Setup::new(3, 1).with_settings(SETTINGS)).await;
    harness.form(|config| config).await;
    harness.fleet.allow_exits().await.unwrap();

    let sealing_key = std::fs::read_to_string(harness.shelf(SEALING_KEY)).unwrap();
    vault
        .needles
        .add_bytes("sealing key", &hex::decode(sealing_key.trim()).unwrap());
    let mut heard = Heard::default();

    let deleted = import_by_keystore(&harness, &mut vault, &mut heard).await;
    let raw = import_in_the_clear(&harness, &mut vault, &mut heard).await;
    let by_command = import_by_command(&harness, &mut vault, &mut heard).await;
    let generated = generate(&harness, &mut vault, &mut heard).await;
    behind_a_token(&mut harness, &mut vault, &mut heard).await;
    refused(&harness, &mut vault, &mut heard).await;
    sign(&harness, &[deleted, raw, by_command, generated]).await;

    let answer = harness
        .call(
            1,
            Method::DELETE,
            KEYSTORES,
            json!({"pubkeys": [deleted]}).to_string(),
        )
        .await;
    assert_eq!(answer.0, 200);
    heard.hear("DELETE", answer.1);

    let moved = harness
        .command(&NODES, &["keys", "rewrap"], &["--force-new-data-key"])
        .await;
    heard.hear("keys rewrap", moved.stdout + &moved.stderr);

    harness.restart(&NODES).await;
    sign(&harness, &[raw, by_command]).await;
    look_around(&harness, &mut heard).await;
    hardened(&harness);

    harness.fleet.stop().await.unwrap();
    let found = search(&harness, &vault.needles, &heard);
    assert_eq!(
        found,
        BTreeSet::new(),
        "files kept in {}",
        harness.fleet.keep_files().display()
    );
    planted_secrets_are_found(&harness, &vault.needles);
}

async fn import_by_keystore(harness: &Harness, vault: &mut Vault, heard: &mut Heard) -> PublicKey {
    let ((secret, _), password) = (
        vault.key("key of a keystore"),
        vault.text("password of a keystore"),
    );
    let locked = LockedKey::new(&secret, &password).unwrap();
    let manager = KeyManager::new(harness.recorder.clone());

    assert_eq!(
        manager
            .import(2, std::slice::from_ref(&locked), None)
            .await
            .unwrap(),
        ["imported"]
    );
    assert_eq!(
        manager
            .import(3, std::slice::from_ref(&locked), None)
            .await
            .unwrap(),
        ["duplicate"]
    );

    // A keystore with another password, and one that names another validator.
    let other = LockedKey::new(&vault.key("key behind a wrong password").0, &password).unwrap();
    let wrong = vault.text("wrong password");
    let named = other.keystore.replace(
        &hex::encode(other.validator.0),
        &hex::encode(locked.validator.0),
    );
    let body = json!({
        "keystores": [other.keystore, named.replace("m/12381", "m/1"), &other.keystore[1..], "{}"],
        "passwords": [wrong, password, password, password],
    });
    let answer = harness
        .call(1, Method::POST, KEYSTORES, body.to_string())
        .await;
    assert_eq!(answer.0, 200, "{}", String::from_utf8_lossy(&answer.1));
    heard.hear("POST of bad keystores", answer.1);

    locked.validator
}

async fn import_in_the_clear(harness: &Harness, vault: &mut Vault, heard: &mut Heard) -> PublicKey {
    let (secret, text) = vault.key("key in the clear");
    let body = json!({"keys": [{"secret": format!("0x{text}")}]}).to_string();

    let answer = harness
        .must(1, Method::POST, "/admin/v1/keys/import", body)
        .await;
    assert_eq!(answer["data"][0]["status"], "imported", "{answer}");
    heard.hear("POST of a secret", answer.to_string());
    secret.public_key()
}

async fn import_by_command(harness: &Harness, vault: &mut Vault, heard: &mut Heard) -> PublicKey {
    let ((secret, _), password) = (
        vault.key("key by command"),
        vault.text("password by command"),
    );
    let locked = LockedKey::new(&secret, &password).unwrap();

    let from = tempfile::tempdir().unwrap();
    std::fs::write(from.path().join("keystore-1.json"), &locked.keystore).unwrap();
    std::fs::write(from.path().join("keystore-2.json"), &locked.keystore[2..]).unwrap();
    let password_file = private_file(from.path(), "pw", &password);
    let (dir, file) = (
        from.path().to_str().unwrap(),
        password_file.to_str().unwrap(),
    );

    let output = harness
        .fleet
        .cli(&NODES)
        .run(
            &["keys", "import"],
            &["--from", dir, "--password-file", file],
        )
        .await
        .unwrap();
    assert_eq!(
        output.code,
        Some(3),
        "one of two is damaged: {}{}",
        output.stdout,
        output.stderr
    );

    heard.hear("keys import", output.stdout + &output.stderr);
    locked.validator
}

/// A new mnemonic, a key derived from it, a keystore of that, and the key in the cluster.
async fn generate(harness: &Harness, vault: &mut Vault, heard: &mut Heard) -> PublicKey {
    let home = tempfile::tempdir().unwrap();
    let password = vault.text("password of a generated keystore");
    let file = private_file(home.path(), "pw", &password);
    let (out, words) = (home.path().join("out"), home.path().join("words"));
    let (out, words) = (out.to_str().unwrap(), words.to_str().unwrap());

    let network = harness.shelf("network.yaml");
    let of_cluster = ["--import", "--json"];
    let of_keys = [
        "--count",
        "1",
        "--kdf",
        "pbkdf2",
        "--network",
        network.to_str().unwrap(),
        "--out",
        out,
    ];
    let of_secrets = [
        "--password-file",
        file.to_str().unwrap(),
        "--mnemonic-out",
        words,
    ];

    let output = harness
        .command(
            &NODES,
            &["keys", "generate"],
            &[&of_keys[..], &of_secrets, &of_cluster].concat(),
        )
        .await;
    heard.hear("keys generate", output.stdout + &output.stderr);

    let words = std::fs::read_to_string(words).unwrap();
    vault.needles.add_text("mnemonic", words.trim());
    for (number, part) in words
        .split_whitespace()
        .collect::<Vec<_>>()
        .chunks(4)
        .enumerate()
    {
        vault
            .needles
            .add_text(&format!("words {number} of the mnemonic"), &part.join(" "));
    }

    let is_keystore = |name: &str| name.starts_with("keystore") && name.ends_with(".json");
    let mut files = std::fs::read_dir(out)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let keystore = files
        .find(|path| is_keystore(&path.file_name().unwrap().to_string_lossy()))
        .unwrap();
    let keystore = Keystore::parse(&std::fs::read(keystore).unwrap()).unwrap();
    // This secret is not available here; the other keys take the same path and show that it does
    // not leak.
    keystore
        .decrypt(&Password::new(&password))
        .unwrap()
        .public_key()
}

fn private_file(dir: &Path, name: &str, content: &str) -> PathBuf {
    let path = dir.join(name);
    let mut options = std::fs::File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .unwrap();
    std::io::Write::write_all(&mut file, content.as_bytes()).unwrap();
    path
}

/// A client whose calls as the operator carry this token.
fn with_bearer(harness: &Harness, token: &str) -> Arc<RequestRecorder> {
    let recorder = harness
        .fleet
        .recorder_for(&harness.fleet.signer(), Vec::new());
    Arc::new(recorder.unwrap().with_bearer(token))
}

/// From now on the key manager API wants the token, and does not quote a wrong one.
async fn behind_a_token(harness: &mut Harness, vault: &mut Vault, heard: &mut Heard) {
    let token = vault.text("bearer token");
    harness.write(TOKEN_FILE, &token);
    let with_token = format!("enabled: true, token-file: ../{TOKEN_FILE}");
    let settings = SETTINGS.replace("enabled: true", &with_token);
    let change = |setup: Setup| setup.with_settings(&settings);
    harness.fleet.reconfigure(change).await.unwrap();
    harness.restart(&NODES).await;

    harness.recorder = with_bearer(harness, &vault.text("wrong token"));
    let answer = harness.call(1, Method::GET, KEYSTORES, String::new()).await;
    harness.recorder = with_bearer(harness, &token);
    assert!(matches!(answer.0, 401 | 403), "{}", answer.0);
    heard.hear("a wrong token", answer.1);

    assert_eq!(
        harness
            .call(1, Method::GET, KEYSTORES, String::new())
            .await
            .0,
        200,
        "with the right one"
    );
}

/// Refused calls with secrets where a careless parser would quote them. Public fields (`pubkeys`,
/// `data_key`, `sealer`) are left out: their values are quoted, but only to the caller.
async fn refused(harness: &Harness, vault: &mut Vault, heard: &mut Heard) {
    let (_, refused) = vault.key("key in a refused body");
    let password = vault.text("password in a refused body");

    let bodies = [
        (
            Method::POST,
            "/admin/v1/keys/import",
            json!({"keys": refused}).to_string(),
        ),
        (
            Method::POST,
            "/admin/v1/keys/import",
            json!({"keys": [refused]}).to_string(),
        ),
        (
            Method::POST,
            "/admin/v1/keys/import",
            json!({"keys": [{"secret": [refused]}]}).to_string(),
        ),
        (
            Method::POST,
            "/admin/v1/keys/import",
            json!({"keys": [{"sekret": refused}]}).to_string(),
        ),
        (
            Method::POST,
            "/admin/v1/keys/import",
            json!({"keys": [], "slashing_protection": refused}).to_string(),
        ),
        (
            Method::POST,
            "/admin/v1/keys/import",
            format!("{{\"keys\": [{{\"secret\": \"0x{refused}\""),
        ),
        (
            Method::POST,
            KEYSTORES,
            json!({"keystores": [password], "passwords": password}).to_string(),
        ),
        (
            Method::POST,
            KEYSTORES,
            json!({"keystores": [], "passwords": [password]}).to_string(),
        ),
        (
            Method::POST,
            KEYSTORES,
            json!({"keystores": ["{}"], "passwords": [{"word": password}]}).to_string(),
        ),
    ];

    for (method, path, body) in bodies {
        let (status, answer) = harness.call(1, method.clone(), path, body).await;
        assert!(
            (400..500).contains(&status) && !matches!(status, 401 | 403),
            "{method} {path}: {status} {}",
            String::from_utf8_lossy(&answer)
        );
        heard.hear(
            &format!("{method} {path}: {}", String::from_utf8_lossy(&answer)),
            answer.clone(),
        );
    }

    for secret in [
        format!("0x{refused}00"),
        format!("0x{refused}zz"),
        "0".repeat(64),
    ] {
        let body = json!({"keys": [{"secret": secret}]}).to_string();
        let (_, answer) = harness
            .call(1, Method::POST, "/admin/v1/keys/import", body)
            .await;
        heard.hear("a refusal of a secret", answer);
    }
}

async fn sign(harness: &Harness, keys: &[PublicKey]) {
    harness.until_floors_pass(1).await;
    let load = harness.steady(keys, &NODES);
    until_signed(&load, SIGNED_MIN).await;
    load.stop().await;
}

/// Collects everything that can be queried, and all answers so far.
async fn look_around(harness: &Harness, heard: &mut Heard) {
    for node in NODES {
        let metrics = harness
            .recorder
            .look(&harness.node_config(node).metrics_url(), "")
            .await
            .unwrap();
        assert!(metrics.status == 200 && !metrics.body.is_empty());
        heard.hear("metrics", metrics.body);

        let pid = harness.node(node).pid();
        heard.hear(
            "a command line",
            std::fs::read(format!("/proc/{pid}/cmdline")).unwrap(),
        );

        let paths = [
            "/admin/v1/keys",
            "/admin/v1/keys/data-keys",
            "/admin/v1/cluster/status",
            "/healthcheck",
            "/ready",
        ];
        for path in paths
            .into_iter()
            .chain([KEYSTORES, "/admin/v1/history/export"])
        {
            heard.hear(
                path,
                harness.call(node, Method::GET, path, String::new()).await.1,
            );
        }
    }

    for exchange in harness.recorder.history().exchanges() {
        heard.hear("an answer to a request to sign", exchange.to_string());
    }
}

fn search(harness: &Harness, needles: &Needles, heard: &Heard) -> BTreeSet<Finding> {
    let searched = needles.find_below(harness.fleet.home(), &may_hold).unwrap();
    let (files, bytes) = (searched.files.len(), searched.bytes);
    println!(
        "{} forms searched for in {files} files of {bytes} bytes, {} answers",
        needles.len(),
        heard.0.len()
    );

    let seen = |part: &str| {
        searched
            .files
            .iter()
            .filter(|file| file.to_string_lossy().contains(part))
            .count()
    };
    for part in [
        "node1/log",
        "data/log/",
        "data/state/sled",
        "data/snapshots/",
        "plan.json",
        "consigner.yaml",
    ] {
        assert!(
            seen(part) > 0,
            "no file of {part} was searched: {:?}",
            searched.files
        );
    }

    let mut found = searched.found;
    for (place, text) in &heard.0 {
        found.extend(needles.find(place, text));
    }
    found
}

/// Shows that the search works, by planting secrets beside the clean files.
fn planted_secrets_are_found(harness: &Harness, needles: &Needles) {
    let key = std::fs::read_to_string(harness.shelf(SEALING_KEY)).unwrap();
    let file = harness.shelf("node1/data/planted");
    let forms = [
        key.trim().as_bytes().to_vec(),
        hex::decode(key.trim()).unwrap(),
        format!("{:?}", hex::decode(key.trim()).unwrap()).into(),
    ];

    for form in forms {
        std::fs::write(&file, [&[0_u8; 4096][..], &form].concat()).unwrap();
        let found = needles
            .find_below(file.parent().unwrap(), &may_hold)
            .unwrap()
            .found;
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found.first().unwrap().what.starts_with("sealing key"),
            "{found:?}"
        );
    }

    std::fs::remove_file(&file).unwrap();
    let copies = NODES.map(|node| format!("node{node}/{SEALING_KEY}"));
    for name in copies
        .iter()
        .map(String::as_str)
        .chain([SEALING_KEY, TOKEN_FILE])
    {
        let mode = std::fs::metadata(harness.shelf(name))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{name} may be read by others");
    }
}

/// No core dump can be written, and other processes of the same user cannot inspect the nodes.
fn hardened(harness: &Harness) {
    // Hardens this process like a node, to learn what hardening achieves on this system.
    let own = consigner_keys::harden_process();
    assert!(own.is_complete(), "{own}");

    if equals_can_look_into(std::process::id()) {
        need::missing(
            "tracing-protection",
            "this system lets every process trace its equals",
        );
    }

    for node in NODES {
        let pid = harness.node(node).pid();
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
        let core = limits
            .lines()
            .find(|line| line.starts_with("Max core file size"))
            .unwrap();
        let values: Vec<&str> = core.split_whitespace().skip(4).take(2).collect();
        assert_eq!(values, ["0", "0"], "soft and hard limit of node {node}");
        assert!(
            !equals_can_look_into(pid),
            "node {node} can be traced by its equals"
        );
    }
}

/// Whether a process of the same user without special rights can read the environment of another
/// one.
fn equals_can_look_into(pid: u32) -> bool {
    let file = format!("/proc/{pid}/environ");
    let no_rights = ["--bounding-set=-all", "--inh-caps=-all", "cat", &file];
    let mut command = if rustix::process::getuid().is_root() {
        let mut command = need::command("setpriv");
        command.args(no_rights);
        command
    } else {
        let mut command = need::command("cat");
        command.arg(&file);
        command
    };
    command.output().unwrap().status.success()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn the_memory_of_a_node_with_a_keyholder_holds_no_key() {
    let mut harness = Harness::idle(nodes(1).with_settings(KEY_MANAGER)).await;

    let mut needles = Needles::default();
    let [imported, in_directory] = ["imported key", "key of the directory"].map(|name| {
        let (secret, bytes) = random_key();
        needles.add_halves(name, &bytes);
        LockedKey::new(&secret, "a password").unwrap()
    });
    let keys = [imported.validator, in_directory.validator];

    std::fs::create_dir(harness.shelf("keystores")).unwrap();
    private_file(
        &harness.shelf("keystores"),
        "keystore-1.json",
        &in_directory.keystore,
    );
    private_file(harness.fleet.dir(), "password", &in_directory.password);
    let (keystores, password) = (harness.shelf("keystores"), harness.shelf("password"));
    let with_source = |config: NodeConfig| {
        config
            .with("keys.source.keystores-path", keystores.display())
            .with("keys.source.keystores-password-file", password.display())
    };

    harness.form(with_source).await;
    harness.fleet.allow_exits().await.unwrap();
    KeyManager::new(harness.recorder.clone())
        .import(1, &[imported], None)
        .await
        .unwrap();
    harness.until_floors_pass(1).await;
    sign_with_all(&harness, &keys).await;

    let node = harness.node(1).pid();
    let first = match image_of(&harness, node).await {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => need::missing(
            "root",
            format!("reading the memory of a node takes CAP_SYS_PTRACE: {error}"),
        ),
        image => image.unwrap(),
    };

    let master_key = std::fs::read_to_string(harness.shelf(SEALING_KEY)).unwrap();
    let master_key = hex::decode(master_key.trim()).unwrap().try_into().unwrap();
    needles.add_halves("master key", &master_key);
    data_keys(&harness, &master_key, &first)
        .await
        .iter()
        .for_each(|key| needles.add_halves("data key", key));

    let none = BTreeSet::new();
    assert_eq!(find(&needles, &first), none, "after the imports");

    harness.restart(&[1]).await;

    let node = harness.node(1).pid();
    let held_by =
        async |harness: &Harness, pid| find(&needles, &image_of(harness, pid).await.unwrap());
    assert_eq!(held_by(&harness, node).await, none, "after a restart");
    sign_with_all(&harness, &keys).await;
    assert_eq!(held_by(&harness, node).await, none, "after signing");

    let child = keyholder::child(&harness, 1).await;
    let in_keyholder = held_by(&harness, child).await;
    keyholder::signal(&harness, child, Signal::KILL);
    keyholder::until_replaced(&harness, 1, child).await;
    sign_with_all(&harness, &keys).await;
    assert_eq!(
        held_by(&harness, node).await,
        none,
        "after a restart of the keyholder"
    );

    // The controls: the search finds the keys where they are.
    let change = |setup: Setup| setup.without_keyholder("the control");
    harness.fleet.reconfigure(change).await.unwrap();
    harness.restart(&[1]).await;
    let node = harness.node(1).pid();

    for found in [in_keyholder, held_by(&harness, node).await] {
        let names: BTreeSet<&str> = found
            .iter()
            .filter_map(|finding| finding.what.split(',').next())
            .collect();
        let names: BTreeSet<&str> = names
            .iter()
            .map(|name| name.trim_end_matches(" reversed"))
            .collect();
        assert_eq!(
            names,
            [
                "data key",
                "imported key",
                "key of the directory",
                "master key"
            ]
            .into()
        );
    }
}

/// Waits until each key has signed.
async fn sign_with_all(harness: &Harness, keys: &[PublicKey]) {
    let since = harness.now();
    let load = harness.steady(keys, &[1]);
    let signed = |key| {
        harness
            .recorder
            .history()
            .answers_of(1, key, since)
            .iter()
            .filter(|one| one.is_ok())
            .count()
    };
    until("signatures of each key", async || {
        keys.iter().all(|key| signed(key) >= 5)
    })
    .await;
    load.stop().await;
}

/// Stops the process meanwhile, so that no secret moves from what is not read yet to what is.
async fn image_of(harness: &Harness, pid: u32) -> std::io::Result<image::Image> {
    let signal = |signal| process::signal(pid, harness.fleet.home(), signal).unwrap();

    signal(Signal::STOP);
    until("all threads to stop", async || image::is_stopped(pid)).await;
    let image = image::of(pid);
    signal(Signal::CONT);
    image
}

fn find(needles: &Needles, image: &image::Image) -> BTreeSet<Finding> {
    image
        .iter()
        .flat_map(|(mapping, bytes)| needles.find(mapping, bytes))
        .collect()
}

/// Opens the cluster's data keys. No answer has their wrapped form, so that comes from the image of
/// a node.
async fn data_keys(
    harness: &Harness,
    master_key: &[u8; 32],
    image: &image::Image,
) -> Vec<[u8; 32]> {
    let config = harness.node_config(1);
    let listed = harness
        .recorder
        .look(&config.api_url(), "/admin/v1/keys/data-keys")
        .await
        .unwrap();
    let listed: Value = serde_json::from_slice(&listed.body).unwrap();

    let fingerprint = MasterKey::from_key_file(&harness.shelf(SEALING_KEY))
        .unwrap()
        .fingerprint();
    let header = [
        &[1][..],
        &fingerprint,
        &hex::decode(harness.fleet.cluster_id().unwrap()).unwrap(),
    ]
    .concat();

    let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, master_key).unwrap());
    let open = |record: &[u8], context: &[u8]| {
        let (nonce, sealed) = record.strip_prefix(&header[..])?.split_first_chunk()?;
        let mut sealed = sealed.to_vec();
        let opened = cipher.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(context),
            &mut sealed,
        );
        <[u8; 32]>::try_from(&*opened.ok()?).ok()
    };

    let secret = |listed: &Value| {
        let context = [
            b"consigner data key",
            &header[..],
            &hex::decode(listed["id"].as_str().unwrap()).unwrap(),
        ]
        .concat();
        let mut records = image
            .iter()
            .flat_map(|(_, bytes)| bytes.windows(WRAPPED_BYTES));
        records
            .find_map(|record| open(record, &context))
            .expect("no wrapped data key")
    };

    listed["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(secret)
        .collect()
}
