//! Which keys doppelganger protection holds. [`crate::hold`] decides when a hold begins and ends.
//!
//! Only a key that [may sign](State::signs_with) waits for a watch. A deleted or withheld one is expected
//! to run elsewhere, and would block its group.

use super::apply::BatchApplier;
use super::{State, records};
use crate::clock::SlotClock;
use crate::command::{Floor, Outcome};
use crate::hold::outage::{EarlyVotes, Outage};
use crate::hold::{Group, Hold, HoldCause, HoldChange, HoldState, KeyKind};
use crate::primitives::{Epoch, PublicKey};
use crate::slashing::{AgreedDuty, Ruling};
use crate::timeline::Silence;
use std::collections::{BTreeMap, BTreeSet};

/// The held keys, by their holds.
pub type HeldKeys = BTreeMap<Hold, BTreeSet<PublicKey>>;

impl State {
    /// Whether doppelganger protection is on.
    #[must_use]
    pub const fn is_protected(&self) -> bool {
        self.is_protected
    }

    /// Whether the cluster has paused itself, because the one that it was restored from still signs.
    #[must_use]
    pub const fn has_met_predecessor(&self) -> bool {
        self.has_met_predecessor
    }

    /// The last time in which no key of this kind could sign, if the cluster was protected then.
    #[must_use]
    pub fn outage(&self, kind: KeyKind) -> Option<Outage> {
        self.outages.get(&kind).copied()
    }

    /// Whether the last votes were refused as ahead of the clock.
    #[must_use]
    pub const fn early_votes(&self) -> EarlyVotes {
        self.early_votes
    }

    fn kind_of(&self, public_key: &PublicKey) -> KeyKind {
        if self.holds_shared(public_key) {
            KeyKind::Shared
        } else {
            KeyKind::Whole
        }
    }

    #[must_use]
    pub const fn held_keys(&self) -> &HeldKeys {
        &self.held_keys
    }

    #[must_use]
    pub fn hold_of(&self, public_key: &PublicKey) -> Option<Hold> {
        self.validator(public_key)?.hold
    }

    /// How many keys are held, whether blocked or not.
    #[must_use]
    pub fn held_key_count(&self) -> u64 {
        self.held_keys.values().map(|keys| keys.len() as u64).sum()
    }

    /// How many keys wait for the operator, because another signer was seen.
    #[must_use]
    pub fn blocked_key_count(&self) -> u64 {
        let blocked = self.held_keys.iter().filter(|(hold, _)| hold.is_blocked());
        blocked.map(|(_, keys)| keys.len() as u64).sum()
    }

    /// The last epoch in which no watch could start this key, because of a floor, an outage or early votes.
    #[must_use]
    pub fn barred_through(
        &self,
        public_key: &PublicKey,
        clock: SlotClock,
        now_ms: u64,
    ) -> Option<Epoch> {
        let floor = self.floor_of(self.validator(public_key)?);
        let by_outage = self
            .outage(self.kind_of(public_key))
            .and_then(|outage| outage.barred_through(clock, now_ms));
        let current = clock.epoch_at(now_ms);
        let by_early_votes = self.early_votes.barred_through(current);
        by_outage
            .max(by_early_votes)
            .max(floor.map(|floor| floor.marks.target))
    }

    pub(super) fn set_hold(&mut self, public_key: &PublicKey, hold: Option<Hold>) {
        let Some(validator) = self.validators.get_mut(public_key) else {
            return;
        };

        if let Some(before) = std::mem::replace(&mut validator.hold, hold) {
            self.digest
                .remove(&records::hold_record(public_key, &before));
            let keys = self.held_keys.entry(before).or_default();
            keys.remove(public_key);
            if keys.is_empty() {
                self.held_keys.remove(&before);
            }
        }
        if let Some(hold) = hold {
            self.digest.add(&records::hold_record(public_key, &hold));
            self.held_keys.entry(hold).or_default().insert(*public_key);
        }
    }

    /// Collects the held keys from scratch.
    pub(super) fn collect_held_keys(&self) -> HeldKeys {
        let mut held_keys = HeldKeys::new();
        for (public_key, validator) in &self.validators {
            if let Some(hold) = validator.hold {
                held_keys.entry(hold).or_default().insert(*public_key);
            }
        }
        held_keys
    }

    pub(super) fn set_has_met_predecessor(&mut self, has_met: bool) {
        let before = std::mem::replace(&mut self.has_met_predecessor, has_met);
        self.update_mark(records::MET_PREDECESSOR, before, has_met);
    }

    fn set_outage(&mut self, kind: KeyKind, outage: Outage) {
        let before = records::outages_record(&self.outages);
        self.outages.insert(kind, outage);
        if let Some(record) = records::outages_record(&self.outages) {
            self.digest.replace(before, record);
        }
    }

