//! The gap rule, which protects against records lost in time that the log does not account for.
//!
//! Every log entry carries its leader's time, and a running cluster writes one every few seconds. A
//! log that has lost records therefore has a gap in its timestamps, whatever the cause. Nothing is
//! signed above the *ceiling*, which is a little ahead of the clock. So after a gap, a *floor*
//! makes everything up to the ceiling count as signed.

pub mod operator;
pub mod outlook;
pub mod stand_in;
#[cfg(test)]
mod tests;

use crate::clock::SlotClock;
use crate::hold::Hold;
use crate::lineage::Lineage;
use crate::primitives::{Epoch, Root};
use crate::slashing::{
    ActiveFloor, AgreedDuty, Floor, FloorCause, HighWatermark, History, LEADERS_APART_MAX_MS,
    Ruling, Violation,
};
use serde::{Deserialize, Serialize};

/// Entries further apart than this have a gap between them. A failover or a restart of all nodes
/// takes less.
pub const GAP_MS: u64 = 12_000;

/// A gap longer than this is long enough for the operator to have moved the keys to another signer.
pub const LONG_GAP_MS: u64 = 3_600_000;

/// The rules version under which an entry is applied, as far as it matters here. An old entry must
/// have the effect that it had when it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edition {
    /// Rules version 5. Under it, the time before genesis counts as slot 0, and the cluster pauses only if
    /// records may be lost.
    Rules5,
    Current,
}

impl Edition {
    fn has_begun(self, clock: SlotClock, now_ms: u64) -> bool {
        self == Self::Rules5 || clock.has_begun(now_ms)
    }

    fn covering(self, clock: SlotClock, now_ms: u64) -> Option<Floor> {
        let in_slot_zero = || Floor::ceiling(clock, now_ms.saturating_add(LEADERS_APART_MAX_MS));
        Floor::covering(clock, now_ms).or_else(|| (self == Self::Rules5).then(in_slot_zero))
    }
}

/// The settings of the ceiling and the gap rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimeRules {
    /// The chain's clock.
    pub clock: SlotClock,
    /// Whether the cluster waits for its operator after over [`LONG_GAP_MS`] without an entry.
    pub pauses: bool,
}

/// A period without entries, which the current entry ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Silence {
    pub clock: SlotClock,
    pub since_ms: u64,
    pub until_ms: u64,
    /// The last epoch that the floor after this silence covers, if records may have been lost.
    pub floor_target: Option<Epoch>,
    /// Whether the floor after this silence and the floor of the previous gap cover successive epochs, as in a
    /// crash loop. A key whose duties came late in those epochs has not voted in between.
    pub prolongs_floor: bool,
}

/// What a leader adds to an entry when its timestamp alone is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeNote {
    /// The settings from this entry on; `None` turns the ceiling and the gap rule off.
    pub rules: Option<TimeRules>,
    /// The time since which a quorum has stored no entry, or all voters have been running. It can prove that a
    /// silence has lost no record; see [`crate::witness::quiet_since`].
    pub quiet_since_ms: Option<u64>,
    /// The leader's term: see [`Lineage::branch_term`].
    pub term: u64,
}

/// What the operator asserts with `cluster resume`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Correction {
    /// When the operator ran the command.
    pub asked_at_ms: u64,
    /// Nothing above this was signed anywhere. All zeros mean that nothing was signed at all.
    pub limit: Floor,
    /// The highest epoch that any beacon node in use has seen justified.
    pub justified: Option<Epoch>,
}

/// What bounds one key, beside its history.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyBounds {
    pub floor: Option<ActiveFloor>,
    pub hold: Option<Hold>,
}

/// The part of the replicated state that depends on time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timeline {
    rules: Option<TimeRules>,
    pauses_by_default: bool,
    /// The newest time of any entry. While the gap rule is on, only the operator can set it back.
    newest_ms: Option<u64>,
    floor: Option<ActiveFloor>,
    /// The lower source that the floor gets once every voter has returned. It is set if the chain
    /// was stalled before the gap, because the floor's own source would then refuse every vote.
    fallback_source: Option<Epoch>,
    /// The start of the gap, or the time of the pause, after which the cluster waits for its operator.
    paused_since_ms: Option<u64>,
    /// Source and target of the last vote that was refused only for a floor's source.
    blocked_vote: Option<(Epoch, Epoch)>,
    lineage: Lineage,
}

impl Timeline {
    /// The timeline of a cluster that is newly formed or restored, which pauses after a long gap
    /// unless the operator opts out. A cluster that gets its timeline by an upgrade starts from
    /// `default()`, and does not.
    pub fn of_new_cluster() -> Self {
        Self {
            pauses_by_default: true,
            ..Self::default()
        }
    }

