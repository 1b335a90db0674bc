//! Chooses which keys of the sources an import or a repair sends, and accounts for the others. A source may
//! hold keys that sign elsewhere, so a repair sends only those that the cluster already has.

use super::report::DUPLICATE;
use crate::console::{Console, KeyOutcome, Question};
use consigner_client::cross_check::View;
use consigner_client::job::JobResult;
use consigner_rules::PublicKey;
use consigner_rules::threshold::view::{Dispute, KeyView};
use consigner_wire::holder_health::CLIENTS_STOP;
use std::collections::{BTreeMap, BTreeSet};

const HELD_WHOLE: &str = "the cluster has this key whole, and it keeps signing. To split it, run `consigner keys \
     repair --split`";

const NOT_RESTORED: &str = "the log lists this key, but the restore's sources lack it or record its deletion, so \
     it gets no shares. If it may sign elsewhere, repeat the restore with --deleted for it. If it belongs \
     here and has no other signer, run `consigner keys import --pubkey-file` for it";

const VANISHED: &str = "the log no longer lists this key, but the holders know of no deletion, so one host may \
     have taken it out. Erase no old node's files, which may have its last shares. If the key belongs here and \
     has no other signer, run `consigner keys import --pubkey-file` for it. Otherwise run `consigner keys delete`";

const NOT_HERE: &str = "not a key of this cluster";

/// Which keys of the sources an import covers.
#[derive(Debug, Clone)]
pub enum Scope {
    /// Every key of the sources.
    All,
    /// Only the keys that the operator has listed.
    Named(BTreeSet<PublicKey>),
    /// The keys that the cluster already has.
    Repair,
    /// Like `Repair`, but only these keys get shares: those of the plan that the operator has confirmed for a restore.
    Restored(BTreeSet<PublicKey>),
    /// Like `Repair`, and the cluster's whole keys are split into shares too. If keys are named, only those
    /// are covered.
    Split(Option<BTreeSet<PublicKey>>),
}

/// The cluster's keys, sorted by what this import must do about each.
pub(super) struct Selection {
    scope: Scope,
    wants_fresh_shares: bool,
    /// The keys that the cluster has, and that need nothing.
    pub(super) complete: BTreeSet<PublicKey>,
    /// The cluster's keys that are due to get new shares. The value says whether the key can sign now.
    due: BTreeMap<PublicKey, bool>,
    /// The keys in `due` that the log lists, but the holders do not confirm.
    unconfirmed: Vec<PublicKey>,
    /// The keys in `due` that are whole, and are to be split.
    pub(super) to_split: BTreeSet<PublicKey>,
    /// The keys that are not sent, and count as errors.
    refused: BTreeMap<PublicKey, String>,
    /// The keys that the log lacks but a holder knows, each with the warning to show unless this run imports it.
    strays: BTreeMap<PublicKey, String>,
    /// The keys that the holders confirm as the cluster's, even if the log lacks them or one holder says that
    /// they were deleted. Sending such a key counts as a repair, not as adding a key.
    held_by_most: BTreeSet<PublicKey>,
}

impl Selection {
    pub(super) fn new(
        view: &View,
        scope: Scope,
        wants_fresh_shares: bool,
        interrupted: &BTreeSet<PublicKey>,
    ) -> Self {
        let mut selection = Self {
            scope,
            wants_fresh_shares,
            complete: BTreeSet::new(),
            due: BTreeMap::new(),
            unconfirmed: Vec::new(),
            to_split: BTreeSet::new(),
            refused: BTreeMap::new(),
            strays: BTreeMap::new(),
            held_by_most: view.select(KeyView::is_held_by_most),
        };

        let whole = view.select(KeyView::is_whole);
        if selection.is_split() {
            selection.to_split = view.select(KeyView::may_split);
        } else if !view.has_holders() && !selection.is_repair() {
            selection.complete = &whole - &view.withheld();
        } else if !view.has_holders() || (selection.is_repair() && !wants_fresh_shares) {
            selection.complete.extend(whole);
        } else {
            selection
                .refused
                .extend(whole.into_iter().map(|key| (key, HELD_WHOLE.to_owned())));
        }
        selection.add_threshold_keys(view, interrupted);
        selection.refuse_vanished(view, interrupted);
        selection.keep_to_named();
        selection
    }

