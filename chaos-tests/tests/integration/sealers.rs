//! All keys move from the local sealer to AWS KMS to Vault and back under load, and a sealer that
//! fails stops nobody.
//!
//! The services are real servers that speak the real protocols: moto and OpenBao.
//! Asserted: not one failed signature of a loaded key, whatever happens to the sealers.

use crate::common::harness::{Harness, NODES, until_signed};
use consigner_chaos::fleet::{KEY_MANAGER, Setup};
use consigner_chaos::keymanager::{KeyManager, LockedKey};
use consigner_chaos::services::{Kms, Vault};
use consigner_chaos::storm::Steady;
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use consigner_testkit::wait::Deadline;
use http::Method;
use rustix::process::Signal;
use serde_json::Value;

/// Keys that move.
const KEYS: u64 = 5;

/// Signatures between two steps, so that the load is running fully.
const SIGNED_MIN: usize = 40;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto and OpenBao"]
async fn keys_move_between_sealers_under_load_and_a_failing_sealer_stops_nobody() {
    let kms = Kms::start().await.unwrap();
    let vault = Vault::start().await.unwrap();
    let scene = Scene::start(kms, vault).await;

    scene.moved_under_load("aws-kms").await;
    scene.harness.restart(&NODES).await;

    scene.moved_under_load("vault-transit").await;
    scene.harness.restart(&NODES).await;

    scene.a_hanging_kms_stops_nobody().await;
    scene
        .a_node_that_cannot_open_its_keys_waits_for_vault()
        .await;

    scene.moved_under_load("local").await;
    scene.harness.restart(&NODES).await;
    let load = scene.load(&NODES);
    signs_without_failure(load).await;

    scene.harness.fleet.stop().await.unwrap();
}

/// A running cluster with three sealers.
struct Scene {
    harness: Harness,
    kms: Kms,
    vault: Vault,
    keys: Vec<PublicKey>,
}

impl Scene {
    /// Starts the cluster, with all sealers set up and the local one in use, and brings the keys
    /// in.
    async fn start(kms: Kms, vault: Vault) -> Self {
        let (aws, transit) = (kms.section(), vault.section("../vault-token"));
        let settings = format!(
            "{KEY_MANAGER}keys: {{sealer: {{use: local, aws-kms: {aws}, vault-transit: {transit}}}}}\n"
        );
        let setup = Setup::new(3, 1)
            .with_settings(&settings)
            .with_environment(Kms::environment());
        let harness = Harness::idle(setup).await;
        harness.write("vault-token", vault.token());
        harness.form(|config| config).await;
        harness.fleet.allow_exits().await.unwrap();

        let locked: Vec<LockedKey> = (0..KEYS)
            .map(|number| LockedKey::new(&interop_secret(2_000 + number), "a password").unwrap())
            .collect();
        let statuses = KeyManager::new(harness.recorder.clone())
            .import(2, &locked, None)
            .await
            .unwrap();
        assert!(
            statuses.iter().all(|status| status == "imported"),
            "{statuses:?}"
        );

        harness.until_floors_pass(1).await;

        let keys = locked.iter().map(|key| key.validator).collect();
        Self {
            harness,
            kms,
            vault,
            keys,
        }
    }

    fn load(&self, nodes: &[u64]) -> Steady {
        self.harness.steady(&self.keys, nodes)
    }

    /// Moves all keys, with signatures before, during and after.
    async fn moved_under_load(&self, kind: &str) {
        let load = self.load(&NODES);
        until_signed(&load, SIGNED_MIN).await;

        let moved = self
            .harness
            .command(&NODES, &["keys", "rewrap"], &["--to", kind, "--json"])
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
        self.harness
            .must(node, Method::GET, "/admin/v1/keys/data-keys", String::new())
            .await
    }

    /// L2 with a service that accepts connections and never answers: no key depends on it, and
    /// creating one that does fails.
    async fn a_hanging_kms_stops_nobody(&self) {
        let load = self.load(&NODES);
        self.kms.hang();

        let body = r#"{"sealer":"aws-kms"}"#.to_owned();
        let (status, answer) = self
            .harness
            .call(1, Method::POST, "/admin/v1/keys/data-keys", body)
            .await;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        assert!(
            status == 503 && answer.contains("GenerateDataKey"),
            "{status}: {answer}"
        );

        until_signed(&load, SIGNED_MIN).await;
        self.kms.go_on();
        signs_without_failure(load).await;
    }

    /// L2 with access revoked: loaded keys keep signing. A node that starts now cannot unseal them,
    /// is not ready and names the data key; it becomes ready by itself when access is restored.
    async fn a_node_that_cannot_open_its_keys_waits_for_vault(&self) {
        let seen = self.data_keys(1).await;
        let id = seen["data"][0]["id"].as_str().unwrap().to_owned();
        let load = self.load(&[1, 2]);
        until_signed(&load, SIGNED_MIN).await;

        self.vault.revoke().await.unwrap();
        self.harness.signal(3, Signal::KILL);
        self.harness.fleet.restart(&[3]).await.unwrap();
        let error = self.until_not_opened(&id).await;
        assert!(
            error.contains("decrypt") && error.contains("policy"),
            "no call and no hint in {error}"
        );
        self.until_not_ready_for(&id).await;
        until_signed(&load, SIGNED_MIN).await;
        signs_without_failure(load).await;

        let load = self.load(&[1, 2]);
        self.vault.restore().await.unwrap();
        self.harness.until_ready(&NODES).await;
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
                .harness
                .call(3, Method::GET, "/ready", String::new())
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
            let url = &self.harness.recorder.nodes()[2].url;
            let answer = self
                .harness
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
                // Until its keyholder has connected, the node has not asked Vault.
                if let Some(error) = this.as_ref().and_then(|one| one["error"].as_str())
                    && !error.starts_with("no keyholder")
                {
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

/// Ends the load after some more signatures; not one request may have failed.
async fn signs_without_failure(load: Steady) {
    until_signed(&load, SIGNED_MIN).await;
    let (signed, failed) = load.stop().await;
    assert_eq!(failed, Vec::<String>::new(), "beside {signed} signatures");
}
