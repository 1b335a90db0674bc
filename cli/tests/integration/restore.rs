//! The drill of docs/reference/recovery.md, a restore by hand, and what `cluster restore` refuses.

use crate::common::{self, attestation, binary, deployment, mainnet, output};
use consigner_client::ClusterClient;
use consigner_dev::signing::{Chain, Duty, Signed, Vote, public_keys, sign};
use consigner_keys::development::interop_secret;
use consigner_net::ClientTls;
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_status::NodeStatus;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::{Process, command};
use consigner_testkit::wait::eventually;
use consigner_testkit::{manual, need};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A machine that builds beside the test is slow.
const DEADLINE: Duration = Duration::from_secs(120);

/// A directory in which the document's commands work unchanged.
struct Drill {
    dir: tempfile::TempDir,
    base_port: u16,
}

impl Drill {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(binary(), dir.path().join("bin/consigner")).unwrap();
        Self {
            dir,
            base_port: reserve_nodes(3),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs one step of the restore by hand, and returns its output.
    fn step(&self, name: &str) -> String {
        let mut steps = include_str!("restore-by-hand.sh").split("\n## ");
        self.run(
            steps
                .find_map(|section| section.strip_prefix(name))
                .unwrap(),
        )
    }

    fn run(&self, script: &str) -> String {
        let path = format!(
            "{}:{}",
            self.path("bin").display(),
            std::env::var("PATH").unwrap()
        );
        // Output goes to a file: a process that a step leaves running would keep a pipe open.
        let printed = self.path("printed");
        let file = std::fs::File::create(&printed).unwrap();
        let mut command = command("/bin/sh");
        command
            .args(["-eu", "-c", script])
            .current_dir(self.dir.path())
            .env("PATH", path);
        command
            .env("BASE_PORT", self.base_port.to_string())
            .stdin(std::process::Stdio::null());
        let status = command
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .status()
            .unwrap();

        let printed = std::fs::read_to_string(printed).unwrap();
        let log = |file| std::fs::read_to_string(self.path(file)).unwrap_or_default();
        assert!(
            status.success(),
            "{script}: {printed}\n{}\n{}",
            log("dev.log"),
            log("new/node1/log")
        );
        printed
    }

    /// A client of the new cluster's first node.
    fn client(&self, name: &str) -> ClusterClient {
        self.client_of(name, 1)
    }

    fn client_of(&self, name: &str, node: u16) -> ClusterClient {
        let file = |end: &str| self.path(&format!("new/certs/{name}{end}"));
        let tls = ClientTls {
            cert: file(".pem"),
            key: file("-key.pem"),
            ca: self.path("new/certs/ca.pem"),
        };
        let port = self.base_port + 10 * (node - 1);
        ClusterClient::new(vec![format!("https://127.0.0.1:{port}")], &tls, 1).unwrap()
    }
}

impl Drop for Drill {
    /// Stops the processes that the steps left running, by their recorded pids.
    fn drop(&mut self) {
        let nodes = (1..=3).flat_map(|id| ["old", "new"].map(|dir| format!("{dir}/node{id}/pid")));
        for file in nodes.chain(["dev.pid".to_owned()]) {
            let pid = std::fs::read_to_string(self.path(&file))
                .ok()
                .and_then(|text| text.trim().parse().ok());
            if let Some(pid) = pid.filter(|pid| is_ours(*pid, self.dir.path())) {
                consigner_dev::dev::signal_pid(pid, rustix::process::Signal::KILL);
            }
        }
    }
}

/// The pid may have been reused since.
fn is_ours(pid: u32, dir: &Path) -> bool {
    std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(dir))
}

/// Signs or is refused; retries while the cluster is unavailable.
async fn patiently(client: &ClusterClient, duty: &Duty) -> Signed {
    let until = std::time::Instant::now() + DEADLINE;
    loop {
        match sign(client, duty).await {
            Ok(answer @ (Signed::Signature(_) | Signed::Refused(_))) => return answer,
            other => assert!(std::time::Instant::now() < until, "{other:?}"),
        }
    }
}

fn vote(chain: &Chain, key: PublicKey, source: u64, target: u64) -> Duty {
    let vote = Vote {
        slot: chain.first_slot(target),
        source,
        target,
        head: 1,
    };
    Duty {
        public_key: key,
        body: chain.attestation(&vote),
    }
}