    /// Advances to the time of the next entry, before its commands are applied.
    ///
    /// After a gap, [`stalled_at`] is evaluated for the votes up to the ceiling before the gap.
    /// Later votes, which were imported or signed without a ceiling, say nothing about the chain.
    pub fn advance(
        &mut self,
        (now_ms, edition): (u64, Edition),
        note: Option<TimeNote>,
        stalled_at: impl FnOnce(Epoch) -> Option<Epoch>,
    ) {
        self.lineage.count_entry();
        if let Some(note) = note {
            // No quorum has confirmed the times of entries from before the gap rule was on, so one
            // leader's fast clock among them must not set a floor. The entry that turns the rule on
            // brings its own floor.
            if self.rules.is_none() && edition == Edition::Current {
                self.newest_ms = self.newest_ms.min(Some(now_ms));
            }
            self.rules = note.rules;
            self.lineage.record_term(now_ms, note.term);
        }

        let (Some(rules), Some(newest_ms)) = (self.rules, self.newest_ms) else {
            self.newest_ms = Some(now_ms);
            return;
        };

        let latest_ms = newest_ms.max(now_ms);
        let is_gap = self.is_gap(now_ms, note.and_then(|note| note.quiet_since_ms));

        if let Some(marks) = edition.covering(rules.clock, latest_ms) {
            // If the clock is far behind the log's newest time, no gap can be detected until it has
            // caught up. So raise the floor over that period in advance.
            let is_clock_behind_log = latest_ms - now_ms > GAP_MS
                && !self.floor.is_some_and(|floor| floor.marks.reaches(&marks));
            if is_gap || is_clock_behind_log {
                let ceiling_before_gap = Floor::ceiling(rules.clock, newest_ms.min(now_ms));
                let floor = ActiveFloor {
                    marks,
                    cause: FloorCause::Gap,
                    set_at_ms: now_ms,
                };
                self.raise(floor, stalled_at(ceiling_before_gap.target));
            }
        } else if is_gap {
            // Nothing is signed before genesis, but the log may have lost other entries.
            self.lineage.start_branch(now_ms);
        }

        // A long silence pauses the cluster even if it provably lost no record, because the keys
        // may still have been moved to another signer.
        let may_pause = rules.pauses && (is_gap || edition == Edition::Current);
        if may_pause && latest_ms - newest_ms > LONG_GAP_MS {
            self.paused_since_ms.get_or_insert(newest_ms);
        }

        self.newest_ms = Some(latest_ms);
    }

    /// Whether records could have been committed between the newest entry and one with this time.
    pub fn is_gap(&self, now_ms: u64, quiet_since_ms: Option<u64>) -> bool {
        self.newest_ms.is_some_and(|newest_ms| {
            now_ms.saturating_sub(newest_ms) > GAP_MS
                && quiet_since_ms.is_none_or(|since_ms| since_ms > newest_ms)
        })
    }

    /// The silence that an entry with this time ends, if any.
    ///
    /// If the `note` proves that no record was lost, the silence sets no floor. It is still
    /// returned, because the keys may have been moved to another signer meanwhile.
    pub fn silence(&self, now_ms: u64, note: Option<TimeNote>) -> Option<Silence> {
        let clock = self.rules?.clock;
        let since_ms = self.newest_ms.filter(|_| self.is_gap(now_ms, None))?;

        let may_have_lost = self.is_gap(now_ms, note.and_then(|note| note.quiet_since_ms));
        let next_floor = Floor::covering(clock, now_ms).filter(|_| may_have_lost);
        let prolongs_floor = self.floor.zip(next_floor).is_some_and(|(floor, next)| {
            floor.cause == FloorCause::Gap
                && floor.marks.target.saturating_add(1) >= clock.epoch_at(since_ms)
                && next.target > floor.marks.target
        });
        Some(Silence {
            clock,
            since_ms,
            until_ms: now_ms,
            floor_target: next_floor.map(|floor| floor.target),
            prolongs_floor,
        })
    }

    /// Signs nothing more until the operator resumes the cluster.
    pub fn pause(&mut self, now_ms: u64) {
        self.paused_since_ms.get_or_insert(now_ms);
    }

    /// Raises the floor because records may be lost, and starts a branch. If the chain was stalled,
    /// `stalled_at` is its last justified epoch: see [`stalled_at`].
    pub fn raise(&mut self, floor: ActiveFloor, stalled_at: Option<Epoch>) {
        let settled_source = self
            .fallback_source
            .or(self.floor.map(|before| before.marks.source));

        // The fallback is never below the source of the stall: a key whose own record is older may
        // have lost an attestation with that source.
        self.fallback_source =
            stalled_at.map(|justified| justified.max(settled_source.unwrap_or(0)));

        self.floor = Some(floor.max(self.floor));
        self.lineage.start_branch(floor.set_at_ms);
    }