    /// Refuses each key that this repair must deal, and that has left the log without a deletion at the holders. Its
    /// last shares would otherwise be erased after a success.
    fn refuse_vanished(&mut self, view: &View, interrupted: &BTreeSet<PublicKey>) {
        let mut expected = interrupted.clone();
        if let Scope::Restored(planned) = &self.scope {
            expected.extend(planned);
        }
        let is_deleted = |key: &PublicKey| view.keys().get(key).is_some_and(KeyView::is_deleted);
        expected.retain(|key| !self.is_in_scope(key) && !is_deleted(key));
        self.refused
            .extend(expected.into_iter().map(|key| (key, VANISHED.to_owned())));
    }

    fn keep_to_named(&mut self) {
        let Scope::Split(Some(named)) = &self.scope else {
            return;
        };
        self.complete.retain(|key| named.contains(key));
        self.due.retain(|key, _| named.contains(key));
        self.unconfirmed.retain(|key| named.contains(key));
        self.to_split.retain(|key| named.contains(key));
        self.refused.retain(|key, _| named.contains(key));

        let absent: Vec<_> = named
            .iter()
            .copied()
            .filter(|key| !self.is_in_scope(key))
            .collect();
        self.refused
            .extend(absent.into_iter().map(|key| (key, NOT_HERE.to_owned())));
    }

    fn add_threshold_keys(&mut self, view: &View, interrupted: &BTreeSet<PublicKey>) {
        let repairable = view.repairable();
        for (key, entry) in view.keys() {
            let dispute = entry.dispute().map(|(dispute, _)| dispute);
            let described = || view.dispute(key).map(|reason| (*key, reason));
            let is_unconfirmed = dispute == Some(Dispute::Unconfirmed);
            let may_stay =
                entry.is_dealt() && !self.wants_fresh_shares && !interrupted.contains(key);

            if self.to_split.contains(key) {
                self.due.insert(*key, true);
            } else if repairable.contains(key) && may_stay {
                self.complete.insert(*key);
            } else if repairable.contains(key) && self.is_outside_restore(key) {
                self.refused.insert(*key, NOT_RESTORED.to_owned());
            } else if repairable.contains(key) {
                self.due.insert(*key, entry.spare_holders(0).is_some());
                self.unconfirmed.extend(is_unconfirmed.then_some(*key));
            } else if self.is_repair() {
                self.refused.extend(described());
            } else if is_unconfirmed {
                self.due.insert(*key, false);
                self.unconfirmed.push(*key);
            } else if matches!(dispute, Some(Dispute::Stray | Dispute::UnconfirmedDeletion)) {
                self.strays.extend(described());
            }
        }
    }

    /// The keys whose shares the holders are told to expect, before any is dealt.
    pub(super) fn to_announce(&self) -> BTreeSet<PublicKey> {
        let unconfirmed = self.unconfirmed.iter().copied();
        unconfirmed.filter(|_| self.is_repair()).collect()
    }

    fn is_outside_restore(&self, key: &PublicKey) -> bool {
        matches!(&self.scope, Scope::Restored(planned) if !planned.contains(key))
    }

    pub(super) const fn is_repair(&self) -> bool {
        matches!(
            self.scope,
            Scope::Repair | Scope::Restored(_) | Scope::Split(_)
        )
    }

    pub(super) const fn is_split(&self) -> bool {
        matches!(self.scope, Scope::Split(_))
    }

    pub(super) fn has_repairs(&self) -> bool {
        !self.due.is_empty() || !self.held_by_most.is_subset(&self.complete)
    }

    pub(super) fn sends(&self, key: &PublicKey) -> bool {
        self.is_in_scope(key) && !self.complete.contains(key) && !self.refused.contains_key(key)
    }

    /// Whether the cluster has this key, but cannot sign with it.
    pub(super) fn is_silent(&self, key: &PublicKey) -> bool {
        self.due.get(key) == Some(&false)
    }

    fn is_in_scope(&self, key: &PublicKey) -> bool {
        match &self.scope {
            Scope::All => true,
            Scope::Named(keys) => keys.contains(key),
            Scope::Repair | Scope::Restored(_) | Scope::Split(_) => {
                self.due.contains_key(key)
                    || self.complete.contains(key)
                    || self.refused.contains_key(key)
            }
        }
    }

