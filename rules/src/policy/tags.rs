//! Which keys a tag has, and so which keys a role covers.
//!
//! A key has at most one tag of its own, which is in the replicated state beside the policy. It also belongs to each
//! tag whose list in the policy names it.

use super::model::{KeyScope, Policy, Role};
use crate::primitives::PublicKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The keys' own tags. A tag outlives its key, as the history does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyTags(BTreeMap<PublicKey, Arc<str>>);

impl KeyTags {
    #[must_use]
    pub fn of(&self, key: &PublicKey) -> Option<&str> {
        self.0.get(key).map(AsRef::as_ref)
    }

    /// The keys that have a tag, by public key.
    pub fn iter(&self) -> impl Iterator<Item = (&PublicKey, &str)> {
        self.0.iter().map(|(key, tag)| (key, tag.as_ref()))
    }

    pub(crate) fn set(&mut self, key: PublicKey, tag: Option<&str>) {
        match tag {
            Some(tag) => self.0.insert(key, tag.into()),
            None => self.0.remove(&key),
        };
    }
}

impl Policy {
    /// The lists of keys in all tags and roles.
    pub fn key_lists(&self) -> impl Iterator<Item = &BTreeSet<PublicKey>> {
        let of_roles = self.roles.values().flat_map(|role| role.key_lists(self));
        self.tags.values().chain(of_roles)
    }

    /// The tags whose lists name a key.
    pub fn tags_listing<'p>(&'p self, key: &'p PublicKey) -> impl Iterator<Item = &'p str> {
        let listing = self.tags.iter().filter(|(_, keys)| keys.contains(key));
        listing.map(|(tag, _)| tag.as_str())
    }
}

impl Role {
    /// Whether the role covers every key, now and later.
    #[must_use]
    pub const fn covers_all(&self) -> bool {
        matches!(self.keys, None | Some(KeyScope::All))
    }

    /// Whether the role covers every key whose own tag is `tag`.
    #[must_use]
    pub fn covers_tag(&self, tag: Option<&str>) -> bool {
        match (&self.keys, tag) {
            (None | Some(KeyScope::All), _) | (Some(KeyScope::Untagged), None) => true,
            (Some(KeyScope::Tags(tags)), Some(tag)) => tags.contains(tag),
            (Some(KeyScope::Keys(_)), _)
            | (Some(KeyScope::Untagged), Some(_))
            | (Some(KeyScope::Tags(_)), None) => false,
        }
    }

    /// The tags that the role names.
    pub fn tags(&self) -> impl Iterator<Item = &String> {
        let tags = match &self.keys {
            Some(KeyScope::Tags(tags)) => Some(tags),
            Some(KeyScope::All | KeyScope::Keys(_) | KeyScope::Untagged) | None => None,
        };
        tags.into_iter().flatten()
    }

    /// The lists of keys that the role covers whatever their own tags.
    pub fn key_lists<'p>(
        &'p self,
        policy: &'p Policy,
    ) -> impl Iterator<Item = &'p BTreeSet<PublicKey>> {
        let own = match &self.keys {
            Some(KeyScope::Keys(keys)) => Some(keys),
            Some(KeyScope::All | KeyScope::Tags(_) | KeyScope::Untagged) | None => None,
        };
        let of_tags = self.tags().filter_map(|tag| policy.tags.get(tag));
        own.into_iter().chain(of_tags)
    }

    pub(super) fn covers_key(&self, policy: &Policy, tags: &KeyTags, key: &PublicKey) -> bool {
        self.covers_all()
            || self.covers_tag(tags.of(key))
            || self.key_lists(policy).any(|keys| keys.contains(key))
    }
}
