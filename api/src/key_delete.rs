//! Disables keys on all nodes, and only then exports what they signed.
//!
//! The call succeeds only after every node has stopped signing with the keys (invariant S6).
//! Otherwise it fails and must be repeated. Histories are kept forever, so a repeated call returns
//! them again.

use crate::admission::{Admin, BodyLimits, List};
use crate::audit::{Event, Operation, Outcome};
use crate::cluster::{COMMIT_DEADLINE, genesis_root, held_keys, wait_until_enforced};
use crate::error::ApiError;
use crate::history::minimal_interchange_json;
use crate::json::Json;
use crate::key_import::Deletions;
use crate::offload::{run_blocking, run_to_completion};
use crate::pubkeys;
use axum::extract::Request;
use consigner_base::error::one_line;
use consigner_raft::Cluster;
use consigner_rules::command::{KeyDeletion, Rejection, proposal};
use consigner_rules::{HistoryImport, PublicKey};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Deletions proposed at one time: about 60 bytes each.
const BATCH: usize = 1000;

/// The answer to a deletion.
#[derive(Debug, Serialize)]
pub(crate) struct Deletion {
    /// One per key, in request order.
    data: Vec<Status>,
    /// The minimal interchange (EIP-3076) of the keys that were deleted or not active.
    slashing_protection: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "status", rename_all = "snake_case")]
enum Status {
    Deleted,
    NotActive,
    NotFound,
    Error { message: String },
}

/// The status of each key, and the log index of its deletion.
type Disabled = BTreeMap<PublicKey, (Status, u64)>;

/// The handler for both the admin API and the key manager API. Once begun, a deletion is completed
/// even if the client disconnects.
pub(crate) async fn delete(mut admin: Admin, request: Request) -> Result<Json<Deletion>, ApiError> {
    admin.take_key_call_permit().await?;
    let items = pubkeys::read(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
    )?;
    let keys: Vec<PublicKey> = items.iter().flatten().copied().collect();

    admin.recheck_authorization().await?;
    admin.key_access()?.require_keys(&keys)?;

    let mut deletion = run_to_completion(async move { delete_all(&admin, keys).await }).await?;
    let mut statuses = deletion.data.into_iter();
    deletion.data = items
        .into_iter()
        .filter_map(|item| match item {
            Ok(_) => statuses.next(),
            Err(message) => Some(Status::Error { message }),
        })
        .collect();
    Ok(Json(deletion))
}

async fn delete_all(admin: &Admin, keys: Vec<PublicKey>) -> Result<Deletion, ApiError> {
    let cluster = &admin.app.cluster;
    let audit = &admin.app.audit;

    // The barrier ensures that this node sees every key imported before this call, even through
    // another node.
    admin.app.barrier().await?;
    let root = genesis_root(cluster, ApiError::Unavailable)?;

    let unique_keys: Vec<PublicKey> = keys
        .iter()
        .copied()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();

    let intent = admin.event(
        Operation::KeyDelete,
        Outcome::Begun,
        "to be disabled on all nodes",
    );
    audit
        .record_all_begun(unique_keys.iter().map(|key| intent.with_key(Some(key))))
        .await?;

    let (disabled, histories) = match disable_and_export(cluster, &unique_keys).await {
        Ok(result) => result,
        Err(error) => {
            let failed = Event {
                outcome: Outcome::Failed,
                reason: &error.to_string(),
                ..intent
            };
            audit
                .record_outcomes(unique_keys.iter().map(|key| failed.with_key(Some(key))))
                .await?;
            return Err(error);
        }
    };

    let outcomes = disabled.iter().map(|(key, (status, log_index))| {
        let (outcome, reason) = status.for_audit();
        Event {
            outcome,
            reason,
            key: Some(key),
            log_index: Some(*log_index),
            ..intent
        }
    });
    audit.record_outcomes(outcomes).await?;

    let has_signed =
        |history: &&HistoryImport| history.block.is_some() || history.attestation.is_some();
    let keys_with_history = histories
        .iter()
        .filter(has_signed)
        .map(|history| history.public_key)
        .collect();

    let data = statuses_in_request_order(&keys, &disabled, &keys_with_history);
    let slashing_protection =
        run_blocking(move || minimal_interchange_json(root, histories)).await?;
    Ok(Deletion {
        data,
        slashing_protection,
    })
}

