//! `POST /admin/v1/keys/rewrap`: seals a bounded number of keys under another data key, while they
//! keep signing.
//!
//! The caller creates the data key, waits until every member has unsealed it, and repeats the call
//! until no key is left to move.

use super::data_keys::parse_id;
use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::app::App;
use crate::audit::Operation;
use crate::cluster::COMMIT_DEADLINE;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_blocking;
use crate::secrets;
use crate::wire::{Rewrap, Rewrapped};
use axum::extract::Request;
use consigner_base::error::one_line;
use consigner_keys::{KeyLoader, KeyLoaderError};
use consigner_rules::command::{DataKey, ResealedKey, proposal};
use consigner_rules::{SealedKey, State as Agreed};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many keys one call moves if the request has no `max`.
const MOVED_DEFAULT: usize = 500;

/// The most keys that one call moves: about a second of computation.
const MOVED_MAX: usize = 5000;

/// Keys in one command: about 200 bytes each, so a command is less than half of what an entry may
/// hold.
const BATCH: usize = 500;

pub(crate) async fn post(mut admin: Admin, request: Request) -> Result<Json<Rewrapped>, ApiError> {
    admin.take_key_call_permit().await?;

    let params: Rewrap = secrets::parse(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
        "{\"data_key\": \"..\", \"max\": number (optional)}",
    )?;
    let target_data_key = parse_id("data_key", &params.data_key)?;
    let max_keys = params.max.unwrap_or(MOVED_DEFAULT);
    if !(1..=MOVED_MAX).contains(&max_keys) {
        return Err(ApiError::BadRequest(format!(
            "max: must be from 1 to {MOVED_MAX}"
        )));
    }

    admin.recheck_authorization().await?;
    admin.key_access()?.require_all_keys()?;

    let target = format!("to data key {}", hex::encode(target_data_key));
    let report = admin.audited(
        Operation::Rewrap,
        format!("{target}, at most {max_keys} keys"),
        move |admin| async move {
            let report = rewrap(&admin.app, target_data_key, max_keys).await?;
            let Rewrapped {
                moved,
                skipped,
                remaining,
                ..
            } = report;
            let reason =
                format!("{target}: moved {moved}, skipped {skipped}, remaining {remaining}");
            Ok(Audited::done(report)
                .unchanged_if(moved == 0)
                .with_reason(reason))
        },
    );

    report.await.map(Json)
}

async fn rewrap(
    app: &Arc<App>,
    target_data_key: [u8; 16],
    max_keys: usize,
) -> Result<Rewrapped, ApiError> {
    app.barrier().await?;
    open_target_data_key(app, target_data_key).await?;

    let mut report = Rewrapped::default();
    let (movable, blocked) = app
        .cluster
        .read(|state| reseal_candidates(state, &app.key_loader, &target_data_key));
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

        let (moved, errors) = reseal(app, batch.clone(), target_data_key).await?;
        report.skipped += errors.len();
        report.why.extend(errors);

        if !moved.is_empty() {
            app.cluster
                .commit(proposal::reseal(moved), COMMIT_DEADLINE)
                .await?;
        }

        app.barrier().await?;
        report.moved += app.cluster.read(|state| {
            batch
                .iter()
                .filter(|key| is_sealed_under(state, key, &target_data_key))
                .count()
        });
    }

    report.remaining = app.cluster.read(|state| {
        state
            .keys()
            .filter(|sealed| sealed.data_key != target_data_key)
            .count()
    });
    Ok(report)
}

/// Unseals the target data key on this node, since another node may have created it only a moment
/// ago. Fails if the cluster does not have that data key.
async fn open_target_data_key(app: &App, target_data_key: [u8; 16]) -> Result<(), ApiError> {
    let data_key: Option<DataKey> = app
        .cluster
        .read(|state| state.data_key(&target_data_key).cloned());
    let Some(data_key) = data_key else {
        return Err(ApiError::Conflict(format!(
            "the cluster holds no data key {}",
            hex::encode(target_data_key)
        )));
    };

    app.key_loader
        .open_data_key(&data_key)
        .await
        .map_err(|error| {
            ApiError::Conflict(format!(
                "data key {} has not been unwrapped on this node: {}",
                hex::encode(target_data_key),
                one_line(&error)
            ))
        })
}

type Blocked = std::collections::BTreeMap<[u8; 16], usize>;

/// Returns the keys that this node can reseal. For each data key that this node has not unsealed,
/// also returns how many keys are sealed under it.
fn reseal_candidates(
    state: &Agreed,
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
        .keys()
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

fn is_sealed_under(state: &Agreed, key: &SealedKey, data_key: &[u8; 16]) -> bool {
    let current = state
        .validator(&key.public_key)
        .and_then(|validator| validator.key.as_ref());
    current.is_some_and(|sealed| sealed.data_key == *data_key)
}

/// Reseals a batch. A key that cannot be unsealed must not hold up the others.
async fn reseal(
    app: &App,
    batch: Vec<Arc<SealedKey>>,
    target_data_key: [u8; 16],
) -> Result<(Vec<ResealedKey>, Vec<String>), ApiError> {
    let key_loader = Arc::clone(&app.key_loader);
    run_blocking(move || {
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
    })
    .await
}
