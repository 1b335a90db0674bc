//! Tests the keyring: signatures, refusals, removal during signing, overload and cancellation.

#![allow(
    clippy::disallowed_methods,
    reason = "these tests have their own keyring"
)]

use super::*;
use crate::SignPriority;
use crate::bls::{hash_to_curve, sign_hashed, verify};
use crate::development::interop_secret;
use crate::sealing::seal;
use crate::sealing::tests::{
    CLUSTER, altered, assert_fails, data_key, sealed_under_a_foreign_name,
};
use consigner_rules::{Root, Signable, SignedObject};
use consigner_testkit::wait::eventually;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// For conditions that hold within milliseconds on a quiet machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// An unslashable message.
fn message(number: u8) -> Signable {
    Signable {
        object: [number; 32].into(),
        domain: Root([2; 32]),
    }
}

pub(crate) fn request(public_key: PublicKey, number: u8) -> SignRequest {
    SignRequest {
        public_key,
        signable: message(number),
        signing_root: root(number),
        is_agreed: false,
        priority: SignPriority::default(),
    }
}

fn root(number: u8) -> Root {
    message(number).signing_root()
}

fn expected(index: u64, root: &Root) -> Signature {
    sign_hashed(&interop_secret(index), &hash_to_curve(root))
}

/// A keyring with interop keys from 0 on, and their public keys.
fn keyring(threads: usize, queue: usize, keys: u64) -> (Keyring, Vec<PublicKey>) {
    let keyring = Keyring::new(&KeyringOptions {
        threads,
        queue,
        hashed_roots: 16,
    })
    .unwrap();

    let data_key = data_key();
    let insert = |index| {
        let sealed = seal(&data_key, &CLUSTER, &interop_secret(index)).unwrap();
        assert_eq!(keyring.insert(&sealed, &data_key, &CLUSTER), Ok(true));
        sealed.public_key
    };
    let names = (0..keys).map(insert).collect();
    (keyring, names)
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn wait_until(condition: impl Fn() -> bool) {
    eventually("the condition", || condition().then_some(()));
}

async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(DEADLINE, future)
        .await
        .expect("in time")
}