#[test]
#[ignore = "slow"]
fn the_drill_of_the_document() {
    let printed = Drill::new().run(
        &manual::steps("drill")
            .into_iter()
            .map(manual::block)
            .collect::<String>(),
    );
    for expected in [
        "the disk of node 3",
        "1 keys were re-encrypted",
        "3 of 3 nodes serve",
        "Done.",
    ] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_cluster_is_restored_by_hand() {
    let drill = Drill::new();
    drill.step("start");
    let signer = deployment(&drill.path("old")).signer(1).unwrap();
    let (chain, keys) = (mainnet(), public_keys(&signer).await.unwrap());
    let key = keys[0];

    // Backed up while it signs.
    let enough = Arc::new(AtomicBool::new(false));
    let signing = tokio::spawn({
        let (enough, signer, chain) = (Arc::clone(&enough), signer.clone(), chain.clone());
        async move {
            let mut step = 0;
            while !enough.load(Ordering::Relaxed) || step < 3 {
                step += 1;
                let answer = patiently(&signer, &attestation(&chain, key, step, 1)).await;
                assert!(matches!(answer, Signed::Signature(_)), "{answer:?}");
            }
            step
        }
    });

    let printed = tokio::task::block_in_place(|| drill.step("back-up"));
    assert!(
        printed.contains("the backup is good") && printed.contains("4 sealed"),
        "{printed}"
    );

    enough.store(true, Ordering::Relaxed);
    // A signature that the backup does not contain.
    let last = signing.await.unwrap() + 1;
    let newest = attestation(&chain, key, last, 1);
    assert!(matches!(
        patiently(&signer, &newest).await,
        Signed::Signature(_)
    ));

    let poisoned = poison(&drill, &signer, &chain, &keys).await;
    refusals_of_backups(&drill);

    drill.step("lose");
    drill.step("configure");
    refusals_of_restores(&drill);
    keys_come_back_only_if_somebody_says_so(&drill);
    a_slow_clock_is_refused(&drill);

    let printed = drill.step("restore");
    for expected in [
        "survivor, base",
        "backup",
        "4 keys were re-encrypted",
        "cluster resume --at-epoch",
        "revoke its access",
    ] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    assert!(
        named(&printed, &keys) == poisoned && !printed.contains("42187501"),
        "{printed}"
    );

    drill.step("run");
    let (signer, admin) = (drill.client("client"), drill.client("admin"));

    // Nothing is signed until it has a floor.
    let later = vote(&chain, key, 600_000, 600_001);
    eventually_says(&signer, &later, "consigner cluster resume").await;
    eventually_says(
        &signer,
        &Duty {
            public_key: key,
            body: chain.randao(1),
        },
        "consigner cluster resume",
    )
    .await;

    for path in ["/ready", "/healthcheck", "/leader"] {
        assert_eq!(
            admin
                .probe(path, Duration::from_secs(30))
                .await
                .map(|status| status.as_u16()),
            Some(503),
            "{path}"
        );
    }

    no_history_is_handed_out(&admin).await;

    let printed = drill.step("resume");
    assert_eq!(named(&printed, &keys), poisoned, "{printed}");
    assert!(
        printed.contains("is 2 epochs after the current epoch") && printed.contains("2534-"),
        "{printed}"
    );

    let floor = marks(&drill, key);
    assert!(
        floor.target > chain.newest_fork_epoch() + 10 + last,
        "above everything that was signed: {floor:?}"
    );
    assert_eq!(floor.slot + 1, chain.first_slot(floor.target + 1));

    for old in [
        newest,
        attestation(&chain, key, last, 2),
        vote(&chain, key, floor.target - 1, floor.target),
    ] {
        assert!(matches!(patiently(&signer, &old).await, Signed::Refused(_)));
    }

    for key in keys {
        let duty = vote(&chain, key, floor.target, floor.target + 1);
        if poisoned.contains(&key) {
            assert!(
                matches!(patiently(&signer, &duty).await, Signed::Refused(_)),
                "it keeps its records"
            );
            continue;
        }
        let Signed::Signature(signature) = patiently(&signer, &duty).await else {
            panic!("not signed")
        };
        assert!(chain.verify(&duty, &signature).unwrap());
    }

    drill.step("grow");
    all_vote(&admin).await;
    let third = drill.client_of("client", 3);
    let duty = vote(&chain, key, floor.target + 1, floor.target + 2);
    assert!(
        matches!(patiently(&third, &duty).await, Signed::Signature(_)),
        "through a node that joined"
    );

    let twice = vote(&chain, key, floor.target, floor.target + 2);
    assert!(matches!(
        patiently(&third, &twice).await,
        Signed::Refused(_)
    ));
}

/// Puts the records of two validators into the future, by a watermark and by a vote.
async fn poison(
    drill: &Drill,
    signer: &ClusterClient,
    chain: &Chain,
    keys: &[PublicKey],
) -> Vec<PublicKey> {
    let old = drill.path("old").display().to_string();
    let key = keys[1].to_string();
    let mut raise = vec![
        "history",
        "watermark",
        "raise",
        "--dir",
        &old,
        "--keys",
        &key,
        "--yes",
    ];
    raise.extend([
        "--slot",
        "1350000000",
        "--source",
        "42000000",
        "--target",
        "42000001",
    ]);

    refuses(&raise, "ends in epoch 42187500 (2534-");

    raise.push("--allow-future");
    let (code, printed, stderr) = output(&raise);
    assert!(
        code == 0 && printed.contains("lies in the future, at 2534-"),
        "{printed} {stderr}"
    );

    let far = vote(chain, keys[2], 9_000_000, 9_000_001);
    assert!(matches!(
        patiently(signer, &far).await,
        Signed::Signature(_)
    ));

    // Both records must reach the disk that will survive.
    let survivor = format!("https://127.0.0.1:{}", drill.base_port + 20);
    let shown = ["history", "watermark", "show", "--endpoint", &survivor];
    let file = |name: &str| format!("{old}/certs/{name}.pem");
    let access = [
        "--ca",
        &file("ca"),
        "--cert",
        &file("admin"),
        "--key",
        &file("admin-key"),
    ];
    let shown: Vec<&str> = shown.into_iter().chain(access).collect();
    eventually("the vote on node 3", || {
        output(&shown).1.contains("9000001").then_some(())
    });
    keys[1..3].to_vec()
}

/// The validators that a command reports as being in the future.
fn named(printed: &str, keys: &[PublicKey]) -> Vec<PublicKey> {
    keys.iter()
        .copied()
        .filter(|key| printed.contains(&format!("{key} has records in the future")))
        .collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Highest {
    target: u64,
    slot: u64,
}

/// The watermarks of one validator in the new cluster.
fn marks(drill: &Drill, key: PublicKey) -> Highest {
    let file = |name: &str| {
        drill
            .path(&format!("new/certs/{name}.pem"))
            .display()
            .to_string()
    };
    let endpoint = format!("https://127.0.0.1:{}", drill.base_port);
    let key = key.to_string();
    let shown = [
        "history",
        "watermark",
        "show",
        "--json",
        "--keys",
        &key,
        "--endpoint",
        &endpoint,
    ];
    let access = [
        "--ca",
        &file("ca"),
        "--cert",
        &file("admin"),
        "--key",
        &file("admin-key"),
    ];

    let (_, printed, stderr) = output(&shown.into_iter().chain(access).collect::<Vec<_>>());
    let answer: serde_json::Value = serde_json::from_str(&printed).expect(&stderr);
    let mark = |name: &str| answer["data"][0][name].as_str().unwrap().parse().unwrap();
    Highest {
        target: mark("target_epoch"),
        slot: mark("slot"),
    }
}

/// Waits until every node reports three voters; a slow node is left out of a status.
async fn all_vote(admin: &ClusterClient) {
    let until = std::time::Instant::now() + DEADLINE;
    let voters = |status: &NodeStatus| status.voters == [1, 2, 3];
    loop {
        let status = consigner_client::admin::status(admin).await;
        let nodes = status
            .as_ref()
            .map(|status| status.nodes.as_slice())
            .unwrap_or_default();
        if nodes.len() == 3
            && nodes
                .iter()
                .all(|node| node.status.as_ref().is_some_and(voters))
        {
            return;
        }
        assert!(std::time::Instant::now() < until, "not all vote");
    }
}

/// Until it has a floor, a restored cluster's histories lack what was signed after the backup. A
/// signer that took one over would sign that again.
async fn no_history_is_handed_out(admin: &ClusterClient) {
    let exported = consigner_client::admin::export(admin).await;
    // A key that is not here, so that the drill keeps its own.
    let deleted =
        consigner_client::keys::delete(&admin.clone().into(), &[interop_secret(9).public_key()])
            .await;

    for refused in [exported.err(), deleted.err()] {
        let reason = refused.unwrap().to_string();
        assert!(reason.contains("signed after its backup"), "{reason}");
    }
}

/// The answer to a request that is refused for a while.
async fn eventually_says(client: &ClusterClient, duty: &Duty, what: &str) {
    let until = std::time::Instant::now() + DEADLINE;
    loop {
        match sign(client, duty).await {
            Ok(Signed::Other(http::StatusCode::SERVICE_UNAVAILABLE, reason))
                if reason.contains(what) =>
            {
                return;
            }
            Ok(Signed::Signature(_)) => panic!("signed without a floor"),
            other => assert!(std::time::Instant::now() < until, "{other:?}"),
        }
    }
}

fn private(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

/// Runs a command that must refuse with this reason.
fn refuses(arguments: &[&str], reason: &str) {
    let (code, stdout, stderr) = output(arguments);
    assert_eq!((code, stdout.as_str()), (1, ""), "{arguments:?}: {stderr}");
    assert!(stderr.contains(reason), "expected {reason:?}: {stderr}");
}

fn refusals_of_backups(drill: &Drill) {
    let text = |name: &str| drill.path(name).display().to_string();
    let (backup, pass, old, wrong) = (
        text("backup.consigner"),
        text("backup.pass"),
        text("old"),
        text("wrong.pass"),
    );
    private(Path::new(&wrong), "another passphrase than that");
    let verify = |file: &str, pass: &str, reason: &str| {
        refuses(
            &[
                "cluster",
                "backup",
                "verify",
                file,
                "--passphrase-file",
                pass,
            ],
            reason,
        );
    };

    verify(&backup, &wrong, "wrong passphrase for this backup");

    let whole = std::fs::read(&backup).unwrap();
    let damaged = text("damaged");
    let mut flipped = whole.clone();
    flipped[200] ^= 1;
    for (content, reason) in [
        (flipped, "damaged in part 1 of 1"),
        (whole[..whole.len() - 9].to_vec(), "damaged in part 1 of 1"),
        (
            b"CNSGNbak\x02\0\0\0".to_vec(),
            "format 2; this version reads 1",
        ),
        (b"{}".to_vec(), "not a consigner backup"),
    ] {
        std::fs::write(&damaged, content).unwrap();
        verify(&damaged, &pass, reason);
    }

    let again = [
        "cluster",
        "backup",
        "--dir",
        &old,
        "--to",
        &backup,
        "--passphrase-file",
        &pass,
    ];
    refuses(&again, "never overwrites");
    assert_eq!(std::fs::read(&backup).unwrap(), whole);
}

fn refusals_of_restores(drill: &Drill) {
    let text = |name: &str| drill.path(name).display().to_string();
    let (config, survivor) = (text("new/node1/config.yaml"), text("old/node3/data"));
    let (backup, pass, wrong) = (
        text("backup.consigner"),
        text("backup.pass"),
        text("wrong.pass"),
    );
    let restore = |config: &str, rest: &[&str], reason: &str| {
        let mut arguments = vec!["cluster", "restore", "--yes", "--config", config];
        arguments.extend(rest);
        refuses(&arguments, reason);
        assert!(
            !drill.path("new/node1/data").exists(),
            "nothing was written: {reason}"
        );
    };

    restore(
        &config,
        &[],
        "no backup, survivor, archive or interchange file",
    );
    restore(
        &config,
        &["--backup", &backup, "--passphrase-file", &wrong],
        "wrong passphrase for this backup",
    );
    restore(
        &config,
        &["--backup", &text("damaged"), "--passphrase-file", &pass],
        "not a consigner backup",
    );
    restore(
        &config,
        &["--survivor", &text("old")],
        "is not the data directory of a node",
    );
    restore(
        &config,
        &["--survivor", &survivor, "--resume-at-epoch", "100"],
        "is too early",
    );
    restore(
        &config,
        &["--survivor", &survivor, "--resume-at-epoch", "9000000"],
        "no validator would sign until then",
    );
    restore(
        &config,
        &["--survivor", &survivor, "--resume-at-epoch", "42187501"],
        "begins at 2534-",
    );

    let policy = text("policy.yaml");
    std::fs::write(
        &policy,
        "version: 1\nroles:\n  vc: {keys: all, operations: [duties]}\nclients: []\n",
    )
    .unwrap();
    restore(
        &config,
        &["--survivor", &survivor, "--policy", &policy],
        "nobody could resume the new cluster",
    );

    let foreign = text("foreign.json");
    let other = Interchange::minimal(consigner_rules::Root([1; 32]), Vec::new()).to_json();
    std::fs::write(&foreign, other).unwrap();
    restore(
        &config,
        &["--survivor", &survivor, "--interchange", &foreign],
        "belongs to the chain",
    );

    // An interchange file has no date, so only its records can reveal a slow clock.
    let network = mainnet().network().clone();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let soon = network.epoch_at_time(now * 1000).unwrap() + 10;
    for (target, reason) in [
        (soon, "or the clock is behind"),
        (soon + 1_000, "only with --allow-future"),
    ] {
        let history = consigner_rules::command::Floor {
            slot: 1,
            source: 1,
            target,
        }
        .as_import(PublicKey([9; 48]));
        let file = Interchange::minimal(network.genesis_validators_root().unwrap(), vec![history]);
        std::fs::write(&foreign, file.to_json()).unwrap();
        restore(
            &config,
            &["--interchange", &foreign, "--resume-at-epoch", "now"],
            reason,
        );
    }

    // Refused over existing data, and under the old cluster's id.
    restore(
        &text("old/node3/config.yaml"),
        &["--backup", &backup, "--passphrase-file", &pass],
        "is not empty",
    );
    restore(
        &text("old/node1/config.yaml"),
        &["--survivor", &survivor],
        "needs a new id",
    );
    assert!(!drill.path("old/node1/data").exists());

    // Another chain.
    let yaml = std::fs::read_to_string(&config).unwrap();
    let hoodi = text("new/node1/hoodi.yaml");
    std::fs::write(&hoodi, yaml.replace("network: mainnet", "network: hoodi")).unwrap();
    restore(
        &hoodi,
        &["--survivor", &survivor],
        "network hoodi is not network mainnet",
    );

    // A key file that opens nothing of the old cluster.
    let strange = text("new/node1/strange.yaml");
    std::fs::write(&strange, yaml.replace("../sealing.key", "../other.key")).unwrap();
    private(
        &drill.path("new/other.key"),
        &format!("{}2e", "1f".repeat(31)),
    );
    restore(&strange, &["--survivor", &survivor], "fingerprint");
}

/// Only the survivor's recent timestamps reveal that this clock is an hour behind.
fn a_slow_clock_is_refused(drill: &Drill) {
    let (config, survivor) = (
        drill.path("new/node1/config.yaml"),
        drill.path("old/node3/data"),
    );

    let mut command = command(binary());
    command
        .args(["cluster", "restore", "--config"])
        .arg(config)
        .arg("--survivor")
        .arg(&survivor);
    command.envs(need::wrong_clock(-3_600));

    let output = command.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    for expected in [
        "the clock of this machine is behind",
        "set the clock",
        &survivor.display().to_string(),
    ] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
    assert!(
        !drill.path("new/node1/data").exists(),
        "nothing was written"
    );
}

/// One disk of three may lack a deletion, and so may a backup.
fn keys_come_back_only_if_somebody_says_so(drill: &Drill) {
    let config = drill.path("new/node1/config.yaml").display().to_string();
    let survivor = drill.path("old/node3/data").display().to_string();
    let arguments = [
        "cluster",
        "restore",
        "--config",
        &config,
        "--survivor",
        &survivor,
    ];

    let (code, _, stderr) = output(&arguments);
    assert!(
        code == 2 && stderr.contains("4 keys will be restored") && stderr.contains("--deleted"),
        "{code} {stderr}"
    );

    let no = drill.path("no");
    std::fs::write(&no, "no\n").unwrap();
    let answered = common::consigner()
        .args(arguments)
        .stdin(std::fs::File::open(&no).unwrap())
        .output()
        .unwrap();
    assert_eq!(
        answered.status.code(),
        Some(1),
        "{}",
        String::from_utf8_lossy(&answered.stderr)
    );
    assert!(
        !drill.path("new/node1/data").exists(),
        "nothing was written"
    );
}

#[test]
fn a_running_node_is_neither_read_nor_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let base_port = reserve_nodes(1).to_string();
    let mut dev = common::start_dev(dir.path(), &["--nodes", "1", "--base-port", &base_port]);
    dev.until_ready();

    let node = dir.path().join("node1");
    let config = node.join("config.yaml");
    let other = node.join("other.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(
        &other,
        text.replace("data-dir: data", "data-dir: elsewhere"),
    )
    .unwrap();
    let data = node.join("data").display().to_string();

    let restore = |config: &Path, reason: &str| {
        let config = config.display().to_string();
        refuses(
            &[
                "cluster",
                "restore",
                "--config",
                &config,
                "--survivor",
                &data,
            ],
            reason,
        );
    };

    restore(&config, "is in use by a running node");
    restore(&other, "stop the node first");
    assert!(!node.join("elsewhere").exists());

    // It was not restored, so there is nothing to resume.
    let dir_text = dir.path().display().to_string();
    eventually("the refusal", || {
        let (code, _, stderr) =
            output(&["cluster", "resume", "--dir", &dir_text, "--at-epoch", "now"]);
        assert_eq!(code, 1, "{stderr}");
        stderr.contains("is not waiting for a floor").then_some(())
    });
}

/// A killed restore must not leave a directory that looks fresh, where a cluster could start
/// without the histories.
#[test]
fn a_killed_restore_leaves_nothing_that_starts() {
    interrupt_and_repeat(None);
}

#[test]
#[ignore = "needs root"]
fn root_restores_for_the_owner_of_the_directory() {
    need::root();
    interrupt_and_repeat(Some(4_242));
}

fn interrupt_and_repeat(node_user: Option<u32>) {
    let dir = tempfile::tempdir().unwrap();
    let base_port = reserve_nodes(1).to_string();
    let mut dev = common::start_dev(dir.path(), &["--nodes", "1", "--base-port", &base_port]);
    dev.until_ready();
    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(common::STOP).code(), Some(0));

    let node = dir.path().join("node1");
    let data = node.join("data");
    let survivor = dir.path().join("survivor");
    let config = node.join("config.yaml");
    std::fs::rename(&data, &survivor).unwrap();

    // A restore needs a new cluster id.
    let yaml = std::fs::read_to_string(&config).unwrap();
    let id = yaml
        .split('"')
        .find(|text| text.len() == 34 && text.starts_with("0x"))
        .unwrap()
        .to_owned();
    std::fs::write(
        &config,
        yaml.replace(&id, &format!("0x{}", "5a".repeat(16))),
    )
    .unwrap();

    let [config, survivor] = [&config, &survivor].map(|path| path.display().to_string());
    let restore = [
        "cluster",
        "restore",
        "--config",
        &config,
        "--survivor",
        &survivor,
    ];

    eventually("a restore that is killed in the middle", || {
        let quiet = std::process::Stdio::null;
        let mut running = Process(
            common::consigner()
                .args(restore)
                .stdout(quiet())
                .stderr(quiet())
                .spawn()
                .unwrap(),
        );

        // The marker exists for milliseconds only, so this loop must not pause.
        let started = std::time::Instant::now();
        while running.try_wait().unwrap().is_none() && !data.join("restoring").exists() {
            assert!(started.elapsed() < DEADLINE, "the restore hangs");
            std::thread::yield_now();
        }
        running.kill().unwrap();
        running.wait().unwrap();
        let is_half = data.join("restoring").exists() && !data.join("initialized").exists();
        if !is_half && data.exists() {
            std::fs::remove_dir_all(&data).unwrap();
        }
        is_half.then_some(())
    });

    let reason =
        "holds a restore that was interrupted, and nothing else: empty this directory and repeat";
    refuses(&["run", "--config", &config], reason);
    refuses(&restore, reason);

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::chown(&data, node_user, node_user).unwrap();

    let (code, printed, stderr) = output(&restore);
    assert_eq!(code, 0, "{stderr}");
    let owner =
        |name: &str| std::os::unix::fs::MetadataExt::uid(&data.join(name).metadata().unwrap());
    assert_eq!(
        ["initialized", "log", "network"].map(owner),
        [owner("."); 3]
    );
    assert!(printed.contains("cluster resume --at-epoch"), "{printed}");
}
