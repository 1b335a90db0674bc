//! A new operator's first deployment: three nodes from `consigner init`, HAProxy and Vault, and
//! common mistakes. Each mistake is reported where it is made, and none costs a duty.

use crate::common::balancer::{Balancer, HAPROXY, HAPROXY_SOURCE};
use crate::common::disaster;
use crate::common::harness::{Harness, NODES, key, status};
use consigner_chaos::cli::{Cli, CommandOutput};
use consigner_chaos::fleet::{DEADLINE, NodeConfig, Setup};
use consigner_chaos::keymanager::LockedKey;
use consigner_chaos::oracle::recorder::Address;
use consigner_chaos::perimeter::credentials::{ADMIN, CLIENT};
use consigner_chaos::services::Vault;
use consigner_chaos::storm::vote_for;
use consigner_keys::development::interop_secret;
use consigner_rules::Epoch;
use consigner_testkit::wait::until;
use http::Method;
use std::path::Path;
use std::sync::Arc;

/// The id under which HAProxy is addressed.
const BALANCER: u64 = 0;

/// The node that a restore makes.
const RESTORED: u64 = 4;

/// Validators by their interop number: the first two are there from the start, the third is
/// imported on the way.
const HEALTHY: u64 = 0;
const POISONED: u64 = 1;
const IMPORTED: u64 = 2;

/// A time on 2531-12-30, in milliseconds.
const FAR_MS: u64 = 17_734_824_023_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy and OpenBao"]
async fn no_mistake_of_an_operator_costs_duties_in_silence() {
    let haproxy = HAPROXY.need();
    let vault = Vault::start().await.unwrap();
    let mut site = Site::new(&haproxy).await;

    a_node_of_another_network_is_refused(&site).await;
    a_policy_that_leaves_out_the_balancer_takes_no_node_out(&site).await;
    an_import_during_a_change_of_the_master_key_takes_no_node_out(&mut site, &vault).await;
    a_poisoned_watermark_silences_only_its_validator(&site).await;
}

async fn a_node_of_another_network_is_refused(site: &Site) {
    let harness = &site.harness;
    let file = std::fs::read_to_string(harness.shelf("network.yaml")).unwrap();
    let other = file
        .replace("CONFIG_NAME: chaos", "CONFIG_NAME: elsewhere")
        .replace("0000f1", "0000f2");
    let slipped = harness
        .node_config(3)
        .with("network", harness.write("elsewhere.yaml", &other));

    site.start(1).await;
    site.start(2).await;
    site.start_at(&slipped).await;

    let dir = format!("--dir={}", harness.fleet.dir().display());
    let refused = harness.plainly(&["cluster", "init", &dir]).await;
    assert_said(&refused, 1, &["node 3", "elsewhere", "chaos"]);

    site.start(3).await;
    harness.fleet.form().await.unwrap();
    site.until_all_sign(HEALTHY).await;

    // The same mistake on a node that already has data.
    harness.stop(3).await;
    let node = harness.fleet.spawn(&slipped).unwrap();
    assert!(!node.ended(DEADLINE).await.unwrap().success());
    assert!(
        node.said().contains("elsewhere") && node.said().contains("chaos"),
        "{}",
        node.said()
    );

    site.start(3).await;
    site.until_all_sign(HEALTHY).await;
}

