//! The cluster that 0.2.0 ran from a directory of `consigner init`: `fe570577.init.tar.xz`.
//!
//! Its three nodes have keyholders, and its chain has slots of 1 s and epochs of four slots. Four
//! keys signed, and the last of them was deleted. Then an outage set a floor, and the other three
//! signed above it. Beside `cluster`, the archive has the keystores and an `expected.json`.

use super::{signer_at, unpack};
use crate::common::{STOP, consigner, deployment, output, patiently, start_dev};
use consigner_api::client::ClusterClient;
use consigner_api::client::records::{self, KeySelection};
use consigner_api::wire::Marks;
use consigner_base::time::now_ms;
use consigner_dev::signing::{Chain, Duty, Signed, Vote, public_keys, sign};
use consigner_net::ClientTls;
use consigner_raft::restore::Source;
use consigner_rules::slashing::{Floor, FloorCause};
use consigner_rules::{Epoch, Network, PublicKey, Root, Slot};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::need;
use consigner_testkit::ports::{Reservation, reserve_nodes};
use consigner_testkit::process::Process;
use consigner_testkit::wait::until;
use http::StatusCode;
use serde::Deserialize;
use std::fs::{self, File};
use std::path::PathBuf;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

/// The members' addresses are part of the stored data.
const FIRST_PORT: u16 = 19400;
const HOSTS: [&str; 3] = ["127.0.0.1:19400", "127.0.0.1:19410", "127.0.0.1:19420"];

const GENESIS_ROOT: &str = "0x9414886b1ebf025db067a4cbd13a0903fbd9733a5372bba1b58bd72c1699b798";

/// The floor that the outage set.
const FLOOR: Floor = Floor {
    slot: 400_033,
    source: 100_007,
    target: 100_008,
};

/// The slot of the last block, and the source and target of the last attestation, of each key that
/// remains and of the deleted one.
const LAST_SIGNED: (Slot, Epoch, Epoch) = (400_036, 100_008, 100_009);
const LAST_SIGNED_BY_DELETED: (Slot, Epoch, Epoch) = (400_006, 100_000, 100_001);

#[derive(Deserialize)]
struct Expected {
    genesis: u64,
    /// The deleted key is the last.
    keys: [PublicKey; 4],
}

struct Directory {
    home: tempfile::TempDir,
    expected: Expected,
    chain: Chain,
}

