//! The floor that `cluster resume` sets at the holders. Each holder keeps one such floor for all of its keys,
//! so it also covers shares that come later. Only the operator's resume at an earlier epoch can shorten it.
//!
//! Unless it is said otherwise, `reports` are those on [`ALL_KEYS`], one for each listed holder.

use super::agreement::{WITNESSES, confirmed, reached};
use super::command::{Report, cap};
use super::holder::{Holder, Record};
use super::threshold;
use crate::clock::SlotClock;
use crate::primitives::{Epoch, PublicKey};
use crate::slashing::{ActiveFloor, Floor, FloorCause};
use crate::timeline::operator::{AHEAD_MAX, earliest_resumption, is_long_ago};
use serde::{Deserialize, Serialize};

/// A placeholder that is no validator's key. A holder keeps and reports the floor of `cluster resume` in the
/// record of this key.
pub const ALL_KEYS: PublicKey = PublicKey([0; PublicKey::LENGTH]);

/// The limits between which a command tells the holders to keep the floor of `cluster resume`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    pub at_least: Option<Floor>,
    pub at_most: Option<Floor>,
}

impl Bounds {
    /// The bounds of `cluster resume`. An `epoch` of 0 stands for the earliest one.
    ///
    /// Only the end of a pause sets a new floor. But any member can end a pause before the operator does. So
    /// outside a pause, the holders' floors are still raised to the highest that two of them have, and to the
    /// `logged` floor as far as `epoch` allows.
    pub fn of_resume(
        reports: &[Option<Report>],
        epoch: Option<Epoch>,
        is_paused: bool,
        logged: Option<Floor>,
    ) -> Self {
        let at_most = epoch.and_then(|epoch| floor_before(reports, epoch));
        if is_paused && at_most.is_some() {
            return Self {
                at_least: at_most,
                at_most,
            };
        }

        let limit = at_most.or_else(|| floor_before(reports, 0));
        let logged = if is_paused { limit } else { logged };
        let logged = logged.zip(limit).map(|(floor, limit)| cap(floor, limit));
        let kept = confirmed_floor(reports).map(|floor| shortened(floor, at_most));
        let last = logged
            .into_iter()
            .chain(kept)
            .max_by_key(|floor| floor.target);
        Self {
            // Use the default source, because a low one allows a surround vote. Any member can choose the
            // source in the log, and can hide a pause that has made the holders' source outdated. So only the
            // justified epoch of this resume lowers the source again.
            at_least: last.map(|floor| Floor {
                source: floor.target.saturating_sub(1),
                ..floor
            }),
            at_most,
        }
    }

    /// These bounds without a raise of the floor that the holders have.
    #[must_use]
    pub fn without_raise(self, reports: &[Option<Report>]) -> Self {
        Self {
            at_least: confirmed_floor(reports).map(|floor| shortened(floor, self.at_most)),
            ..self
        }
    }

