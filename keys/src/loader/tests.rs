//! Tests the key loader against a sealer that fails on demand.

#![allow(
    clippy::disallowed_methods,
    reason = "these tests have their own keyring"
)]

use super::*;
use crate::bls::verify::tests::{keep_point_of, keys_with_points};
use crate::development::interop_secret;
use crate::keyring::tests::request;
use crate::keyring::{KeyringOptions, SignError};
use crate::remote::{CallError, Failure};
use crate::sealer::{LocalSealer, Sealer};
use crate::sealing::{KeyFileError, PlainDataKey};
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Far longer than anything here takes, on any machine.
const LONG: Duration = Duration::from_secs(60);

/// A local sealer that can be switched off, and counts its calls.
struct Switched {
    inner: LocalSealer,
    down: watch::Sender<bool>,
    asked: AtomicU32,
}

impl Sealer for Switched {
    fn kind(&self) -> &'static str {
        self.inner.kind()
    }

    fn master(&self) -> String {
        self.inner.master()
    }

    fn check_files(&self, only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        self.inner.check_files(only_for)
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        self.inner.is_current(data_key)
    }

    fn generate<'a>(
        &'a self,
        cluster: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        self.inner.generate(cluster)
    }

    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        if *self.down.borrow() {
            return Box::pin(async { Err(unreachable_service().into()) });
        }
        self.inner.unwrap(data_key, cluster)
    }
}

fn unreachable_service() -> CallError {
    CallError {
        call: "test:Decrypt".to_owned(),
        key: "master".to_owned(),
        failure: Failure::Unreachable,
        hint: "start it".to_owned(),
        retry_after: None,
        cause: None,
    }
}

struct Lab {
    loader: Arc<KeyLoader>,
    sealer: Arc<Switched>,
    folder: TempDir,
}

fn lab() -> Lab {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    LocalSealer::create_key_file(&path).unwrap();

    let (down, _) = watch::channel(false);
    let sealer = Arc::new(Switched {
        inner: LocalSealer::from_key_file(&path).unwrap(),
        down,
        asked: AtomicU32::new(0),
    });

    let keyring = Arc::new(
        Keyring::new(&KeyringOptions {
            threads: 1,
            ..KeyringOptions::default()
        })
        .unwrap(),
    );

    let loader = KeyLoader::new(keyring, Sealers::new(sealer.clone(), Vec::new()), CLUSTER);
    Lab {
        loader,
        sealer,
        folder,
    }
}

impl Lab {
    /// A second node with the same key file and nothing open.
    fn restarted(&self) -> Arc<KeyLoader> {
        let keyring = Arc::new(
            Keyring::new(&KeyringOptions {
                threads: 1,
                ..KeyringOptions::default()
            })
            .unwrap(),
        );
        KeyLoader::new(
            keyring,
            Sealers::new(self.sealer.clone(), Vec::new()),
            CLUSTER,
        )
    }

    async fn data_key_with(&self, keys: std::ops::Range<u64>) -> (DataKey, Vec<Arc<SealedKey>>) {
        let data_key = self.loader.generate_data_key(None).await.unwrap();
        let seal = |index| {
            Arc::new(
                self.loader
                    .seal(&data_key.id, &interop_secret(index))
                    .unwrap(),
            )
        };
        (data_key.clone(), keys.map(seal).collect())
    }
}

async fn until(loader: &KeyLoader, what: &str, holds: impl Fn(&KeyLoaderStatus) -> bool) {
    let mut changed = loader.changed.subscribe();
    let wait = async {
        while !holds(&loader.status()) {
            changed.changed().await.unwrap();
        }
    };
    tokio::time::timeout(LONG, wait)
        .await
        .unwrap_or_else(|_| panic!("{what}: {:?}", loader.status()));
}

async fn settled(loader: &KeyLoader) {
    tokio::time::timeout(LONG, loader.settled())
        .await
        .expect("settled");
}