#[tokio::test]
async fn signs_as_the_permit_says() {
    let (keyring, names) = keyring(2, 64, 3);

    for (index, name) in (0..).zip(&names) {
        let signature = within(keyring.sign(request(*name, 9))).await.unwrap();
        assert_eq!(signature, expected(index, &root(9)));
        assert!(verify(name, &root(9), &signature));
    }

    let unknown = interop_secret(99).public_key();
    assert_eq!(
        within(keyring.sign(request(unknown, 9))).await,
        Err(SignError::UnknownKey)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_callers_with_one_root_get_the_signatures_of_their_keys() {
    let (keyring, names) = keyring(4, 1024, 4);
    let keyring = Arc::new(keyring);

    let calls: Vec<_> = (0..128)
        .map(|call| {
            let (keyring, index) = (Arc::clone(&keyring), call % names.len());
            let request = request(names[index], 1);
            tokio::spawn(async move { (index, keyring.sign(request).await) })
        })
        .collect();

    for call in calls {
        let (index, signature) = within(call).await.unwrap();
        assert_eq!(signature, Ok(expected(index as u64, &root(1))));
    }
}

#[tokio::test]
async fn those_that_fall_out_of_a_group_shift_no_signature_to_another_key() {
    let (keyring, mut names) = keyring(1, 16, 6);
    let data_key = data_key();
    names[1] = interop_secret(98).public_key();
    let wrong = sealed_under_a_foreign_name(names[1], &data_key, &interop_secret(99));
    keyring.insert(&wrong, &data_key, &CLUSTER).unwrap();

    // The thread is stuck with this one while the group gathers.
    let frozen = keyring.roots().freeze();
    let mut ahead = pin!(keyring.sign(request(names[0], 1)));
    assert!(poll(ahead.as_mut()).is_pending());
    let mut calls: Vec<_> = names
        .iter()
        .map(|name| Box::pin(keyring.sign(request(*name, 2))))
        .collect();
    calls.push(Box::pin(keyring.sign(request(names[0], 3))));
    assert!(
        calls
            .iter_mut()
            .all(|call| poll(call.as_mut()).is_pending())
    );

    drop(calls.remove(2));
    assert!(poll(pin!(keyring.remove(&names[4]))).is_pending());
    drop(frozen);

    let signed = |index, number| Ok(expected(index, &root(number)));
    let answers = within(futures::future::join_all(calls)).await;
    let mismatch = Err(SignError::Mismatch);
    assert_eq!(
        answers,
        [
            signed(0, 2),
            mismatch,
            signed(3, 2),
            Err(SignError::UnknownKey),
            signed(5, 2),
            signed(0, 3)
        ]
    );
}

#[tokio::test]
async fn what_is_held_can_be_asked() {
    let (keyring, mut names) = keyring(1, 4, 3);

    let mut public_keys = keyring.public_keys();
    public_keys.sort();
    names.sort();

    assert_eq!(public_keys, names);
    assert_eq!((keyring.len(), keyring.is_empty()), (3, false));
    assert!(keyring.contains(&names[0]));
    assert!(!keyring.contains(&interop_secret(99).public_key()));
    assert_eq!(format!("{keyring:?}"), "Keyring(3 keys)");
}

#[tokio::test]
async fn a_key_can_be_inserted_again_and_a_record_that_does_not_open_cannot() {
    let (keyring, names) = keyring(1, 4, 1);
    let data_key = data_key();

    let mut sealed = seal(&data_key, &CLUSTER, &interop_secret(0)).unwrap();
    assert_eq!(keyring.insert(&sealed, &data_key, &CLUSTER), Ok(false));

    sealed.nonce[0] ^= 1;
    assert_fails(
        keyring.insert(&sealed, &data_key, &CLUSTER),
        &altered(names[0]),
    );
    assert_eq!(keyring.len(), 1);
}

#[tokio::test]
async fn a_secret_of_another_public_key_never_signs_until_the_right_one_comes() {
    let (keyring, _) = keyring(1, 4, 0);
    let (data_key, name) = (data_key(), interop_secret(5).public_key());
    let wrong = sealed_under_a_foreign_name(name, &data_key, &interop_secret(6));
    assert_eq!(keyring.insert(&wrong, &data_key, &CLUSTER), Ok(true));

    for _ in 0..2 {
        assert_eq!(
            within(keyring.sign(request(name, 1))).await,
            Err(SignError::Mismatch)
        );
    }

    let right = seal(&data_key, &CLUSTER, &interop_secret(5)).unwrap();
    assert_eq!(keyring.insert(&right, &data_key, &CLUSTER), Ok(true));
    assert_eq!(
        within(keyring.sign(request(name, 1))).await,
        Ok(expected(5, &root(1)))
    );
}

#[tokio::test]
async fn a_signature_that_is_ready_when_its_key_is_removed_is_dropped() {
    let (keyring, names) = keyring(1, 4, 1);
    let name = names[0];

    let frozen = keyring.roots().freeze();
    let mut call = pin!(keyring.sign(request(name, 1)));
    assert!(poll(call.as_mut()).is_pending());
    drop(frozen);
    // The thread has released the key, so the signature is ready; only the caller still holds the
    // key.
    wait_until(|| keyring.roots().knows(&root(1)) && keyring.keys.guards(&name) == 1);

    let mut removal = pin!(keyring.remove(&name));
    assert!(
        poll(removal.as_mut()).is_pending(),
        "a signing call is under way"
    );

    assert!(!keyring.contains(&name));
    assert_eq!(poll(call.as_mut()), Poll::Ready(Err(SignError::UnknownKey)));
    assert_eq!(poll(removal.as_mut()), Poll::Ready(true));
}

#[tokio::test]
async fn removal_waits_for_the_thread_that_is_signing_and_spares_other_keys() {
    let (keyring, names) = keyring(1, 8, 2);

    let frozen = keyring.roots().freeze();
    let mut signing = Box::pin(keyring.sign(request(names[0], 1)));
    assert!(poll(signing.as_mut()).is_pending());
    wait_until(|| keyring.queued() == 0);

    let mut waiting = pin!(keyring.sign(request(names[0], 2)));
    let mut other = pin!(keyring.sign(request(names[1], 3)));
    assert!(poll(waiting.as_mut()).is_pending());
    assert!(poll(other.as_mut()).is_pending());

    // The caller leaves, but the thread is in the middle of a signature with the key.
    drop(signing);
    let mut removal = pin!(keyring.remove(&names[0]));
    assert!(poll(removal.as_mut()).is_pending());

    drop(frozen);
    assert_eq!(within(waiting.as_mut()).await, Err(SignError::UnknownKey));
    assert!(within(removal.as_mut()).await);
    assert_eq!(within(other.as_mut()).await, Ok(expected(1, &root(3))));
    assert!(
        !keyring.roots().knows(&root(2)),
        "no work is done for a removed key"
    );

    assert!(!within(keyring.remove(&names[0])).await, "it is gone");
}

#[tokio::test]
async fn a_removal_nobody_waits_for_still_removes() {
    let (keyring, names) = keyring(1, 8, 1);
    let frozen = keyring.roots().freeze();
    let mut call = pin!(keyring.sign(request(names[0], 1)));
    assert!(poll(call.as_mut()).is_pending());

    {
        let mut removal = pin!(keyring.remove(&names[0]));
        assert!(poll(removal.as_mut()).is_pending());
    }

    drop(frozen);
    assert_eq!(within(call.as_mut()).await, Err(SignError::UnknownKey));
    assert!(keyring.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn in_a_storm_nothing_signs_after_removal_and_the_key_can_come_back() {
    let (keyring, names) = keyring(4, 1024, 2);
    let (keyring, name) = (Arc::new(keyring), names[0]);
    let data_key = data_key();
    let sealed = seal(&data_key, &CLUSTER, &interop_secret(0)).unwrap();

    for round in 0..20 {
        let removed = Arc::new(AtomicBool::new(false));
        let storm: Vec<_> = (0..8)
            .map(|_| {
                let (keyring, removed) = (Arc::clone(&keyring), Arc::clone(&removed));
                tokio::spawn(
                    async move { sign_until_removed(&keyring, name, round, &removed).await },
                )
            })
            .collect();

        wait_until(|| keyring.roots().knows(&root(round)));
        assert!(within(keyring.remove(&name)).await);
        removed.store(true, Ordering::SeqCst);
        for call in storm {
            within(call).await.unwrap();
        }

        assert_eq!(keyring.insert(&sealed, &data_key, &CLUSTER), Ok(true));
    }

    assert_eq!(
        within(keyring.sign(request(name, 99))).await,
        Ok(expected(0, &root(99)))
    );
}

async fn sign_until_removed(keyring: &Keyring, name: PublicKey, round: u8, removed: &AtomicBool) {
    loop {
        let after = removed.load(Ordering::SeqCst);
        match keyring.sign(request(name, round)).await {
            Ok(signature) => {
                assert!(!after, "a signature after the removal");
                assert_eq!(signature, expected(0, &root(round)));
            }
            Err(error) => {
                assert_eq!(error, SignError::UnknownKey);
                return;
            }
        }
    }
}

#[tokio::test]
async fn a_full_queue_says_so_at_once_and_loses_nothing() {
    let (keyring, names) = keyring(1, 2, 1);
    let frozen = keyring.roots().freeze();

    let mut calls = Vec::new();
    for number in 0..3 {
        let mut call = Box::pin(keyring.sign(request(names[0], number)));
        assert!(poll(call.as_mut()).is_pending());
        calls.push(call);
        if number == 0 {
            wait_until(|| keyring.queued() == 0);
        }
    }

    assert_eq!(keyring.queued(), 2);
    assert_eq!(
        keyring.sign(request(names[0], 3)).await,
        Err(SignError::Overloaded)
    );

    drop(frozen);
    for (number, call) in (0..).zip(calls) {
        assert_eq!(within(call).await, Ok(expected(0, &root(number))));
    }
}

#[tokio::test]
async fn work_that_nobody_waits_for_is_not_done() {
    let (keyring, names) = keyring(1, 8, 1);
    let frozen = keyring.roots().freeze();

    let mut first = pin!(keyring.sign(request(names[0], 1)));
    assert!(poll(first.as_mut()).is_pending());
    let mut withdrawn = Box::pin(keyring.sign(request(names[0], 2)));
    assert!(poll(withdrawn.as_mut()).is_pending());
    drop(withdrawn);

    drop(frozen);
    assert_eq!(within(first.as_mut()).await, Ok(expected(0, &root(1))));
    assert_eq!(
        within(keyring.sign(request(names[0], 3))).await,
        Ok(expected(0, &root(3)))
    );

    assert!(!keyring.roots().knows(&root(2)));
    assert_eq!(keyring.keys.guards(&names[0]), 0);
}

#[tokio::test]
async fn a_stopped_keyring_finishes_what_waits_and_takes_nothing_new() {
    let (keyring, names) = keyring(1, 8, 1);
    let frozen = keyring.roots().freeze();
    let mut calls = [1, 2].map(|number| Box::pin(keyring.sign(request(names[0], number))));
    for call in &mut calls {
        assert!(poll(call.as_mut()).is_pending());
    }

    keyring.stop();
    assert_eq!(
        keyring.sign(request(names[0], 3)).await,
        Err(SignError::Stopped)
    );

    drop(frozen);
    for (number, call) in (1..).zip(calls) {
        assert_eq!(within(call).await, Ok(expected(0, &root(number))));
    }
}

#[tokio::test]
async fn a_dropped_keyring_ends_its_threads_and_erases_its_keys() {
    let (keyring, names) = keyring(2, 8, 1);

    let frozen = keyring.roots().freeze();
    let mut abandoned = Box::pin(keyring.sign(request(names[0], 1)));
    assert!(poll(abandoned.as_mut()).is_pending());
    drop(abandoned);
    drop(frozen);

    let keys = Arc::downgrade(&keyring.keys);
    drop(keyring);
    assert!(keys.upgrade().is_none(), "somebody holds the keys still");
}

#[tokio::test]
async fn a_block_is_signed_only_as_itself_and_only_if_it_was_agreed() {
    let (keyring, names) = keyring(1, 8, 1);
    let block = Signable {
        object: SignedObject::Block {
            slot: 1,
            proposer_index: 2,
            parent_root: root(1),
            state_root: root(2),
            body_root: root(3),
        },
        domain: Root([0; 32]),
    };
    let sign = |signable, signing_root, is_agreed| {
        within(keyring.sign(SignRequest {
            signable,
            signing_root,
            is_agreed,
            ..request(names[0], 0)
        }))
    };

    let bare_root = Signable {
        domain: block.domain,
        ..message(1)
    };
    let other_domain = Signable {
        object: block.object,
        ..message(1)
    };
    for (case, signable, signing_root, is_agreed) in [
        ("not agreed", block, block.signing_root(), false),
        ("another root was agreed", block, root(1), true),
        (
            "behind another message",
            message(1),
            block.signing_root(),
            false,
        ),
        ("as a bare root", bare_root, bare_root.signing_root(), true),
        (
            "in another domain",
            other_domain,
            other_domain.signing_root(),
            true,
        ),
    ] {
        let result = sign(signable, signing_root, is_agreed).await;
        assert_eq!(result, Err(SignError::NotPermitted), "{case}");
    }

    let result = sign(block, block.signing_root(), true).await;
    assert_eq!(result, Ok(expected(0, &block.signing_root())));
}