    /// Asks the operator if a key in `to_send` might have another signer: when a repair covers unconfirmed
    /// keys, or when an import both repairs keys and adds new ones.
    pub(super) fn confirm(&self, to_send: &[PublicKey], console: &dyn Console) -> JobResult<()> {
        if self.is_repair() {
            if self.unconfirmed.is_empty() {
                return Ok(());
            }
            return console.confirm(Question::Unconfirmed(&self.unconfirmed));
        }

        // An unconfirmed key may be a forged entry in the log, so it counts as added. The exception is when
        // all keys that need shares are unconfirmed, as after a restore.
        let is_doubtful = |key: &PublicKey| {
            self.unconfirmed.len() < self.due.len() && self.unconfirmed.binary_search(key).is_ok()
        };
        let (repaired, added): (Vec<PublicKey>, Vec<PublicKey>) = to_send.iter().partition(|key| {
            self.held_by_most.contains(key) || (self.due.contains_key(key) && !is_doubtful(key))
        });
        if repaired.is_empty() || added.is_empty() {
            return Ok(());
        }
        console.confirm(Question::AlsoAdds {
            repaired: repaired.len(),
            added: &added,
        })
    }

    /// How many keys that sign now get new shares, and so pause if those come with floors.
    pub(super) fn pausing_count(&self) -> usize {
        let due = self.due.iter();
        due.filter(|(key, signs)| **signs && self.sends(key))
            .count()
    }

    /// Corrects the outcome of a key that was not sent, if this selection is the reason: it becomes skipped
    /// or refused.
    pub(super) fn explain(&self, outcome: KeyOutcome) -> KeyOutcome {
        let Some(key) = outcome.pubkey else {
            // A repair skips a file whose key is unknown. If that was one of the cluster's keys, it is
            // reported as missing.
            return if self.is_repair() {
                outcome.skipped(None)
            } else {
                outcome
            };
        };

        if !self.is_in_scope(&key) {
            let reason = match self.scope {
                Scope::Repair | Scope::Restored(_) | Scope::Split(None) => NOT_HERE,
                Scope::All | Scope::Named(_) | Scope::Split(Some(_)) => "not in --pubkey-file",
            };
            return outcome.skipped(Some(reason));
        }
        match self.refused.get(&key) {
            Some(reason) => KeyOutcome::failed(outcome.origin, Some(key), reason.clone()),
            None if self.is_repair()
                && self.complete.contains(&key)
                && outcome.status != DUPLICATE =>
            {
                outcome.skipped(None)
            }
            None => outcome,
        }
    }

    /// Returns errors and warnings about the keys that were named or need shares, but have no outcome
    /// because no source had them. Also warns about the `strays` that this run has not imported.
    pub(super) fn describe_missing(
        &self,
        outcomes: &[KeyOutcome],
    ) -> (Vec<KeyOutcome>, Vec<String>) {
        let found = &outcomes
            .iter()
            .filter_map(|outcome| outcome.pubkey)
            .collect::<BTreeSet<_>>();
        let mut errors = BTreeMap::new();
        let mut warnings = Vec::new();
        match &self.scope {
            Scope::All => {}
            Scope::Named(keys) => {
                let missing = keys
                    .difference(found)
                    .filter(|key| !self.complete.contains(key));
                errors.extend(
                    missing.map(|key| (*key, format!("the keystore of {key} was not found"))),
                );
            }
            Scope::Repair | Scope::Restored(_) | Scope::Split(_) => errors.extend(
                self.refused
                    .clone()
                    .into_iter()
                    .filter(|(key, _)| !found.contains(key)),
            ),
        }

        for (key, signs) in self.due.iter().filter(|(key, _)| !found.contains(key)) {
            if self.to_split.contains(key) {
                let reason = format!(
                    "the keystore of {key} was not found, so it stays whole, and keeps signing. \
                     Repeat the command with that keystore"
                );
                errors.insert(*key, reason);
                continue;
            }

            let effect = if *signs {
                "it keeps its old shares".to_owned()
            } else {
                format!("it cannot sign. {CLIENTS_STOP}")
            };
            let reason = format!(
                "the keystore of {key} was not found, so {effect}. Run `consigner keys repair` with \
                 that keystore, or `consigner keys delete` if the validator has no more duties"
            );
            if self.is_in_scope(key) && (self.is_repair() || self.wants_fresh_shares) {
                errors.insert(*key, reason);
            } else if !self.wants_fresh_shares {
                warnings.push(reason);
            }
        }

        let dealt = outcomes
            .iter()
            .filter(|outcome| matches!(outcome.status, "imported" | DUPLICATE));
        let dealt: BTreeSet<_> = dealt.filter_map(|outcome| outcome.pubkey).collect();
        let strays = self.strays.iter().filter(|(key, _)| !dealt.contains(key));
        warnings.extend(strays.map(|(key, reason)| format!("{key}: {reason}")));
        let errors = errors
            .into_iter()
            .map(|(key, reason)| KeyOutcome::failed("-".to_owned(), Some(key), reason));
        (errors.collect(), warnings)
    }
}
