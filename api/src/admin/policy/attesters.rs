//! The keys that some roles may attest for, in a form that is quick to ask about 100,000 keys.

use consigner_base::time::now_ms;
use consigner_rules::policy::{Operation, Policy, Role};
use consigner_rules::{PublicKey, SigningType, State};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Attesters<'p> {
    covers_all: bool,
    tags: BTreeSet<Option<&'p str>>,
    listed: BTreeSet<&'p PublicKey>,
}

impl<'p> Attesters<'p> {
    /// The roles of all clients, and of the tokens that have not expired.
    pub(crate) fn all(policy: &'p Policy, state: &State) -> Self {
        let of_clients = policy.clients.iter().flat_map(|client| &client.roles);
        let now = now_ms();
        let tokens = state.tokens().filter(|token| !token.is_expired(now));
        let of_tokens = tokens.flat_map(|token| &token.roles);
        Self::among(policy, &of_clients.chain(of_tokens).cloned().collect())
    }

    pub(super) fn among(policy: &'p Policy, names: &BTreeSet<String>) -> Self {
        let roles = names.iter().filter_map(|name| policy.roles.get(name));
        let roles: Vec<&Role> = roles
            .filter(|role| role.includes(Operation::Sign(SigningType::Attestation)))
            .collect();

        let tags = policy
            .tags
            .keys()
            .map(|tag| Some(tag.as_str()))
            .chain([None]);
        let lists = roles.iter().flat_map(|role| role.key_lists(policy));
        Self {
            covers_all: roles.iter().any(|role| role.covers_all()),
            tags: tags
                .filter(|tag| roles.iter().any(|role| role.covers_tag(*tag)))
                .collect(),
            listed: lists.flatten().collect(),
        }
    }

    /// Whether they may attest for a key whose own tag is `tag`.
    pub(crate) fn cover(&self, key: &PublicKey, tag: Option<&str>) -> bool {
        self.cover_tag(tag) || self.listed.contains(key)
    }

    /// How many keys they cover at most, if the cluster has these `counts` of keys by own tag.
    pub(super) fn count(&self, counts: &BTreeMap<Option<&str>, usize>) -> usize {
        let covered = counts.iter().filter(|(tag, _)| self.cover_tag(**tag));
        let listed = if self.covers_all {
            0
        } else {
            self.listed.len()
        };
        covered.map(|(_, count)| count).sum::<usize>() + listed
    }

    fn cover_tag(&self, tag: Option<&str>) -> bool {
        self.covers_all || self.tags.contains(&tag)
    }
}
