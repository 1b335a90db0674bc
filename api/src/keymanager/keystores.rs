//! `/eth/v1/keystores`: lists, imports and deletes keys.
//!
//! A history that is malformed or for another chain fails the whole import; a keystore that does
//! not decrypt fails only that key. A failure of the cluster is never answered with 200. An
//! interrupted import can be repeated, and skips the keys that the cluster already has.

use crate::admission::{BodyLimits, List, Manager, memory};
use crate::app::App;
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::import_request::{ImportRequest, Item, check_call_worked};
use crate::json::Json;
use crate::key_delete::{self, Deletion};
use crate::offload::{run_blocking, run_to_completion};
use crate::secrets;
use axum::extract::Request;
use axum::response::Response;
use consigner_base::error::one_line;
use consigner_keys::keystore::{Keystore, KeystoreError, Password};
use consigner_keys::remote::SecretText;
use consigner_keys::secret_file::SecretVariant;
use consigner_net::wire::ACCEPT_DELETED_HEADER;
use consigner_rules::{PublicKey, Root};
use consigner_signer::{NO_WHOLE_KEYS, Protection};
use consigner_wire::Data;
use futures::future::join_all;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many keystores are decrypted and imported together. A chunk is completed even if the client
/// disconnects. With scrypt it takes about twelve seconds on one core.
const CHUNK: usize = 16;

/// Real passwords have a few dozen bytes, and normalising one takes eleven times its size in
/// memory.
const PASSWORD_BYTES_MAX: usize = 4096;

/// How many characters of an unknown field's name an error quotes.
const NAME_SHOWN_MAX: usize = 40;

const SHAPE: &str = "{\"keystores\": [\"..\"], \"passwords\": [\"..\"], \"slashing_protection\": \"..\" (optional)}";

#[derive(Deserialize)]
struct ImportKeystores {
    keystores: Vec<String>,
    passwords: Vec<SecretText>,
    slashing_protection: Option<String>,
    /// Not in the specification.
    #[serde(default)]
    accept: BTreeSet<PublicKey>,
}

#[derive(Serialize)]
struct KeystoreEntry {
    readonly: bool,
    validating_pubkey: PublicKey,
}

/// Lists the keys from the replicated state after a barrier, so the list is complete even while
/// this node is still unsealing keys.
pub(crate) async fn list(Manager(admin): Manager) -> Result<Response, ApiError> {
    admin.app.barrier_for_key_list().await?;
    let memory = admin.app.reserve_per_key(memory::Item::Entry)?;
    let keys = admin
        .app
        .cluster
        .read(|state| state.keys().map(|sealed| sealed.public_key).collect());
    admin.recheck_locally()?;

    // Off the async threads, because 100,000 keys are 15 MB of JSON.
    run_blocking(move || {
        // Every key can be deleted. A sealed key does not keep its derivation path.
        let entry = |validating_pubkey| KeystoreEntry {
            readonly: false,
            validating_pubkey,
        };
        let data: Vec<KeystoreEntry> = admin
            .key_access()?
            .filter_allowed(keys)
            .into_iter()
            .map(entry)
            .collect();

        memory.into_json(&Data { data })
    })
    .await?
}

pub(crate) async fn delete(
    Manager(admin): Manager,
    request: Request,
) -> Result<Json<Deletion>, ApiError> {
    let repeats_deleted = accepts_deleted(&request);
    let Json(mut deletion) = key_delete::delete(admin, request).await?;
    if repeats_deleted {
        deletion.report_inactive_keys_as_deleted();
    }
    Ok(Json(deletion))
}

fn accepts_deleted(request: &Request) -> bool {
    let header = request.headers().get(ACCEPT_DELETED_HEADER);
    header.is_some_and(|value| value == "1")
}

pub(crate) async fn import(
    Manager(mut admin): Manager,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    admin.take_key_call_permit().await?;
    let accepts_deleted = accepts_deleted(&request);
    let body = admin
        .read_list(request, BodyLimits::SECRET_KEYS, List::Secrets)
        .await?;
    let root = admin.app.signer.genesis_root(ApiError::Unavailable)?;
    let (keystores, mut protection) = run_blocking(move || parse_import(&body, &root)).await??;
    protection.accepts_deleted = accepts_deleted;
    if admin.app.signer.holder_admins().is_some() && !keystores.is_empty() {
        let refusal = admin.event(Operation::KeyImport, Outcome::Failed, NO_WHOLE_KEYS);
        admin.app.audit.record_outcome(&refusal).await?;
        return Err(ApiError::Conflict(NO_WHOLE_KEYS.to_owned()));
    }

    let source = if accepts_deleted {
        "from a keystore, accepting deleted keys"
    } else {
        "from a keystore"
    };
    let request = Arc::new(ImportRequest::begin(admin, protection, None, source).await?);
    let mut results = Vec::with_capacity(keystores.len());
    let mut keystores = keystores.into_iter().peekable();

    while keystores.peek().is_some() {
        let chunk: Vec<_> = keystores.by_ref().take(CHUNK).collect();
        let request = Arc::clone(&request);
        let imported = run_to_completion(async move {
            let items = join_all(
                chunk
                    .into_iter()
                    .map(|keystore| decrypt(&request.admin.app, keystore)),
            )
            .await;
            // Check again, because decryption may have taken minutes.
            request.admin.recheck_authorization().await?;
            request.import(items).await
        });
        results.extend(imported.await?);
    }

    check_call_worked(&results)?;
    request.wait_until_members_hold(&mut results).await?;
    // The specification's results have no `pubkey` field.
    results.iter_mut().for_each(|result| result.pubkey = None);
    Ok(Json(json!({ "data": results })))
}

