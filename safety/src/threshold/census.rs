//! Whether the cluster has a key, judging by the holders' reports and by the log. Any one holder
//! may lie, and so may the log.
//!
//! A doubt counts both ways: the key is not reported as absent, and no repair deals it.

use super::agreement::WITNESSES;
use super::command::Report;
use super::{HolderSet, Stop, threshold};
use crate::clock::CLOCKS_APART_MAX_MS;
use crate::slashing::FloorCause;
use crate::timeline::operator::is_long_ago;

/// Where a key stands with the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Standing {
    /// The log lists it, and the holders confirm that.
    Held,
    /// The log lists it, but too few holders have had a share, as after a restore.
    Unconfirmed,
    /// The log lists it, but a holder says that it was deleted.
    PartlyDeleted,
    /// The log lacks it, but the holders may sign with it.
    Stray,
    /// Nobody who answers has it, but a holder is silent.
    Unknown,
    /// It cannot sign here before it is imported.
    Absent,
}

impl Standing {
    /// `reports` has an entry for each listed holder.
    pub fn of(reports: &[Option<Report>], is_logged: bool) -> Self {
        if is_logged {
            return if deletions(reports) > 0 {
                Self::PartlyDeleted
            } else if is_confirmed(reports) {
                Self::Held
            } else {
                Self::Unconfirmed
            };
        }

        // (j) A holder that has missed a deletion cannot sign if enough of its set have stopped.
        let may_sign = |set: &HolderSet| {
            let stopped = reports.iter().flatten().filter(|report| {
                report.record.deleted_at_ms().is_some() && set.ids().contains(&report.holder.id)
            });
            stopped.count() < threshold(set.ids().len())
        };
        if claims(reports).any(may_sign) {
            Self::Stray
        } else if reports.contains(&None) {
            Self::Unknown
        } else {
            Self::Absent
        }
    }

    /// Whether the log lists the key.
    pub const fn is_logged(self) -> bool {
        matches!(self, Self::Held | Self::Unconfirmed | Self::PartlyDeleted)
    }

    /// (k) Whether a repair deals the key. `trusts_log` comes from [`may_trust_log`] or
    /// [`may_finish_repair`].
    pub const fn may_repair(self, trusts_log: bool) -> bool {
        match self {
            Self::Held => true,
            Self::Unconfirmed => trusts_log,
            Self::PartlyDeleted | Self::Stray | Self::Unknown | Self::Absent => false,
        }
    }
}

/// Whether a repair may go by the log alone: the holders were dealt no key at all, and the operator
/// says that others came before them.
pub fn may_trust_log<'a>(
    mut reports_by_key: impl Iterator<Item = &'a [Option<Report>]>,
    are_others_stopped: bool,
) -> bool {
    are_others_stopped && !reports_by_key.any(|reports| dealt_claims(reports) >= WITNESSES)
}

/// Whether a repair may go by the log for a key that the holders await, because a repair after
/// their predecessors was interrupted. An import that died looks the same, so the operator has to
/// say again that others came before them.
pub fn may_finish_repair(reports: &[Option<Report>], are_others_stopped: bool) -> bool {
    are_others_stopped && claims(reports).count() >= WITNESSES
}

/// Whether the holders confirm the key, apart from one that may say that it was deleted.
pub fn is_held_by_most(reports: &[Option<Report>]) -> bool {
    deletions(reports) < WITNESSES && is_confirmed(reports)
}

/// Whether an import must not rely on the log's having the key. Any member can list a deleted key
/// again, and the holders know nothing of one that left while keys were whole.
pub fn doubts_listing(reports: &[Option<Report>], is_repairable: bool) -> bool {
    Standing::of(reports, true) != Standing::Held && !is_repairable
}

/// (l) The deletion of which the holder at this position is to be told.
///
/// That takes two witnesses, because no order removes a record. A holder that has a record gets
/// only the very order that they have followed.
pub fn missed_deletion(reports: &[Option<Report>], position: usize) -> Option<Stop> {
    let Some(last) = &reports[position].as_ref()?.record.last_stop else {
        return (deletions(reports) >= WITNESSES).then_some(Stop::EARLIER_DELETION);
    };

    let stops = || {
        reports
            .iter()
            .flatten()
            .filter_map(|it| it.record.last_stop.as_ref())
    };
    let missed = stops().find(|stop| {
        stop.next.is_none()
            && stop.at_ms > last.at_ms
            && stops().filter(|it| it == stop).count() >= WITNESSES
    });
    missed.filter(|_| last.next.is_some()).cloned()
}