    /// Judges a message of an entry with this time, and records it in `history` if it is safe.
    ///
    /// A floor refuses repeats too: a rollback can bring back a record that was never committed.
    pub fn judge(
        &mut self,
        entry: (u64, Edition),
        (history, key): (&mut History, KeyBounds),
        (duty, signing_root): (&AgreedDuty, &Root),
        limit: Option<&HighWatermark>,
    ) -> Ruling {
        if self.paused_since_ms.is_some() {
            return Ruling::AwaitingFloor;
        }

        // Judge a copy of the history before checking the bounds, because a conflict with a real
        // record is a more useful error than a floor. The copy is stored only if both checks pass.
        let mut updated_history = *history;
        let result = updated_history
            .judge(duty, signing_root, limit)
            .and_then(|allowed| {
                // The bounds are checked even for a held key, so that a stalled chain is reported
                // before the hold ends.
                let bounds = self.check_bounds(entry, key.floor, duty);
                let is_exit = matches!(duty, AgreedDuty::VoluntaryExit { .. });
                // A held key's vote above the ceiling is refused as early, not as held. The log
                // must learn of a wrong clock, or the hold would end while the key cannot vote, and
                // no other signer would see it.
                let is_early = matches!(bounds, Err(Violation::AboveCeiling(_)));
                if let Some(hold) = key.hold.filter(|_| !is_exit && !is_early) {
                    if let Err(Violation::BelowFloor(floor)) = bounds {
                        self.record_stalled_vote(floor, duty);
                    }
                    return Err(Violation::Held(hold));
                }
                bounds?;
                *history = updated_history;
                Ok(allowed)
            });
        result.into()
    }

