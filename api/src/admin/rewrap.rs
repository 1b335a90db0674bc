//! `POST /admin/v1/keys/rewrap`: seals a bounded number of keys under another data key, while they
//! keep signing.
//!
//! The caller creates the data key, waits until every member has unsealed it, and repeats the call
//! until no key is left to move.

use super::data_keys::parse_id;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::app::App;
use crate::audit::Operation;
use crate::cluster::COMMIT_DEADLINE;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::compute;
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
        &read_body(request, BodyLimits::PUBLIC_KEYS, None).await?,
        "{\"data_key\": \"..\", \"max\": number or absent}",
    )?;
    let to = parse_id("data_key", &params.data_key)?;
    let max = params.max.unwrap_or(MOVED_DEFAULT);
    if !(1..=MOVED_MAX).contains(&max) {
        return Err(ApiError::BadRequest(format!(
            "max: must be from 1 to {MOVED_MAX}"
        )));
    }

    admin.recheck_authorization().await?;
    admin.key_access()?.every_key()?;

    let target = format!("to data key {}", hex::encode(to));
    let report = admin.audited(
        Operation::Rewrap,
        format!("{target}, at most {max} keys"),
        move |admin| async move {
            let report = rewrap(&admin.app, to, max).await?;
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
                .reason(reason))
        },
    );

    report.await.map(Json)
}

async fn rewrap(app: &Arc<App>, to: [u8; 16], max: usize) -> Result<Rewrapped, ApiError> {
    app.barrier().await?;
    open(app, to).await?;

    let mut report = Rewrapped::default();
    let (movable, blocked) = app
        .cluster
        .read(|state| candidates(state, &app.key_loader, &to));
    for (data_key, keys) in blocked {
        report.skipped += keys;
        report.why.insert(format!(
            "data key {} has not been unwrapped on this node: {keys} keys were skipped",
            hex::encode(data_key)
        ));
    }

    let mut movable = movable.into_iter().peekable();
    while report.moved < max && movable.peek().is_some() {
        let batch: Vec<Arc<SealedKey>> = movable
            .by_ref()
            .take(BATCH.min(max - report.moved))
            .collect();

        let (moved, errors) = reseal(app, batch.clone(), to).await?;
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
                .filter(|key| is_sealed_under(state, key, &to))
                .count()
        });
    }

    report.remaining = app
        .cluster
        .read(|state| state.keys().filter(|sealed| sealed.data_key != to).count());
    Ok(report)
}

/// Unseals the target data key on this node, since another node may have created it only a moment
/// ago. Fails if the cluster does not have that data key.
async fn open(app: &App, to: [u8; 16]) -> Result<(), ApiError> {
    let data_key: Option<DataKey> = app.cluster.read(|state| state.data_key(&to).cloned());
    let Some(data_key) = data_key else {
        return Err(ApiError::Conflict(format!(
            "the cluster holds no data key {}",
            hex::encode(to)
        )));
    };

    app.key_loader
        .open_data_key(&data_key)
        .await
        .map_err(|error| {
            ApiError::Conflict(format!(
                "data key {} has not been unwrapped on this node: {}",
                hex::encode(to),
                one_line(&error)
            ))
        })
}

type Blocked = std::collections::BTreeMap<[u8; 16], usize>;

/// The keys that this node can reseal and, for each data key that it has not unsealed, the number
/// of keys that it therefore cannot.
fn candidates(
    state: &Agreed,
    key_loader: &KeyLoader,
    to: &[u8; 16],
) -> (Vec<Arc<SealedKey>>, Blocked) {
    let open: BTreeSet<[u8; 16]> = state
        .data_keys()
        .map(|data_key| data_key.id)
        .filter(|id| key_loader.is_open(id))
        .collect();

    let mut movable = Vec::new();
    let mut blocked = Blocked::new();
    for sealed in state.keys().filter(|sealed| sealed.data_key != *to) {
        if open.contains(&sealed.data_key) {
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
    to: [u8; 16],
) -> Result<(Vec<ResealedKey>, Vec<String>), ApiError> {
    let key_loader = Arc::clone(&app.key_loader);
    compute(move || {
        // Try the whole batch at once. If that fails, `resealed` is empty and each key is tried
        // alone.
        let mut resealed = key_loader
            .reseal(&batch, &to)
            .unwrap_or_default()
            .into_iter();
        let reseal_one = |key| {
            key_loader
                .reseal(std::slice::from_ref(key), &to)?
                .pop()
                .ok_or(KeyLoaderError::NotOpen { data_key: to })
        };

        let mut moved = Vec::new();
        let mut errors = Vec::new();
        for key in &batch {
            match resealed.next().map_or_else(|| reseal_one(key), Ok) {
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