/// (l) Whether a deletion has a single witness. That one may lie, or may be the last who knows, so a
/// repair fails until the operator has deleted the key or replaced that host.
pub fn is_unconfirmed_deletion(reports: &[Option<Report>]) -> bool {
    (1..WITNESSES).contains(&deletions(reports))
}

/// How many more holders may fail before the key stops attesting; `None` if too few can sign now.
/// `vouched_for` counts further holders, which could not be asked.
pub fn spare_holders(reports: &[Option<Report>], vouched_for: usize) -> Option<usize> {
    let (positions, needed) = best_dealing(reports)?;
    (positions.len() + vouched_for).checked_sub(needed)
}

/// The positions of the holders that attest with shares of one dealing, and its threshold. Of
/// several dealings, it is the one with most holders to spare.
pub fn best_dealing(reports: &[Option<Report>]) -> Option<(Vec<usize>, usize)> {
    let shares = || {
        reports.iter().enumerate().filter_map(|(position, report)| {
            let report = report.as_ref().filter(|it| !is_floor_stuck(it, reports))?;
            Some((position, report.record.share_of(report.holder.id)?))
        })
    };
    let dealings = shares().map(|(_, share)| {
        let alike =
            shares().filter(|(_, it)| (it.dealing, it.holders) == (share.dealing, share.holders));
        let positions = Vec::from_iter(alike.map(|(position, _)| position));
        (positions, threshold(share.holders.into()))
    });
    dealings.max_by_key(|(positions, needed)| positions.len().cast_signed() - needed.cast_signed())
}

/// Whether a holder's floor waits for the operator: it lies in the future, or it refuses the votes
/// that the others sign. The ordinary floor of an import passes by itself.
pub fn is_floor_stuck(report: &Report, reports: &[Option<Report>]) -> bool {
    let holder = report.holder;
    let (Some(floor), Some(clock)) = (report.record.floor, holder.clock) else {
        return false;
    };
    let floors = reports.iter().flatten().filter_map(|it| it.record.floor);
    let lower = floors.filter(|it| !it.marks.reaches(&floor.marks));
    // The operator has chosen that epoch, unless this holder has missed a correction.
    let is_wanted = floor.cause == FloorCause::Resume && lower.count() < WITNESSES;
    let floor = floor.marks;
    let latest = holder.import_floor(holder.now_ms.saturating_add(CLOCKS_APART_MAX_MS));

    let votes = reports
        .iter()
        .flatten()
        .filter_map(|it| it.watermarks.attestation);
    let refused = votes.filter(|vote| {
        vote.max_target > floor.target
            && vote.max_source < floor.source
            && !is_long_ago(clock, vote.max_target, holder.now_ms)
    });
    let is_ahead = floor.target > latest.unwrap_or_default().target;
    (is_ahead && !is_wanted) || refused.count() >= WITNESSES
}

/// For each holder whose last order was an import, the holders of that import. Its share may be
/// sealed, or still on its way.
fn claims(reports: &[Option<Report>]) -> impl Iterator<Item = &HolderSet> {
    let reports = reports.iter().flatten();
    reports.filter_map(|report| report.record.imported_among())
}

/// How many of the [`claims`] come from a holder that has had a share.
fn dealt_claims(reports: &[Option<Report>]) -> usize {
    let records = reports.iter().flatten().map(|report| &report.record);
    records
        .filter(|it| it.imported_among().is_some() && it.accepted_as.is_some())
        .count()
}

/// (k) A stop alone confirms nothing, because its import may have died. It may also have undone a
/// deletion, so the witnesses must then outnumber a liar and those that can have missed one.
fn is_confirmed(reports: &[Option<Report>]) -> bool {
    let dealt = dealt_claims(reports);
    dealt >= WITNESSES && (dealt == claims(reports).count() || dealt >= threshold(reports.len()))
}

/// How many holders say that the key was deleted.
fn deletions(reports: &[Option<Report>]) -> usize {
    let reports = reports.iter().flatten();
    reports.filter_map(|it| it.record.deleted_at_ms()).count()
}