impl Directory {
    fn unpack() -> Self {
        need::program("xz");
        let home = unpack("fe570577", ".init.tar.xz");
        let read = |name: &str| fs::read_to_string(home.path().join(name)).unwrap();

        let expected: Expected = serde_json::from_str(&read("expected.json")).unwrap();
        let root: Root = GENESIS_ROOT.parse().unwrap();
        let network = Network::from_yaml(&read("chain.yaml"), "lab")
            .unwrap()
            .with_genesis_validators_root(root)
            .with_genesis_time(expected.genesis);

        Self {
            home,
            expected,
            chain: Chain::new(network, root),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn remaining_keys(&self) -> &[PublicKey] {
        &self.expected.keys[..3]
    }

    fn deleted_key(&self) -> PublicKey {
        self.expected.keys[3]
    }

    fn last_signed(&self, key: PublicKey) -> (Slot, Epoch, Epoch) {
        if key == self.deleted_key() {
            LAST_SIGNED_BY_DELETED
        } else {
            LAST_SIGNED
        }
    }

    /// The archive's certificates expire, and so do its CAs, which `init renew` would keep. So all
    /// are replaced with those that `init` makes today for the same names.
    fn replace_certificates(&self) {
        let (fresh, hosts) = (self.text("fresh"), HOSTS.join(","));
        succeeds(&["init", "--to", &fresh, "--network=hoodi", "--host", &hosts]);

        let of_nodes = NODES.map(|node| format!("{node}/tls"));
        let of_callers = ["admin", "clients/validator"].map(str::to_owned);
        for folder in of_nodes.iter().chain(&of_callers) {
            for file in fs::read_dir(self.path("fresh").join(folder)).unwrap() {
                let from = file.unwrap().path();
                if from
                    .extension()
                    .is_some_and(|it| it == "pem" || it == "key")
                {
                    let to = self.path("cluster").join(folder);
                    fs::copy(&from, to.join(from.file_name().unwrap())).unwrap();
                }
            }
        }
    }

    /// Starts a node from the configuration that 0.2.0 wrote.
    fn start(&self, node: &str) -> Process {
        let log = File::create(self.path(&format!("{node}.log"))).unwrap();
        let child = consigner()
            .args(["run", "--config"])
            .arg(self.path(&format!("cluster/{node}/consigner.yaml")))
            // A full or starved machine must not fail the test.
            .env("CONSIGNER_DISK_WARN_PERCENT", "98")
            .env("CONSIGNER_DISK_STOP_PERCENT", "99")
            .env("CONSIGNER_RAFT_LEADER_WAIT", "5s")
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        Process(child.unwrap())
    }

    /// A caller of one node, with the certificate of this folder.
    fn client(&self, folder: &str, host: &str) -> ClusterClient {
        let [ca, cert, key] =
            ["ca", "cert", "key"].map(|file| self.path(&format!("cluster/{folder}/{file}.pem")));
        let tls = ClientTls { cert, key, ca };
        ClusterClient::new(vec![format!("https://{host}")], &tls, 1).unwrap()
    }

    /// A block in this slot, and an attestation from the epoch before it.
    fn duties(&self, public_key: PublicKey, slot: Slot, head: u64) -> [Duty; 2] {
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

    fn current_slot(&self) -> Slot {
        self.chain.network().slot_at_time(now_ms()).unwrap()
    }

    async fn assert_signs(&self, client: &ClusterClient, duty: &Duty) {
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
            for node in NODES {
                let log = fs::read_to_string(self.path(&format!("{node}.log")));
                println!("{node}:\n{}", log.unwrap_or_default());
            }
        }
    }
}

#[track_caller]
fn succeeds(arguments: &[&str]) {
    let (code, stdout, stderr) = output(arguments);
    assert_eq!(code, 0, "{arguments:?}: {stdout}{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_cluster_of_init_opens_whole_pauses_and_resumes() {
    let directory = Directory::unpack();
    disks_have_rules_floor_and_histories(&directory);

    directory.replace_certificates();
    let _ports = Reservation::wait_for(FIRST_PORT, 3);
    wait_for_room();
    let _nodes = NODES.map(|node| directory.start(node));

    for host in HOSTS {
        is_paused(&directory, host).await;
        has_histories(&directory, host).await;
    }

    let cluster = directory.text("cluster");
    succeeds(&["cluster", "resume", "--dir", &cluster, "--at-epoch=now"]);
    succeeds(&["cluster", "status", "--dir", &cluster, "--wait=2min"]);

    for host in HOSTS {
        has_the_remaining_keys(&directory, host).await;
    }
    signs_above_the_new_floor(&directory).await;

    for node in NODES {
        let data = directory.text(&format!("cluster/{node}/data"));
        succeeds(&["audit", "verify", "--data-dir", &data]);
    }
}

/// Only a stopped node shows the floor of 0.2.0. The first entry that a running cluster writes
/// follows a gap, and so raises the floor to the present.
fn disks_have_rules_floor_and_histories(directory: &Directory) {
    for node in NODES {
        let data = directory.path(&format!("cluster/{node}/data"));
        let state = Source::from_survivor(&data).unwrap().state;
        assert_eq!(state.rules_version(), 5, "{node}");

        let floor = state.timeline().floor().unwrap();
        assert_eq!((floor.marks, floor.cause), (FLOOR, FloorCause::Gap));

        for key in directory.expected.keys {
            let history = state.validator(&key).unwrap().history;
            let (block, vote) = (history.block.unwrap(), history.attestation.unwrap());
            assert_eq!(
                (block.max_slot, vote.max_source, vote.max_target),
                directory.last_signed(key),
                "{node}, {key}"
            );
        }
    }
}

async fn is_paused(directory: &Directory, host: &str) {
    let signer = directory.client("clients/validator", host);
    let key = directory.remaining_keys()[0];
    let [block, _] = directory.duties(key, directory.current_slot(), 1);

    until(
        "the cluster to say that it is paused",
        async || match sign(&signer, &block).await {
            Ok(Signed::Other(StatusCode::SERVICE_UNAVAILABLE, reason)) => {
                reason.contains("the cluster is paused")
            }
            Ok(answer) => panic!("{host} has not paused: {answer}"),
            Err(_) => false,
        },
    )
    .await;
}

/// Compares what is recorded below the new floor, because that floor would hide a lost history.
async fn has_histories(directory: &Directory, host: &str) {
    let admin = directory.client("admin", host);
    let mut shown = Vec::new();
    until("the watermarks", async || {
        let answer = records::watermarks(&admin, &KeySelection::All).await;
        answer.map(|watermarks| shown = watermarks.data).is_ok()
    })
    .await;

    let shown: Vec<_> = shown
        .into_iter()
        .map(|line| (line.pubkey, line.held, line.floor.unwrap().recorded))
        .collect();
    let expected = directory.expected.keys.map(|key| {
        let (slot, source, target) = directory.last_signed(key);
        let recorded = Marks {
            slot: Some(slot.to_string()),
            source_epoch: Some(source.to_string()),
            target_epoch: Some(target.to_string()),
        };
        (key.to_string(), key != directory.deleted_key(), recorded)
    });
    assert_eq!(shown, expected, "{host}");
}

async fn has_the_remaining_keys(directory: &Directory, host: &str) {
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

async fn signs_above_the_new_floor(directory: &Directory) {
    let admin = directory.client("admin", HOSTS[0]);
    let shown = records::watermarks(&admin, &KeySelection::All).await;
    let floor = shown.unwrap().data.remove(0).marks;
    let last_epoch: Epoch = floor.target_epoch.unwrap().parse().unwrap();

    let slot = directory.chain.first_slot(last_epoch + 1);
    until("the chain to pass the floor", async || {
        directory.current_slot() >= slot
    })
    .await;

    for (host, key) in HOSTS.into_iter().zip(directory.remaining_keys()) {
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

/// In their own cluster, the keyholders are never asked for a rival, because the nodes refuse it
/// first. So their files go to a cluster that has the keys but no history, where only they can
/// refuse. It is a development cluster because any other gives such keys a floor.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_keyholders_of_init_keep_their_watermarks() {
    let directory = Directory::unpack();
    let (dir, chain) = (directory.path("dev"), directory.text("chain.yaml"));
    let port = reserve_nodes(3).to_string();
    let arguments = [
        "--keyholder",
        "--validators=0",
        "--follower-requests=forward",
        "--base-port",
        &port,
        "--network",
        &chain,
        "--genesis-validators-root",
        GENESIS_ROOT,
    ];

    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));

    for node in NODES {
        let file = format!("{node}/data/keyholder-watermarks");
        fs::copy(directory.path("cluster").join(&file), dir.join(&file)).unwrap();
    }

    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    succeeds(&[
        "keys",
        "import",
        "--dir",
        &directory.text("dev"),
        "--from",
        &directory.text("keystores"),
        "--password-file",
        &directory.text("password"),
    ]);

    let cluster = deployment(&dir);
    let nodes = cluster.nodes.iter();
    let signers: Vec<_> = nodes.map(|node| signer_at(&cluster, node)).collect();

    let (slot, _, target) = LAST_SIGNED;
    for key in directory.remaining_keys() {
        for rival in directory.duties(*key, slot, 1) {
            for signer in &signers {
                let answer = patiently(signer, &rival).await;
                assert!(matches!(answer, Signed::Refused(_)), "{rival:?}: {answer}");
            }
        }

        for next in directory.duties(*key, directory.chain.first_slot(target + 1), 1) {
            for signer in &signers {
                directory.assert_signs(signer, &next).await;
            }
        }
    }
}
