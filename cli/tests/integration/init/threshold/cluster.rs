//! A running cluster of `init`, on a chain with the real clock and epochs of 20 ms. The floor of an
//! import then lasts only for its 12 s.

use crate::common::patiently;
use crate::init::site::Site;
use bytes::Bytes;
use consigner_base::time::{now_ms, now_secs};
use consigner_client::ClusterClient;
use consigner_dev::signing::{Chain, Duty, Signed, Vote, sign};
use consigner_keys::SecretKey;
use consigner_rules::{Epoch, Network, PublicKey, Root};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::process::alive;
use consigner_testkit::wait::{Deadline, eventually};
use http::StatusCode;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::time::Duration;

/// Imports all of [`Cluster::secrets`].
pub const IMPORT: &str = "keys import --dir cluster --web3signer-config keys";

const GENESIS_VALIDATORS_ROOT: Root = Root([0xf1; 32]);

const NETWORK: &str = "CONFIG_NAME: brisk
GENESIS_FORK_VERSION: 0x000000f1
ALTAIR_FORK_VERSION: 0x010000f1
ALTAIR_FORK_EPOCH: 0
BELLATRIX_FORK_VERSION: 0x020000f1
BELLATRIX_FORK_EPOCH: 0
CAPELLA_FORK_VERSION: 0x030000f1
CAPELLA_FORK_EPOCH: 0
DENEB_FORK_VERSION: 0x040000f1
DENEB_FORK_EPOCH: 0
";

pub struct Cluster {
    pub site: Site,
    pub chain: Chain,
    /// The keys in the folder `keys`.
    pub secrets: [SecretKey; 3],
    /// Where a node listens for its peers, if not at the address that they call.
    pub peer_listeners: BTreeMap<String, String>,
    hosts: u16,
}

impl Cluster {
    /// Three to five holders that have imported the keys. The floor has not passed yet.
    pub fn with_shares(hosts: u16) -> Self {
        let mut cluster = Self::init(hosts, "--threshold");
        cluster.form();
        cluster.site.ends(0, IMPORT);
        cluster
    }

    /// Only writes the directory, with these further flags.
    pub fn init(hosts: u16, flags: &str) -> Self {
        Self::init_with_slots(hosts, flags, (10, 2))
    }

    /// On a chain with slots of so many milliseconds, and so many in an epoch.
    pub fn init_with_slots(hosts: u16, flags: &str, (slot_ms, slots): (u64, u64)) -> Self {
        let file = format!("{NETWORK}SLOT_DURATION_MS: {slot_ms}\nSLOTS_PER_EPOCH: {slots}\n");
        let site = Site::new();
        let secrets = [3000, 3001, 3002].map(consigner_keys::development::interop_secret);
        site.write_keys(&secrets);

        let genesis_time = now_secs() - 3600;
        let addresses: Vec<_> = (1..=hosts).map(|place| site.host(place)).collect();
        let network = site
            .operator
            .write_network(&file, genesis_time, GENESIS_VALIDATORS_ROOT)
            .unwrap();
        site.succeeds(
            site.operator
                .init(&addresses, &format!("{network} {flags}")),
        );

        let network = Network::from_yaml(&file, "brisk")
            .unwrap()
            .with_genesis_validators_root(GENESIS_VALIDATORS_ROOT)
            .with_genesis_time(genesis_time);
        Self {
            site,
            chain: Chain::new(network, GENESIS_VALIDATORS_ROOT),
            secrets,
            peer_listeners: BTreeMap::new(),
            hosts,
        }
    }

    /// The names of the nodes that `init` wrote.
    pub fn nodes(&self) -> Vec<String> {
        (1..=self.hosts).map(|id| format!("node{id}")).collect()
    }

    fn start(&mut self) {
        for node in self.nodes() {
            let mut run = self.site.run_command(&node);
            if let Some(address) = self.peer_listeners.get(&node) {
                run.env("CONSIGNER_PEER_LISTEN", address);
            }
            self.site.spawn(&node, &mut run);
        }
    }

    pub fn form(&mut self) {
        wait_for_room();
        self.start();
        self.site.succeeds(self.site.operator.form());
        self.until_ready();
    }

    pub fn until_ready(&self) {
        self.site
            .ends(0, "cluster status --dir cluster --wait 2min");
    }

    /// Kills a node, and waits until its keyholder has ended too.
    pub fn kill(&mut self, node: &str) {
        let [_, keyholder] = self.pids(node);
        self.site.kill(node);
        eventually("the keyholder's end", || (!alive(keyholder)).then_some(()));
    }

    /// Makes a new holder of one of four nodes, as a new disk for its keyholder would.
    pub async fn renew_holder(&mut self, node: &str) {
        self.kill(node);
        let file = format!("cluster/{node}/data/keyholder-watermarks");
        std::fs::remove_file(self.site.path(&file)).unwrap();
        self.site.start(node);
        self.until_status_says("4 of 4 nodes serve").await;
    }