    fn set_early_votes(&mut self, early_votes: EarlyVotes) {
        let before = std::mem::replace(&mut self.early_votes, early_votes);
        if before == early_votes {
            return;
        }
        if let Some(record) = records::early_votes_record(before) {
            self.digest.remove(&record);
        }
        if let Some(record) = records::early_votes_record(early_votes) {
            self.digest.add(&record);
        }
    }

    fn update_mark(&mut self, kind: u8, was_set: bool, is_set: bool) {
        if let Some(record) = records::mark_record(kind, was_set) {
            self.digest.remove(&record);
        }
        if let Some(record) = records::mark_record(kind, is_set) {
            self.digest.add(&record);
        }
    }

    /// Gives each key whose hold `is_affected` selects the hold that `next` returns.
    fn replace_holds(
        &mut self,
        is_affected: impl Fn(Hold) -> bool,
        next: impl Fn(&Self, &PublicKey, Hold) -> Option<Hold>,
    ) {
        let affected = self
            .held_keys
            .iter()
            .filter(|(hold, _)| is_affected(**hold));
        let affected: Vec<_> = affected
            .flat_map(|(hold, keys)| keys.iter().map(|key| (*key, *hold)))
            .collect();
        for (public_key, hold) in affected {
            self.set_hold(&public_key, next(self, &public_key, hold));
        }
    }
}

