//! Connects the [`Timeline`] and the floors of single keys to the rest of the state.

use super::apply::BatchApplier;
use super::{State, Validator, records};
use crate::command::{Change, Command, Floor, Outcome, RULES_WITH_TIMELINE, Rejection};
use crate::hold::{HoldCause, KeyKind};
use crate::network::SlotClock;
use crate::primitives::{Epoch, PublicKey};
use crate::slashing::{ActiveFloor, AttestationMark, FloorCause, History};
use crate::timeline::{Correction, Edition, Timeline, stalled_at};

impl State {
    /// Whether the rules are new enough to have a timeline.
    #[must_use]
    pub const fn has_timeline(&self) -> bool {
        self.rules_version() >= RULES_WITH_TIMELINE
    }

    /// The log's time, and the cluster's floor.
    #[must_use]
    pub const fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// The higher of the validator's own floor and the cluster's.
    #[must_use]
    pub fn floor_of(&self, validator: &Validator) -> Option<ActiveFloor> {
        self.timeline.floor_with(validator.floor)
    }

    /// The validator's history, raised to its floor.
    #[must_use]
    pub fn history_with_floor(&self, validator: &Validator) -> History {
        let mut history = validator.history;
        if let Some(floor) = self.floor_of(validator) {
            // `merge` ignores the public key, so a placeholder is enough.
            history.merge(&floor.marks.as_import(PublicKey([0; PublicKey::LENGTH])));
        }

        history
    }

    /// The highest source and target epochs over all validators, ignoring validators whose target
    /// is after `epoch`. Votes that were signed here take precedence over imported ones, which may
    /// only be another signer's floor.
    #[must_use]
    pub fn highest_vote(&self, epoch: Epoch) -> Option<(Epoch, Epoch)> {
        let all_maxima = self
            .attestation_marks(epoch)
            .map(|watermark| (watermark.max_source, watermark.max_target));
        self.highest_signed_vote(epoch)
            .or_else(|| highest_epochs(all_maxima))
    }

    /// The highest source of the votes that were signed here, other than those above the ceiling.
    #[must_use]
    pub fn highest_signed_source(&self, clock: SlotClock, now_ms: u64) -> Option<Epoch> {
        let (source, _) = self.highest_signed_vote(Floor::covering(clock, now_ms)?.target)?;
        Some(source)
    }

    fn highest_signed_vote(&self, epoch: Epoch) -> Option<(Epoch, Epoch)> {
        highest_epochs(
            self.attestation_marks(epoch)
                .filter_map(|watermark| Some((watermark.newest?.source, watermark.max_target))),
        )
    }

    fn attestation_marks(&self, epoch: Epoch) -> impl Iterator<Item = AttestationMark> {
        self.validators
            .values()
            .filter_map(|validator| validator.history.attestation)
            .filter(move |watermark| watermark.max_target <= epoch)
    }
}

/// The highest source epoch and the highest target epoch, which may come from different votes.
fn highest_epochs(votes: impl Iterator<Item = (Epoch, Epoch)>) -> Option<(Epoch, Epoch)> {
    votes.reduce(|(max_source, max_target), (source, target)| {
        (max_source.max(source), max_target.max(target))
    })
}

