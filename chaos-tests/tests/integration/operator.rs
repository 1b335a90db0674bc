//! A new operator's first deployment: three `run` nodes with their own CA, HAProxy and Vault, and
//! common mistakes. Each mistake is reported where it is made, and none costs a duty.

use crate::common::balancer::{Balancer, HAPROXY, HAPROXY_SOURCE};
use consigner_chaos::binary;
use consigner_chaos::cli::CommandOutput;
use consigner_chaos::fleet::{DEADLINE, Fleet, Node, NodeConfig, new_cluster_id};
use consigner_chaos::keymanager::LockedKey;
use consigner_chaos::oracle::history::Clock;
use consigner_chaos::oracle::recorder::{Address, Agent};
use consigner_chaos::oracle::{Content, History, Phase, Reply, RequestRecorder};
use consigner_chaos::services::Vault;
use consigner_chaos::storm::Chain;
use consigner_keys::development::interop_secret;
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::wait::until;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const NODES: [u64; 3] = [1, 2, 3];

/// The id under which HAProxy is addressed.
const BALANCER: u64 = 0;

/// The node that a restore makes.
const RESTORED: u64 = 4;

/// Validators by their interop number: the first two are there from the start, the third is
/// imported on the way.
const HEALTHY: u64 = 0;
const POISONED: u64 = 1;
const IMPORTED: u64 = 2;

/// An epoch of the year 2531.
const FAR: Epoch = 42_000_000;

const KEY_FILE: &str = "local: {key-file: ../sealing.key}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and OpenBao"]
async fn no_mistake_of_an_operator_costs_duties_in_silence() {
    let haproxy = HAPROXY.need();
    let binary = binary::under_test().unwrap();
    let vault = Vault::start().await.unwrap();
    let mut site = Site::new(&binary, &haproxy);

    a_node_of_another_network_is_refused(&mut site).await;
    a_policy_that_leaves_out_the_balancer_takes_no_node_out(&site).await;
    an_import_during_a_change_of_the_master_key_takes_no_node_out(&mut site, &vault).await;
    a_poisoned_watermark_silences_only_its_validator(&mut site).await;
}

async fn a_node_of_another_network_is_refused(site: &mut Site) {
    site.node_config(3).network = "hoodi".to_owned();
    for id in NODES {
        site.start(id).await;
    }

    let members: Vec<String> = NODES
        .iter()
        .flat_map(|id| ["--member".to_owned(), site.node_configs[id].member()])
        .collect();
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    let refused = site.command(&[1], &["cluster", "init"], &members).await;
    assert_said(&refused, 1, &["node 3", "hoodi", "mainnet"]);

    site.node_config(3).network = "mainnet".to_owned();
    site.start(3).await;
    site.fleet.init(&NODES).await.unwrap();
    site.until_all_sign(HEALTHY).await;

    // The same mistake on a node that already has data.
    site.nodes.remove(&3).unwrap().stop(DEADLINE).await.unwrap();
    let slipped = NodeConfig {
        network: "hoodi".to_owned(),
        ..site.node_configs[&3].clone()
    };
    let mut node = site.fleet.start(&slipped).unwrap();
    assert!(!node.ended(DEADLINE).await.unwrap().success());
    assert!(
        node.said().contains("hoodi") && node.said().contains("mainnet"),
        "{}",
        node.said()
    );

    site.start(3).await;
    site.until_all_sign(HEALTHY).await;
}