async fn a_policy_that_leaves_out_the_balancer_takes_no_node_out(site: &Site) {
    let policy = format!(
        "version: 1
addresses: {{sign: [127.0.0.1], admin: [127.0.0.1], keymanager: [127.0.0.1]}}
roles:
  validator: {{keys: all, operations: [duties]}}
  operator: {{operations: [\"admin.*\", \"keymanager.*\"]}}
clients:
  - {{name: vc, certificate: {{common-name: {CLIENT}}}, roles: [validator]}}
  - {{name: ops, certificate: {{common-name: {ADMIN}}}, roles: [operator]}}
"
    );
    let tight = site.harness.write(
        "tight.yaml",
        &format!("{policy}future-slots: 4\nhosts: [127.0.0.1]\n"),
    );

    let warned = site.dry_run(1, &tight).await;
    assert_said(
        &warned,
        0,
        &[
            "future-slots: 4 may refuse duties",
            "health checks",
            "`hosts` list does not include \"localhost\"",
        ],
    );

    let applied = site
        .command(
            &NODES,
            &["policy", "apply"],
            &[&site.harness.write("policy.yaml", &policy)],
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

    site.harness.recorder.reconnect(&site.balancer_url());
    site.until_all_sign(HEALTHY).await;
}

async fn an_import_during_a_change_of_the_master_key_takes_no_node_out(
    site: &mut Site,
    vault: &Vault,
) {
    let transit = format!(
        "vault-transit: {}",
        vault.section(&site.harness.write("vault-token", vault.token()))
    );
    site.seal_with(&format!("{{use: vault-transit, {transit}}}"))
        .await;
    site.start(1).await;
    site.until_all_sign(HEALTHY).await;

    let locked = LockedKey::new(&interop_secret(IMPORTED), "a password").unwrap();
    let (keystore, password) = (
        site.harness.write("keystore-2.json", &locked.keystore),
        site.harness.write("password", &locked.password),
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
        site.start(id).await;
        site.until_all_sign(IMPORTED).await;
    }
    assert_said(
        &site.command(&NODES, &["keys", "rewrap"], &[]).await,
        0,
        &["0 left"],
    );

    // Every node starts without the old master key.
    site.seal_with(&format!("{{use: vault-transit, local: null, {transit}}}"))
        .await;
    for id in NODES {
        site.start(id).await;
        site.until_all_sign(IMPORTED).await;
    }
}

async fn a_poisoned_watermark_silences_only_its_validator(site: &Site) {
    let poisoned = key(POISONED).to_string();
    let harness = &site.harness;
    let far = harness.chain.epoch_at(FAR_MS);
    let slot = (far * harness.chain.slots_per_epoch()).to_string();
    let source = (far - 1).to_string();
    let target = far.to_string();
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

    let backup = disaster::back_up(harness, &NODES).await;
    let before = harness.next_epoch();
    for id in NODES {
        harness.kill(id).await;
    }

    let report = disaster::restored(harness, RESTORED, &backup, 2).await;
    assert!(report.contains(&poisoned), "{report}");
    until(
        "the restored node to wait for `cluster resume`",
        async || {
            let (_, reason) = harness
                .call(RESTORED, Method::GET, "/ready", String::new())
                .await;
            String::from_utf8_lossy(&reason).contains("cluster resume")
        },
    )
    .await;

    let resumed = disaster::resumed(harness, RESTORED).await;
    assert!(resumed.contains(&poisoned), "{resumed}");
    assert_eq!(site.vote(RESTORED, HEALTHY, before).await, Some(412));

    let signs = async || site.vote(RESTORED, HEALTHY, harness.next_epoch()).await == Some(200);
    until("the end of the floor", signs).await;

    let now = harness.next_epoch();
    for (validator, target, status) in [
        (IMPORTED, now, 200),
        (POISONED, now, 412),
        (POISONED, far, 412),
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
    harness: Harness,
    balancer: Balancer,
}

impl Site {
    async fn new(haproxy: &Path) -> Self {
        let setup = Setup::new(3, 2)
            .with_spares(1)
            .with_settings(&behind_haproxy());
        let mut harness = Harness::idle(setup).await;

        let apis = NODES.map(|id| harness.api(id));
        let balancer = Balancer::start(apis, &harness.fleet.health_checker(), HAPROXY, haproxy);
        let address = Address {
            node: BALANCER,
            url: format!("https://{}", balancer.address()),
        };
        let recorder = harness
            .fleet
            .recorder_for(&harness.fleet.signer(), vec![address]);
        harness.recorder = Arc::new(recorder.unwrap());

        Self { harness, balancer }
    }

    fn balancer_url(&self) -> String {
        format!("https://{}", self.balancer.address())
    }

    /// Changes `keys.sealer` in the files of all nodes.
    async fn seal_with(&mut self, sealer: &str) {
        let settings = format!("{}keys: {{sealer: {sealer}}}\n", behind_haproxy());
        let change = |setup: Setup| setup.with_settings(&settings);
        self.harness.fleet.reconfigure(change).await.unwrap();
    }

    async fn start(&self, id: u64) {
        self.start_at(&self.harness.node_config(id)).await;
    }

    /// Stops the node if it runs, checks its file, starts it and waits until it answers.
    async fn start_at(&self, config: &NodeConfig) {
        let harness = &self.harness;
        if harness
            .fleet
            .node(config.node)
            .is_ok_and(|node| !node.is_over())
        {
            harness.stop(config.node).await;
        }

        let file = format!("--config={}", config.file.display());
        assert_said(&harness.plainly(&["config", "check", &file]).await, 0, &[]);

        harness.start_at(config);
        until("a node to answer", async || {
            harness
                .recorder
                .look(&config.api_url(), "/upcheck")
                .await
                .is_ok()
        })
        .await;
    }

    async fn command(&self, through: &[u64], command: &[&str], flags: &[&str]) -> CommandOutput {
        println!("$ consigner {}", command.join(" "));
        self.harness
            .fleet
            .cli(through)
            .run(command, flags)
            .await
            .unwrap()
    }

    /// Calls the node by its address, so that a policy without its name does not lock the caller
    /// out.
    async fn dry_run(&self, id: u64, policy: &str) -> CommandOutput {
        let fleet = &self.harness.fleet;
        let endpoint = format!("https://{}", self.harness.api(id));
        let cli = Cli::at(fleet.binary(), &[endpoint], &fleet.operator());
        cli.run(&["policy", "apply"], &[policy, "--dry-run"])
            .await
            .unwrap()
    }

    /// How many of the balancer's checks a node has admitted, according to the dry run of a policy
    /// that shuts it out.
    async fn health_checks(&self, id: u64, policy: &str) -> u64 {
        let output = self.dry_run(id, policy).await;
        let text = format!("{}{}", output.stdout, output.stderr);
        let before_count = format!("{HAPROXY_SOURCE}, which sent this node ");
        let (_, rest) = text
            .split_once(&before_count)
            .unwrap_or_else(|| panic!("no count in:\n{text}"));
        rest.split(' ').next().unwrap().parse().unwrap()
    }

    /// Asks for a vote; the status of the answer.
    async fn vote(&self, node: u64, validator: u64, target: Epoch) -> Option<u16> {
        status(
            self.harness
                .ask(node, key(validator), vote_for(target), 0)
                .await,
        )
    }

    /// Every node is ready, and signs for this validator, directly and through HAProxy.
    async fn until_all_sign(&self, validator: u64) {
        self.harness.until_ready(&NODES).await;
        self.harness.until_floors_pass(1).await;

        let epoch = self.harness.next_epoch();
        for place in NODES.into_iter().chain([BALANCER]) {
            let signs = async || self.vote(place, validator, epoch).await == Some(200);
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

fn behind_haproxy() -> String {
    format!("api: {{balancers: [{HAPROXY_SOURCE}]}}\n")
}
