//! Four holders, of which the first stands behind a front, and the operator's commands.

use super::ssh;
use super::web3signer::Web3Signer;
use crate::common::START;
use crate::init::front::{Front, post};
use crate::init::threshold::cluster::Cluster;
use consigner_base::time::{now_ms, now_secs};
use consigner_client::{CallError, ClusterClient, retry};
use consigner_dev::signing::Chain;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_rules::{Network, PublicKey, Root};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::need;
use consigner_testkit::wait::{eventually, until};
use consigner_wire::path;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;

pub const PLACES: [u16; 4] = [1, 2, 3, 4];

/// Epochs of five minutes: a trial stays within two, and ten make less than the hour by which a
/// history may be ahead.
pub const LONG_SLOT_MS: u64 = 9_375;

/// For a key that has to outwait its floor.
pub const SHORT_SLOT_MS: u64 = 10;

const SLOTS_PER_EPOCH: u64 = 32;

const STOP_NODE: &str = "systemctl disable --now consigner";

pub struct Lab {
    pub cluster: Cluster,
    pub front: Arc<Front>,
    pub web3signer: Option<Web3Signer>,
    pub slot_ms: u64,
    /// The id of the node at each place.
    pub ids: [u64; 4],
    /// The id of the node that was made last.
    pub last_id: u64,
    pub running: BTreeSet<String>,
    /// The keys of all trials on this cluster.
    pub used_keys: BTreeSet<PublicKey>,
    pub restores: usize,
    /// The id of the last token or join token.
    pub token: String,
}

/// How a command has ended.
#[derive(Default)]
pub struct Said {
    pub code: Option<i32>,
    /// Null unless it has printed JSON.
    pub json: Value,
    pub text: String,
}

impl Said {
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }
}

impl Lab {
    pub async fn new(slot_ms: u64) -> Self {
        wait_for_room();
        let mut cluster = Cluster::init(4, "--threshold");
        cluster.site.has_machines = ssh::is_on_machines();
        Self::install(cluster, slot_ms).await
    }

    /// Another cluster on the same ports.
    pub async fn renew(mut self, slot_ms: u64) -> Self {
        self.kill_all();
        if self.cluster.site.has_machines {
            (1..=5).for_each(|place| self.wipe(place));
        }
        self.front.close().await;
        Self::install(self.cluster, slot_ms).await
    }

    async fn install(mut cluster: Cluster, slot_ms: u64) -> Self {
        write_directory(&mut cluster, slot_ms);
        let site = &cluster.site;
        site.shell("tar -cf settings.tar cluster/node?/consigner.yaml");
        site.ends(0, "init admin --dir cluster second");
        site.write("PASSPHRASE", "a passphrase for the test");

        let mut lab = Self {
            front: Front::serve(site, &["admin", "admins/second"]).await,
            cluster,
            web3signer: None,
            slot_ms,
            ids: [1, 2, 3, 4],
            last_id: 4,
            running: BTreeSet::new(),
            used_keys: BTreeSet::new(),
            restores: 0,
            token: String::new(),
        };
        if lab.cluster.site.has_machines {
            ssh::serve(&lab.front);
            lab.apply();
            return lab;
        }

        // The hosts keep their settings, so their holders do not know the second operator.
        let site = &lab.cluster.site;
        site.shell("tar -cf updated.tar cluster/node?/consigner.yaml; tar -xf settings.tar");
        lab.cluster.nodes().iter().for_each(|node| lab.start(node));
        let site = &lab.cluster.site;
        site.shell("tar -xf updated.tar");
        site.succeeds(site.operator.form());
        lab.cluster.until_ready();
        site.ends(0, "policy apply --dir cluster --grant second=operator");
        lab
    }

    /// Brings the machines in line with the directory.
    pub fn apply(&self) {
        let line = format!("apply --dir cluster --yes {}", ssh::PACKAGE);
        self.cluster.site.ends(0, &line);
    }

    /// Runs a command on the machine at this place, past the front. Returns whether it has succeeded.
    pub fn on(&self, place: u16, line: &str) -> bool {
        let mut ssh = need::command("ssh");
        let output = ssh.arg(format!("10.0.0.{place}")).arg(line).output();
        output.unwrap().status.success()
    }

    /// Leaves the machine at this place without a node, and without the files of any former one.
    pub fn wipe(&self, place: u16) {
        let erase = "rm -rf /etc/consigner/* /var/lib/consigner/* /var/lib/consigner-*";
        assert!(self.on(place, &format!("{STOP_NODE} && {erase}")));
    }

    /// Replaces `{token}` or `{join-token}` in `text` with the id of a new one.
    pub async fn with_new_token(&mut self, text: &str) -> String {
        let token = json!({"name": format!("token-{}", now_ms()), "roles": ["viewer"]});
        let kinds = [
            ("{token}", path::TOKENS, token),
            ("{join-token}", path::JOIN_TOKENS, json!({"node": 99})),
        ];
        let Some((gap, route, request)) = kinds.iter().find(|(gap, ..)| text.contains(gap)) else {
            return text.to_owned();
        };
        let created = post(&self.node(2), route, request).await;
        self.token = created["id"].as_str().unwrap().to_owned();
        text.replace(gap, &self.token)
    }

