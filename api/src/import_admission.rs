//! Which keys a caller may import, and the tag that each gets.
//!
//! A caller whose role covers a tag may also bring keys that are nobody's yet, and they get that tag.

use crate::admission::Admin;
use crate::error::ApiError;
use crate::placement::Placement;
use consigner_rules::command::{RULES_WITH_TAGS, Rejection};
use consigner_rules::{PublicKey, State};
use consigner_signer::Objections;
use std::collections::{BTreeMap, BTreeSet};

const SEVERAL_TAGS: &str = "this caller's roles name several tags, so it is not known which one a new key gets: \
     give the tool a role with one tag, or use `consigner keys import --set-tag`";

#[derive(Default)]
pub(crate) struct Admitted {
    /// The keys that get a tag with their import.
    pub(crate) tags: BTreeMap<PublicKey, String>,
    /// The keys that the caller may not import.
    pub(crate) denied: Objections,
}

/// `requested` is the tag that the caller has named.
pub(crate) fn admit(
    admin: &Admin,
    requested: Option<&str>,
    keys: &[PublicKey],
) -> Result<Admitted, ApiError> {
    let access = admin.key_access()?;
    if requested.is_some() {
        access.require_tag(requested)?;
    }
    let foreign = access.denied(keys);
    let own_tags: Vec<_> = access.own_tags().into_iter().collect();

    let judge = |state: &State, key: &PublicKey| {
        if !foreign.contains(key) {
            let has_other_tag = state.holds(key) && state.key_tags().of(key) != requested;
            return match requested {
                Some(_) if has_other_tag => Err(Rejection::HeldWithOtherTag.to_string()),
                tag => Ok(tag),
            };
        }

        let may_claim = state.rules_version() >= RULES_WITH_TAGS && state.is_unclaimed(key);
        match (requested, &own_tags[..]) {
            (Some(tag), _) if may_claim => Ok(Some(tag)),
            (None, [tag]) if may_claim => Ok(Some(tag.as_str())),
            (None, [_, _, ..]) if may_claim => Err(SEVERAL_TAGS.to_owned()),
            _ => Err(access.denial_reason(state, key)),
        }
    };

    let mut admitted = Admitted::default();
    admin.app.cluster.read(|state| {
        let placement = Placement::new(state);
        let place = |key: &PublicKey, tag| {
            if let Some(placement) = placement.as_ref().filter(|_| !state.holds(key)) {
                placement.check_import(key, tag)?;
            }
            Ok(tag)
        };
        for key in keys {
            match judge(state, key).and_then(|tag| place(key, tag)) {
                Ok(tag) => admitted.tags.extend(tag.map(|tag| (*key, tag.to_owned()))),
                Err(reason) => drop(admitted.denied.insert(*key, reason)),
            }
        }
    });
    Ok(admitted)
}

/// Those of `keys` that are not the caller's yet, and may be on their way to another pool. A history could stop such a
/// key for days, so the caller must show the secret before its history counts.
pub(crate) fn needing_proof(
    admin: &Admin,
    mut keys: BTreeSet<PublicKey>,
) -> Result<BTreeSet<PublicKey>, ApiError> {
    if admin.key_access()?.covers_all() {
        return Ok(BTreeSet::new());
    }
    admin
        .app
        .cluster
        .read(|state| keys.retain(|key| state.is_unclaimed(key)));
    Ok(keys)
}