    /// Whether the holders may be refusing the votes of a stalled chain: the `logged` floor has such a chain's
    /// low source, these bounds refuse that source, and no votes show that the stall has ended. Any member can
    /// choose the logged floor, so the result is only reported as a doubt.
    pub fn refuse_source<'a>(
        self,
        logged: Floor,
        mut validators: impl Iterator<Item = &'a [Option<Report>]>,
    ) -> bool {
        let Some(floor) = self.at_least else {
            return false;
        };
        let has_passed = |validator: &[Option<Report>]| {
            let votes = validator
                .iter()
                .flatten()
                .filter_map(|report| report.watermarks.attestation);
            let passed = votes
                .filter(|vote| vote.max_target > floor.target && vote.max_source >= floor.source);
            passed.count() >= WITNESSES
        };
        let is_refused = logged.source < floor.source.min(logged.target.saturating_sub(1));
        is_refused && !validators.any(has_passed)
    }

    /// The bounds to send before shares are dealt, if a holder lacks the floor because it is new or has missed
    /// a resume.
    pub fn before_dealing(reports: &[Option<Report>]) -> Option<Self> {
        let floor = confirmed_floor(reports)?;
        let lacks_it = |report: &Report| {
            let import = report.holder.import_floor(0);
            !has_floor(report, floor) && import.is_none_or(|import| !import.reaches(&floor))
        };
        reports.iter().flatten().any(lacks_it).then_some(Self {
            at_least: Some(floor),
            at_most: None,
        })
    }

    /// A holder's floor after this order.
    pub fn apply(self, holder: &Holder, floor: Option<ActiveFloor>) -> Option<ActiveFloor> {
        let floor = floor.map(|floor| ActiveFloor {
            marks: shortened(floor.marks, self.at_most),
            ..floor
        });
        let is_stricter = |marks: &Floor| floor.is_none_or(|floor| !covers(floor, *marks));
        let Some(marks) = self.at_least.filter(is_stricter) else {
            return floor;
        };
        let raised = ActiveFloor {
            marks,
            cause: FloorCause::Resume,
            set_at_ms: holder.now_ms,
        };
        Some(raised.max(floor))
    }

    /// (m) Whether the shares that the listed holders have or get sign nothing under the lower bound.
    pub fn are_reached(self, reports: &[Option<Report>]) -> bool {
        self.at_least.is_none_or(|floor| {
            let keeping = reports
                .iter()
                .flatten()
                .filter(|report| has_floor(report, floor));
            keeping.count() >= threshold(reports.len())
        })
    }

    /// The positions of the holders whose floor outlasts the upper bound.
    pub fn exceeded_by(self, reports: &[Option<Report>]) -> Vec<usize> {
        let exceeds = |position: &usize| {
            let floor = reports[*position]
                .as_ref()
                .and_then(|report| report.record.floor);
            floor.is_some_and(|floor| shortened(floor.marks, self.at_most) != floor.marks)
        };
        (0..reports.len()).filter(exceeds).collect()
    }

    /// Whether the `logged` floor outlasts the lower bound, and not only because an epoch has begun during
    /// the command. Any member can choose that floor, and can get signatures under it.
    pub fn fall_short_of(self, logged: Floor) -> bool {
        self.at_least.is_some() && logged.target > self.first_epoch()
    }

    /// An upper limit on all floors, in the log and at the holders, after a resume with these bounds.
    pub fn latest_floor(self, reports: &[Option<Report>], logged: Option<Floor>) -> Option<Floor> {
        let limit = self.at_most.or_else(|| floor_before(reports, 0));
        let floors = [logged, limit, self.at_least].into_iter().flatten();
        floors.max_by_key(|floor| floor.target)
    }

    /// The first epoch that the lower bound lets the holders sign for.
    pub fn first_epoch(self) -> Epoch {
        self.at_least
            .map_or(0, |floor| floor.target.saturating_add(1))
    }
}

/// The epoch for which the holders wait, if their floor outlasts the `logged` one, and the one that a
/// resume would set now.
pub fn awaited_epoch(reports: &[Option<Report>], logged: Option<Floor>) -> Option<Epoch> {
    let last = confirmed_floor(reports)?.target;
    let expected = floor_before(reports, 0)?
        .target
        .max(logged.map_or(0, |floor| floor.target));
    (last > expected).then_some(last.saturating_add(1))
}

/// The floor for whose end the cluster waits, if the holders have one and the `logged` one ends no later.
pub fn awaited_floor(reports: &[Option<Report>], logged: Option<Floor>) -> Option<Floor> {
    lasting_floor(reports).filter(|floor| logged.is_none_or(|logged| logged.target <= floor.target))
}

/// A holder's floor after the order that corrects those of its keys.
pub fn corrected(floor: Option<ActiveFloor>, justified: Option<Epoch>) -> Option<ActiveFloor> {
    floor.map(|floor| floor.corrected(floor.marks, justified))
}