    /// Records a held key's vote that lies under the floor, if the vote shows a stalled chain.
    ///
    /// A floor can cover the whole watch, so that no vote of a held key is ever refused for its
    /// source alone. A low source is not enough to go by, because any vote under a floor may have
    /// one. But only on a stalled chain is the source more than one epoch before the target.
    const fn record_stalled_vote(&mut self, floor: ActiveFloor, duty: &AgreedDuty) {
        if let AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        } = *duty
            && source_epoch < floor.marks.source
            && target_epoch.saturating_sub(source_epoch) > 1
        {
            self.blocked_vote = Some((source_epoch, target_epoch));
        }
    }

    fn check_bounds(
        &mut self,
        (now_ms, edition): (u64, Edition),
        key_floor: Option<ActiveFloor>,
        duty: &AgreedDuty,
    ) -> Result<(), Violation> {
        if let Some(TimeRules { clock, .. }) = self.rules {
            Floor::ceiling(clock, now_ms).check_below(duty, edition.has_begun(clock, now_ms))?;
        }

        let Some(floor) = self.floor_with(key_floor) else {
            return Ok(());
        };

        let result = floor.check_above(duty);
        if let AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        } = *duty
        {
            if matches!(result, Err(Violation::SourceBelowFloor { .. })) {
                self.blocked_vote = Some((source_epoch, target_epoch));
            } else if result.is_ok() {
                // A validator that is still blocked is refused again in every epoch, so the last
                // refusal can be forgotten after a whole epoch without another.
                self.blocked_vote
                    .take_if(|(_, blocked)| target_epoch.saturating_sub(*blocked) > 1);
            }
        }
        result
    }

    /// Corrects the floor, and lets a cluster sign again that was waiting for its operator after a
    /// long gap or a restore.
    ///
    /// Returns the limit for the floors of single keys. Returns `None` and changes nothing if the
    /// correction is too old.
    pub fn resume(
        &mut self,
        (now_ms, edition): (u64, Edition),
        correction: &Correction,
        is_restored: bool,
    ) -> Option<Floor> {
        let limit = match self.rules {
            Some(_) if now_ms.abs_diff(correction.asked_at_ms) > GAP_MS => return None,
            Some(rules) => edition
                .covering(rules.clock, now_ms)
                .map_or(correction.limit, |covering| covering.max(correction.limit)),
            None => correction.limit,
        };

        // While the cluster was paused or lost, another signer may have had the keys, and no voter
        // knows what that one signed. So the floor is set anew, up to the limit.
        let was_waiting = self.paused_since_ms.take().is_some() || is_restored;
        if was_waiting && (limit != Floor::default() || edition == Edition::Rules5) {
            self.floor = Some(ActiveFloor {
                marks: limit,
                cause: FloorCause::Resume,
                set_at_ms: now_ms,
            });
            self.fallback_source = None;
        }

        if correction.justified.is_some() {
            self.fallback_source = None;
            self.blocked_vote = None;
        }

        self.floor = self
            .floor
            .map(|floor| floor.corrected(limit, correction.justified));
        self.newest_ms = Some(now_ms);
        Some(limit)
    }

    /// The id of the gap after which the cluster waits for all voters to return, if any. Once they
    /// all follow this log, [`Self::voters_returned`] lowers the floor's source.
    pub fn gap_awaiting_voters(&self) -> Option<u64> {
        self.fallback_source.and(self.lineage.last_branch())
    }

    /// Lowers the floor's source to its fallback. Called once every voter has followed this log
    /// past the `gap`, which shows that no voter had a committed record that the log lacks.
    pub fn voters_returned(&mut self, gap: u64) {
        if self.gap_awaiting_voters() == Some(gap)
            && let Some((floor, source)) = self.floor.as_mut().zip(self.fallback_source.take())
        {
            floor.marks.source = floor.marks.source.min(source);
            self.blocked_vote = None;
        }
    }

    /// Drops the fallback source, because a member that has left can no longer show whether records
    /// were lost.
    pub const fn member_left(&mut self) {
        self.fallback_source = None;
    }

    /// The settings, if the ceiling and the gap rule are on.
    pub const fn rules(&self) -> Option<TimeRules> {
        self.rules
    }

    /// The value of [`TimeRules::pauses`] where the operator has not chosen one.
    pub const fn pauses_by_default(&self) -> bool {
        self.pauses_by_default
    }

    /// The newest time of any entry.
    pub const fn newest_ms(&self) -> Option<u64> {
        self.newest_ms
    }

    /// The floor of all keys.
    pub const fn floor(&self) -> Option<ActiveFloor> {
        self.floor
    }

    /// The floor of a key that may also have one of its own.
    pub fn floor_with(&self, key_floor: Option<ActiveFloor>) -> Option<ActiveFloor> {
        match key_floor {
            Some(key_floor) => Some(key_floor.max(self.floor)),
            None => self.floor,
        }
    }

    /// The start of the gap after which the cluster waits for its operator, if it does.
    pub const fn paused_since_ms(&self) -> Option<u64> {
        self.paused_since_ms
    }

    /// Source and target of the last vote whose source was below a floor, and would be so after the
    /// floor's epoch too. `None` once votes are no longer refused for that reason.
    pub const fn blocked_vote(&self) -> Option<(Epoch, Epoch)> {
        self.blocked_vote
    }

    /// Whether `floor` has refused a vote of `epoch` or a later one for its source, and the cluster
    /// has signed no source that passes the floor. A key under such a floor could not vote, and so
    /// no other signer would see it. Its hold therefore goes on.
    pub fn is_stuck(
        &self,
        floor: Option<ActiveFloor>,
        epoch: Epoch,
        signed_source: Option<Epoch>,
    ) -> bool {
        floor
            .zip(self.blocked_vote)
            .is_some_and(|(floor, (source, target))| {
                target >= epoch && Some(source).max(signed_source) < Some(floor.marks.source)
            })
    }

    /// Where this log may have forked.
    pub const fn lineage(&self) -> &Lineage {
        &self.lineage
    }
}

/// The last justified epoch, if these votes (source and target) show a chain that is not
/// justifying.
///
/// A source lags by one epoch on a healthy chain, and by two after a poor epoch. One current source
/// disproves a stall: the other votes come from stale beacon nodes.
pub fn stalled_at(votes: impl IntoIterator<Item = (Epoch, Epoch)>) -> Option<Epoch> {
    let (source, target) =
        votes
            .into_iter()
            .fold((0, 0), |(max_source, max_target), (source, target)| {
                (source.max(max_source), target.max(max_target))
            });
    (target.saturating_sub(source) > 2).then_some(source)
}

/// Whether a key that lacks shares has been silent for over an epoch, and so is held when it gets
/// new ones.
///
/// `signed` is the target of its last vote that got a signature. The floor of an import or a resume
/// counts like a vote, because the key was held then, if it had to be. The floor of a gap does not
/// count, because it says nothing of the time before the gap.
pub fn is_silent(signed: Option<Epoch>, floor: Option<ActiveFloor>, current: Epoch) -> bool {
    let floor = floor.filter(|floor| floor.cause != FloorCause::Gap);
    let accounted_until = signed.max(floor.map(|floor| floor.marks.target));
    accounted_until.is_none_or(|epoch| epoch.saturating_add(1) < current)
}
