//! Seals secret keys and proposes each together with its history. Repeating an import is harmless.

use super::candidate::{ImportCandidate, ImportSecret};
use super::floor::KeyStart;
use super::result::{ImportResult, ImportStatus, KeyAttempt, failed_result};
use crate::data_key::{current_data_key, data_key_after_barrier};
use crate::keys::held::signing_keys;
use crate::signer::Signer;
use crate::threshold::NO_WHOLE_KEYS;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use consigner_base::error::one_line;
use consigner_keys::{KeyLoader, KeyLoaderError};
use consigner_raft::Committer;
use consigner_rules::command::{Rejection, SealedKey, proposal};
use consigner_rules::{PublicKey, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Keys sealed and proposed at one time. Each takes about 400 bytes with its history, so a batch
/// stays far below the size limit of a log entry, and sign intents can pass between two batches.
pub const IMPORT_BATCH: usize = 200;

impl Signer {
    /// Imports keys, each with its history and its floor, and returns one result per key, in order.
    ///
    /// Keys are sealed under a data key that every member can unseal, which is created if
    /// necessary. The results describe the replicated state: nodes may still be unsealing the keys.
    pub async fn import_keys(&self, candidates: Vec<ImportCandidate>) -> Vec<ImportResult> {
        let Self { cluster, floor, .. } = self;
        let key_loader = &self.keys.loader;
        let keys: Vec<PublicKey> = candidates
            .iter()
            .map(|candidate| candidate.public_key)
            .collect();
        let all_failed = |reason: String| {
            keys.iter()
                .map(|key| failed_result(*key, reason.clone()))
                .collect()
        };

        // The barrier ensures that this node sees every key imported before this call, even through
        // another node.
        if let Err(reason) = cluster.barrier(BARRIER_DEADLINE).await {
            return all_failed(reason.to_string());
        }
        if keys.is_empty() {
            return Vec::new();
        }

        if let Err(reason) = floor.check_clocks(cluster).await {
            return all_failed(reason);
        }

        if let Err(error) = self.turn_protection_on().await {
            return all_failed(one_line(&error));
        }
        let has_new_key = |state: &State| !keys.iter().all(|key| state.signs_with(key));
        let objection = cluster.read(|state| {
            self.objection_to_new_keys(state)
                .filter(|_| has_new_key(state))
        });
        if let Some(objection) = objection {
            return all_failed(objection.to_owned());
        }

        let is_shared =
            |candidate: &ImportCandidate| matches!(candidate.secret, ImportSecret::Shared);
        let (mut existing, data_key) = match self.threshold {
            None => (
                signing_keys(cluster, &keys),
                current_data_key(cluster, key_loader).await,
            ),
            // New shares are no duplicate, and the log has nothing to seal.
            Some(_) if candidates.iter().all(is_shared) => (BTreeSet::new(), Ok([0; 16])),
            Some(_) => return all_failed(NO_WHOLE_KEYS.to_owned()),
        };
        let mut data_key = match data_key {
            Ok(data_key) => data_key,
            Err(reason) => return all_failed(reason),
        };

        let mut results = Vec::with_capacity(keys.len());
        let mut abort_reason: Option<String> = None;
        let mut candidates = candidates.into_iter().peekable();
        while candidates.peek().is_some() {
            let mut batch: Vec<ImportCandidate> = candidates.by_ref().take(IMPORT_BATCH).collect();
            if let Some(reason) = &abort_reason {
                results.extend(
                    batch
                        .iter()
                        .map(|candidate| failed_result(candidate.public_key, reason.clone())),
                );
                continue;
            }

            let key_starts = floor
                .prepare_import(cluster, self.protection, &existing, &mut batch)
                .await;
            let batch = Arc::new(batch);
            let mut attempts =
                seal_and_propose(cluster, key_loader, data_key, &batch, &key_starts).await;
            if was_data_key_removed(&attempts) {
                // A rewrap has removed the data key meanwhile. That is rare, so one retry will do.
                match data_key_after_barrier(cluster, key_loader).await {
                    Ok(current) => {
                        data_key = current;
                        attempts =
                            seal_and_propose(cluster, key_loader, data_key, &batch, &key_starts)
                                .await;
                    }
                    Err(reason) => tracing::warn!(
                        error = reason,
                        "could not get a replacement data key for an import"
                    ),
                }
            }

            abort_reason = attempts.iter().find_map(|key_attempt| {
                if let KeyAttempt::Unknown(reason) = key_attempt {
                    Some(reason.clone())
                } else {
                    None
                }
            });

            results.extend(batch.iter().zip(attempts).map(|(candidate, key_attempt)| {
                let public_key = candidate.public_key;
                let log_index = if let KeyAttempt::Committed(logged) = &key_attempt {
                    Some(logged.index)
                } else {
                    None
                };

                let status = key_attempt.into_status(existing.contains(&public_key));
                if !matches!(status, ImportStatus::Failed(_)) {
                    // If the request contains the same key again, report that copy as a duplicate.
                    existing.insert(public_key);
                }

                let note = key_starts
                    .get(&public_key)
                    .filter(|_| status == ImportStatus::Imported)
                    .map(|start| start.note.clone());
                ImportResult {
                    public_key,
                    status,
                    log_index,
                    note,
                }
            }));
        }

        results
    }
}

/// Whether the batch's data key was removed from the state, either before or after a key was sealed
/// under it.
fn was_data_key_removed(attempts: &[KeyAttempt]) -> bool {
    attempts.iter().any(|key_attempt| match key_attempt {
        KeyAttempt::Committed(logged) => logged.answer == Err(Rejection::UnknownDataKey),
        KeyAttempt::NotSealed { is_closed, .. } => *is_closed,
        KeyAttempt::Unknown(_) => false,
    })
}

/// Seals and proposes one batch. Returns one result per key, in order.
async fn seal_and_propose(
    cluster: &Committer,
    key_loader: &Arc<KeyLoader>,
    data_key: [u8; 16],

    batch: &Arc<Vec<ImportCandidate>>,
    key_starts: &BTreeMap<PublicKey, KeyStart>,
) -> Vec<KeyAttempt> {
    let sealed = seal_all(key_loader, data_key, batch).await;

    let to_proposal = |(candidate, sealed): (&ImportCandidate, &SealedKey)| {
        let floor = key_starts
            .get(&sealed.public_key)
            .and_then(|start| start.floor);
        proposal::import_key(
            sealed.clone(),
            candidate.history.clone(),
            floor,
            candidate.deletions_seen,
            candidate.tag.clone(),
        )
    };
    let sealed_ok = batch
        .iter()
        .zip(&sealed)
        .filter_map(|(candidate, sealed)| Some((candidate, sealed.as_ref().ok()?)));

    let committed = cluster
        .commit_all(sealed_ok.map(to_proposal).collect(), COMMIT_DEADLINE)
        .await;

    let error = committed
        .as_ref()
        .err()
        .map(|error| one_line(error))
        .unwrap_or_default();
    let unconfirmed = || {
        KeyAttempt::Unknown(format!(
            "could not confirm the import; import it again: {error}"
        ))
    };
    let mut answers = committed
        .unwrap_or_default()
        .into_iter()
        .map(KeyAttempt::Committed);

    // Only sealed keys were proposed, so each of them takes the next commit result.
    sealed
        .into_iter()
        .map(|sealed| match sealed {
            Ok(_) => answers.next().unwrap_or_else(unconfirmed),
            Err(not_sealed) => not_sealed,
        })
        .collect()
}

async fn seal_all(
    key_loader: &Arc<KeyLoader>,
    data_key: [u8; 16],
    batch: &Arc<Vec<ImportCandidate>>,
) -> Vec<Result<SealedKey, KeyAttempt>> {
    let key_loader = Arc::clone(key_loader);
    let secrets = Arc::clone(batch);
    let sealing = tokio::task::spawn_blocking(move || {
        let not_sealed = |error: KeyLoaderError| {
            let is_closed = matches!(error, KeyLoaderError::NotOpen { .. });
            KeyAttempt::NotSealed {
                why: one_line(&error),
                is_closed,
            }
        };

        let seal = |candidate: &ImportCandidate| match &candidate.secret {
            ImportSecret::Plain(secret) => key_loader.seal(&data_key, secret),
            ImportSecret::Shared => Ok(SealedKey::shared(candidate.public_key)),
            ImportSecret::Encrypted(parcel) => {
                key_loader.seal_parcel(&data_key, candidate.public_key, parcel.clone())
            }
        };
        secrets
            .iter()
            .map(|candidate| {
                let sealed = seal(candidate).map_err(not_sealed)?;
                // Under another name, the key would miss its floor and its history.
                if sealed.public_key != candidate.public_key {
                    return Err(KeyAttempt::NotSealed {
                        why: "the secret does not belong to this public key".to_owned(),
                        is_closed: false,
                    });
                }
                Ok(sealed)
            })
            .collect()
    });

    sealing.await.unwrap_or_else(|panic| {
        tracing::error!(error = %panic, "sealing keys panicked");
        let error = "the key could not be sealed; see this node's log for the reason";
        batch
            .iter()
            .map(|_| {
                Err(KeyAttempt::NotSealed {
                    why: error.to_owned(),
                    is_closed: false,
                })
            })
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_raft::Logged;

    #[test]
    fn a_removed_data_key_is_noticed_wherever_it_shows() {
        let logged = |answer| KeyAttempt::Committed(Logged { index: 7, answer });
        let not_sealed = |is_closed| KeyAttempt::NotSealed {
            why: String::new(),
            is_closed,
        };

        for (answer, is_gone) in [
            (logged(Err(Rejection::UnknownDataKey)), true),
            (not_sealed(true), true),
            (not_sealed(false), false),
            (logged(Err(Rejection::NotInitialised)), false),
            (KeyAttempt::Unknown(String::new()), false),
        ] {
            assert_eq!(was_data_key_removed(&[logged(Ok(())), answer]), is_gone);
        }
    }
}