async fn a_policy_that_leaves_out_the_balancer_takes_no_node_out(site: &Site) {
    let policy = "version: 1
addresses: {sign: [127.0.0.1], admin: [127.0.0.1], keymanager: [127.0.0.1]}
roles:
  validator: {keys: all, operations: [duties]}
  operator: {operations: [\"admin.*\", \"keymanager.*\"]}
clients:
  - {name: vc, certificate: {common-name: dev-client}, roles: [validator]}
  - {name: ops, certificate: {common-name: dev-admin}, roles: [operator]}
";
    let tight = site.write(
        "tight.yaml",
        &format!("{policy}future-slots: 64\nhosts: [127.0.0.1]\n"),
    );

    let warned = site
        .command(&[1], &["policy", "apply"], &[&tight, "--dry-run"])
        .await;
    assert_said(
        &warned,
        0,
        &[
            "future-slots: 64 may refuse duties",
            "health checks",
            "`hosts` list does not include \"localhost\"",
        ],
    );

    let applied = site
        .command(
            &NODES,
            &["policy", "apply"],
            &[&site.write("policy.yaml", policy)],
        )
        .await;
    assert_said(
        &applied,
        0,
        &[&format!(
            "addresses.sign leaves out the balancer {HAPROXY_SOURCE}"
        )],
    );

    // Two refused checks would take a node out; only those that are let in are counted.
    for id in NODES {
        let before = site.health_checks(id, &tight).await;
        until("more health checks", async || {
            site.health_checks(id, &tight).await > before + 2
        })
        .await;
    }

    site.recorder.reconnect(&site.balancer_url());
    site.until_all_sign(HEALTHY).await;
}

async fn an_import_during_a_change_of_the_master_key_takes_no_node_out(
    site: &mut Site,
    vault: &Vault,
) {
    let transit = format!(
        "vault-transit: {}",
        vault.section(&site.write("vault-token", vault.token()))
    );
    let both = format!("{{use: vault-transit, {KEY_FILE}, {transit}}}");
    site.node_config(1).sealer.clone_from(&both);
    site.start(1).await;
    site.until_all_sign(HEALTHY).await;

    let locked = LockedKey::new(&interop_secret(IMPORTED), "a password").unwrap();
    let (keystore, password) = (
        site.write("keystore-2.json", &locked.keystore),
        site.write("password", &locked.password),
    );

    let imported = site
        .command(
            &[1],
            &["keys", "import"],
            &["--from", &keystore, "--password-file", &password],
        )
        .await;
    assert_said(&imported, 0, &["1 imported"]);
    site.until_all_sign(IMPORTED).await;

    let refused = site.command(&[1], &["keys", "rewrap"], &[]).await;
    assert_said(&refused, 1, &["vault-transit", "local"]);

    for id in [2, 3] {
        site.node_config(id).sealer.clone_from(&both);
        site.start(id).await;
        site.until_all_sign(IMPORTED).await;
    }
    assert_said(
        &site.command(&NODES, &["keys", "rewrap"], &[]).await,
        0,
        &["0 left"],
    );

    // Every node starts without the old master key.
    for id in NODES {
        site.node_config(id).sealer = format!("{{use: vault-transit, {transit}}}");
        site.start(id).await;
        site.until_all_sign(IMPORTED).await;
    }
}

async fn a_poisoned_watermark_silences_only_its_validator(site: &mut Site) {
    let poisoned = key(POISONED).to_string();
    let slot = (FAR * 32).to_string();
    let source = (FAR - 1).to_string();
    let target = FAR.to_string();
    let raise = [
        "--keys", &poisoned, "--slot", &slot, "--source", &source, "--target", &target, "--yes",
    ];

    assert_said(
        &site
            .command(&NODES, &["history", "watermark", "raise"], &raise)
            .await,
        1,
        &["2531-12-30", "--allow-future"],
    );

    let insisted = [&raise[..], &["--allow-future"]].concat();
    assert_said(
        &site
            .command(&NODES, &["history", "watermark", "raise"], &insisted)
            .await,
        0,
        &["future"],
    );

    let passphrase = site.write("backup.pass", "six words that nobody would guess");
    let backup = site
        .fleet
        .dir()
        .join("cluster.backup")
        .display()
        .to_string();
    let backed_up = site
        .command(
            &NODES,
            &["cluster", "backup"],
            &["--to", &backup, "--passphrase-file", &passphrase],
        )
        .await;
    assert_said(&backed_up, 0, &[]);

    for node in std::mem::take(&mut site.nodes).into_values() {
        node.kill().await.unwrap();
    }

    let sealer = site.node_configs[&1].sealer.clone();
    let node_config = NodeConfig {
        cluster_id: new_cluster_id().unwrap(),
        sealer,
        ..site.fleet.node_config(RESTORED)
    };
    let config = site
        .fleet
        .configure(&node_config)
        .unwrap()
        .display()
        .to_string();
    let survivor = site
        .fleet
        .data(&site.node_configs[&2])
        .display()
        .to_string();
    let sources = [
        "--backup",
        &backup,
        "--passphrase-file",
        &passphrase,
        "--survivor",
        &survivor,
    ];
    let restore = [
        &["cluster", "restore", "--yes", "--config", &config],
        &sources[..],
    ]
    .concat();

    assert_said(
        &site.fleet.cli(&[RESTORED]).plainly(&restore).await.unwrap(),
        0,
        &[&poisoned],
    );

    site.node_configs.insert(RESTORED, node_config);
    site.start(RESTORED).await;
    until(
        "the restored node to wait for `cluster resume`",
        async || {
            let answer = site
                .recorder
                .look(&site.node_configs[&RESTORED].api_url(), "/ready")
                .await;
            answer.is_ok_and(|answer| {
                String::from_utf8_lossy(&answer.body).contains("cluster resume")
            })
        },
    )
    .await;

    let resumed = site
        .command(&[RESTORED], &["cluster", "resume"], &["--at-epoch", "now"])
        .await;
    assert_said(&resumed, 0, &[&poisoned]);
    site.fleet
        .until_ready(&site.recorder, &[RESTORED])
        .await
        .unwrap();

    let soon = present() + 5;
    for (validator, target, status) in [
        (HEALTHY, site.epoch, 412),
        (HEALTHY, soon, 200),
        (IMPORTED, soon, 200),
        (POISONED, soon, 412),
        (POISONED, FAR, 412),
    ] {
        assert_eq!(
            site.vote(RESTORED, validator, target).await,
            Some(status),
            "validator {validator}, epoch {target}"
        );
    }
}

/// The operator's machines.
struct Site {
    /// Running processes by node id; dropped before their files.
    nodes: BTreeMap<u64, Node>,
    balancer: Balancer,
    node_configs: BTreeMap<u64, NodeConfig>,
    fleet: Fleet,
    recorder: RequestRecorder,
    chain: Chain,
    /// The epoch of the one vote that is asked for again and again.
    epoch: Epoch,
}

impl Site {
    fn new(binary: &Path, haproxy: &Path) -> Self {
        let fleet = Fleet::new(binary, 4).unwrap();
        let node_config = |id| NodeConfig {
            balancers: vec![HAPROXY_SOURCE.to_owned()],
            ..fleet.node_config(id).with_validators(2)
        };
        let node_configs = NODES.into_iter().map(|id| (id, node_config(id))).collect();

        let apis =
            NODES.map(|id| SocketAddr::from((Ipv4Addr::LOCALHOST, fleet.node_config(id).port)));
        let balancer = Balancer::start(apis, &fleet.signer(), HAPROXY, haproxy);

        let nodes = (1..=RESTORED).map(|node| Address {
            node,
            url: fleet.node_config(node).api_url(),
        });
        let addresses = nodes.chain([Address {
            node: BALANCER,
            url: format!("https://{}", balancer.address()),
        }]);
        let history = Arc::new(History::new(Clock::start()));
        let recorder = RequestRecorder::to(
            addresses.collect(),
            &fleet.signer(),
            &fleet.operator(),
            history,
        )
        .unwrap();

        Self {
            nodes: BTreeMap::new(),
            balancer,
            node_configs,
            fleet,
            recorder,
            chain: Chain::mainnet().unwrap(),
            epoch: present(),
        }
    }

    fn node_config(&mut self, id: u64) -> &mut NodeConfig {
        self.node_configs.get_mut(&id).unwrap()
    }

    fn balancer_url(&self) -> String {
        format!("https://{}", self.balancer.address())
    }

    /// Stops the node if it runs, checks its configuration, starts it and waits until it answers.
    async fn start(&mut self, id: u64) {
        if let Some(node) = self.nodes.remove(&id) {
            node.stop(DEADLINE).await.unwrap();
        }

        let node_config = &self.node_configs[&id];
        let config = self
            .fleet
            .configure(node_config)
            .unwrap()
            .display()
            .to_string();
        let checked = self
            .fleet
            .cli(&[id])
            .plainly(&["config", "check", "--config", &config])
            .await
            .unwrap();
        assert_said(&checked, 0, &[]);

        self.nodes
            .insert(id, self.fleet.start(node_config).unwrap());
        until("a node to answer", async || {
            self.recorder
                .look(&node_config.api_url(), "/upcheck")
                .await
                .is_ok()
        })
        .await;
    }

    async fn command(&self, through: &[u64], command: &[&str], flags: &[&str]) -> CommandOutput {
        println!("$ consigner {}", command.join(" "));
        self.fleet.cli(through).run(command, flags).await.unwrap()
    }

    /// How many of the balancer's checks a node has admitted, according to the dry run of a policy
    /// that shuts it out.
    async fn health_checks(&self, id: u64, policy: &str) -> u64 {
        let output = self
            .fleet
            .cli(&[id])
            .run(&["policy", "apply"], &[policy, "--dry-run"])
            .await
            .unwrap();

        let text = format!("{}{}", output.stdout, output.stderr);
        let before_count = format!("{HAPROXY_SOURCE}, which sent this node ");
        let (_, rest) = text
            .split_once(&before_count)
            .unwrap_or_else(|| panic!("no count in:\n{text}"));
        rest.split(' ').next().unwrap().parse().unwrap()
    }

    /// Writes a private file beside the nodes; its path.
    fn write(&self, name: &str, content: &str) -> String {
        let path = self.fleet.dir().join(name);
        let mut file = std::fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .unwrap();
        std::io::Write::write_all(&mut file, content.as_bytes()).unwrap();
        path.display().to_string()
    }

    /// Asks for a vote; the status of the answer.
    async fn vote(&self, node: u64, validator: u64, target: Epoch) -> Option<u16> {
        let message = self
            .chain
            .message(
                key(validator),
                Content::Attestation {
                    source: target - 1,
                    target,
                },
                0,
            )
            .unwrap();

        match self
            .recorder
            .ask(node, &Arc::new(message), Agent::Unknown, Phase::Storm)
            .await?
        {
            Reply::Answer { status, .. } => Some(status),
            Reply::Lost(_) => None,
        }
    }

    /// Every node is ready, and signs for this validator, directly and through HAProxy.
    async fn until_all_sign(&self, validator: u64) {
        self.fleet
            .until_ready(&self.recorder, &NODES)
            .await
            .unwrap();

        for place in NODES.into_iter().chain([BALANCER]) {
            let signs = async || self.vote(place, validator, self.epoch).await == Some(200);
            until(
                &format!("a signature of validator {validator} at {place}"),
                signs,
            )
            .await;
        }
    }
}

/// The command ended with this code, and printed each of these.
#[track_caller]
fn assert_said(output: &CommandOutput, code: i32, parts: &[&str]) {
    let text = format!("{}{}", output.stdout, output.stderr);
    print!("{text}");
    assert_eq!(output.code, Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

fn key(validator: u64) -> PublicKey {
    interop_secret(validator).public_key()
}

/// Mainnet's epoch by the clock.
fn present() -> Epoch {
    (SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
        - 1_606_824_023)
        / (32 * 12)
}
