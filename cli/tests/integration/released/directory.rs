//! A kept cluster of `consigner init`: the folder `cluster`, its `chain.yaml` and an `expected.json`.

use crate::common::{START, consigner, output, patiently};
use consigner_base::time::now_ms;
use consigner_client::records::{self, KeySelection};
use consigner_client::{CallError, ClusterClient, retry};
use consigner_dev::signing::{Chain, Duty, Signed, Vote, public_keys};
use consigner_net::ClientTls;
use consigner_rules::{Epoch, Network, PublicKey, Root, Slot};
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use http::StatusCode;
use serde::Deserialize;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

pub const GENESIS_ROOT: &str = "0x9414886b1ebf025db067a4cbd13a0903fbd9733a5372bba1b58bd72c1699b798";

#[derive(Deserialize)]
pub struct Expected {
    pub genesis: u64,
    /// The deleted key is the last.
    pub keys: [PublicKey; 4],
}

pub struct Directory {
    home: tempfile::TempDir,
    pub hosts: &'static [&'static str],
    pub expected: Expected,
    pub chain: Chain,
}

impl Directory {
    pub fn read(home: tempfile::TempDir, hosts: &'static [&'static str]) -> Self {
        let read = |name: &str| fs::read_to_string(home.path().join(name)).unwrap();

        let mut expected: Expected = serde_json::from_str(&read("expected.json")).unwrap();
        expected.keys[..3].sort();
        let root: Root = GENESIS_ROOT.parse().unwrap();
        let network = Network::from_yaml(&read("chain.yaml"), "lab")
            .unwrap()
            .with_genesis_validators_root(root)
            .with_genesis_time(expected.genesis);

        Self {
            home,
            hosts,
            expected,
            chain: Chain::new(network, root),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn text(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    pub fn nodes(&self) -> impl Iterator<Item = String> {
        (1..=self.hosts.len()).map(|id| format!("node{id}"))
    }

    pub fn remaining_keys(&self) -> &[PublicKey] {
        &self.expected.keys[..3]
    }

    pub fn deleted_key(&self) -> PublicKey {
        self.expected.keys[3]
    }

    /// The archive's certificates expire, and so do its CAs, which `init renew` would keep. So all
    /// are replaced with those that `init` makes today for the same names and these flags.
    pub fn replace_certificates(&self, flags: &[&str]) {
        let fresh = self.text("fresh");
        let hosts = self.hosts.join(",");
        let init = ["init", "--to", &fresh, "--network=hoodi", "--host", &hosts];
        succeeds(
            &[
                &init,
                &["--fee-recipient=any", "--no-doppelganger-protection"][..],
                flags,
            ]
            .concat(),
        );

        let of_nodes = self.nodes().map(|node| format!("{node}/tls"));
        let of_callers = ["admin", "clients/validator"].map(str::to_owned);
        for folder in of_nodes.chain(of_callers) {
            for file in fs::read_dir(self.path("fresh").join(&folder)).unwrap() {
                let from = file.unwrap().path();
                if from
                    .extension()
                    .is_some_and(|str| str == "pem" || str == "key")
                {
                    let to = self.path("cluster").join(&folder);
                    fs::copy(&from, to.join(from.file_name().unwrap())).unwrap();
                }
            }
        }
    }

    /// Starts the nodes from the configuration that the release wrote.
    pub fn start(&self) -> Vec<Process> {
        self.nodes().map(|node| self.start_node(&node)).collect()
    }

    fn start_node(&self, node: &str) -> Process {
        let config = self.path(&format!("cluster/{node}/consigner.yaml"));
        self.spawn(node, consigner().args(["run", "--config"]).arg(config))
    }

    /// Runs a node with this command. Its log is printed if the test fails.
    pub fn spawn(&self, node: &str, command: &mut Command) -> Process {
        let log = File::create(self.path(&format!("{node}.log"))).unwrap();
        let child = command
            // A full or starved machine must not fail the test.
            .env("CONSIGNER_DISK_WARN_PERCENT", "98")
            .env("CONSIGNER_DISK_STOP_PERCENT", "99")
            .env("CONSIGNER_RAFT_LEADER_WAIT", "5s")
            .env("CONSIGNER_RAFT_LEASE", "3s")
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        Process(child.unwrap())
    }

    /// The certificate of this folder.
    pub fn identity(&self, folder: &str) -> ClientTls {
        let [ca, cert, key] =
            ["ca", "cert", "key"].map(|file| self.path(&format!("cluster/{folder}/{file}.pem")));
        ClientTls { cert, key, ca }
    }

    /// A caller of one node, with the certificate of this folder.
    pub fn client(&self, folder: &str, host: &str) -> ClusterClient {
        ClusterClient::new(vec![format!("https://{host}")], &self.identity(folder), 1).unwrap()
    }

    /// A block in this slot, and an attestation from the epoch before it.
    pub fn duties(&self, public_key: PublicKey, slot: Slot, head: u64) -> [Duty; 2] {
        let target = self.chain.network().epoch_at_slot(slot);
        let vote = Vote {
            slot,
            source: target - 1,
            target,
            head,
        };
        [self.chain.block(slot, head), self.chain.attestation(&vote)]
            .map(|body| Duty { public_key, body })
    }

    pub fn current_slot(&self) -> Slot {
        self.chain.network().slot_at_time(now_ms()).unwrap()
    }

    pub async fn assert_signs(&self, client: &ClusterClient, duty: &Duty) {
        let answer = patiently(client, duty).await;
        let Signed::Signature(signature) = answer else {
            panic!("{duty:?}: {answer}")
        };
        assert!(self.chain.verify(duty, &signature).unwrap(), "{duty:?}");
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in self.nodes() {
                let log = fs::read_to_string(self.path(&format!("{node}.log")));
                println!("{node}:\n{}", log.unwrap_or_default());
            }
        }
    }
}

#[track_caller]
pub fn succeeds(arguments: &[&str]) {
    let (code, stdout, stderr) = output(arguments);
    assert_eq!(code, 0, "{arguments:?}: {stdout}{stderr}");
}

pub async fn has_the_remaining_keys(directory: &Directory, host: &str) {
    let signer = directory.client("clients/validator", host);
    let mut listed = public_keys(&signer).await.unwrap();
    listed.sort();
    assert_eq!(listed, directory.remaining_keys(), "{host}");

    let reveal = |public_key| Duty {
        public_key,
        body: directory.chain.randao(directory.current_slot()),
    };
    for key in listed {
        directory.assert_signs(&signer, &reveal(key)).await;
    }

    let answer = patiently(&signer, &reveal(directory.deleted_key())).await;
    assert!(
        matches!(answer, Signed::Other(StatusCode::NOT_FOUND, _)),
        "{host} has the deleted key: {answer}"
    );
}

/// Waits for the first epoch above all floors and histories, and returns its first slot.
pub async fn until_floors_pass(directory: &Directory) -> Slot {
    let admin = directory.client("admin", directory.hosts[0]);
    let ask = || records::watermarks(&admin, &KeySelection::All);
    let shown = retry(START, CallError::is_transient, ask).await.unwrap();
    let targets = shown
        .data
        .into_iter()
        .map(|line| line.marks.target_epoch.unwrap().parse::<Epoch>().unwrap());

    let slot = directory.chain.first_slot(targets.max().unwrap() + 1);
    until("the chain to pass the floors", async || {
        directory.current_slot() >= slot
    })
    .await;
    slot
}

/// Asks each of the first three hosts for another key.
pub async fn signs_above_the_floors(directory: &Directory) {
    let slot = until_floors_pass(directory).await;

    for (host, key) in directory.hosts.iter().zip(directory.remaining_keys()) {
        let signer = directory.client("clients/validator", host);
        for duty in directory.duties(*key, slot, 1) {
            directory.assert_signs(&signer, &duty).await;
        }
        for rival in directory.duties(*key, slot, 2) {
            let answer = patiently(&signer, &rival).await;
            assert!(matches!(answer, Signed::Refused(_)), "{host}: {answer}");
        }
    }
}
