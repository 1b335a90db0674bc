//! Deletions through the admin and key manager APIs: admission, audit lines, and a status for each
//! key.

use crate::admission::{Admin, BodyLimits, List};
use crate::audit::{Event, Operation, Outcome};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::{run_blocking, run_to_completion};
use crate::{metrics, pubkeys, query};
use axum::extract::Request;
use consigner_rules::command::{KeyDeletion, Rejection};
use consigner_rules::{HistoryImport, PublicKey};
use consigner_wire::HOLDERS_STOPPED;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const STOPS_NO_HOLDER: &str = "this call cannot stop the holders of a threshold key: run `consigner keys delete` with an \
     administrator's certificate of this cluster";

const STOPS_NO_SOURCE: &str = "the cluster has never had this key, but a key source may still bring it, because \
     it has failed or is being read. Take the key out of every node's sources, mend what /healthcheck \
     reports, and repeat the call";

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

impl Deletion {
    /// For a tool that replays its deletions, and takes `not_active` for an error. The two statuses
    /// promise the same: no node signs with the key, and the answer has its history.
    pub(crate) fn report_inactive_keys_as_deleted(&mut self) {
        for status in &mut self.data {
            if *status == Status::NotActive {
                *status = Status::Deleted;
            }
        }
    }
}

/// The status of each key, and the log index of its deletion.
type Disabled = BTreeMap<PublicKey, (Status, u64)>;

/// The handler for both the admin API and the key manager API. Once begun, a deletion is completed
/// even if the client disconnects.
pub(crate) async fn delete(mut admin: Admin, request: Request) -> Result<Json<Deletion>, ApiError> {
    admin.take_key_call_permit().await?;
    let query = request.uri().query().unwrap_or_default();
    let are_holders_stopped = query::contains(query, HOLDERS_STOPPED);
    let items = pubkeys::read(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
    )?;
    let mut keys: Vec<PublicKey> = items.iter().flatten().copied().collect();

    admin.recheck_authorization().await?;

    let app = &admin.app;
    let is_holder = app.signer.holder_admins().is_some();
    let may_import_more = app
        .reload
        .as_ref()
        .is_some_and(|reloader| reloader.may_import_more());
    if may_import_more {
        app.barrier().await?;
    }
    // An interrupted split leaves shares of a key that is still whole.
    let with_share = if is_holder && !are_holders_stopped {
        app.signer.open_shares(&keys).await
    } else {
        BTreeSet::new()
    };
    let access = admin.key_access()?;
    let foreign = access.denied(&keys);

    // The keys that get their status without a command, and without a history.
    let settled: BTreeMap<PublicKey, Status> = app.cluster.read(|state| {
        let obstacle = |key: &PublicKey| {
            // After `not_found`, the caller would start the key elsewhere, and without its history.
            if foreign.contains(key) && state.has_had(key) {
                return Some(access.denial_reason(state, key));
            }
            // Holders may have shares of a key that the log lacks, so only a whole key is safe.
            let may_have_shares = state.holds_shared(key)
                || with_share.contains(key)
                || (is_holder && !state.holds(key));
            if may_have_shares && (!are_holders_stopped || foreign.contains(key)) {
                return Some(STOPS_NO_HOLDER.to_owned());
            }
            // The log records a deletion only for a key that it holds.
            (may_import_more && !state.has_had(key)).then(|| STOPS_NO_SOURCE.to_owned())
        };
        let settle = |key: &PublicKey| match obstacle(key) {
            Some(message) => Some((*key, Status::Error { message })),
            None => foreign.contains(key).then_some((*key, Status::NotFound)),
        };
        keys.iter().filter_map(settle).collect()
    });
    let denial = foreign.iter().find_map(|key| match &settled[key] {
        Status::Error { message } => Some(message),
        Status::Deleted | Status::NotActive | Status::NotFound => None,
    });
    if let Some(reason) = denial {
        access.audit_denial(reason);
    }
    keys.retain(|key| !settled.contains_key(key));

    // Counted before the deletion, because one that fails may have stopped the keys too.
    if admin.is_key_manager() {
        let held: BTreeSet<_> = app
            .cluster
            .read(|state| keys.iter().filter(|key| state.holds(key)).collect());
        metrics::count_keymanager_deletions(held.len());
    }

    let mut deletion = run_to_completion(async move { delete_all(&admin, keys).await }).await?;
    let mut statuses = deletion.data.into_iter();
    deletion.data = items
        .into_iter()
        .filter_map(|item| match item {
            Ok(key) => settled.get(&key).cloned().or_else(|| statuses.next()),
            Err(message) => Some(Status::Error { message }),
        })
        .collect();
    Ok(Json(deletion))
}

async fn delete_all(admin: &Admin, keys: Vec<PublicKey>) -> Result<Deletion, ApiError> {
    let audit = &admin.app.audit;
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

    let (disabled, export) = match admin.app.signer.delete_keys(&unique_keys).await {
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
            return Err(error.into());
        }
    };
    let disabled: Disabled = disabled
        .into_iter()
        .map(|(key, logged)| (key, (Status::of(logged.answer), logged.index)))
        .collect();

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
    let keys_with_history = export
        .histories
        .iter()
        .filter(has_signed)
        .map(|history| history.public_key)
        .collect();

    let data = statuses_in_request_order(&keys, &disabled, &keys_with_history);
    let slashing_protection = run_blocking(move || export.into_json()).await?;
    Ok(Deletion {
        data,
        slashing_protection,
    })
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
    fn of(answer: Result<KeyDeletion, Rejection>) -> Self {
        match answer {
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
    fn a_rejection_is_an_error_of_its_key() {
        let rejected = serde_json::to_value(Status::of(Err(Rejection::NotInitialised))).unwrap();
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
