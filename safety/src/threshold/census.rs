//! Decides whether the cluster has a threshold key, judging by the holders' reports and by the log.
//! Any one holder may lie, and so may the log.
//!
//! A mistake either way can give the key two signers. If it is wrongly called absent, the operator
//! may start it elsewhere. If it is wrongly called present, a *repair*, which deals new shares of
//! the cluster's keys, may bring it back after it has moved. So a key in doubt is neither reported
//! as absent nor repaired.

use super::agreement::{WITNESSES, reached};
use super::command::Report;
use super::{HolderSet, Stop, threshold};
use crate::clock::CLOCKS_APART_MAX_MS;
use crate::slashing::FloorCause;
use crate::timeline::operator::is_long_ago;
use serde::{Deserialize, Serialize};

/// Whether the cluster has a threshold key, by the log and by the holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Custody {
    /// The log lists the key, and the holders confirm that.
    Held,
    /// The log lists the key, but too few holders have had a share, as after a restore.
    Unconfirmed,
    /// The log lists the key, but a holder says that it was deleted.
    PartlyDeleted,
    /// The log lacks the key, but the holders may sign with it.
    Stray,
    /// Nobody who answers has the key, but a holder is silent.
    Unknown,
    /// The key cannot sign here before it is imported.
    Absent,
}

impl Custody {
    /// Judges one key. `reports` has an entry for each listed holder, and `is_logged` says whether
    /// the log lists the key.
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

        // (j) A holder that has missed a deletion still has its share. That is harmless if a
        // threshold of its set has deleted the key, because the rest cannot sign.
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

/// Whether a repair may go by the log alone, as it must after a restore, whose holders are all new.
///
/// That needs the holders to have been dealt no key at all, and the operator's word that the former
/// holders are stopped (`are_others_stopped`).
pub fn may_trust_log<'a>(
    mut reports_by_key: impl Iterator<Item = &'a [Option<Report>]>,
    are_others_stopped: bool,
) -> bool {
    are_others_stopped && !reports_by_key.any(|reports| dealt_claims(reports) >= WITNESSES)
}

/// Whether a repair may go by the log for a key whose shares the holders still await, because the
/// repair after a restore was interrupted.
///
/// An import that died looks the same, so the operator has to say again that the former holders are
/// stopped.
pub fn may_finish_repair(reports: &[Option<Report>], are_others_stopped: bool) -> bool {
    are_others_stopped && claims(reports).count() >= WITNESSES
}

/// Whether the holders confirm the key, even if a single one says that it was deleted.
pub fn is_held_by_most(reports: &[Option<Report>]) -> bool {
    !is_deleted(reports) && is_confirmed(reports)
}

/// Whether an import must judge the key as new although the log lists it, because the holders do
/// not confirm it.
///
/// The log is not enough: any member can list a deleted key again, and the holders know nothing of
/// a key that was deleted while keys were whole.
pub fn doubts_listing(reports: &[Option<Report>], is_repairable: bool) -> bool {
    Custody::of(reports, true) != Custody::Held && !is_repairable
}

/// (l) The deletion that the holder at this position has missed, and is to be told of.
///
/// Two other holders must know of it, because no order can remove the record of a deletion. A
/// holder that has a record of the key gets only the very order that those two have followed.
pub fn missed_deletion(reports: &[Option<Report>], position: usize) -> Option<Stop> {
    let Some(last) = &reports[position].as_ref()?.record.last_stop else {
        return is_deleted(reports).then_some(Stop::EARLIER_DELETION);
    };

    let stops = || {
        reports
            .iter()
            .flatten()
            .filter_map(|report| report.record.last_stop.as_ref())
    };
    let missed = stops().find(|stop| {
        stop.next.is_none()
            && stop.at_ms > last.at_ms
            && stops().filter(|other| other == stop).count() >= WITNESSES
    });
    missed.filter(|_| last.next.is_some()).cloned()
}

/// (l) Whether only one holder says that the key was deleted. That holder may lie, or may be the
/// last one that knows, so a repair fails until the operator has deleted the key or replaced that
/// host.
pub fn is_unconfirmed_deletion(reports: &[Option<Report>]) -> bool {
    (1..WITNESSES).contains(&deletions(reports))
}

/// The last order for a key in a holder's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastStop {
    pub at_ms: u64,
    pub is_deletion: bool,
}

/// The positions of the hosts whose deletion of a key keeps it out of a restore. `hosts` has the latest order in
/// each host's files, and whether the operator trusts that host.
///
/// The new holders may know nothing of the key, and any member can list it in the log again. A deletion is void
/// only if two hosts have followed a later import.
pub fn standing_deletions(hosts: &[(LastStop, bool)]) -> Vec<usize> {
    let imports = hosts.iter().filter(|(stop, _)| !stop.is_deletion);
    let imported_at = reached(WITNESSES, imports.map(|(stop, _)| stop.at_ms));
    let stands = |position: &usize| {
        let (stop, _) = hosts[*position];
        stop.is_deletion && imported_at.is_none_or(|at_ms| at_ms <= stop.at_ms)
    };
    let positions: Vec<_> = (0..hosts.len()).filter(stands).collect();
    if positions.len() >= WITNESSES || positions.iter().any(|position| hosts[*position].1) {
        return positions;
    }
    Vec::new()
}

