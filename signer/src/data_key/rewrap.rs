//! Seals keys under another data key, while they keep signing.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use consigner_base::error::one_line;
use consigner_keys::{KeyLoader, KeyLoaderError};
use consigner_rules::command::{DataKey, ResealedKey, proposal};
use consigner_rules::{SealedKey, State};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Keys in one command: about 200 bytes each, so a command is less than half of what an entry may
/// hold.
const BATCH: usize = 500;

/// What one call has done.
#[derive(Debug, Default)]
pub struct RewrapReport {
    pub moved: usize,
    pub skipped: usize,
    /// The keys that are still sealed under other data keys.
    pub remaining: usize,
    /// Why keys were skipped.
    pub why: BTreeSet<String>,
}

impl Signer {
    /// Moves at most `max_keys` keys to the data key.
    pub async fn rewrap(
        &self,
        target_data_key: [u8; 16],
        max_keys: usize,
    ) -> Result<RewrapReport, SignerError> {
        self.cluster.barrier(BARRIER_DEADLINE).await?;
        self.open_target_data_key(target_data_key).await?;

        let mut report = RewrapReport::default();
        let (movable, blocked) = self
            .cluster
            .read(|state| reseal_candidates(state, &self.keys.loader, &target_data_key));
        for (data_key, keys) in blocked {
            report.skipped += keys;
            report.why.insert(format!(
                "data key {} has not been unwrapped on this node: {keys} keys were skipped",
                hex::encode(data_key)
            ));
        }

        let mut movable = movable.into_iter().peekable();
        while report.moved < max_keys && movable.peek().is_some() {
            let batch: Vec<Arc<SealedKey>> = movable
                .by_ref()
                .take(BATCH.min(max_keys - report.moved))
                .collect();

            let (moved, errors) = self.reseal(batch.clone(), target_data_key).await?;
            report.skipped += errors.len();
            report.why.extend(errors);

            if !moved.is_empty() {
                self.cluster
                    .commit(proposal::reseal(moved), COMMIT_DEADLINE)
                    .await?;
            }

            self.cluster.barrier(BARRIER_DEADLINE).await?;
            report.moved += self.cluster.read(|state| {
                batch
                    .iter()
                    .filter(|key| is_sealed_under(state, key, &target_data_key))
                    .count()
            });
        }

        report.remaining = self.cluster.read(|state| {
            state
                .whole_keys()
                .filter(|sealed| sealed.data_key != target_data_key)
                .count()
        });
        Ok(report)
    }

    /// Unseals the target data key on this node, since another node may have created it only a
    /// moment ago. Fails if the cluster does not have that data key.
    async fn open_target_data_key(&self, target_data_key: [u8; 16]) -> Result<(), SignerError> {
        let data_key: Option<DataKey> = self
            .cluster
            .read(|state| state.data_key(&target_data_key).cloned());
        let Some(data_key) = data_key else {
            return Err(SignerError::Conflict(format!(
                "the cluster holds no data key {}",
                hex::encode(target_data_key)
            )));
        };

        self.keys
            .loader
            .open_data_key(&data_key)
            .await
            .map_err(|error| {
                SignerError::Conflict(format!(
                    "data key {} has not been unwrapped on this node: {}",
                    hex::encode(target_data_key),
                    one_line(&error)
                ))
            })
    }

    /// Reseals a batch. A key that cannot be unsealed must not hold up the others.
    async fn reseal(
        &self,
        batch: Vec<Arc<SealedKey>>,
        target_data_key: [u8; 16],
    ) -> Result<(Vec<ResealedKey>, Vec<String>), SignerError> {
        let key_loader = Arc::clone(&self.keys.loader);
        let resealing = tokio::task::spawn_blocking(move || {
            // Try the whole batch at once. If that fails, `resealed` is empty and each key is tried
            // alone.
            let mut resealed = key_loader
                .reseal(&batch, &target_data_key)
                .unwrap_or_default()
                .into_iter();
            let reseal_one = |key| {
                key_loader
                    .reseal(std::slice::from_ref(key), &target_data_key)?
                    .pop()
                    .ok_or(KeyLoaderError::NotOpen {
                        data_key: target_data_key,
                    })
            };

            let mut moved = Vec::new();
            let mut errors = Vec::new();
            for key in &batch {
                let result = match resealed.next() {
                    Some(sealed) => Ok(sealed),
                    None => reseal_one(key),
                };
                match result {
                    Ok(sealed) => moved.push(ResealedKey {
                        from: key.data_key,
                        sealed,
                    }),
                    Err(error) => errors.push(one_line(&error)),
                }
            }

            (moved, errors)
        });
        Ok(resealing.await?)
    }
}

type Blocked = std::collections::BTreeMap<[u8; 16], usize>;

/// Returns the keys that this node can reseal. For each data key that this node has not unsealed,
/// also returns how many keys are sealed under it.
fn reseal_candidates(
    state: &State,
    key_loader: &KeyLoader,
    target_data_key: &[u8; 16],
) -> (Vec<Arc<SealedKey>>, Blocked) {
    let open_data_keys: BTreeSet<[u8; 16]> = state
        .data_keys()
        .map(|data_key| data_key.id)
        .filter(|id| key_loader.is_open(id))
        .collect();

    let mut movable = Vec::new();
    let mut blocked = Blocked::new();
    for sealed in state
        .whole_keys()
        .filter(|sealed| sealed.data_key != *target_data_key)
    {
        if open_data_keys.contains(&sealed.data_key) {
            movable.push(Arc::clone(sealed));
        } else {
            *blocked.entry(sealed.data_key).or_default() += 1;
        }
    }

    (movable, blocked)
}

fn is_sealed_under(state: &State, key: &SealedKey, data_key: &[u8; 16]) -> bool {
    let current = state
        .validator(&key.public_key)
        .and_then(|validator| validator.key.as_ref());
    current.is_some_and(|sealed| sealed.data_key == *data_key)
}