impl Record {
    /// The record by which a holder signs and reports, given its floor for [`ALL_KEYS`].
    #[must_use]
    pub fn under(self, holder: &Holder, resumed: Option<ActiveFloor>) -> Self {
        // A deleted key has signed nothing since, and its export must not say otherwise.
        let resumed = resumed.filter(|_| self.accepted_as == Some(holder.id));
        match resumed.filter(|_| self.deleted_at_ms().is_none()) {
            Some(resumed) => Self {
                floor: Some(resumed.max(self.floor)),
                ..self
            },
            None => self,
        }
    }
}

/// Whether `floor` would refuse a `validator`'s recent votes, because they have the low source of a stalled chain.
///
/// Always `false` while the holders have a floor in force. Imports and repairs raise watermarks too, so
/// watermarks are no reason to weaken such a floor.
pub fn would_stop_votes(
    reports: &[Option<Report>],
    validator: &[Option<Report>],
    floor: Floor,
) -> bool {
    let is_refused = |report: &&Report| {
        let Some((clock, vote)) = report.holder.clock.zip(report.watermarks.attestation) else {
            return false;
        };
        vote.max_source < floor.source.min(vote.max_target.saturating_sub(1))
            && !is_long_ago(clock, vote.max_target, report.holder.now_ms)
    };
    lasting_floor(reports).is_none()
        && validator.iter().flatten().filter(is_refused).count() >= WITNESSES
}

/// The floor that ends at this epoch, or at the earliest one that the holders' clocks allow. There is
/// none for an epoch that the nodes refuse as too late.
fn floor_before(reports: &[Option<Report>], epoch: Epoch) -> Option<Floor> {
    let (clock, now_ms) = confirmed_time(reports)?;
    let earliest = earliest_resumption(clock, now_ms);
    Floor::before(clock, epoch.max(earliest))
        .filter(|_| epoch.saturating_sub(earliest) <= AHEAD_MAX)
}

/// The chain's clock and the time, by the word of two holders.
pub fn confirmed_time(reports: &[Option<Report>]) -> Option<(SlotClock, u64)> {
    let holders = reports.iter().flatten().map(|report| report.holder);
    let clock = confirmed(
        &holders
            .clone()
            .filter_map(|holder| holder.clock)
            .collect::<Vec<_>>(),
    )?;
    Some((
        clock,
        reached(WITNESSES, holders.map(|holder| holder.now_ms))?,
    ))
}

/// The confirmed floor, unless it has passed.
fn lasting_floor(reports: &[Option<Report>]) -> Option<Floor> {
    let (clock, now_ms) = confirmed_time(reports)?;
    confirmed_floor(reports).filter(|floor| floor.target >= clock.epoch_at(now_ms))
}

/// The highest floor that two holders reach.
fn confirmed_floor(reports: &[Option<Report>]) -> Option<Floor> {
    let floors = reports
        .iter()
        .flatten()
        .filter_map(|report| report.record.floor);
    let reach =
        |mark: fn(Floor) -> u64| reached(WITNESSES, floors.clone().map(|floor| mark(floor.marks)));
    Some(Floor {
        slot: reach(|floor| floor.slot)?,
        source: reach(|floor| floor.source)?,
        target: reach(|floor| floor.target)?,
    })
}

pub(super) fn has_floor(report: &Report, floor: Floor) -> bool {
    report.record.floor.is_some_and(|held| covers(held, floor))
}

/// Whether `floor` is at least as strict as `other`. The source is compared too, because a source that was
/// right before another pause allows a surround vote after it.
fn covers(floor: ActiveFloor, other: Floor) -> bool {
    floor.marks.max(other) == floor.marks
}

/// Lowers `floor` to `limit` if it lasts longer. A source that the operator has corrected is kept, unless it is
/// above the limit's source.
fn shortened(floor: Floor, limit: Option<Floor>) -> Floor {
    match limit.filter(|limit| !limit.reaches(&floor)) {
        Some(limit) => Floor {
            source: floor.source.min(limit.source),
            ..cap(floor, limit)
        },
        None => floor,
    }
}