impl BatchApplier<'_> {
    /// The epoch of a hold that begins with this entry; `None` if none begins. Before the log has a clock,
    /// as when a restore sets its floor offline, the `floor` that comes with the hold tells the time.
    fn hold_epoch(&self, floor: Option<Floor>) -> Option<Epoch> {
        let epoch = match self.state.timeline.rules() {
            Some(rules) if rules.clock.has_begun(self.now_ms) => rules.clock.epoch_at(self.now_ms),
            Some(_) => return None,
            None => floor.filter(|floor| *floor != Floor::default())?.target,
        };
        self.state.is_protected.then_some(epoch)
    }

    pub(super) fn hold(&mut self, keys: &[PublicKey], cause: HoldCause, floor: Option<Floor>) {
        let Some(since) = self.hold_epoch(floor) else {
            return;
        };
        for key in keys {
            if self.state.signs_with(key) {
                let hold = Hold::renewed(self.state.hold_of(key), since, cause);
                self.state.set_hold(key, Some(hold));
            }
        }
    }

    pub(super) fn record_silence(&mut self, silence: Silence) {
        // Older rules have no record of an outage, and no protection.
        if !self.state.is_protected {
            return;
        }
        let current = silence.clock.epoch_at(silence.until_ms);
        self.state.replace_holds(
            |hold| hold.after_silence(current) != hold,
            |_, _, hold| Some(hold.after_silence(current)),
        );

        for kind in KeyKind::ALL {
            let (outage, holds) = Outage::after_silence(self.state.outage(kind), silence);
            self.state.set_outage(kind, outage);
            if holds {
                self.hold_running_keys(kind);
            }
        }
    }

    /// The chain's clock and the log's newest time. Older rules have no protection, and no record of early votes.
    fn protected_time(&self) -> Option<(SlotClock, u64)> {
        let timeline = &self.state.timeline;
        let rules = timeline.rules().filter(|_| self.state.is_protected)?;
        Some((rules.clock, timeline.newest_ms().unwrap_or(self.now_ms)))
    }

    pub(super) fn record_ruling(&mut self, duty: &AgreedDuty, ruling: &Ruling) {
        if let Some((clock, newest_ms)) = self.protected_time() {
            let before = self.state.early_votes;
            self.state
                .set_early_votes(before.after_ruling((duty, ruling), clock, newest_ms));
        }
    }

    pub(super) fn hold_after_early_votes(&mut self) {
        let Some((clock, newest_ms)) = self.protected_time() else {
            return;
        };
        if let Some(early_votes) = self.state.early_votes.holding_keys(clock, newest_ms) {
            self.state.set_early_votes(early_votes);
            for kind in KeyKind::ALL {
                self.hold_running_keys(kind);
            }
        }
    }

    /// A key that is held already keeps its hold: it has signed nothing since that began, so any later
    /// sighting shows another signer.
    fn hold_running_keys(&mut self, kind: KeyKind) {
        let validators = self.state.validators();
        let running = validators
            .filter(|(key, validator)| validator.hold.is_none() && self.state.kind_of(key) == kind);
        let keys: Vec<_> = running.map(|(key, _)| *key).collect();
        self.hold(&keys, self.state.early_votes.hold_cause(), None);
    }

    pub(super) fn hold_all(&mut self, cause: HoldCause, floor: Option<Floor>) {
        let keys: Vec<_> = self.state.validators.keys().copied().collect();
        self.hold(&keys, cause, floor);
    }

    /// A clock that was ahead leaves holds that would not begin for a long time.
    pub(super) fn restart_holds_from_the_future(&mut self) {
        let Some(current) = self.hold_epoch(None) else {
            return;
        };
        self.state.replace_holds(
            |hold| !hold.is_blocked() && hold.group.since > current,
            |_, _, hold| Some(hold.restarted(current)),
        );
    }

    /// Turning it off acts as the operator's override.
    pub(super) fn set_protection(&mut self, is_on: bool) -> Outcome {
        let was_on = std::mem::replace(&mut self.state.is_protected, is_on);
        self.state.update_mark(records::PROTECTION, was_on, is_on);
        if !is_on {
            self.change_holds(&HoldChange::Override);
        }
        Outcome::HoldsChanged
    }

    pub(super) fn pause(&mut self) -> Outcome {
        self.state.timeline.pause(self.now_ms);
        self.state.set_has_met_predecessor(true);
        Outcome::TimelineUpdated
    }

    pub(super) fn change_holds(&mut self, change: &HoldChange) -> Outcome {
        match change {
            HoldChange::Begin(keys) => self.hold(keys, HoldCause::Import, None),
            HoldChange::Outage(kind) => self.extend_outage(*kind),
            HoldChange::OutageEnded(kind) => self.end_outage(*kind),
            HoldChange::Watched { group, epoch } => self.end_watched_hold(*group, *epoch),
            HoldChange::NoDeposit(keys) => {
                for key in keys {
                    if self
                        .state
                        .hold_of(key)
                        .is_some_and(|hold| !hold.is_blocked())
                    {
                        self.state.set_hold(key, None);
                    }
                }
            }
            HoldChange::Block { group, seen } => self.block(*group, seen),
            HoldChange::Unblock => {
                let since = self.hold_epoch(None);
                self.state
                    .replace_holds(Hold::is_blocked, |state, key, hold| {
                        state.signs_with(key).then_some(hold.restarted(since?))
                    });
            }
            HoldChange::Override => {
                self.state.set_early_votes(EarlyVotes::default());
                self.state
                    .replace_holds(|hold| !hold.is_blocked(), |_, _, _| None);
            }
        }
        Outcome::HoldsChanged
    }

    fn extend_outage(&mut self, kind: KeyKind) {
        let Some(rules) = self.state.timeline.rules() else {
            return;
        };
        let (outage, holds) =
            Outage::after_report(self.state.outage(kind), rules.clock, self.now_ms);
        self.state.set_outage(kind, outage);
        if holds {
            self.hold_running_keys(kind);
        }
    }

    pub(super) fn end_outage(&mut self, kind: KeyKind) {
        let timeline = &self.state.timeline;
        let (Some(rules), Some(outage)) = (timeline.rules(), self.state.outage(kind)) else {
            return;
        };
        let floor_target = timeline.floor().map(|floor| floor.marks.target);
        self.state
            .set_outage(kind, outage.ended(floor_target, rules.clock, self.now_ms));
    }

    fn end_watched_hold(&mut self, group: Group, watched: Epoch) {
        let Some(rules) = self.state.timeline.rules() else {
            return;
        };
        if self.state.awaiting_floor() {
            return;
        }

        let waiting = |state: &State, kind| {
            let keys = state
                .held_keys
                .get(&Hold::waiting(group))
                .into_iter()
                .flatten();
            keys.filter(|key| state.kind_of(key) == kind).count()
        };
        let waiting_before = KeyKind::ALL.map(|kind| (kind, waiting(self.state, kind)));
        let now_ms = self.now_ms;
        let signed_source = self.state.highest_signed_source(rules.clock, now_ms);
        self.state.replace_holds(
            |hold| hold == Hold::waiting(group),
            |state, key, hold| {
                let floor = state.validator(key).and_then(|known| state.floor_of(known));
                let barred_through = state.barred_through(key, rules.clock, now_ms);
                let starts = group.may_start(watched, barred_through, rules.clock, now_ms)
                    && !state.timeline.is_stuck(floor, watched, signed_source);
                (!starts).then_some(hold)
            },
        );

        for (kind, count_before) in waiting_before {
            if waiting(self.state, kind) != count_before
                && let Some(outage) = Outage::after_start(group, rules.clock, now_ms)
            {
                self.state.set_outage(kind, outage);
            }
        }
    }

    /// Affects only keys that are still held in this group, so a late report stops no running key.
    fn block(&mut self, group: Group, seen: &[(PublicKey, Epoch)]) {
        let with = |standing| Some(Hold { group, standing });
        self.state.replace_holds(
            |hold| hold == Hold::waiting(group),
            |_, _, _| with(HoldState::Blocked),
        );
        for (key, epoch) in seen {
            if self.state.hold_of(key) == with(HoldState::Blocked) {
                self.state.set_hold(key, with(HoldState::Seen(*epoch)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
