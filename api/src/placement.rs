//! Whether a key may get a tag. By a slip, it must not end up in two pools, or where nobody can attest for it.

use crate::admin::policy::attesters::Attesters;
use consigner_rules::{Policy, PublicKey, State};

pub(crate) struct Placement<'s> {
    state: &'s State,
    policy: &'s Policy,
    attesters: Attesters<'s>,
}

impl<'s> Placement<'s> {
    /// Returns `None` without a policy, where tags decide nothing.
    pub(crate) fn new(state: &'s State) -> Option<Self> {
        let policy = state.policy()?;
        Some(Self {
            state,
            policy,
            attesters: Attesters::all(policy, state),
        })
    }

    /// Checks a change of the key's own tag.
    pub(crate) fn check_change(&self, key: &PublicKey, tag: Option<&str>) -> Result<(), String> {
        self.check_lists(key, tag)?;
        let can_attest =
            self.state.holds(key) && self.attesters.cover(key, self.state.key_tags().of(key));
        if can_attest && !self.attesters.cover(key, tag) {
            return Err(nobody_attests(key, tag));
        }
        Ok(())
    }

    /// Checks the import of a key that the cluster does not hold. Without a `tag`, it keeps any that it had.
    pub(crate) fn check_import(&self, key: &PublicKey, tag: Option<&str>) -> Result<(), String> {
        self.check_lists(key, tag)?;
        let own_tags = self.state.key_tags();
        let tag = tag.or_else(|| own_tags.of(key));
        // An operator who goes by the policy's lists may import a key first, and list it afterwards.
        let goes_by_lists = tag.is_none() && own_tags.iter().next().is_none();
        if goes_by_lists || self.attesters.cover(key, tag) {
            return Ok(());
        }
        Err(format!(
            "{}, or name the key's pool with `consigner keys import --set-tag`",
            nobody_attests(key, tag)
        ))
    }

    fn check_lists(&self, key: &PublicKey, tag: Option<&str>) -> Result<(), String> {
        let Some(tag) = tag else {
            return Ok(());
        };
        let listing: Vec<_> = self.policy.tags_listing(key).collect();
        match listing.first() {
            Some(other) if !listing.contains(&tag) => Err(format!(
                "the policy lists {key} under the tag {other}, so it would be in two pools: first move it to the list \
                 of {tag} in the policy"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

fn nobody_attests(key: &PublicKey, tag: Option<&str>) -> String {
    let keys = tag.map_or_else(
        || "untagged keys".to_owned(),
        |tag| format!("the tag {tag}"),
    );
    format!(
        "no client or token could then attest for {key}: first give one a role with `duties` for {keys}"
    )
}
