//! `GET /admin/v1/keyholder` and `POST /admin/v1/keyholder/unlock`: an operator reaches the
//! keyholder through its node.
//!
//! Neither endpoint needs a quorum or a cluster, because a node cannot become ready before its
//! keyholder is unlocked.

use super::request::read_json;
use crate::admission::{Admin, Audited};
use crate::app::App;
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::{RawQuery, Request};
use consigner_keys::MasterKey;
use consigner_keys::keyholder::{KeyholderError, Recipient, Refusal};
use consigner_keys::sealing::LOCAL_SEALER;
use consigner_rules::Root;
use consigner_signer::KeyholderView;
use consigner_wire::{KeyholderReport, KeyholderStatus, Unlock};
use std::collections::BTreeSet;

pub(crate) async fn get(
    admin: Admin,
    RawQuery(query): RawQuery,
) -> Result<Json<KeyholderReport>, ApiError> {
    let nonce = query
        .as_deref()
        .and_then(|query| query.strip_prefix("nonce=")?.parse::<Root>().ok());
    let reason = "expected the query ?nonce=0x.., with 32 random bytes in hexadecimal";
    let nonce = nonce.ok_or_else(|| ApiError::BadRequest(reason.to_owned()))?;

    let app = &admin.app;
    let keyholder = app.signer.keys().keyholder();
    let node = app.cluster.node_id();
    let mut report = KeyholderReport {
        node,
        configured: keyholder.is_some(),
        holds_shares: app.signer.holder_admins().is_some(),
        error: None,
        identity: None,
        status: None,
    };

    if let Some(keyholder) = keyholder {
        match futures::try_join!(keyholder.attest(nonce), fetch_status(app, keyholder)) {
            Ok((identity, status)) => {
                report.identity = Some(identity.into());
                report.status = Some(status);
            }
            Err(error) => report.error = Some(describe_error(keyholder, error)),
        }
    }

    Ok(Json(report))
}

pub(crate) async fn unlock(
    admin: Admin,
    request: Request,
) -> Result<Json<KeyholderStatus>, ApiError> {
    let Unlock { recipient, parcel } =
        read_json(request, "{\"recipient\": \"0x..\", \"parcel\": \"0x..\"}").await?;
    let parcel = parcel.parse().map_err(ApiError::BadRequest)?;
    check_recipient(&admin.app, &recipient)?;
    admin.recheck_locally()?;

    let unlocked = admin.audited(
        Operation::KeyholderUnlock,
        "a master key".to_owned(),
        |admin| async move {
            let signer = &admin.app.signer;
            let keyholder = signer.keys().keyholder().ok_or(ApiError::Internal)?;

            let to_api_error = |error| match error {
                KeyholderError::Gone | KeyholderError::Silent => {
                    ApiError::Unavailable(describe_error(keyholder, error))
                }
                KeyholderError::Refused(Refusal::OtherRecipient) => {
                    ApiError::OtherKeyholder(error.to_string())
                }
                KeyholderError::Refused(Refusal::Overloaded) => ApiError::Conflict(
                    "the keyholder already holds the maximum number of master keys; restart it"
                        .to_owned(),
                ),
                KeyholderError::Refused(_) | KeyholderError::Unexpected => {
                    ApiError::Conflict(error.to_string())
                }
            };

            signer
                .unlock_keyholder(parcel)
                .await
                .map_err(to_api_error)?;
            let status = fetch_status(&admin.app, keyholder)
                .await
                .map_err(to_api_error)?;

            let KeyholderStatus {
                master_keys,
                keys,
                closed_keys,
                ..
            } = &status;
            let reason = format!(
                "it has master keys {}; {keys} keys are open, {closed_keys} closed",
                master_keys.join(" ")
            );
            Ok(Audited::done(status).with_reason(reason))
        },
    );

    unlocked.await.map(Json)
}

/// Refuses a request whose parcels this node's keyholder cannot decrypt.
pub(super) fn check_recipient(app: &App, recipient: &Recipient) -> Result<(), ApiError> {
    let node = app.cluster.node_id();
    let Some(keyholder) = app.signer.keys().keyholder() else {
        return Err(ApiError::OtherKeyholder(format!(
            "the request is for a keyholder, but node {node} has none"
        )));
    };

    match keyholder.recipient() {
        Ok(own_recipient) if own_recipient == *recipient => Ok(()),
        Ok(_) => Err(ApiError::OtherKeyholder(format!(
            "node {node}: {}",
            Refusal::OtherRecipient
        ))),
        Err(error) => Err(ApiError::Unavailable(describe_error(keyholder, error))),
    }
}

async fn fetch_status(
    app: &App,
    keyholder: KeyholderView<'_>,
) -> Result<KeyholderStatus, KeyholderError> {
    let status = keyholder.fetch_status().await?;
    let loader = app.signer.keys().status();
    let needed_fingerprints: BTreeSet<String> = app.cluster.read(|state| {
        let locally_wrapped = state
            .data_keys()
            .filter(|data_key| data_key.sealer == LOCAL_SEALER);
        locally_wrapped
            .filter_map(|data_key| MasterKey::fingerprint_in(data_key).ok())
            .map(hex::encode)
            .collect()
    });

    Ok(KeyholderStatus {
        keys: status.keys,
        closed_keys: loader.closed_keys() as u64,
        why_closed: loader.unavailable_reason(),
        memory_locked: status.is_memory_locked,
        landlock: status.has_landlock,
        master_keys: status.master_keys.iter().map(hex::encode).collect(),
        own_master_key: status.own_master_key.map(hex::encode),
        needed_master_keys: needed_fingerprints.into_iter().collect(),
        node_has_master_key: app
            .signer
            .keys()
            .sealers()
            .any(|sealer| sealer.gives_master_key),
    })
}

fn describe_error(keyholder: KeyholderView<'_>, error: KeyholderError) -> String {
    keyholder
        .unavailable_reason()
        .unwrap_or_else(|| error.to_string())
}