/// The text of a keystore, and its password.
type KeystoreWithPassword = (String, SecretText);

pub(crate) fn parse_import(
    body: &[u8],
    root: &Root,
) -> Result<(Vec<KeystoreWithPassword>, Protection), ApiError> {
    let ImportKeystores {
        keystores,
        passwords,
        slashing_protection,
        accept,
    } = secrets::parse(body, SHAPE)?;

    if keystores.len() != passwords.len() {
        return Err(ApiError::BadRequest(format!(
            "the request has {} keystores but {} passwords; passwords[i] must unlock keystores[i]",
            keystores.len(),
            passwords.len()
        )));
    }

    let lacks_history = slashing_protection
        .as_deref()
        .is_none_or(|text| text.trim().is_empty());
    if lacks_history {
        refuse_misspelt_history(body)?;
    }

    let protection = Protection::parse(slashing_protection.as_deref(), accept, root)?;
    Ok((keystores.into_iter().zip(passwords).collect(), protection))
}

/// Unknown fields are ignored, but a misspelt history field must not lead to an import without a
/// history.
fn refuse_misspelt_history(body: &[u8]) -> Result<(), ApiError> {
    let fields: BTreeMap<String, IgnoredAny> = secrets::parse(body, SHAPE)?;
    let looks_like_history = |name: &&String| {
        let lower = name.to_lowercase();
        name.as_str() != "slashing_protection"
            && ["slash", "protection", "history", "interchange"]
                .iter()
                .any(|word| lower.contains(word))
    };

    let Some(name) = fields.keys().find(looks_like_history) else {
        return Ok(());
    };

    let name: String = name.chars().take(NAME_SHOWN_MAX).collect();
    Err(ApiError::BadRequest(format!(
        "the field {name:?} is not known: the signing history belongs in \"slashing_protection\""
    )))
}

async fn decrypt(app: &App, (text, password): KeystoreWithPassword) -> Item {
    let parse = move || {
        parse_keystore(&text, &password)
            .map_err(|reason| (Keystore::declared_public_key(text.as_bytes()), reason))
    };

    let (keystore, password) = match run_blocking(parse).await {
        Ok(Ok(parsed)) => parsed,
        Ok(Err((stated_key, reason))) => return Item::Unreadable(stated_key, reason),
        Err(error) => return Item::NotOpened(None, error.to_string()),
    };

    let stated_key = keystore.public_key();
    if let Some(public_key) =
        stated_key.filter(|stated_key| app.cluster.read(|state| state.signs_with(stated_key)))
    {
        return Item::Held(public_key);
    }

    match app.decrypt.decrypt(keystore, password).await {
        Ok((secret, password_variant)) => {
            if password_variant != SecretVariant::Plain {
                tracing::warn!(
                    validator = stated_key.map(tracing::field::display),
                    "a keystore could be decrypted only by using {password_variant}"
                );
            }
            let derived =
                run_blocking(move || Item::Secret(secret.public_key(), secret.into())).await;
            derived.unwrap_or_else(|error| Item::NotOpened(stated_key, error.to_string()))
        }
        Err(reason @ KeystoreError::InsufficientMemory(_)) => {
            Item::NotOpened(stated_key, one_line(&reason))
        }
        Err(reason) if stated_key.is_none() => Item::Unreadable(
            None,
            format!(
                "{}; the keystore has no pubkey field, so no history was merged for it",
                one_line(&reason)
            ),
        ),
        Err(reason) => Item::Unreadable(stated_key, one_line(&reason)),
    }
}

pub(crate) fn parse_keystore(
    text: &str,
    password: &SecretText,
) -> Result<(Keystore, Password), String> {
    let password = password.expose();
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(format!("password longer than {PASSWORD_BYTES_MAX} bytes"));
    }

    let keystore = Keystore::parse(text.as_bytes()).map_err(|error| one_line(&error))?;
    Ok((keystore, Password::new(password)))
}
