//! A node with another network than its cluster's: at init, at every start, and when it is added.

use crate::common::{START, STOP, attestation, consigner, deployment, output, start_dev};
use crate::common::{mainnet, patiently};
use consigner_dev::signing::{Signed, public_keys};
use consigner_rules::network::Fork;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use consigner_testkit::wait::until;
use std::path::PathBuf;

const BOTH_NAMES: &str = "network hoodi is not network mainnet";

/// The files of three nodes, without data.
struct Site {
    dir: tempfile::TempDir,
    port: u16,
}

/// Killed when the test is done with it.
struct Running(Process, PathBuf);

impl Running {
    fn log(&self) -> String {
        std::fs::read_to_string(&self.1).unwrap()
    }

    fn ends_with(mut self, code: i32, reason: &str) {
        let status = eventually("the end of the odd node", || self.0.try_wait().unwrap());
        assert!(
            status.code() == Some(code) && self.log().contains(reason),
            "{status}: {}",
            self.log()
        );
    }
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = reserve_nodes(3);
        let mut dev = start_dev(
            dir.path(),
            &[
                "--nodes",
                "3",
                "--validators",
                "1",
                "--base-port",
                &port.to_string(),
            ],
        );
        dev.until_ready();
        dev.signal(rustix::process::Signal::TERM);
        assert_eq!(dev.ended(STOP).code(), Some(0));

