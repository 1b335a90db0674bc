//! `GET /admin/v1/keys`.

use crate::admission::Admin;
use crate::admission::memory::Item;
use crate::error::ApiError;
use crate::offload::run_blocking;
use axum::response::Response;
use consigner_rules::command::RULES_WITH_KEY_SOURCES;
use consigner_rules::hold::HoldState;
use consigner_rules::{PublicKey, State};
use consigner_wire::{Data, Held, InSources, KeyEntry};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) async fn list(admin: Admin) -> Result<Response, ApiError> {
    let app = &admin.app;
    app.barrier_for_key_list().await?;
    let memory = app.reserve_per_key(Item::Entry)?;

    let (keys, sealers, tags) = app.cluster.read(|state| {
        let mut records = state.key_sources().values();
        let follows_sources = state.rules_version() >= RULES_WITH_KEY_SOURCES
            && (app.signer.has_sources()
                || records.any(|sources| sources.offering().next().is_some()));
        let keys: BTreeMap<PublicKey, _> = state
            .keys()
            .map(|sealed| {
                let sources = in_sources(state, &sealed.public_key)
                    .or(follows_sources.then_some(InSources::Absent));
                (
                    sealed.public_key,
                    (sealed.data_key, sources, held(state, &sealed.public_key)),
                )
            })
            .collect();
        let sealers: BTreeMap<[u8; 16], String> = state
            .data_keys()
            .map(|data_key| (data_key.id, data_key.sealer.clone()))
            .collect();
        (keys, sealers, Arc::clone(state.key_tags()))
    });
    let shared = app.cluster.read(|state| {
        state
            .keys()
            .filter(|key| key.is_shared())
            .map(|key| key.public_key)
            .collect::<Vec<_>>()
    });
    let open_shares = app.signer.open_shares(&shared).await;
    admin.recheck_locally()?;

    // Off the async threads, because 100,000 entries are 20 MB of JSON.
    run_blocking(move || {
        let allowed = admin
            .key_access()?
            .filter_allowed(keys.keys().copied().collect());
        let to_entry = |pubkey: PublicKey| {
            let (data_key, sources, hold) = keys.get(&pubkey)?;
            let shared = shared.binary_search(&pubkey).is_ok();
            Some(KeyEntry {
                pubkey,
                data_key: if shared {
                    String::new()
                } else {
                    hex::encode(data_key)
                },
                sealer: sealers.get(data_key).cloned(),
                open: admin.app.signer.keys().is_open(&pubkey) || open_shares.contains(&pubkey),
                shared,
                sources: *sources,
                hold: *hold,
                tag: tags.of(&pubkey).map(str::to_owned),
            })
        };

        memory.into_json(&Data {
            data: allowed.into_iter().filter_map(to_entry).collect(),
        })
    })
    .await?
}

fn in_sources(state: &State, key: &PublicKey) -> Option<InSources> {
    let sources = state.key_sources().get(key)?;
    Some(if sources.is_withheld() {
        InSources::Withheld
    } else if sources.has_left_one() {
        InSources::Leaving
    } else {
        InSources::Offered
    })
}

fn held(state: &State, key: &PublicKey) -> Option<Held> {
    Some(match state.hold_of(key)?.standing {
        HoldState::Waiting => Held::Waiting,
        HoldState::Blocked => Held::Blocked,
        HoldState::Seen(_) => Held::Seen,
    })
}
