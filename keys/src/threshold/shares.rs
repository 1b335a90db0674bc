//! Shares in locked memory, and their partial signatures.

use crate::bls::SecretKey;
use crate::bls::threshold::PartialSignature;
use crate::locked::{Arena, Slot};
use crate::memory::scrubbed;
use crate::root_cache::{HASHED_ROOTS_DEFAULT, RootCache};
use crate::sealing::{PlainDataKey, seal_as};
use consigner_base::error::Error;
use consigner_rules::{PublicKey, Root, SealedKey};
use std::sync::Arc;

/// Larger groups save almost nothing, and no longer fit the processor's cache.
const GROUP_MAX: usize = 16;

/// One share of a validator's key. It is erased when its last clone is dropped.
#[derive(Clone)]
pub struct Share(Arc<Slot>);

impl Share {
    /// The public key of the share itself.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.secret().public_key()
    }

    /// Seals the share in the name of its validator.
    pub fn seal(&self, validator: PublicKey, key: &PlainDataKey) -> Result<SealedKey, Error> {
        seal_as(validator, key, &self.secret())
    }

    fn secret(&self) -> SecretKey {
        SecretKey::from_scalar(&self.0.read())
    }
}

/// Keeps shares, and signs with them.
pub struct ShareSigner {
    arena: Arena,
    roots: RootCache,
}

impl Default for ShareSigner {
    fn default() -> Self {
        Self {
            arena: Arena::new(),
            roots: RootCache::new(HASHED_ROOTS_DEFAULT),
        }
    }
}

impl ShareSigner {
    #[must_use]
    pub fn keep(&self, secret: &SecretKey) -> Share {
        Share(Arc::new(self.arena.store(secret.scalar())))
    }

    #[must_use]
    pub fn is_memory_locked(&self) -> bool {
        self.arena.is_locked()
    }

    /// Signs each root with its share, in order. Call it on a blocking thread.
    #[must_use]
    pub fn sign(&self, jobs: &[(Root, Share)]) -> Vec<PartialSignature> {
        let mut by_root: Vec<_> = (0..jobs.len()).collect();
        by_root.sort_by_key(|index| jobs[*index].0);
        let groups = by_root
            .chunk_by(|one, other| jobs[*one].0 == jobs[*other].0)
            .flat_map(|same_root| same_root.chunks(GROUP_MAX));

        let mut partials = vec![PartialSignature([0; 192]); jobs.len()];
        scrubbed(|| {
            for group in groups {
                let secrets: Vec<_> = group.iter().map(|index| jobs[*index].1.secret()).collect();
                let points = self.roots.multiply(&jobs[group[0]].0, &secrets);
                for (index, point) in group.iter().zip(&points) {
                    partials[*index] = PartialSignature::of(point);
                }
            }
        });
        partials
    }
}
