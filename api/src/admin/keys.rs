//! `POST /admin/v1/keys/import`.
//!
//! The import takes secrets that the operator's machine has already decrypted, so that scrypt does
//! not slow down a signing node. The secrets arrive in plain text, or encrypted to the node's
//! keyholder.

use super::keyholder::check_recipient;
use crate::admission::{Admin, BodyLimits, List};
use crate::error::ApiError;
use crate::import_request::{ImportRequest, Item, KeyResult};
use crate::json::Json;
use crate::offload::{run_blocking, run_to_completion};
use crate::{query, secrets};
use axum::extract::Request;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::Recipient;
use consigner_keys::remote::SecretText;
use consigner_rules::{PublicKey, Root};
use consigner_signer::{IMPORT_BATCH, ImportSecret, Protection};
use consigner_wire::{
    AS_ABSENT, Data, EncryptedKey, ImportKeys, LACKS_MARK, PlainKey, SIGNER_STOPPED, SPLIT,
};

const SHAPE: &str = "{\"keys\": [{\"secret\": \"0x..\"}, ..], \"slashing_protection\": \"..\" (optional), \"accept\": \
                     [\"0x..\"] (optional)}";

pub(crate) async fn import(
    mut admin: Admin,
    request: Request,
) -> Result<Json<Data<KeyResult>>, ApiError> {
    admin.take_key_call_permit().await?;
    let query = request.uri().query().unwrap_or_default();
    let is_signer_stopped = query::contains(query, SIGNER_STOPPED);
    let doubts_listing = query::contains(query, AS_ABSENT);
    let splits_whole_keys = query::contains(query, SPLIT);
    let body = admin
        .read_list(request, BodyLimits::SECRET_KEYS, List::Secrets)
        .await?;

    let root = admin.app.signer.genesis_root(ApiError::Unavailable)?;
    let ParsedImport {
        items,
        recipient,
        mut protection,
        tag,
        to_check,
    } = run_blocking(move || parse_import(&body, &root)).await??;
    protection.is_signer_stopped = is_signer_stopped;
    protection.doubts_listing = doubts_listing && !to_check.is_empty();
    protection.splits_whole_keys = splits_whole_keys;

    if let Some(recipient) = &recipient {
        check_recipient(&admin.app, recipient)?;
    }

    let request = ImportRequest::begin(admin, protection, tag, "from an operator").await?;
    let data = if to_check.is_empty() {
        // An operator who has given up goes on to `keys delete`, which cannot stop a key that
        // arrives after it.
        let _abandon_on_disconnect = request.abandoned.clone().drop_guard();
        run_to_completion(import_all(request, items, recipient)).await?
    } else {
        dry_run_import(&request, to_check).await?
    };
    Ok(Json(Data { data }))
}

async fn import_all(
    request: ImportRequest,
    items: Vec<Item>,
    recipient: Option<Recipient>,
) -> Result<Vec<KeyResult>, ApiError> {
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter().peekable();
    while items.peek().is_some() {
        let batch = items.by_ref().take(IMPORT_BATCH).collect();
        results.extend(match request.admin.recheck_authorization().await {
            Ok(()) => request.import(batch).await?,
            // Fail only this batch: the response must still report the keys that were already
            // imported.
            Err(error) => request.fail_all(batch, &error).await?,
        });
    }

    let is_keyholder_lost = |recipient| check_recipient(&request.admin.app, &recipient).is_err();
    if results.iter().any(KeyResult::is_error) && recipient.is_some_and(is_keyholder_lost) {
        return Err(ApiError::Unavailable(
            "the keyholder restarted or became unreachable during the import; some keys may have \
             been imported"
                .to_owned(),
        ));
    }

    request.wait_until_members_hold(&mut results).await?;
    Ok(results)
}

/// A dry run: returns an error for each key that an import would refuse, or that could not sign
/// after the import.
async fn dry_run_import(
    request: &ImportRequest,
    keys: Vec<PublicKey>,
) -> Result<Vec<KeyResult>, ApiError> {
    let app = &request.admin.app;
    // A caller without the threshold mark would send whole keys. Refusing its dry run stops it
    // before it sends one.
    if app.signer.holder_admins().is_some() && !request.admin.caller.has_threshold_mark() {
        return Err(ApiError::Conflict(LACKS_MARK.to_owned()));
    }
    if let Some(reason) = app.signer.import_obstacle().await {
        return Err(ApiError::Conflict(reason));
    }

    let mut objections = request.objections(&keys)?;
    app.cluster.read(|state| {
        let reason = "the cluster signs nothing until `consigner cluster resume` has run";
        let blocked_keys = keys
            .iter()
            .filter(|key| state.awaiting_floor() && !state.signs_with(key));
        for key in blocked_keys {
            objections.entry(*key).or_insert_with(|| reason.to_owned());
        }
    });

    let errors = keys.into_iter().filter_map(|key| {
        let reason = objections.get(&key)?;
        Some(KeyResult::error(Some(key), reason.clone()))
    });
    Ok(errors.collect())
}

/// The body of an import.
pub(crate) struct ParsedImport {
    items: Vec<Item>,
    /// The keyholder that the items are encrypted for.
    recipient: Option<Recipient>,
    protection: Protection,
    tag: Option<String>,
    to_check: Vec<PublicKey>,
}

/// Slow: deriving each public key takes 100 us.
pub(crate) fn parse_import(body: &[u8], root: &Root) -> Result<ParsedImport, ApiError> {
    let ImportKeys {
        keys,
        encrypted,
        shared,
        slashing_protection,
        accept,
        justified_epoch,
        allow_lower_source,
        tag,
        check,
    } = secrets::parse(body, SHAPE)?;

    if encrypted.is_some() && !(keys.is_empty() && check.is_empty()) {
        return Err(ApiError::BadRequest(
            "encrypted: \"keys\" and \"check\" must be empty when this field is set".to_owned(),
        ));
    }
    let has_other_keys = encrypted.is_some() || !keys.is_empty() || !check.is_empty();
    if !shared.is_empty() && has_other_keys {
        let reason = "shared: the request must name no other keys when this field is set";
        return Err(ApiError::BadRequest(reason.to_owned()));
    }
    if !keys.is_empty() && !check.is_empty() {
        let reason = "check: a check imports nothing, so \"keys\" must be empty";
        return Err(ApiError::BadRequest(reason.to_owned()));
    }

    let protection = Protection::parse(slashing_protection.as_deref(), accept, root)?
        .with_justified(justified_epoch, allow_lower_source);

    let (items, recipient) = match encrypted {
        Some(encrypted) => (
            encrypted.keys.into_iter().map(encrypted_item).collect(),
            Some(encrypted.recipient),
        ),
        None => {
            let shared = shared
                .into_iter()
                .map(|key| Item::Secret(key, ImportSecret::Shared));
            (
                keys.into_iter().map(plain_item).chain(shared).collect(),
                None,
            )
        }
    };
    Ok(ParsedImport {
        items,
        recipient,
        protection,
        tag,
        to_check: check,
    })
}

fn plain_item(key: PlainKey<SecretText>) -> Item {
    match key.secret.expose().parse::<SecretKey>() {
        Ok(secret) => Item::Secret(secret.public_key(), secret.into()),
        Err(reason) => Item::Unreadable(None, reason.to_string()),
    }
}

fn encrypted_item(key: EncryptedKey) -> Item {
    let EncryptedKey { pubkey, parcel } = key;
    match parcel.parse() {
        Ok(parcel) => Item::Secret(pubkey, ImportSecret::Encrypted(parcel)),
        Err(reason) => Item::Unreadable(Some(pubkey), reason),
    }
}