impl BatchApplier<'_> {
    /// This entry's time, and the rules under which it is applied.
    pub(super) const fn entry_time(&self) -> (u64, Edition) {
        if self.state.rules_version() == RULES_WITH_TIMELINE {
            (self.now_ms, Edition::Rules5)
        } else {
            (self.now_ms, Edition::Current)
        }
    }

    /// Advances the timeline to the time of this entry. A `NoteTime` command takes effect only if
    /// it is the entry's first command.
    pub(super) fn advance_time(&mut self, first_command: Option<&Command>) {
        if !self.state.has_timeline() || self.now_ms == 0 {
            return;
        }

        let note = if let Some(Command::NoteTime(note)) = first_command {
            Some(*note)
        } else {
            None
        };

        let mut timeline = std::mem::take(&mut self.state.timeline);
        let silence = timeline.silence(self.now_ms, note);
        timeline.advance(self.entry_time(), note, |epoch| {
            stalled_at(self.state.highest_vote(epoch))
        });
        self.state.timeline = timeline;
        if let Some(silence) = silence {
            self.record_silence(silence);
        }
        self.hold_after_early_votes();
    }

    /// Updates the digest if the timeline has a record, and emits a change if the cluster's floor
    /// differs from `before`. Called once per entry, after all of its commands.
    pub(super) fn record_timeline(&mut self, before: &Timeline) {
        let after = &self.state.timeline;
        if let Some(record) = records::timeline_record(after) {
            self.state
                .digest
                .replace(records::timeline_record(before), record);
        }

        if let Some(floor) = after.floor().filter(|floor| before.floor() != Some(*floor)) {
            self.changes.push(Change::FloorSet {
                public_key: None,
                floor,
            });
        }
    }

    pub(super) fn raise_floor(&mut self, marks: Floor) -> Outcome {
        let stall = stalled_at(self.state.highest_vote(marks.target));
        self.state.timeline.raise(
            ActiveFloor {
                marks,
                cause: FloorCause::Restart,
                set_at_ms: self.now_ms,
            },
            stall,
        );

        Outcome::TimelineUpdated
    }

    pub(super) fn set_key_floor(&mut self, public_key: PublicKey, marks: Floor) {
        let cause = match self.entry_time() {
            (_, Edition::Rules5) => FloorCause::Import,
            (_, Edition::Current) => FloorCause::NewKey,
        };
        let key_floor = &mut self.state.validators.entry(public_key).or_default().floor;
        let floor = ActiveFloor {
            marks,
            cause,
            set_at_ms: self.now_ms,
        }
        .replacing(*key_floor);

        let before = key_floor
            .replace(floor)
            .map(|before| records::key_floor_record(&public_key, &before));
        self.state
            .digest
            .replace(before, records::key_floor_record(&public_key, &floor));
        self.state.key_floor_target_max = self.state.key_floor_target_max.max(floor.marks.target);

        self.changes.push(Change::FloorSet {
            public_key: Some(public_key),
            floor,
        });
    }

    pub(super) fn correct_floors(&mut self, correction: &Correction) -> Outcome {
        let entry = self.entry_time();
        let state = &mut *self.state;
        let is_restored = state.awaits_first_resume();
        let was_waiting = state.awaiting_floor();
        let Some(limit) = state.timeline.resume(entry, correction, is_restored) else {
            return Outcome::Rejected(Rejection::CorrectionOutdated);
        };

        if let Some(awaited) = state.floor.take_if(|_| is_restored) {
            state.digest.remove(&records::floor_record(&awaited));
        }

        let mut is_any_corrected = false;
        for (public_key, validator) in &mut state.validators {
            let Some(floor) = &mut validator.floor else {
                continue;
            };

            let corrected = floor.corrected(limit, correction.justified);
            if corrected != *floor {
                let old_record = records::key_floor_record(public_key, floor);
                state.digest.replace(
                    Some(old_record),
                    records::key_floor_record(public_key, &corrected),
                );
                *floor = corrected;
                is_any_corrected = true;
            }
        }
        if is_any_corrected {
            // Emit a single change for all keys: one per key could exceed the maximum size of an
            // outbox row.
            self.changes.push(Change::KeyFloorsCorrected {
                limit,
                justified: correction.justified,
            });
        }

        state.set_has_met_predecessor(false);
        for kind in KeyKind::ALL {
            self.end_outage(kind);
        }
        if is_restored {
            self.hold_all(HoldCause::Restore, Some(limit));
        } else if was_waiting {
            self.hold_all(HoldCause::Outage, Some(limit));
        } else {
            self.restart_holds_from_the_future();
        }

        let state = &*self.state;
        let below_floor = state
            .validators
            .values()
            .filter(|validator| state.history_with_floor(validator) != validator.history);
        Outcome::Resumed {
            raised: below_floor.count() as u64,
        }
    }
}

#[cfg(test)]
mod tests;
