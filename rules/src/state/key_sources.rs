//! Which key sources have offered each key. [`crate::key_sources`] decides what follows from that.

use super::apply::BatchApplier;
use super::{State, records};
use crate::command::Outcome;
use crate::hold::Hold;
use crate::key_sources::{Finding, KeySources, Source};
use crate::primitives::PublicKey;
use std::collections::BTreeMap;

impl State {
    /// The keys that depend on sources. A key is listed shortly before a source imports it.
    #[must_use]
    pub const fn key_sources(&self) -> &BTreeMap<PublicKey, KeySources> {
        &self.key_sources
    }

    /// Whether the cluster holds this key, but signs nothing with it because it has left its sources.
    #[must_use]
    pub fn withholds(&self, public_key: &PublicKey) -> bool {
        let sources = self.key_sources.get(public_key);
        sources.is_some_and(KeySources::is_withheld) && self.holds(public_key)
    }

    /// Whether the cluster holds this key and does not withhold it, so that an import is a duplicate.
    #[must_use]
    pub fn signs_with(&self, public_key: &PublicKey) -> bool {
        self.holds(public_key) && !self.withholds(public_key)
    }

    /// Completes [`State::into_restored`] for the cluster whose first node this is.
    pub fn restore_key_sources_on(&mut self, node: u64) {
        self.update_all_key_sources(|sources| sources.restored_on(node));
    }

    pub(super) fn update_all_key_sources(&mut self, update: impl Fn(&mut KeySources)) {
        for public_key in self.key_sources.keys().copied().collect::<Vec<_>>() {
            self.update_key_sources(&public_key, &update);
        }
    }

    /// A key without sources has no record. One that is deleted or withheld loses its hold, but a
    /// withheld one stays blocked: it returns without the operator.
    pub(super) fn update_key_sources(
        &mut self,
        public_key: &PublicKey,
        update: impl FnOnce(&mut KeySources),
    ) {
        let before = self.key_sources.remove(public_key);
        if let Some(before) = &before {
            self.digest
                .remove(&records::key_sources_record(public_key, before));
        }

        let mut sources = before.unwrap_or_default();
        update(&mut sources);
        if sources != KeySources::default() {
            self.digest
                .add(&records::key_sources_record(public_key, &sources));
            self.key_sources.insert(*public_key, sources);
        }
        let is_blocked = self.hold_of(public_key).is_some_and(Hold::is_blocked);
        if !self.holds(public_key) || (self.withholds(public_key) && !is_blocked) {
            self.set_hold(public_key, None);
        }
    }
}

impl BatchApplier<'_> {
    /// A former member could never take back an offer, so its delayed reports are ignored.
    pub(super) fn note_key_source(
        &mut self,
        source: Source,
        finding: Finding,
        keys: &[PublicKey],
    ) -> Outcome {
        let node = self.state.nodes.get(&source.node);
        if node.is_none_or(|record| !record.retired) {
            for key in keys {
                self.state
                    .update_key_sources(key, |sources| sources.note(source, finding));
            }
        }
        Outcome::KeySourceNoted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Floor, RULES_WITH_KEY_SOURCES, Rejection, SealedKey};
    use crate::key_sources::SourceKind;
    use crate::state::RestoreInput;
    use crate::state::tests::{
        KEY, apply, data_key, delete_key, identity, import_key, import_with_floor, one, ready,
        reloaded, sealed,
    };

    fn note(node: u64, finding: Finding) -> Command {
        let kind = SourceKind::Keystores;
        Command::NoteKeySource {
            source: Source { node, kind },
            finding,
            keys: vec![KEY],
        }
    }

    fn offered_by(nodes: &[u64]) -> State {
        let mut state = ready();
        let version = RULES_WITH_KEY_SOURCES;
        one(&mut state, Command::RaiseRules { version });
        for node in nodes {
            one(&mut state, note(*node, Finding::Offered));
        }
        state
    }

    fn restored_on(node: u64, state: &State) -> State {
        let mut state = state.clone().into_restored(RestoreInput {
            identity: identity(7),
            data_keys: vec![data_key(1)],
            keys: vec![sealed(KEY, 2)],
            rules_max: RULES_WITH_KEY_SOURCES,
        });
        state.restore_key_sources_on(node);
        assert_eq!(state.digest(), state.recomputed_digest());
        reloaded(&state)
    }

    #[test]
    fn older_rules_record_no_sources() {
        let mut state = ready();
        one(&mut state, Command::RaiseRules { version: 7 });
        assert_eq!(
            one(&mut state, note(1, Finding::Offered)),
            Outcome::Rejected(Rejection::NeedsRules { needed: 8 })
        );
    }

    #[test]
    fn a_withheld_key_returns_by_an_import_and_with_its_floor() {
        let floor = Floor {
            slot: 96,
            source: 2,
            target: 3,
        };
        let import = import_with_floor(sealed(KEY, 2), floor);
        let imported = |duplicate| Outcome::KeyImported {
            public_key: KEY,
            duplicate,
        };
        let own_floor = |state: &State| Some(state.validator(&KEY)?.floor?.marks);

        let mut state = offered_by(&[1]);
        assert_eq!(one(&mut state, import.clone()), imported(true));
        assert_eq!(own_floor(&state), None);

        one(&mut state, note(1, Finding::Lacking));
        one(&mut state, note(1, Finding::Offered));
        let mut state = reloaded(&state);
        assert!(state.withholds(&KEY));

        assert_eq!(one(&mut state, import), imported(false));
        assert!(state.signs_with(&KEY));
        assert_eq!((own_floor(&state), state.key_count()), (Some(floor), 1));

        one(&mut state, note(1, Finding::Lacking));
        assert!(state.withholds(&KEY));
    }

    #[test]
    fn a_split_does_not_start_a_withheld_key() {
        let mut state = offered_by(&[1]);
        let split = import_with_floor(SealedKey::shared(KEY), Floor::default());
        apply(&mut state, vec![note(1, Finding::Lacking), split]);
        assert!(state.withholds(&KEY) && state.holds_whole(&KEY));
    }

    #[test]
    fn a_key_that_is_deleted_and_imported_depends_on_no_source() {
        let mut state = offered_by(&[1]);
        let late = note(1, Finding::Lacking);
        apply(
            &mut state,
            vec![delete_key(KEY), import_key(KEY, None), late],
        );
        assert!(state.signs_with(&KEY) && state.key_sources().is_empty());
    }

    #[test]
    fn a_former_member_keeps_no_key_signing() {
        let mut state = offered_by(&[1, 2]);
        one(&mut state, Command::RetireNode { node: 2 });
        one(&mut state, note(2, Finding::Offered));
        assert!(state.signs_with(&KEY));

        one(&mut state, note(1, Finding::Lacking));
        assert!(state.withholds(&KEY));
    }

    #[test]
    fn a_restore_keeps_withholding_and_follows_the_sources_of_the_new_node() {
        let mut state = restored_on(4, &offered_by(&[1, 2]));
        assert!(state.signs_with(&KEY));

        one(&mut state, note(4, Finding::Lacking));
        assert!(state.withholds(&KEY));
        assert!(restored_on(5, &state).withholds(&KEY));
    }
}
