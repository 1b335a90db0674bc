//! `/admin/v1/keys/data-keys`: lists and creates data keys, removes unused ones, and erases removed
//! ones from the disk.
//!
//! The list shows which data keys are unsealed, waiting or failed on this node only, so a rewrap
//! must ask every member.

use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::app::App;
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_to_completion;
use crate::secrets;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use consigner_base::error::one_line;
use consigner_rules::command::Rejection;
use consigner_wire::{
    CreateDataKey, Data, DataKeyEntry, DataKeys, NewDataKey, RemoveDataKeys, RemovedDataKey,
    SealerEntry,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The most data keys that one call removes. For each one, the state machine scans all validator
/// keys, which delays signing. A cluster has only a handful of data keys.
const REMOVED_MAX: usize = 16;

pub(crate) async fn list(admin: Admin) -> Result<Response, ApiError> {
    let app = &admin.app;

    // The caller is about to act on the response, so probe now: the last periodic probe may be 20 s
    // old.
    let keys = app.signer.keys();
    let (refresh_errors, ()) = futures::join!(keys.refresh_master_keys(), keys.probe_sealers());

    app.barrier().await?;
    let key_counts = app.cluster.read(consigner_rules::State::keys_by_data_key);
    admin.recheck_locally()?;

    // Leaves out data keys that were created here but are not in the replicated state.
    let replicated = keys
        .status()
        .data_keys
        .into_iter()
        .filter(|data_key| key_counts.contains_key(&data_key.id));
    let data = replicated.map(|data_key| DataKeyEntry {
        id: hex::encode(data_key.id),
        sealer: data_key.sealer,
        current: data_key.current,
        open: data_key.open,
        keys: key_counts.get(&data_key.id).copied().unwrap_or_default(),
        waiting_keys: data_key.waiting_keys as u64,
        error: data_key.error,
    });

    let sealers = keys.sealers().map(|sealer| SealerEntry {
        kind: sealer.kind.to_owned(),
        master: sealer.master,
        error: refresh_errors.get(sealer.kind).cloned(),
    });
    let in_use = keys.sealer_in_use().to_owned();

    Ok(Json(DataKeys {
        in_use,
        sealers: sealers.collect(),
        data: data.collect(),
    })
    .into_response())
}

pub(crate) async fn create(mut admin: Admin, request: Request) -> Result<Response, ApiError> {
    admin.take_key_call_permit().await?;
    let body = admin
        .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
        .await?;
    let params = if body.is_empty() {
        CreateDataKey::default()
    } else {
        secrets::parse(&body, "{\"sealer\": kind (optional)}")?
    };

    let keys = admin.app.signer.keys();
    let configured: Vec<&str> = keys.sealers().map(|sealer| sealer.kind).collect();
    if let Some(kind) = params
        .sealer
        .as_deref()
        .filter(|kind| !configured.contains(kind))
    {
        let kinds = configured.join(", ");
        return Err(ApiError::BadRequest(format!(
            "sealer: {kind:?} is not configured on this node; configured sealers: {kinds}"
        )));
    }

    for (kind, why) in keys.refresh_master_keys().await {
        tracing::warn!(
            sealer = kind,
            why,
            "could not determine a sealer's current master key"
        );
    }

    admin.recheck_authorization().await?;
    let intent = params
        .sealer
        .as_deref()
        .unwrap_or("by the sealer in use")
        .to_owned();

    let id = admin.audited(Operation::DataKeyAdd, intent, |admin| async move {
        let id = admin
            .app
            .signer
            .add_data_key(params.sealer.as_deref())
            .await?;
        let id = hex::encode(id);
        let reason = format!("data key {id}");
        Ok(Audited::done(id).with_reason(reason))
    });

    Ok(Json(NewDataKey { id: id.await? }).into_response())
}

pub(crate) async fn remove(mut admin: Admin, request: Request) -> Result<Response, ApiError> {
    admin.take_key_call_permit().await?;
    let RemoveDataKeys { ids } = secrets::parse(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
        "{\"ids\": [\"..\", ..]}",
    )?;

    let mut ids: Vec<[u8; 16]> = ids
        .iter()
        .map(|text| parse_id("ids", text))
        .collect::<Result<_, _>>()?;
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    if ids.len() > REMOVED_MAX {
        return Err(ApiError::BadRequest(format!(
            "ids: {} data keys were given, but one call may remove at most {REMOVED_MAX}",
            ids.len()
        )));
    }

    admin.recheck_authorization().await?;
    let data = run_to_completion(async move { remove_all(&admin, &ids).await }).await?;
    Ok(Json(Data { data }).into_response())
}

/// Removes the data keys. Returns one result per data key, in order, and audits an intent and an
/// outcome for each.
async fn remove_all(admin: &Admin, ids: &[[u8; 16]]) -> Result<Vec<RemovedDataKey>, ApiError> {
    let App { signer, audit, .. } = &*admin.app;
    let event = |outcome, reason| admin.event(Operation::DataKeyRemove, outcome, reason);

    let names: Vec<String> = ids
        .iter()
        .map(|id| format!("data key {}", hex::encode(id)))
        .collect();
    audit
        .record_all_begun(names.iter().map(|name| event(Outcome::Begun, name)))
        .await?;

    let responses = match signer.remove_data_keys(ids).await {
        Ok(responses) => responses,
        Err(error) => {
            let error = format!(
                "could not confirm that all data keys were removed; repeat the call: {}",
                one_line(&error)
            );
            audit
                .record_outcome(&admin.event(Operation::DataKeyRemove, Outcome::Failed, &error))
                .await?;
            return Err(ApiError::Unavailable(error));
        }
    };

    let mut results = Vec::new();
    let mut records = Vec::new();
    for ((id, name), answer) in ids.iter().zip(&names).zip(responses) {
        let (status, message) = match answer {
            Ok(true) => ("removed", None),
            Ok(false) => ("not_found", None),
            Err(rejection @ Rejection::DataKeyInUse { .. }) => {
                ("in_use", Some(rejection.to_string()))
            }
            Err(rejection) => ("error", Some(rejection.to_string())),
        };

        let outcome = if status == "removed" {
            Outcome::Done
        } else {
            Outcome::Unchanged
        };
        records.push((
            outcome,
            format!("{name}: {}", message.as_deref().unwrap_or(status)),
        ));
        results.push(RemovedDataKey {
            id: hex::encode(id),
            status: status.to_owned(),
            message,
        });
    }

    audit
        .record_outcomes(
            records
                .iter()
                .map(|(outcome, reason)| event(*outcome, reason)),
        )
        .await?;
    Ok(results)
}

/// Erases removed data keys from this node's files. It must be called on every member.
pub(crate) async fn erase(mut admin: Admin) -> Result<Json<Value>, ApiError> {
    admin.take_key_call_permit().await?;
    admin.recheck_authorization().await?;

    let intent = "erase removed data keys from this node's disk".to_owned();
    let erased = admin.audited(Operation::DataKeyRemove, intent, |admin| async move {
        admin.app.signer.erase_removed_data_keys().await?;
        Ok(Audited::done(Json(json!({}))))
    });
    erased.await
}

/// The id of a data key: 32 hexadecimal digits.
pub(super) fn parse_id(field: &str, text: &str) -> Result<[u8; 16], ApiError> {
    consigner_rules::primitives::decode_fixed(text).map_err(|error| {
        ApiError::BadRequest(format!(
            "{field}: {text:?} is not the id of a data key: {error}"
        ))
    })
}