        let site = Self { dir, port };
        for node in 1..=3 {
            std::fs::remove_dir_all(site.file(node, "data")).unwrap();
        }
        site
    }

    fn file(&self, node: u16, name: &str) -> PathBuf {
        self.dir.path().join(format!("node{node}/{name}"))
    }

    /// Starts a node with these lines in the place of its network.
    fn run(&self, node: u16, network: &str) -> Running {
        let text = std::fs::read_to_string(self.file(node, "config.yaml")).unwrap();
        let config = self.file(node, "changed.yaml");
        let log = self.file(node, "run.log");
        std::fs::write(&config, text.replace("network: mainnet", network)).unwrap();
        let stderr = std::fs::File::create(&log).unwrap();
        Running(
            consigner()
                .args(["run", "--config"])
                .arg(config)
                .stderr(stderr)
                .spawn()
                .map(Process)
                .unwrap(),
            log,
        )
    }

    fn start(&self, node: u16, network: &str) -> Running {
        let running = self.run(node, network);
        eventually("the start of a node", || {
            running.log().contains("node started").then_some(())
        });
        running
    }

    fn addresses(&self, node: u16) -> (String, String) {
        let api = self.port + 10 * (node - 1);
        (
            format!("127.0.0.1:{}", api + 1),
            format!("https://127.0.0.1:{api}"),
        )
    }

    /// Repeats `consigner cluster ..` through node 1 until it exits with this code and prints this
    /// text.
    fn cluster(&self, command: &str, code: i32, expected: &str) {
        let certs = self.dir.path().join("certs").display().to_string();
        let access =
            format!("--ca {certs}/ca.pem --cert {certs}/admin.pem --key {certs}/admin-key.pem");
        let line = format!(
            "cluster {command} --endpoint {} {access}",
            self.addresses(1).1
        );

        let begun = std::time::Instant::now();
        loop {
            let (exit_code, stdout, stderr) = output(&line.split(' ').collect::<Vec<_>>());
            if exit_code == code && (stdout.contains(expected) || stderr.contains(expected)) {
                return;
            }
            assert!(
                begun.elapsed() < START,
                "{command}: {exit_code} {stdout} {stderr}"
            );
        }
    }

    fn init(&self, nodes: u16) -> String {
        let member = |node| {
            let (peer, api) = self.addresses(node);
            format!(" --member {node},node{node},{peer},{api}")
        };
        format!(
            "init --no-policy{}",
            (1..=nodes).map(member).collect::<String>()
        )
    }

    fn until_noted(&self, node: u16) {
        eventually("the note of the network", || {
            self.file(node, "data/network").exists().then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_of_another_network_neither_founds_a_cluster_nor_starts_in_it() {
    let site = Site::new();
    let _right = [1, 2].map(|node| site.start(node, "network: mainnet"));

    let odd = site.start(3, "network: hoodi\ngenesis-time: 1606824023");
    assert!(
        odd.log().contains("does not match network hoodi"),
        "{}",
        odd.log()
    );
    site.cluster(&site.init(3), 1, BOTH_NAMES);

    drop(odd);
    let third = site.start(3, "network: mainnet");
    site.cluster(&site.init(3), 0, "is initialised");
    site.until_noted(3);
    drop(third);

    // Mainnet's root, left in the file, does not hide the mismatch.
    let root = mainnet().network().genesis_validators_root().unwrap();
    let hidden = format!("network: hoodi\ngenesis-validators-root: \"{root}\"");
    site.run(3, "network: hoodi").ends_with(2, BOTH_NAMES);
    site.run(3, &hidden).ends_with(2, BOTH_NAMES);

    // As on data of an earlier version.
    std::fs::remove_file(site.file(3, "data/network")).unwrap();
    site.run(3, &hidden).ends_with(1, BOTH_NAMES);

    // Only the other members can detect that this file is wrong.
    let file = "CONFIG_NAME: gnosis-preset\nPRESET_BASE: gnosis\nGENESIS_FORK_VERSION: 0x00000000\nSECONDS_PER_SLOT: 12\n";
    std::fs::write(site.file(3, "odd.yaml"), file).unwrap();
    let odd = site.run(
        3,
        &format!("network: odd.yaml\ngenesis-validators-root: \"{root}\""),
    );
    odd.ends_with(
        1,
        "network gnosis-preset is not network mainnet: SLOTS_PER_EPOCH is 16, not 32",
    );

    let signer = deployment(site.dir.path()).signer(1).unwrap();
    let signer = signer.only(&site.addresses(1).1);
    let has_key = async || {
        public_keys(&signer)
            .await
            .is_ok_and(|keys| !keys.is_empty())
    };
    until("the key", has_key).await;
    let key = public_keys(&signer).await.unwrap()[0];
    let signed = patiently(&signer, &attestation(&mainnet(), key, 1, 1)).await;
    assert!(
        matches!(signed, Signed::Signature(_)),
        "the right nodes go on: {signed:?}"
    );

    let _mended = site.start(3, "network: mainnet");
    site.until_noted(3);
}

#[test]
fn a_node_joins_with_one_more_fork_to_come_and_with_no_other_difference() {
    let site = Site::new();
    let network = |name: &str, more: &str| {
        let file = site.dir.path().join(format!("{name}.yaml"));
        std::fs::write(
            &file,
            format!("GENESIS_FORK_VERSION: 0x00000009\nSECONDS_PER_SLOT: 12\n{more}"),
        )
        .unwrap();
        let root = "07".repeat(32);
        format!(
            "network: {}\ngenesis-validators-root: \"0x{root}\"\ngenesis-time: 1700000000",
            file.display()
        )
    };
    let altair =
        |epoch: u64| format!("ALTAIR_FORK_VERSION: 0x01000009\nALTAIR_FORK_EPOCH: {epoch}\n");

    let _first = site.start(1, &network("devnet", ""));
    site.cluster(&site.init(1), 0, "is initialised");

    let config = std::fs::read_to_string(site.file(2, "config.yaml")).unwrap();
    std::fs::write(
        site.file(2, "config.yaml"),
        config.replace("\ncluster:\n", "\ncluster:\n  join-token-file: token\n"),
    )
    .unwrap();
    site.cluster(
        &format!("join-token --id 2 --to {}", site.file(2, "token").display()),
        0,
        "",
    );
    let (peer, api) = site.addresses(2);
    let add = format!("add --id 2 --peer-addr {peer} --api-url {api}");

    let odd = site.start(2, &network("forked", &altair(5)));
    site.cluster(
        &add,
        1,
        "network devnet is not network forked: fork ALTAIR is unscheduled",
    );

    drop(odd);
    let newer = site.start(2, &network("newer", &altair(90_000_000)));
    site.cluster(&add, 0, "");
    let warning = "the network of node 1 differs: fork ALTAIR is unscheduled there";
    eventually("the warning", || {
        newer.log().contains(warning).then_some(())
    });
    site.cluster("status", 0, warning);
}

#[test]
#[ignore = "slow"]
fn a_node_that_missed_a_correction_of_the_genesis_time_stops() {
    let site = Site::new();
    let file = site.dir.path().join("devnet.yaml");
    std::fs::write(
        &file,
        "GENESIS_FORK_VERSION: 0x00000009\nSECONDS_PER_SLOT: 12\n",
    )
    .unwrap();
    let [wrong, right] = [1_700_000_600, 1_700_000_000].map(|time| {
        format!(
            "network: {}\ngenesis-validators-root: \"0x{}\"\ngenesis-time: {time}",
            file.display(),
            "07".repeat(32)
        )
    });

    let nodes = [1, 2, 3].map(|node| site.start(node, &wrong));
    site.cluster(&site.init(3), 0, "is initialised");
    (1..=3).for_each(|node| site.until_noted(node));
    drop(nodes);

    let _corrected = [1, 2].map(|node| {
        std::fs::remove_file(site.file(node, "data/network")).unwrap();
        site.start(node, &right)
    });
    site.run(3, &wrong)
        .ends_with(1, "genesis-time is 1700000600, not 1700000000");
}

/// Sepolia up to Fulu, as releases before its Gloas row know it.
fn sepolia_without_gloas(site: &Site) -> String {
    let sepolia = consigner_rules::Network::by_name("sepolia").unwrap();
    let mut lines = [
        "CONFIG_NAME: sepolia",
        "SECONDS_PER_SLOT: 12",
        "GENESIS_FORK_VERSION: 0x90000069",
    ]
    .map(String::from)
    .to_vec();

    for fork in Fork::ALL
        .iter()
        .copied()
        .filter(|fork| (Fork::Altair..Fork::Gloas).contains(fork))
    {
        lines.push(format!(
            "{fork}_FORK_VERSION: {}",
            sepolia.fork_version(fork).unwrap()
        ));
        lines.push(format!("{fork}_FORK_EPOCH: {}", sepolia.fork_epoch(fork)));
    }

    let file = site.dir.path().join("sepolia.yaml");
    std::fs::write(&file, lines.join("\n")).unwrap();
    format!(
        "network: {}\ngenesis-validators-root: \"{}\"",
        file.display(),
        sepolia.genesis_validators_root().unwrap()
    )
}

#[test]
#[ignore = "slow"]
fn a_cluster_learns_a_past_fork_node_by_node_and_the_first_node_can_go_back() {
    let site = Site::new();
    let old = sepolia_without_gloas(&site);
    let [first, _second, third] = [1, 2, 3].map(|node| site.start(node, &old));
    site.cluster(&site.init(3), 0, "is initialised");
    (1..=3).for_each(|node| site.until_noted(node));
    let notes_gloas = |node| {
        std::fs::read_to_string(site.file(node, "data/network"))
            .unwrap()
            .contains("GLOAS")
    };

    drop(third);
    let third = site.start(3, "network: sepolia");
    let warning = "the network of node 1 differs: fork GLOAS is unscheduled there";
    eventually("the warning", || {
        third.log().contains(warning).then_some(())
    });

    drop(third);
    drop(site.start(3, &old));

    drop(first);
    let _upgraded = [1, 3].map(|node| site.start(node, "network: sepolia"));
    eventually("the new notes", || {
        (notes_gloas(1) && notes_gloas(3)).then_some(())
    });
    site.cluster(
        "status",
        0,
        "the network of node 2 differs: fork GLOAS is unscheduled there",
    );
}
