//! `GET /admin/v1/keys`, `POST /admin/v1/keys/import`, `POST /admin/v1/keys/delete`: keys without keystores.
//!
//! The import takes plain secrets over mutual TLS from an operator's machine, which has decrypted them there, so that
//! scrypt does not steal a signing node's processors. Otherwise as the key manager API, whose code does the work.

use crate::admission::Admin;
use crate::app::Shared;
use crate::data_key;
use crate::error::ApiError;
use crate::eth2::BARRIER_DEADLINE;
use crate::json::Json;
use crate::key_delete;
use crate::key_import::{BATCH, Deletions, Origin, Wish};
use crate::keymanager::import::{
    Along, Import, Line, Still, acknowledge, conclude, genesis_root, line, named, nameless,
};
use crate::keymanager::{KEY_BODY, key_turn, pubkeys, read_names};
use crate::offload::{compute, to_its_end};
use crate::secrets::{self, SecretText, understand};
use crate::wire::{Data, ImportKeys, KeyEntry, PlainKey};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_keys::SecretKey;
use consigner_rules::{PublicKey, Root};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) async fn list(State(shared): State<Arc<Shared>>, admin: Admin) -> Result<Response, ApiError> {
    let app = &shared.app;
    app.cluster.barrier(BARRIER_DEADLINE).await?;
    let (keys, sealers) = app.cluster.read(|state| {
        let keys: BTreeMap<PublicKey, [u8; 16]> =
            state.keys().map(|sealed| (sealed.public_key, sealed.data_key)).collect();
        let sealers: BTreeMap<[u8; 16], String> =
            state.data_keys().map(|data_key| (data_key.id, data_key.sealer.clone())).collect();
        (keys, sealers)
    });
    admin.is_still(&shared)?;
    // 100,000 lines are 20 MB of text.
    compute(move || {
        let reached = admin.reach(&shared)?.among(keys.keys().copied().collect());
        let held = |pubkey: PublicKey| {
            let data_key = keys.get(&pubkey)?;
            Some(KeyEntry {
                pubkey,
                data_key: hex::encode(data_key),
                sealer: sealers.get(data_key).cloned(),
                open: shared.app.keyring.contains(&pubkey),
            })
        };
        Ok(Json(Data { data: reached.into_iter().filter_map(held).collect() }).into_response())
    })
    .await?
}

/// What is asked for, as it is said in a refusal.
const SHAPE: &str = "{\"keys\": [{\"secret\": \"0x..\"}, ..], \"slashing_protection\": \"..\" or absent, \"accept\": \
                     [\"0x..\"] or absent}";

pub(crate) async fn import(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    request: Request,
) -> Result<Response, ApiError> {
    let turn = key_turn(&shared).await?;
    let body = secrets::read(request, KEY_BODY).await?;
    let root = genesis_root(&shared)?;
    let (read, along, check) = compute(move || understood(&body, &root)).await??;
    if !check.is_empty() {
        admin.still(&shared).await?;
        if let Some(why) = data_key::objection(&shared.app.cluster, &shared.app.custody).await {
            return Err(ApiError::Conflict(why));
        }
        let refused = along.objections(&shared, &admin.reach(&shared)?, &check);
        let refused = check.into_iter().zip(refused).filter_map(|(key, why)| Some(line(key, Err(why?))));
        return Ok(Json(Data { data: refused.collect() }).into_response());
    }
    let lines = to_its_end(async move {
        let _turn = turn;
        import_all(&shared, &admin, read, &along).await
    });
    Ok(Json(Data { data: lines.await? }).into_response())
}

/// One line per secret, in order.
async fn import_all(shared: &Shared, admin: &Admin, read: Secrets, along: &Along) -> Result<Vec<Line>, ApiError> {
    let (app, actor) = (&shared.app, &admin.actor);
    admin.still(shared).await?;
    let wish = &Wish::Asked(Deletions::seen(&app.cluster));
    let (mut secrets, mut slots) = (Vec::new(), Vec::new());
    for result in read {
        slots.push(result.map(|secret| secrets.push(secret)));
    }
    let mut named = named(secrets).await?.into_iter().peekable();
    let mut lines = Vec::with_capacity(slots.len());
    while named.peek().is_some() {
        let chunk: Vec<(PublicKey, SecretKey)> = named.by_ref().take(BATCH).collect();
        match admin.still(shared).await {
            Ok(()) => {
                let keys = chunk.iter().map(|(key, _)| *key).collect();
                let origin = Origin { audit: &app.audit, actor, reason: "from an operator" };
                let may: (_, Still<'_>) = (admin.reach(shared)?, &|| admin.is_still(shared));
                let import = Import::begin(shared, may, (wish, origin), along, &keys).await?;
                lines.extend(import.secrets(chunk).await?);
            }
            // What was imported is told; of the others, why not.
            Err(why) => lines.extend(chunk.iter().map(|(key, _)| line(*key, Err(why.sentence())))),
        }
    }
    let mut imported = lines.into_iter();
    let of_slot = |slot: Result<(), String>| match slot {
        Err(why) => nameless(why),
        Ok(()) => imported.next().unwrap_or_else(|| nameless("no outcome".to_owned())),
    };
    let mut lines: Vec<Line> = slots.into_iter().map(of_slot).collect();
    conclude(app, actor, &lines).await?;
    acknowledge(app, &mut lines).await?;
    Ok(lines)
}

pub(crate) type Secrets = Vec<Result<SecretKey, String>>;

pub(crate) fn understood(body: &[u8], root: &Root) -> Result<(Secrets, Along, Vec<PublicKey>), ApiError> {
    let ImportKeys { keys, slashing_protection, accept, check } = understand(body, SHAPE)?;
    if !keys.is_empty() && !check.is_empty() {
        return Err(ApiError::BadRequest(
            "check: nothing is imported in a call that asks, so \"keys\" must be empty".to_owned(),
        ));
    }
    let along = Along::read(slashing_protection.as_deref(), accept, root)?;
    let read = |PlainKey { secret: SecretText(text) }| text.parse::<SecretKey>().map_err(|why| why.to_string());
    Ok((keys.into_iter().map(read).collect(), along, check))
}

pub(crate) async fn delete(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    request: Request,
) -> Result<Response, ApiError> {
    let turn = key_turn(&shared).await?;
    let keys = pubkeys::read(&read_names(request).await?)?;
    admin.still(&shared).await?;
    admin.reach(&shared)?.all_of(&keys)?;
    Ok(Json(key_delete::delete(&shared.app, admin.actor, keys, turn).await?).into_response())
}
