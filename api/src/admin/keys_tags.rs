//! `/admin/v1/keys/tags`: the keys of a tag, and changes of the keys' own tags.

use super::request::parse;
use crate::admission::memory::Item;
use crate::admission::{Admin, BodyLimits, List};
use crate::app::App;
use crate::audit::{Event, Operation, Outcome};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::{run_blocking, run_to_completion};
use crate::placement::Placement;
use crate::query::pairs;
use axum::extract::{RawQuery, Request};
use axum::response::Response;
use consigner_rules::PublicKey;
use consigner_wire::{Data, KeyStatus, TagKeys};
use std::collections::BTreeSet;

const SHAPE: &str = "{\"tag\": \"..\", \"pubkeys\": [\"0x..\", ..]}";

/// An empty name stands for no tag.
fn named(tag: &str) -> Option<&str> {
    Some(tag).filter(|tag| !tag.is_empty())
}

/// Deleted keys are listed too, so that a deletion by tag can be repeated for their histories.
pub(crate) async fn list(admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let query = query.unwrap_or_default();
    let [("tag", tag)] = pairs(&query).collect::<Vec<_>>()[..] else {
        return Err(ApiError::BadRequest(
            "the query must be tag=NAME, or tag= for the keys without a tag".to_owned(),
        ));
    };

    admin.app.barrier().await?;
    admin.recheck_locally()?;
    let memory = admin.app.reserve_per_validator(None, Item::PublicKey)?;
    let keys = keys_of(&admin.app, tag)?;

    let tag = tag.to_owned();
    run_blocking(move || {
        let access = admin.key_access()?;
        let data = access.filter_allowed(keys);
        // An empty list says that no key of the tag signs here, so only a caller that would see them may get one.
        if data.is_empty() {
            access.require_tag(named(&tag))?;
        }
        memory.into_json(&Data { data })
    })
    .await?
}

/// The held and the deleted keys of a tag, or those that belong to none, by public key.
pub(super) fn keys_of(app: &App, tag: &str) -> Result<Vec<PublicKey>, ApiError> {
    let tag = named(tag);
    let keys: Vec<_> = app.cluster.read(|state| {
        let lists = state.policy().into_iter().flat_map(|policy| &policy.tags);
        let lists = lists.filter(|(name, _)| tag.is_none_or(|tag| tag == *name));
        let listed: BTreeSet<_> = lists.flat_map(|(_, keys)| keys).collect();
        let has_tag = |key: &PublicKey| {
            let is_own = state.key_tags().of(key) == tag;
            match tag {
                Some(_) => is_own || listed.contains(key),
                None => is_own && !listed.contains(key),
            }
        };
        let keys = state.validators().map(|(key, _)| *key);
        keys.filter(|key| has_tag(key) && state.has_had(key))
            .collect()
    });

    // Keys keep a tag that the policy has dropped, and must still be found by it.
    if let Some(tag) = tag.filter(|_| keys.is_empty()) {
        app.signer.check_tag_is_defined(tag)?;
    }
    Ok(keys)
}

pub(crate) async fn change(
    mut admin: Admin,
    request: Request,
) -> Result<Json<Data<KeyStatus>>, ApiError> {
    admin.take_key_call_permit().await?;
    let body = admin
        .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
        .await?;
    let TagKeys { tag, pubkeys } = run_blocking(move || parse(&body, SHAPE)).await??;

    admin.recheck_authorization().await?;
    if let Some(tag) = named(&tag) {
        admin.app.signer.check_tag(tag).await?;
    }
    let access = admin.key_access()?;
    access.require_tag(named(&tag))?;
    access.require_keys(&pubkeys)?;

    let mut changing = Vec::new();
    let data = admin.app.cluster.read(|state| {
        if let Some(placement) = Placement::new(state) {
            let check = |key| placement.check_change(key, named(&tag));
            pubkeys
                .iter()
                .try_for_each(check)
                .map_err(ApiError::Conflict)?;
        }
        let status = |key: &PublicKey| {
            let status = if !state.has_had(key) {
                "not_found"
            } else if state.key_tags().of(key) == named(&tag) {
                "unchanged"
            } else {
                changing.push(*key);
                "tagged"
            };
            KeyStatus {
                pubkey: Some(key.to_string()),
                status: status.to_owned(),
                message: None,
            }
        };
        Ok::<_, ApiError>(pubkeys.iter().map(status).collect())
    })?;

    run_to_completion(async move { tag_audited(&admin, named(&tag), &changing).await }).await?;
    Ok(Json(Data { data }))
}

async fn tag_audited(admin: &Admin, tag: Option<&str>, keys: &[PublicKey]) -> Result<(), ApiError> {
    let audit = &admin.app.audit;
    let intent = tag.map_or_else(|| "no tag".to_owned(), |tag| format!("tag {tag}"));
    let begun = admin.event(Operation::KeyTag, Outcome::Begun, &intent);
    audit
        .record_all_begun(keys.iter().map(|key| begun.with_key(Some(key))))
        .await?;

    let result = admin.app.signer.tag_keys(tag, keys).await;
    let (outcome, reason) = match &result {
        Ok(()) => (Outcome::Done, intent.clone()),
        Err(error) => (Outcome::Failed, format!("{intent}: {error}")),
    };
    let ended = Event {
        outcome,
        reason: &reason,
        ..begun
    };
    audit
        .record_outcomes(keys.iter().map(|key| ended.with_key(Some(key))))
        .await?;
    Ok(result?)
}
