//! All keys move from the local sealer to AWS KMS to Vault and back under load, and a sealer that
//! fails stops nobody.
//!
//! The services are real servers that speak the real protocols: moto and OpenBao.
//! Asserted: not one failed signature of a loaded key, whatever happens to the sealers.

use crate::common::bench::Bench;
use consigner_chaos::cluster::Setup;
use consigner_chaos::faults::until_restarted;
use consigner_chaos::keymanager::{KeyManager, LockedKey};
use consigner_chaos::services::{Kms, Vault};
use consigner_chaos::storm::Steady;
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use consigner_testkit::wait::Deadline;
use http::Method;
use serde_json::Value;

/// The file with the token of the nodes, beside the cluster's files.
const TOKEN_FILE: &str = "vault-token";

/// Keys that move.
const KEYS: u64 = 5;

/// Signatures between two steps, so that the load is running fully.
const SIGNED_MIN: usize = 40;

/// Epochs between two loads on one key, so that the later one begins above the earlier one.
const EPOCHS_PER_LOAD: u64 = 100_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto and OpenBao"]
async fn keys_move_between_sealers_under_load_and_a_failing_sealer_stops_nobody() {
    let kms = Kms::start().await.unwrap();
    let vault = Vault::start().await.unwrap();
    let mut world = World::start(kms, vault).await;

    world.moved_under_load("aws-kms").await;
    world.bench.restart(&[1, 2, 3]).await;

    world.moved_under_load("vault-transit").await;
    world.bench.restart(&[1, 2, 3]).await;

    world.a_hanging_kms_stops_nobody().await;
    world
        .a_node_that_cannot_open_its_keys_waits_for_vault()
        .await;

    world.moved_under_load("local").await;
    world.bench.restart(&[1, 2, 3]).await;
    let load = world.load(&[1, 2, 3]);
    signs_without_failure(load).await;

    world.bench.cluster.stop().await.unwrap();
}

/// A running cluster with three sealers.
struct World {
    bench: Bench,
    kms: Kms,
    vault: Vault,
    keys: Vec<PublicKey>,
    loads: u64,
}

impl World {
    /// Starts the cluster, with all sealers set up and the local one in use, and brings the keys
    /// in.
    async fn start(kms: Kms, vault: Vault) -> Self {
        let (aws, transit) = (kms.section(), vault.section("../vault-token"));
        let overlay = format!(
            "keymanager: {{enabled: true}}\nkeys: {{sealer: {{use: local, aws-kms: {aws}, vault-transit: {transit}}}}}\n"
        );
        let setup = Setup {
            validators: 1,
            nodes: None,
            overlay: Some(overlay),
            private_files: vec![(TOKEN_FILE.to_owned(), vault.token().to_owned())],
            environment: Kms::environment(),
        };
        let bench = Bench::start(&setup, None).await;

        let locked: Vec<LockedKey> = (0..KEYS)
            .map(|number| LockedKey::new(&interop_secret(2_000 + number), "a password").unwrap())
            .collect();
        let statuses = KeyManager::new(bench.recorder.clone())
            .import(2, &locked, None)
            .await
            .unwrap();
        assert!(
            statuses.iter().all(|status| status == "imported"),
            "{statuses:?}"
        );

        let keys = locked.iter().map(|key| key.validator).collect();
        Self {
            bench,
            kms,
            vault,
            keys,
            loads: 0,
        }
    }

    fn load(&mut self, nodes: &[u64]) -> Steady {
        self.loads += 1;
        let epoch = self.bench.chain.modern_epoch() + self.loads * EPOCHS_PER_LOAD;
        Steady::start(
            &self.bench.recorder,
            &self.bench.chain,
            &self.keys,
            nodes,
            epoch,
        )
    }

    /// Moves all keys, with signatures before, during and after.
    async fn moved_under_load(&mut self, kind: &str) {
        let load = self.load(&[1, 2, 3]);
        until_signed(&load).await;

        let moved = self
            .bench
            .command(&["keys", "rewrap"], &["--to", kind, "--json"])
            .await;
        let report: Value = serde_json::from_str(&moved.stdout).unwrap();
        assert_eq!(report["remaining"], 0, "{report}");

        for node in 1..=3 {
            let seen = self.data_keys(node).await;
            let data_keys = seen["data"].as_array().unwrap();
            assert!(
                data_keys
                    .iter()
                    .all(|one| one["sealer"] == kind && one["open"] == true),
                "node {node}: {seen}"
            );
            assert_eq!(
                data_keys
                    .iter()
                    .filter_map(|one| one["keys"].as_u64())
                    .sum::<u64>(),
                KEYS + 1,
                "{seen}"
            );
        }

        signs_without_failure(load).await;
    }