#[tokio::test]
async fn keys_open_with_their_data_key_and_one_call_serves_all() {
    let lab = lab();
    let (data_key, keys) = lab.data_key_with(0..600).await;
    let node = lab.restarted();

    node.replace(vec![data_key], keys.clone());
    assert_eq!(node.status().waiting_keys, 600);
    assert!(
        node.status()
            .unavailable_reason()
            .unwrap()
            .contains("600 keys wait"),
        "{:?}",
        node.status().unavailable_reason()
    );
    assert!(node.not_ready_reason().is_some());

    tokio::spawn(node.clone().run());
    settled(&node).await;
    assert_eq!((node.keyring().len(), node.status().waiting_keys), (600, 0));
    assert_eq!(node.status().unavailable_reason(), None);
    assert_eq!(lab.sealer.asked.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_sealer_that_is_down_is_asked_again_and_disables_nothing() {
    let lab = lab();
    let (first, keys) = lab.data_key_with(0..1).await;
    let (second, more) = lab.data_key_with(1..2).await;
    let node = lab.restarted();

    tokio::spawn(node.clone().run());
    node.replace(vec![first.clone()], keys.clone());
    settled(&node).await;
    assert_eq!(node.keyring().len(), 1);

    lab.sealer.down.send_replace(true);
    node.add_data_key(&second);
    node.add(&more[0], &second);
    until(&node, "the failure is noted", |status| {
        status.data_keys.iter().any(|key| key.error.is_some())
    })
    .await;
    // A caller waiting for an acknowledgement is not blocked by a service that may be down for
    // hours.
    settled(&node).await;

    let trouble = node.status().unavailable_reason().unwrap();
    assert!(
        trouble.contains(&hex::encode(second.id)) && trouble.contains("local"),
        "{trouble}"
    );
    assert!(trouble.contains("test:Decrypt"), "{trouble}");
    assert_eq!(node.keyring().len(), 1, "what is open stays");
    assert_eq!(
        (node.not_ready_reason(), node.status().closed_keys()),
        (None, 1),
        "it serves the other key"
    );

    node.replace(vec![first, second], vec![keys[0].clone(), more[0].clone()]);
    assert!(
        node.keyring().contains(&keys[0].public_key),
        "a snapshot while the sealer is down"
    );

    lab.sealer.down.send_replace(false);
    until(&node, "the key opens after all", |status| {
        status.waiting_keys == 0
    })
    .await;
    assert_eq!(node.keyring().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_cannot_be_opened_wakes_whoever_waits_for_missing_keys() {
    let lab = lab();
    let (data_key, keys) = lab.data_key_with(0..1).await;
    let node = lab.restarted();
    tokio::spawn(node.clone().run());
    node.replace(Vec::new(), Vec::new());

    let mut missing = std::pin::pin!(node.until_keys_are_missing());
    assert!(
        tokio::time::timeout(LONG, &mut missing).await.is_err(),
        "no key is missing yet"
    );

    lab.sealer.down.send_replace(true);
    node.add_data_key(&data_key);
    node.add(&keys[0], &data_key);
    tokio::time::timeout(LONG, missing)
        .await
        .expect("the closed key is noticed");
}

#[tokio::test]
async fn a_key_removed_while_it_waits_does_not_come_back() {
    let lab = lab();
    let (data_key, keys) = lab.data_key_with(0..2).await;
    let node = lab.restarted();

    node.replace(vec![data_key.clone()], keys.clone());
    node.remove(&keys[0].public_key);

    tokio::spawn(node.clone().run());
    settled(&node).await;
    assert_eq!(node.keyring().public_keys(), [keys[1].public_key]);

    node.add(&keys[0], &data_key);
    assert_eq!(node.keyring().len(), 2, "its data key is open by now");

    node.replace(vec![data_key], vec![keys[0].clone()]);
    assert_eq!(node.keyring().public_keys(), [keys[0].public_key]);
}

#[tokio::test]
async fn a_removal_is_settled_only_when_the_signing_calls_have_ended() {
    let lab = lab();
    let (data_key, keys) = lab.data_key_with(0..1).await;
    lab.loader.replace(vec![data_key], keys.clone());
    let public_key = keys[0].public_key;
    let call = lab.loader.keyring().acquire_guard(&public_key).unwrap();

    lab.loader.remove(&public_key);
    assert_eq!(
        lab.loader.keyring().sign(request(public_key, 1)).await,
        Err(SignError::UnknownKey)
    );
    assert!(
        lab.loader.settled().now_or_never().is_none(),
        "a signing call still holds the key"
    );

    drop(call);
    settled(&lab.loader).await;
    assert!(lab.loader.keyring().is_empty());
}

#[tokio::test]
async fn resealed_keys_open_after_a_restart_under_the_new_data_key_alone() {
    let lab = lab();
    let (_, keys) = lab.data_key_with(0..5).await;
    let second = lab.loader.generate_data_key(Some("local")).await.unwrap();

    let moved = lab.loader.reseal(&keys, &second.id).unwrap();
    assert!(moved.iter().all(|sealed| sealed.data_key == second.id));

    let node = lab.restarted();
    tokio::spawn(node.clone().run());
    node.replace(vec![second], moved.into_iter().map(Arc::new).collect());
    settled(&node).await;
    assert_eq!(node.keyring().len(), 5);

    assert!(matches!(
        node.reseal(&keys, &[9; 16]),
        Err(KeyLoaderError::NotOpen { .. })
    ));
}

#[tokio::test]
async fn an_altered_record_and_an_unknown_sealer_are_said() {
    let lab = lab();
    let (data_key, keys) = lab.data_key_with(0..1).await;
    let mut altered = (*keys[0]).clone();
    altered.ciphertext[0] ^= 1;

    let foreign = DataKey {
        id: [5; 16],
        sealer: "vault-transit".to_owned(),
        wrapped: vec![1],
    };
    let mut elsewhere = (*keys[0]).clone();
    (elsewhere.public_key, elsewhere.data_key) = (PublicKey([3; 48]), foreign.id);

    let node = lab.restarted();
    tokio::spawn(node.clone().run());
    node.replace(
        vec![data_key, foreign],
        vec![Arc::new(altered), Arc::new(elsewhere)],
    );

    until(&node, "both are noted", |status| {
        status.failed_keys == 1 && status.data_keys.iter().any(|key| key.error.is_some())
    })
    .await;

    let status = node.status();
    assert!(
        status.failure.as_ref().unwrap().contains("altered"),
        "{status:?}"
    );
    assert!(
        status
            .unavailable_reason()
            .unwrap()
            .contains("keys.sealer.vault-transit"),
        "{:?}",
        status.unavailable_reason()
    );

    assert!(matches!(
        node.generate_data_key(Some("aws-kms")).await,
        Err(KeyLoaderError::NoSealer { .. })
    ));
}

/// The sealer's error after a complete probe.
async fn after_a_probe(loader: &KeyLoader) -> Option<String> {
    tokio::time::sleep(probe::PROBE_INTERVAL * 2).await;
    loader.status().sealers["local"].clone()
}

#[tokio::test(start_paused = true)]
async fn a_sealer_or_key_file_that_goes_away_is_noticed_while_the_keys_stay_open() {
    let lab = lab();
    let node = &lab.loader;
    let file = lab.folder.path().join("key");
    tokio::spawn(node.clone().probe_loop());
    assert_eq!(after_a_probe(node).await, None);

    lab.sealer.down.send_replace(true);
    assert!(
        after_a_probe(node).await.unwrap().contains("test:Decrypt"),
        "though it wraps nothing yet"
    );

    lab.sealer.down.send_replace(false);
    let (data_key, keys) = lab.data_key_with(0..1).await;
    node.replace(vec![data_key], keys);
    assert_eq!(after_a_probe(node).await, None);

    lab.sealer.down.send_replace(true);
    assert!(after_a_probe(node).await.unwrap().contains("test:Decrypt"));
    let data_key = &node.status().data_keys[0];
    assert!(data_key.open && data_key.error.is_some(), "{data_key:?}");
    assert_eq!((node.not_ready_reason(), node.keyring().len()), (None, 1));
    lab.sealer.down.send_replace(false);

    let aside = lab.folder.path().join("aside");
    std::fs::rename(&file, &aside).unwrap();
    assert!(
        after_a_probe(node)
            .await
            .unwrap()
            .contains("cannot read the key file")
    );

    LocalSealer::create_key_file(&file).unwrap();
    assert!(
        after_a_probe(node)
            .await
            .unwrap()
            .contains("holds a different key")
    );

    std::fs::rename(&aside, &file).unwrap();
    assert_eq!(after_a_probe(node).await, None);
}

#[test]
fn only_the_first_failure_and_the_recovery_are_news() {
    let mut index = DataKeyIndex::default();
    let faults = [None, Some("denied"), Some("sealed"), None, None];

    let transition = faults.map(|fault| {
        index
            .record_probe("local", fault.map(str::to_owned), Vec::new())
            .is_some()
    });

    assert_eq!(transition, [false, true, false, true, false]);
}

#[tokio::test]
async fn the_points_of_deleted_keys_are_forgotten() {
    // All tests of a process share the points.
    if !consigner_testkit::process::in_clean_child() {
        return;
    }
    let lab = lab();
    let [deleted, remaining] = [1, 2].map(|index| interop_secret(index).public_key());
    keep_point_of(&deleted);
    keep_point_of(&remaining);

    lab.loader.remove(&deleted);
    assert_eq!(keys_with_points(), [remaining]);

    lab.loader.replace(Vec::new(), Vec::new());
    assert_eq!(keys_with_points(), []);
}
