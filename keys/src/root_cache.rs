//! Caches the curve points of recent signing roots, and precomputed multiplication tables for roots
//! that many keys sign.
//!
//! The attesters of a slot share one root. The first thread to need it computes the point, and
//! threads that arrive meanwhile wait for the result.

use crate::bls::{HashedRoot, Point, SecretKey, Table, compress, hash_to_curve, multiply};
use consigner_rules::{Root, Signature};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The default number of cached roots, which take up to 4.2 MiB. A slot has a few shared roots
/// (attestations, sync committee, selection proofs) among unique ones (aggregates). Only 64 unique
/// roots in a row evict a shared one, and recomputing it costs as much as two unique roots.
pub(crate) const HASHED_ROOTS_DEFAULT: usize = 64;

/// The number of signatures of a root at which its table is built. At about this count, the table
/// saves more time than it costs.
const TABLE_THRESHOLD: usize = 3;

pub(crate) struct RootCache {
    recent: Mutex<LruMap>,
    limit: usize,
}

#[derive(Default)]
struct LruMap {
    entries: HashMap<Root, Entry>,
    uses: u64,
}

struct Entry {
    cached: Arc<CachedRoot>,
    last_use: u64,
}

/// The fields are computed outside the cache's mutex, so that signing other roots is not blocked.
#[derive(Default)]
struct CachedRoot {
    point: OnceLock<HashedRoot>,
    signatures: AtomicUsize,
    table: OnceLock<Table>,
}

impl RootCache {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            recent: Mutex::new(LruMap::default()),
            limit: limit.max(1),
        }
    }

    /// Signs the root with each secret, in order.
    pub(crate) fn sign(&self, root: &Root, secrets: &[SecretKey]) -> Vec<Signature> {
        self.multiply(root, secrets).iter().map(compress).collect()
    }

    pub(crate) fn multiply(&self, root: &Root, secrets: &[SecretKey]) -> Vec<Point> {
        let cached = self.get_or_insert(root);
        let point = cached.point.get_or_init(|| hash_to_curve(root));

        let earlier_signatures = cached
            .signatures
            .fetch_add(secrets.len(), Ordering::Relaxed);
        if earlier_signatures + secrets.len() < TABLE_THRESHOLD {
            return secrets
                .iter()
                .map(|secret| multiply(secret, point))
                .collect();
        }

        cached
            .table
            .get_or_init(|| Table::of(point))
            .multiply(secrets)
    }

    /// Keeps every thread that needs a root waiting until the guard is dropped.
    #[cfg(test)]
    pub(crate) fn freeze(&self) -> impl Drop + '_ {
        self.recent.lock()
    }

    #[cfg(test)]
    pub(crate) fn knows(&self, root: &Root) -> bool {
        self.recent.lock().entries.contains_key(root)
    }

    fn get_or_insert(&self, root: &Root) -> Arc<CachedRoot> {
        self.recent.lock().get_or_insert(root, self.limit)
    }
}

impl LruMap {
    fn get_or_insert(&mut self, root: &Root, limit: usize) -> Arc<CachedRoot> {
        self.uses += 1;
        if let Some(entry) = self.entries.get_mut(root) {
            entry.last_use = self.uses;
            return Arc::clone(&entry.cached);
        }

        if self.entries.len() >= limit {
            self.evict_oldest();
        }
        let cached = Arc::default();
        self.entries.insert(
            *root,
            Entry {
                cached: Arc::clone(&cached),
                last_use: self.uses,
            },
        );

        cached
    }

    /// Evicts the least recently used root. A linear scan over a few dozen entries costs less than
    /// a thousandth of the hash-to-curve that follows.
    fn evict_oldest(&mut self) {
        let oldest = self
            .entries
            .iter()
            .min_by_key(|(_, entry)| entry.last_use)
            .map(|(root, _)| *root);
        if let Some(root) = oldest {
            self.entries.remove(&root);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bls::sign_hashed;
    use crate::development::interop_secret;
    use std::sync::Barrier;
    use std::thread;

    fn root(number: u8) -> Root {
        Root([number; 32])
    }

    #[test]
    fn those_who_sign_a_root_at_once_share_what_is_known_of_it() {
        const SIGNERS: usize = 32;
        let cache = &RootCache::new(4);
        let start = &Barrier::new(SIGNERS);

        thread::scope(|scope| {
            for secret in (0..SIGNERS as u64).map(interop_secret) {
                scope.spawn(move || {
                    start.wait();
                    let expected = sign_hashed(&secret, &hash_to_curve(&root(1)));
                    assert_eq!(cache.sign(&root(1), &[secret]), [expected]);
                });
            }
        });

        assert_eq!(
            cache
                .get_or_insert(&root(1))
                .signatures
                .load(Ordering::Relaxed),
            SIGNERS
        );
    }

    #[test]
    fn a_root_gets_a_table_once_that_pays() {
        let cache = RootCache::new(4);
        let secrets: Vec<SecretKey> = (0..).map(interop_secret).take(TABLE_THRESHOLD).collect();

        for signatures in 1..=TABLE_THRESHOLD {
            cache.sign(&root(1), &secrets[..1]);
            assert_eq!(
                cache.get_or_insert(&root(1)).table.get().is_some(),
                signatures == TABLE_THRESHOLD
            );
        }

        cache.sign(&root(2), &secrets);
        assert!(cache.get_or_insert(&root(2)).table.get().is_some());
    }

    #[test]
    fn the_root_unused_for_longest_makes_room() {
        let cache = RootCache::new(2);
        for number in [1, 2, 1, 3] {
            cache.get_or_insert(&root(number));
        }

        let recent = cache.recent.lock();
        let mut roots: Vec<Root> = recent.entries.keys().copied().collect();
        roots.sort();
        assert_eq!(roots, [root(1), root(3)]);
    }
}