    async fn data_keys(&self, node: u64) -> Value {
        self.bench
            .must(node, Method::GET, "/admin/v1/keys/data-keys", String::new())
            .await
    }

    /// L2 with a service that accepts connections and never answers: no key depends on it, and
    /// creating one that does fails.
    async fn a_hanging_kms_stops_nobody(&mut self) {
        let load = self.load(&[1, 2, 3]);
        self.kms.hang();

        let body = r#"{"sealer":"aws-kms"}"#.to_owned();
        let (status, answer) = self
            .bench
            .operate(1, Method::POST, "/admin/v1/keys/data-keys", body)
            .await;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        assert!(
            status == 503 && answer.contains("GenerateDataKey"),
            "{status}: {answer}"
        );

        until_signed(&load).await;
        self.kms.go_on();
        signs_without_failure(load).await;
    }

    /// L2 with access revoked: loaded keys keep signing. A node that starts now cannot unseal them,
    /// is not ready and names the data key; it becomes ready by itself when access is restored.
    async fn a_node_that_cannot_open_its_keys_waits_for_vault(&mut self) {
        let seen = self.data_keys(1).await;
        let id = seen["data"][0]["id"].as_str().unwrap().to_owned();
        let load = self.load(&[1, 2]);
        until_signed(&load).await;

        self.vault.revoke().await.unwrap();
        let victims = self.bench.kill(&[3]);
        let error = self.until_not_opened(&id).await;
        assert!(
            error.contains("decrypt") && error.contains("policy"),
            "no call and no hint in {error}"
        );
        self.until_not_ready_for(&id).await;
        until_signed(&load).await;
        signs_without_failure(load).await;

        let load = self.load(&[1, 2]);
        self.vault.restore().await.unwrap();
        until_restarted(&self.bench.cluster, &self.bench.recorder, &victims)
            .await
            .unwrap();
        signs_without_failure(load).await;

        let load = self.load(&[3]);
        signs_without_failure(load).await;
    }

    /// Waits until node 3 says that it is not ready because of this data key; never that it is
    /// ready.
    async fn until_not_ready_for(&self, id: &str) {
        let deadline = Deadline::default();
        loop {
            let (status, text) = self
                .bench
                .operate(3, Method::GET, "/ready", String::new())
                .await;
            let text = String::from_utf8_lossy(&text).into_owned();
            assert_eq!(status, 503, "{text}");
            if text.contains(id) {
                return;
            }
            deadline
                .pause(format!("node 3 does not name {id}: {text}"))
                .await;
        }
    }

    /// Waits until node 3 runs again and says that this data key does not open, and why.
    async fn until_not_opened(&self, id: &str) -> String {
        let deadline = Deadline::default();
        loop {
            let url = &self.bench.recorder.nodes()[2].url;
            let answer = self
                .bench
                .recorder
                .look(url, "/admin/v1/keys/data-keys")
                .await;

            if let Ok(answer) = answer.as_ref().map(|answer| &answer.body) {
                let seen: Value = serde_json::from_slice(answer).unwrap_or_default();
                let mut data_keys = seen["data"]
                    .as_array()
                    .cloned()
                    .unwrap_or_default()
                    .into_iter();
                let this = data_keys.find(|one| one["id"] == id && one["open"] == false);
                if let Some(error) = this.as_ref().and_then(|one| one["error"].as_str()) {
                    return error.to_owned();
                }
            }

            deadline
                .pause(format!(
                    "node 3 does not say that {id} does not open: {answer:?}"
                ))
                .await;
        }
    }
}

/// Waits for so many more signatures.
async fn until_signed(load: &Steady) {
    let enough = load.signed() + SIGNED_MIN;
    let deadline = Deadline::default();
    while load.signed() < enough {
        deadline
            .pause(format!("{} signatures only", load.signed()))
            .await;
    }
}

/// Ends the load after some more signatures; not one request may have failed.
async fn signs_without_failure(load: Steady) {
    until_signed(&load).await;
    let (signed, failed) = load.stop().await;
    assert_eq!(failed, Vec::<String>::new(), "beside {signed} signatures");
}
