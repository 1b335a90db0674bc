//! Disables keys on all nodes, and only then exports what they signed.
//!
//! The call succeeds only after every node has stopped signing with the keys (invariant S6).
//! Otherwise it fails and must be repeated. Histories are kept forever, so a repeated call returns
//! them again.

use crate::error::SignerError;
use crate::history::Export;
use crate::keys::held::{Deletions, held_keys};
use crate::signer::Signer;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE, wait_until_enforced};
use consigner_base::error::one_line;
use consigner_raft::{Committer, Logged};
use consigner_rules::PublicKey;
use consigner_rules::command::{KeyDeletion, Rejection, proposal};
use std::collections::BTreeMap;

/// Deletions proposed at one time: about 60 bytes each.
const BATCH: usize = 1000;

/// What the deletion of each key has found.
pub type Disabled = BTreeMap<PublicKey, Logged<Result<KeyDeletion, Rejection>>>;

impl Signer {
    /// Deletes the keys, each of which is listed once, and returns their histories.
    pub async fn delete_keys(&self, keys: &[PublicKey]) -> Result<(Disabled, Export), SignerError> {
        let cluster = &self.cluster;

        // The barrier ensures that this node sees every key imported before this call, even through
        // another node.
        cluster.barrier(BARRIER_DEADLINE).await?;
        let root = self.genesis_root(SignerError::Unavailable)?;
        let disabled = disable(cluster, keys).await?;

        if !keys.is_empty() {
            let enforced = wait_until_enforced(cluster, "deletion").await;
            enforced.map_err(|reason| {
                SignerError::Unavailable(format!(
                    "the keys are disabled in the cluster, but not every node has confirmed that \
                     it stopped signing with them; do not sign with the keys elsewhere yet, and \
                     repeat the call: {reason}"
                ))
            })?;
        }

        // Check this before reading the histories. In the other order, missing records could arrive
        // between the read and the check, and the export would be incomplete. Records never
        // disappear once present.
        if let Some(reason) = cluster.lacks_records() {
            return Err(SignerError::Conflict(format!(
                "the keys are disabled on all nodes, but their signing history is not known: \
                 {reason}; then repeat the call, and do not sign with these keys anywhere until the \
                 call succeeds"
            )));
        }

        // The key manager API specifies: "Slashing protection data must only be returned for keys
        // .. for which a `deleted` or `not_active` status is returned."
        let exported = disabled.iter().filter(|(_, logged)| {
            matches!(
                logged.answer,
                Ok(KeyDeletion::Deleted | KeyDeletion::NotActive)
            )
        });
        let exported = exported.map(|(key, _)| *key).collect();
        let histories = cluster.read(|state| state.histories_of(&exported).collect());
        Ok((disabled, Export { root, histories }))
    }
}

/// Disables the keys in the replicated state.
async fn disable(cluster: &Committer, keys: &[PublicKey]) -> Result<Disabled, SignerError> {
    let existing = held_keys(cluster, keys);
    let deletions = Deletions::seen(cluster);
    let mut disabled = Disabled::new();

    for batch in keys.chunks(BATCH) {
        let proposals = batch
            .iter()
            .map(|key| proposal::delete_key(*key, deletions.of(key)))
            .collect();
        let responses = cluster
            .commit_all(proposals, COMMIT_DEADLINE)
            .await
            .map_err(|error| {
                let error = one_line(&error);
                SignerError::Unavailable(format!(
                    "could not confirm that all keys are disabled; repeat the call: {error}"
                ))
            })?;
        for (key, Logged { index, answer }) in batch.iter().zip(responses) {
            let answer = answer.map(|found| outcome(found, existing.contains(key)));
            disabled.insert(*key, Logged { index, answer });
        }
    }

    Ok(disabled)
}

/// A batch is proposed again if its response is lost, and the retry finds nothing to delete. So a
/// key counts as deleted if the cluster had it before the call.
const fn outcome(found: KeyDeletion, was_held: bool) -> KeyDeletion {
    if was_held {
        KeyDeletion::Deleted
    } else {
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyDeletion::{Deleted, NotActive, NotFound};

    #[test]
    fn a_key_that_was_held_before_the_call_is_deleted_whatever_a_repeated_batch_finds() {
        for found in [Deleted, NotActive, NotFound] {
            assert_eq!(outcome(found, true), Deleted);
            assert_eq!(outcome(found, false), found);
        }
    }
}