    pub fn root(&self) -> Root {
        let network = self.cluster.chain.network();
        network.genesis_validators_root().unwrap()
    }

    /// A holder's node takes no whole key, so the last node runs without that setting for a moment.
    pub async fn import_whole(&mut self, secret: &SecretKey) {
        let node = format!("node{}", self.ids[3]);
        self.kill(&node);
        self.start_with(&node, &[("CONSIGNER_KEYS_THRESHOLD_ADMINS", "")]);
        let request = json!({"keys": [{"secret": *secret.expose_hex()}]});
        until("the import of a whole key", async || {
            let answer = post(&self.node(4), path::KEYS_IMPORT, &request).await;
            matches!(
                answer["data"][0]["status"].as_str(),
                Some("imported" | "duplicate")
            )
        })
        .await;

        self.kill(&node);
        self.start(&node);
        self.cluster.until_ready();
    }

    pub fn start(&mut self, node: &str) {
        self.start_with(node, &[]);
    }

    fn start_with(&mut self, node: &str, variables: &[(&str, &str)]) {
        let site = &mut self.cluster.site;
        let mut run = self.front.run_command(site, node);
        run.envs(variables.iter().copied());
        // On a busy machine, an election would fail a command that has met no lie.
        site.spawn(node, run.env("CONSIGNER_RAFT_LEASE", "5s"));
        self.running.insert(node.to_owned());
        eventually(node, || {
            let has_started = site.read(&format!("{node}.log")).contains("node started");
            (has_started || site.has_ended(node)).then_some(())
        });
    }

    pub fn kill(&mut self, node: &str) {
        if !self.running.remove(node) {
            return;
        }
        if self.cluster.site.has_ended(node) {
            return self.cluster.site.kill(node);
        }
        self.cluster.kill(node);
    }

    pub fn kill_all(&mut self) {
        if self.cluster.site.has_machines {
            assert!(PLACES.iter().all(|place| self.on(*place, STOP_NODE)));
        }
        self.running.clone().iter().for_each(|node| self.kill(node));
    }

    /// A client of the node itself, past the front.
    pub fn node(&self, place: u16) -> ClusterClient {
        let first = self.front.node("admin");
        if self.ids[usize::from(place) - 1] == 1 {
            return first;
        }
        first.only(&format!("https://{}", self.cluster.site.host(place)))
    }

    pub async fn get(&self, place: u16, route: &str) -> Value {
        let node = self.node(place);
        retry(START, CallError::is_transient, || node.get(route))
            .await
            .unwrap()
    }

    /// Gives an order that the holder must follow.
    pub async fn order(&self, place: u16, order: &Order) -> OrderAnswer {
        let answer = post(&self.node(place), path::HOLDER, order).await;
        let answer: OrderAnswer = serde_json::from_value(answer).unwrap();
        assert!(answer.keys.iter().all(Result::is_ok), "{answer:?}");
        answer
    }

    pub fn run(&self, line: &str) -> Said {
        self.run_with(line, Stdio::null())
    }

    /// Runs a command at a terminal, whose operator answers "no".
    pub fn run_declining(&self, line: &str) -> Said {
        // A terminal echoes what is typed, so one end of it is enough.
        let terminal = File::options().read(true).write(true).open("/dev/ptmx");
        let mut terminal = terminal.unwrap();
        terminal.write_all("no\n".repeat(10).as_bytes()).unwrap();
        self.run_with(line, terminal.into())
    }

    fn run_with(&self, line: &str, input: Stdio) -> Said {
        let output = self
            .cluster
            .site
            .command(line)
            .stdin(input)
            .output()
            .unwrap();
        let json: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let [mut out, err] =
            [&output.stdout, &output.stderr].map(|stream| String::from_utf8_lossy(stream));
        if !json.is_null() {
            out = format!("{json}\n").into();
        }
        Said {
            code: output.status.code(),
            text: format!("$ consigner {line}\n{out}{err}{}\n", output.status),
            json,
        }
    }
}

/// Replaces the directory with one for a chain that has these slots, and has just begun an epoch.
fn write_directory(cluster: &mut Cluster, slot_ms: u64) {
    let site = &cluster.site;
    let forks = site.shell("rm -rf cluster lost*; grep -v ^SLOT network.yaml");
    let file = format!("{forks}SLOT_DURATION_MS: {slot_ms}\nSLOTS_PER_EPOCH: {SLOTS_PER_EPOCH}\n");
    let genesis_time = now_secs() - 100 * SLOTS_PER_EPOCH * LONG_SLOT_MS / 1000;
    let root = cluster.chain.network().genesis_validators_root().unwrap();

    let flags = site
        .operator
        .write_network(&file, genesis_time, root)
        .unwrap();
    let hosts = PLACES.map(|place| site.host(place));
    site.succeeds(site.operator.init(&hosts, &format!("{flags} --threshold")));

    let network = Network::from_yaml(&file, "brisk").unwrap();
    let network = network.with_genesis_validators_root(root);
    cluster.chain = Chain::new(network.with_genesis_time(genesis_time), root);
}
