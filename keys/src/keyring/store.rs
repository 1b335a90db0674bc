//! The keys in locked memory, and a count of the signing calls that use each.

use crate::bls::SecretKey;
use crate::locked::{Arena, Slot};
use consigner_rules::PublicKey;
use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use tokio::sync::Notify;

type Map = HashMap<PublicKey, Arc<Key>>;

/// The map is behind a plain `RwLock`. A read lock takes tens of nanoseconds, against 200 us for a
/// signature, whereas a copy-on-write map would be copied 10,000 times to import 10,000 keys.
pub(super) struct KeyStore {
    map: RwLock<Map>,
    arena: Arena,
    /// Notified when the last guard of a removed key is dropped.
    last_guard_dropped: Notify,
}

/// One secret and its state.
pub(super) struct Key {
    /// `None` if the secret is in the keyholder.
    secret: Option<Slot>,
    guards: AtomicU32,
    removed: AtomicBool,
    match_state: AtomicU8,
}

const UNCHECKED: u8 = 0;
const MATCHES: u8 = 1;
const MISMATCH: u8 = 2;

/// Marks a key as in use. Removing the key waits until all its guards are dropped.
pub(super) struct KeyGuard {
    key: Arc<Key>,
    keys: Arc<KeyStore>,
}

impl KeyStore {
    pub(super) fn new() -> Self {
        Self {
            map: RwLock::default(),
            arena: Arena::new(),
            last_guard_dropped: Notify::new(),
        }
    }

    /// Returns a guard for the key, or `None` if the key is not in the store.
    pub(super) fn acquire_guard(self: &Arc<Self>, public_key: &PublicKey) -> Option<KeyGuard> {
        let map = self.read();
        let key = Arc::clone(map.get(public_key)?);
        // Count the guard while holding the read lock. That orders it before any `unlink` of this
        // key, so a removal sees every guard.
        Some(KeyGuard::new(key, Arc::clone(self)))
    }

    /// Returns whether the key was stored. An existing entry is replaced only if its secret was
    /// found not to match the public key.
    pub(super) fn insert(&self, public_key: PublicKey, secret: Option<&SecretKey>) -> bool {
        let mut map = self.map.write();
        let should_store = map.get(&public_key).is_none_or(|key| key.is_mismatch());
        if should_store {
            map.insert(public_key, Arc::new(Key::new(&self.arena, secret)));
        }
        should_store
    }

    /// Removes the key from the map, so that no new guard can be taken, and flags it as removed for
    /// the signing calls in flight.
    pub(super) fn unlink(&self, public_key: &PublicKey) -> Option<Arc<Key>> {
        let key = self.map.write().remove(public_key)?;
        key.removed.store(true, Ordering::SeqCst);
        Some(key)
    }

    /// Waits until all guards of an unlinked key have been dropped.
    pub(super) async fn until_unused(&self, key: Arc<Key>) {
        loop {
            let mut last_guard_dropped = pin!(self.last_guard_dropped.notified());
            // Register for the notification before reading the count, so that the drop of the last
            // guard cannot be missed between the two.
            last_guard_dropped.as_mut().enable();
            if key.guards.load(Ordering::SeqCst) == 0 {
                return;
            }
            last_guard_dropped.await;
        }
    }

    pub(super) fn contains(&self, public_key: &PublicKey) -> bool {
        self.read().contains_key(public_key)
    }

    /// Whether the key is stored and its secret has not been found to mismatch the public key.
    pub(super) fn is_usable(&self, public_key: &PublicKey) -> bool {
        self.read()
            .get(public_key)
            .is_some_and(|key| !key.is_mismatch())
    }

    pub(super) fn len(&self) -> usize {
        self.read().len()
    }

    pub(super) fn public_keys(&self) -> Vec<PublicKey> {
        self.read().keys().copied().collect()
    }

    pub(super) fn is_memory_locked(&self) -> bool {
        self.arena.is_locked()
    }

    /// The number of live guards of a key.
    #[cfg(test)]
    pub(super) fn guards(&self, public_key: &PublicKey) -> u32 {
        self.read()
            .get(public_key)
            .map_or(0, |key| key.guards.load(Ordering::SeqCst))
    }

    fn read(&self) -> RwLockReadGuard<'_, Map> {
        self.map.read()
    }
}

impl Key {
    fn new(arena: &Arena, secret: Option<&SecretKey>) -> Self {
        Self {
            secret: secret.map(|secret| arena.store(secret.scalar())),
            guards: AtomicU32::new(0),
            removed: AtomicBool::new(false),
            match_state: AtomicU8::new(UNCHECKED),
        }
    }

    fn is_mismatch(&self) -> bool {
        self.match_state.load(Ordering::Acquire) == MISMATCH
    }

    /// Whether the secret matches the public key. The result is computed on first use and cached;
    /// if two threads race, both compute it, which is harmless.
    fn matches_public_key(&self, secret: &SecretKey, public_key: &PublicKey) -> bool {
        match self.match_state.load(Ordering::Acquire) {
            UNCHECKED => {}
            state => return state == MATCHES,
        }

        let derived = secret.public_key();
        let state = if derived == *public_key {
            MATCHES
        } else {
            MISMATCH
        };

        let is_first_check = self.match_state.swap(state, Ordering::AcqRel) == UNCHECKED;
        if state == MISMATCH && is_first_check {
            tracing::error!(
                %public_key, %derived,
                "the unsealed secret belongs to another public key: this key cannot be used for \
                 signing; import it again"
            );
        }

        state == MATCHES
    }
}

impl KeyGuard {
    fn new(key: Arc<Key>, keys: Arc<KeyStore>) -> Self {
        key.guards.fetch_add(1, Ordering::SeqCst);
        Self { key, keys }
    }

    pub(super) fn is_removed(&self) -> bool {
        self.key.removed.load(Ordering::SeqCst)
    }

    /// A copy of the secret, or `None` if it does not match the public key.
    pub(super) fn verified_secret(&self, public_key: &PublicKey) -> Option<SecretKey> {
        let secret = SecretKey::from_scalar(&self.key.secret.as_ref()?.read());
        self.key
            .matches_public_key(&secret, public_key)
            .then_some(secret)
    }
}

impl Clone for KeyGuard {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.key), Arc::clone(&self.keys))
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        let was_last_guard = self.key.guards.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last_guard && self.is_removed() {
            self.keys.last_guard_dropped.notify_waiters();
        }
    }
}
