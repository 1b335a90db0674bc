//! The keys' own tags. No verdict reads them: they only decide who may ask.

use super::apply::BatchApplier;
use super::{State, records};
use crate::command::{Change, Outcome, Rejection};
use crate::policy::{KeyTags, is_valid_name};
use crate::primitives::PublicKey;
use std::sync::Arc;

impl State {
    #[must_use]
    pub const fn key_tags(&self) -> &Arc<KeyTags> {
        &self.key_tags
    }

    /// Whether the cluster holds this key, or has deleted it.
    #[must_use]
    pub fn has_had(&self, key: &PublicKey) -> bool {
        self.holds(key) || self.deletions(key) > 0
    }

    /// Whether a key is nobody's yet, so that whoever imports it may give it a tag.
    #[must_use]
    pub fn is_unclaimed(&self, key: &PublicKey) -> bool {
        let mut lists = self
            .policy()
            .into_iter()
            .flat_map(|policy| policy.key_lists());
        !self.has_had(key) && !lists.any(|keys| keys.contains(key))
    }
}

impl BatchApplier<'_> {
    pub(super) fn tag_keys(&mut self, tag: Option<&str>, keys: &[PublicKey]) -> Outcome {
        if !tag.is_none_or(is_valid_name) {
            return Outcome::Rejected(Rejection::InvalidTag);
        }
        for key in keys {
            if self.state.has_had(key) {
                self.set_tag(*key, tag);
            }
        }
        Outcome::KeysTagged
    }

    /// Tags a key in the same step as its `import`, so that it is never visible without its tag.
    pub(super) fn import_with_tag(
        &mut self,
        key: PublicKey,
        tag: &str,
        import: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        if !is_valid_name(tag) {
            return Outcome::Rejected(Rejection::InvalidTag);
        }
        if self.state.holds(&key) && self.state.key_tags.of(&key) != Some(tag) {
            return Outcome::Rejected(Rejection::HeldWithOtherTag);
        }

        let outcome = import(self);
        if matches!(outcome, Outcome::KeyImported { .. }) {
            self.set_tag(key, Some(tag));
        }
        outcome
    }

    fn set_tag(&mut self, public_key: PublicKey, tag: Option<&str>) {
        let State {
            key_tags, digest, ..
        } = &mut *self.state;
        let before = key_tags.of(&public_key);
        if before == tag {
            return;
        }

        if let Some(before) = before {
            digest.remove(&records::tag_record(&public_key, before));
        }
        if let Some(tag) = tag {
            digest.add(&records::tag_record(&public_key, tag));
        }
        Arc::make_mut(key_tags).set(public_key, tag);
        self.changes.push(Change::KeyTagged {
            public_key,
            tag: tag.map(str::to_owned),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, RULES_WITH_TAGS};
    use crate::state::RestoreInput;
    use crate::state::tests::{KEY, data_key, delete_key, identity, one, ready, reloaded, sealed};

    const NEW: PublicKey = PublicKey([9; 48]);

    fn with_rules(version: u32) -> State {
        let mut state = ready();
        one(&mut state, Command::RaiseRules { version });
        state
    }

    fn import(key: PublicKey, tag: &str, deletions_seen: u64) -> Command {
        Command::ImportKeyWithTag {
            sealed: sealed(key, 2),
            history: None,
            deletions_seen,
            floor: None,
            tag: tag.to_owned(),
        }
    }

    fn tag(tag: Option<&str>) -> Command {
        Command::TagKeys {
            tag: tag.map(str::to_owned),
            keys: vec![KEY, NEW],
        }
    }

    fn tags(state: &State) -> [Option<String>; 2] {
        assert_eq!(state.digest(), state.recomputed_digest());
        let state = reloaded(state);
        [KEY, NEW].map(|key| state.key_tags().of(&key).map(str::to_owned))
    }

    #[test]
    fn no_import_changes_the_tag_of_a_held_key() {
        let mut state = with_rules(RULES_WITH_TAGS);
        let refused = Outcome::Rejected(Rejection::HeldWithOtherTag);
        assert_eq!(one(&mut state, import(KEY, "a", 0)), refused);

        for duplicate in [false, true] {
            let imported = Outcome::KeyImported {
                public_key: NEW,
                duplicate,
            };
            assert_eq!(one(&mut state, import(NEW, "a", 0)), imported);
        }
        assert_eq!(one(&mut state, import(NEW, "b", 0)), refused);

        // An import that began before the key came and went.
        one(&mut state, delete_key(NEW));
        one(&mut state, import(NEW, "b", 0));
        assert_eq!(tags(&state), [None, Some("a".into())]);

        one(&mut state, import(NEW, "b", 1));
        assert_eq!(tags(&state), [None, Some("b".into())]);
    }

    #[test]
    fn a_tag_outlives_its_key_and_the_cluster() {
        let mut state = with_rules(RULES_WITH_TAGS);
        one(&mut state, tag(Some("a")));
        one(&mut state, delete_key(KEY));
        assert_eq!(tags(&state), [Some("a".into()), None]);
        assert!(state.is_unclaimed(&NEW) && !state.is_unclaimed(&KEY));

        let mut state = state.into_restored(RestoreInput {
            identity: identity(7),
            data_keys: vec![data_key(1)],
            keys: Vec::new(),
            rules_max: RULES_WITH_TAGS,
        });
        assert_eq!(tags(&state), [Some("a".into()), None]);
        one(&mut state, tag(None));
        assert_eq!(tags(&state), [None, None]);
    }

    #[test]
    fn a_tag_needs_its_rules_and_a_valid_name() {
        for command in [tag(Some("a\"")), import(NEW, "", 0)] {
            let outcome = one(&mut with_rules(RULES_WITH_TAGS), command.clone());
            assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidTag));
            let outcome = one(&mut with_rules(7), command);
            assert_eq!(
                outcome,
                Outcome::Rejected(Rejection::NeedsRules { needed: 8 })
            );
        }
    }
}
