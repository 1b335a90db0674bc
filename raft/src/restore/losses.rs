//! Finds what a restore would lose by taking keys and policy from one source alone.
//!
//! Positions order the sources only along one log. Disks that were rolled back and have run since are
//! on another branch of it, where a higher term can stand for an older state.

use super::source::{Source, SourceKind};
use consigner_rules::{PublicKey, State};
use consigner_safety::restore::loses_key;
use std::collections::BTreeSet;

/// How many keys a refusal names.
const NAMED_MAX: usize = 20;

/// What one source has, and the restored state lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    source: String,
    keys: BTreeSet<PublicKey>,
    has_policy: bool,
}

impl Loss {
    /// Leaves out what the operator has decided on. Returns `None` if nothing else would be lost.
    pub(super) fn undecided(
        &self,
        deleted: &BTreeSet<PublicKey>,
        is_policy_replaced: bool,
    ) -> Option<String> {
        let keys = &self.keys - deleted;
        let mut lost: Vec<String> = keys
            .iter()
            .take(NAMED_MAX)
            .map(|key| format!("the key {key}"))
            .collect();
        if keys.len() > NAMED_MAX {
            lost.push(format!("{} more keys", keys.len() - NAMED_MAX));
        }
        if self.has_policy && !is_policy_replaced {
            lost.push("a policy".to_owned());
        }

        (!lost.is_empty()).then(|| format!("{} has {}", self.source, lost.join(", ")))
    }
}

/// What each source would lose if `restored` were the new cluster's state.
pub(super) fn losses(restored: &State, sources: &[Source]) -> Vec<Loss> {
    let most_deletions = |key: &PublicKey| {
        let counts = sources.iter().map(|source| source.state.deletions(key));
        counts.max().unwrap_or_default()
    };

    let loss_of = |Source { name, state, .. }: &Source| Loss {
        source: name.clone(),
        keys: state
            .keys()
            .map(|sealed| sealed.public_key)
            .filter(|key| {
                loses_key(
                    restored.holds(key),
                    state.deletions(key),
                    most_deletions(key),
                )
            })
            .collect(),
        // Along one log, a policy gives way only to one of a higher version.
        has_policy: state.policy() != restored.policy()
            && state.policy_since() >= restored.policy_since(),
    };
    sources
        .iter()
        .map(loss_of)
        .filter(|loss| loss.has_policy || !loss.keys.is_empty())
        .collect()
}

/// The index of the source that gives keys and policy. The sources are ordered by position.
///
/// That is the first, unless it would lose something and a backup would not. A disk never takes its
/// place, because the end of its log may never have been committed. Neither does a backup with a key
/// that the first has deleted, because nothing shows whether the deletion or the import came last.
pub(super) fn choose_base(sources: &[Source]) -> usize {
    let Some(first) = sources.first() else {
        return 0;
    };
    let lost = losses(&first.state, sources);
    let was_deleted = |key| first.state.deletions(key) > 0;
    if lost.is_empty() || lost.iter().flat_map(|loss| &loss.keys).any(was_deleted) {
        return 0;
    }

    let may_replace_first = |source: &Source| {
        source.kind == SourceKind::Backup && losses(&source.state, sources).is_empty()
    };
    sources.iter().position(may_replace_first).unwrap_or(0)
}