    /// Kills all nodes, and starts them with what their folders now have.
    pub fn restart(&mut self) {
        for node in self.nodes() {
            self.kill(&node);
        }
        self.start();
        self.until_ready();
    }

    /// The processes of a node and of its keyholder.
    pub fn pids(&self, node: &str) -> [u32; 2] {
        let node = self.site.process(node).id();
        let threads = std::fs::read_dir(format!("/proc/{node}/task")).unwrap();
        let children = threads
            .flatten()
            .flat_map(|entry| std::fs::read_to_string(entry.path().join("children")));
        [
            node,
            children
                .into_iter()
                .collect::<String>()
                .trim()
                .parse()
                .unwrap(),
        ]
    }

    pub fn keys(&self) -> [PublicKey; 3] {
        self.secrets.each_ref().map(SecretKey::public_key)
    }

    /// The administrator, at the first host.
    pub fn admin(&self) -> ClusterClient {
        self.site.client("admin", &self.site.host(1))
    }

    pub fn validator(&self, place: u16) -> ClusterClient {
        self.site
            .client("clients/validator", &self.site.host(place))
    }

    pub fn epoch(&self) -> Epoch {
        self.chain.network().epoch_at_time(now_ms()).unwrap()
    }

    /// An attestation whose source is the epoch before its target.
    pub fn vote(&self, public_key: PublicKey, target: Epoch, head: u64) -> Duty {
        let vote = Vote {
            slot: self.chain.first_slot(target),
            source: target - 1,
            target,
            head,
        };
        Duty {
            public_key,
            body: self.chain.attestation(&vote),
        }
    }

    /// Asks the first host for current votes until the floors have passed. Returns the signed target.
    pub async fn until_votes(&self, key: PublicKey) -> Epoch {
        self.until_signs(|target| self.vote(key, target, 1)).await
    }

    /// Like [`Self::until_votes`], for any duty of the current epoch.
    pub async fn until_signs(&self, duty_in: impl Fn(Epoch) -> Duty) -> Epoch {
        self.until_signs_at(1, duty_in).await
    }

    pub async fn until_signs_at(&self, place: u16, duty_in: impl Fn(Epoch) -> Duty) -> Epoch {
        let client = self.validator(place);
        let deadline = Deadline::default();
        loop {
            let epoch = self.epoch();
            let duty = duty_in(epoch);
            let answer = patiently(&client, &duty).await;
            let Signed::Refused(reason) = answer else {
                self.assert_valid(&duty, &answer);
                return epoch;
            };

            deadline.pause(reason).await;
            // Each refusal costs all nodes processor time.
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Has the host at this place sign a message with each key.
    pub async fn assert_all_sign(&self, place: u16, body: &Bytes) {
        let client = self.validator(place);
        for public_key in self.keys() {
            let duty = Duty {
                public_key,
                body: body.clone(),
            };
            self.assert_valid(&duty, &patiently(&client, &duty).await);
        }
    }

    /// Asks until the first host answers 503 with all of these words.
    pub async fn until_unavailable(&self, public_key: PublicKey, words: &[&str]) {
        let client = self.validator(1);
        let deadline = Deadline::default();
        let duty = Duty {
            public_key,
            body: self.chain.randao(1),
        };
        loop {
            match sign(&client, &duty).await {
                Ok(Signed::Other(StatusCode::SERVICE_UNAVAILABLE, reason))
                    if words.iter().all(|word| reason.contains(word)) =>
                {
                    return;
                }
                Ok(Signed::Signature(_)) => panic!("too few shares have signed"),
                other => deadline.pause(format!("{other:?}")).await,
            }
        }
    }

    pub async fn until_status_says(&self, words: &str) {
        let deadline = Deadline::default();
        loop {
            let output = self
                .site
                .command("cluster status --dir cluster")
                .output()
                .unwrap();
            let status = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            if status.contains(words) {
                return;
            }
            deadline.pause(status).await;
        }
    }

    /// A key has only one valid signature for a message, so these are the bytes that the whole key
    /// gives.
    #[track_caller]
    pub fn assert_valid(&self, duty: &Duty, answer: &Signed) {
        let Signed::Signature(signature) = answer else {
            panic!("{answer}: {duty:?}")
        };
        assert!(self.chain.verify(duty, signature).unwrap(), "{duty:?}");
    }
}

/// Keeps a process of [`Cluster::pids`] stopped until it is dropped.
pub struct Frozen(Pid);

impl Frozen {
    pub fn new(pid: u32) -> Self {
        let frozen = Self(Pid::from_raw(pid.cast_signed()).unwrap());
        kill_process(frozen.0, Signal::STOP).unwrap();
        eventually("all threads to stop", || {
            super::image::is_stopped(pid).then_some(())
        });
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // A node kills a keyholder that is silent for long.
        let _already_ended = kill_process(self.0, Signal::CONT);
    }
}