async fn disable_and_export(
    cluster: &Cluster,
    keys: &[PublicKey],
) -> Result<(Disabled, Vec<HistoryImport>), ApiError> {
    let disabled = disable(cluster, keys).await?;

    if !keys.is_empty() {
        wait_until_enforced(cluster, "deletion").await.map_err(|reason| {
            ApiError::Unavailable(format!(
                "the keys are disabled in the cluster, but not every node has confirmed that it \
                 stopped signing with them; do not sign with the keys elsewhere yet, and repeat \
                 the call: {reason}"
            ))
        })?;
    }

    // Check this before reading the histories. In the other order, missing records could arrive
    // between the read and the check, and the export would be incomplete. Records never disappear
    // once present.
    if let Some(reason) = cluster.lacks_records() {
        return Err(ApiError::Conflict(format!(
            "the keys are disabled on all nodes, but their signing history is not known: \
             {reason}; then repeat the call, and do not sign with these keys anywhere until the \
             call succeeds"
        )));
    }

    // The key manager API specifies: "Slashing protection data must only be returned for keys ..
    // for which a `deleted` or `not_active` status is returned."
    let exported = disabled
        .iter()
        .filter(|(_, (status, _))| matches!(status, Status::Deleted | Status::NotActive));
    let exported = exported.map(|(key, _)| *key).collect();
    let histories = cluster.read(|state| state.histories_of(&exported).collect());
    Ok((disabled, histories))
}

/// Disables the keys in the replicated state.
async fn disable(cluster: &Cluster, keys: &[PublicKey]) -> Result<Disabled, ApiError> {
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
                ApiError::Unavailable(format!(
                    "could not confirm that all keys are disabled; repeat the call: {error}"
                ))
            })?;
        for (key, logged) in batch.iter().zip(responses) {
            let status = Status::of(logged.answer, existing.contains(key));
            disabled.insert(*key, (status, logged.index));
        }
    }

    Ok(disabled)
}

/// One status per key, in request order. A key that is listed twice is already gone the second
/// time.
fn statuses_in_request_order(
    keys: &[PublicKey],
    disabled: &Disabled,
    keys_with_history: &BTreeSet<PublicKey>,
) -> Vec<Status> {
    let mut seen = BTreeSet::new();
    let status_of = |key: &PublicKey| {
        let Some((status, _)) = disabled.get(key) else {
            return Status::Error {
                message: "no outcome".to_owned(),
            };
        };

        let is_first_mention = seen.insert(*key);
        if is_first_mention || *status != Status::Deleted {
            status.clone()
        } else if keys_with_history.contains(key) {
            Status::NotActive
        } else {
            Status::NotFound
        }
    };

    keys.iter().map(status_of).collect()
}

impl Status {
    /// A batch is proposed again if its response is lost, and the retry finds nothing to delete. So
    /// a key counts as deleted if the cluster had it before the call.
    fn of(answer: Result<KeyDeletion, Rejection>, was_held: bool) -> Self {
        match answer {
            Ok(_) if was_held => Self::Deleted,
            Ok(KeyDeletion::Deleted) => Self::Deleted,
            Ok(KeyDeletion::NotActive) => Self::NotActive,
            Ok(KeyDeletion::NotFound) => Self::NotFound,
            Err(rejection) => Self::Error {
                message: rejection.to_string(),
            },
        }
    }

    fn for_audit(&self) -> (Outcome, &str) {
        match self {
            Self::Deleted => (Outcome::Done, "disabled on all nodes; history exported"),
            Self::NotActive => (Outcome::Unchanged, "not active; history exported"),
            Self::NotFound => (Outcome::Unchanged, "not found"),
            Self::Error { message } => (Outcome::Failed, message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: PublicKey = PublicKey([1; 48]);

    #[test]
    fn a_key_that_was_held_before_the_call_is_deleted_whatever_a_repeated_batch_finds() {
        for (found, was_held, status) in [
            (KeyDeletion::Deleted, true, Status::Deleted),
            (KeyDeletion::NotActive, true, Status::Deleted),
            (KeyDeletion::NotFound, true, Status::Deleted),
            (KeyDeletion::Deleted, false, Status::Deleted),
            (KeyDeletion::NotActive, false, Status::NotActive),
            (KeyDeletion::NotFound, false, Status::NotFound),
        ] {
            assert_eq!(
                Status::of(Ok(found), was_held),
                status,
                "{found:?} {was_held}"
            );
        }

        let rejected =
            serde_json::to_value(Status::of(Err(Rejection::NotInitialised), true)).unwrap();
        assert_eq!(
            rejected,
            serde_json::json!({"status": "error", "message": "the cluster is not initialised yet"})
        );
    }

    #[test]
    fn the_second_mention_of_a_key_finds_it_gone() {
        let other = PublicKey([2; 48]);
        let disabled =
            Disabled::from([(KEY, (Status::Deleted, 1)), (other, (Status::NotActive, 1))]);
        let answer = |signed: &[PublicKey]| {
            statuses_in_request_order(
                &[KEY, other, KEY, other],
                &disabled,
                &signed.iter().copied().collect(),
            )
        };

        assert_eq!(
            answer(&[KEY, other]),
            [
                Status::Deleted,
                Status::NotActive,
                Status::NotActive,
                Status::NotActive
            ]
        );
        assert_eq!(
            answer(&[other]),
            [
                Status::Deleted,
                Status::NotActive,
                Status::NotFound,
                Status::NotActive
            ]
        );
    }
}