/// Whether two hosts have followed an import of a key, and no two a later deletion. A restore that lacks such a key
/// may lose it, because any member can take a key out of the log. `hosts` has the latest order in each host's files.
pub fn is_import_standing(hosts: &[LastStop]) -> bool {
    let confirmed = |is_deletion: bool| {
        let stops = hosts.iter().filter(|stop| stop.is_deletion == is_deletion);
        reached(WITNESSES, stops.map(|stop| stop.at_ms))
    };
    confirmed(false) > confirmed(true)
}

/// Whether two holders say that the key was deleted.
pub fn is_deleted(reports: &[Option<Report>]) -> bool {
    deletions(reports) >= WITNESSES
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
            let report = report
                .as_ref()
                .filter(|report| !is_floor_stuck(report, reports))?;
            Some((position, report.record.share_of(report.holder.id)?))
        })
    };
    let dealings = shares().map(|(_, share)| {
        let alike = shares()
            .filter(|(_, other)| (other.dealing, other.holders) == (share.dealing, share.holders));
        let positions: Vec<_> = alike.map(|(position, _)| position).collect();
        (positions, threshold(share.holders.into()))
    });
    dealings.max_by_key(|(positions, needed)| positions.len().cast_signed() - needed.cast_signed())
}

/// (n) The positions of the holders that keep their floors when they get new shares, so that the key misses no duty.
///
/// A floor stands for messages that the holders never saw. If a threshold of them can still sign with one dealing,
/// the key was never deleted since, so their watermarks and their floors cover all that it has signed. That is
/// not certain if the operator brings another signer's history, or says that holders are lost.
pub fn floor_keepers(
    reports: &[Option<Report>],
    has_history: bool,
    are_others_stopped: bool,
) -> Vec<usize> {
    if has_history || are_others_stopped || deletions(reports) > 0 {
        return Vec::new();
    }
    // A liar can claim a dealing of its own, with a threshold of one.
    let signers = best_dealing(reports)
        .filter(|(positions, needed)| positions.len() >= WITNESSES.max(*needed));
    signers.map(|(positions, _)| positions).unwrap_or_default()
}

/// Whether the floor in `report` needs the operator's correction: it lies in the future, or it
/// refuses the votes that the other holders sign. The ordinary floor of an import passes by itself.
pub fn is_floor_stuck(report: &Report, reports: &[Option<Report>]) -> bool {
    let holder = report.holder;
    let (Some(floor), Some(clock)) = (report.record.floor, holder.clock) else {
        return false;
    };
    let floors = reports
        .iter()
        .flatten()
        .filter_map(|report| report.record.floor);
    let lower = floors.filter(|held| !held.marks.reaches(&floor.marks));
    // A floor from `cluster resume` may lie in the future because the operator chose that epoch.
    // But if two other holders have a lower floor, this one has missed a correction.
    let is_wanted = floor.cause == FloorCause::Resume && lower.count() < WITNESSES;
    let floor = floor.marks;
    let latest = holder.import_floor(holder.now_ms.saturating_add(CLOCKS_APART_MAX_MS));

    let votes = reports
        .iter()
        .flatten()
        .filter_map(|report| report.watermarks.attestation);
    let refused = votes.filter(|vote| {
        vote.max_target > floor.target
            && vote.max_source < floor.source
            && !is_long_ago(clock, vote.max_target, holder.now_ms)
    });
    let is_ahead = floor.target > latest.unwrap_or_default().target;
    (is_ahead && !is_wanted) || refused.count() >= WITNESSES
}

/// For each holder whose last order was an import, the set that the import named. Such a holder
/// *claims* the key, although its share may be sealed, or still on its way.
fn claims(reports: &[Option<Report>]) -> impl Iterator<Item = &HolderSet> {
    let reports = reports.iter().flatten();
    reports.filter_map(|report| report.record.imported_among())
}

/// How many of the [`claims`] come from a holder that has had a share.
fn dealt_claims(reports: &[Option<Report>]) -> usize {
    let records = reports.iter().flatten().map(|report| &report.record);
    records
        .filter(|record| record.imported_among().is_some() && record.accepted_as.is_some())
        .count()
}

/// (k) Whether enough holders have had a share to confirm the key.
///
/// A holder that has followed only an import's stop confirms nothing, because the import may have
/// died. That stop may also have erased its record of a deletion. So if there is such a holder, it
/// takes a threshold of witnesses: more than a liar and the holders that can have missed a
/// deletion.
fn is_confirmed(reports: &[Option<Report>]) -> bool {
    let dealt = dealt_claims(reports);
    dealt >= WITNESSES && (dealt == claims(reports).count() || dealt >= threshold(reports.len()))
}

/// How many holders say that the key was deleted.
fn deletions(reports: &[Option<Report>]) -> usize {
    let reports = reports.iter().flatten();
    reports
        .filter_map(|report| report.record.deleted_at_ms())
        .count()
}
