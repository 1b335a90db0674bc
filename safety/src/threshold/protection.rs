//! Whether the holders enforce the operator's histories and floors, and what they add to an export.
//!
//! Each function takes one entry for each listed holder, which is `None` without a report.

use super::agreement::{WITNESSES, confirmed, reached};
use super::command::{Obstacle, Report, cap, check_deletion, has_witnesses, is_timely};
use super::holder::Holder;
use super::threshold;
use crate::primitives::Epoch;
use crate::slashing::{Floor, FloorCause, History, HistoryImport};
use crate::timeline::operator::{earliest_resumption, is_long_ago};

/// Whether these watermarks reach all of the history.
pub fn covers(watermarks: &History, history: &HistoryImport) -> bool {
    let own = watermarks.as_import(history.public_key);
    let mut pairs = marks(&own).into_iter().zip(marks(history));
    pairs.all(|(own, given)| own >= given)
}

/// Whether the holders sign no rival of this history.
pub fn is_history_enforced(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    is_enforced(reports, |report| covers(&report.watermarks, history))
}

/// Whether the holders sign nothing under this floor.
pub fn is_floor_enforced(reports: &[Option<Report>], floor: Floor) -> bool {
    is_enforced(reports, |report| {
        report
            .record
            .floor
            .is_some_and(|it| it.marks.reaches(&floor))
    })
}

/// (m) If a threshold of each set refuses, one of those may lie, and the rest still cannot sign. A
/// holder without a share gets the floor of an import with it.
fn is_enforced(reports: &[Option<Report>], refuses: impl Fn(&Report) -> bool) -> bool {
    let is_holding = |report: &Report| report.record.is_held_by(report.holder.id);
    let answered = reports.iter().flatten();
    let refusing = Vec::from_iter(answered.clone().filter(|it| !is_holding(it) || refuses(it)));

    let mut sets = answered
        .filter(|it| is_holding(it))
        .flat_map(|it| &it.record.sets);
    refusing.len() >= threshold(reports.len())
        && sets.all(|set| {
            let members = refusing
                .iter()
                .filter(|it| set.ids().contains(&it.holder.id));
            members.count() >= threshold(set.ids().len())
        })
}

/// The floor of `cluster resume` at this epoch, or at the earliest one that the holders' clocks allow.
pub fn resume_floor(holders: &[Holder], epoch: Epoch) -> Option<Floor> {
    let clock = confirmed(&Vec::from_iter(holders.iter().filter_map(|it| it.clock)))?;
    let now_ms = reached(WITNESSES, holders.iter().map(|it| it.now_ms))?;
    Floor::before(clock, epoch.max(earliest_resumption(clock, now_ms)))
}

/// The highest floor that two holders reach with that of an earlier `cluster resume`.
pub fn earlier_resume_floor(reports: &[Option<Report>]) -> Option<Floor> {
    let floors = reports.iter().flatten().filter_map(|it| it.record.floor);
    let resumed = floors.filter(|it| it.cause == FloorCause::Resume);
    let reach =
        |mark: fn(Floor) -> u64| reached(WITNESSES, resumed.clone().map(|it| mark(it.marks)));
    Some(Floor {
        slot: reach(|it| it.slot)?,
        source: reach(|it| it.source)?,
        target: reach(|it| it.target)?,
    })
}

/// Whether the key's recent votes are those of a stalled chain, which this floor would refuse.
pub fn would_stop_votes(reports: &[Option<Report>], floor: Floor) -> bool {
    let is_refused = |report: &&Report| {
        let Some((clock, vote)) = report.holder.clock.zip(report.watermarks.attestation) else {
            return false;
        };
        vote.max_source < floor.source.min(vote.max_target.saturating_sub(1))
            && !is_long_ago(clock, vote.max_target, report.holder.now_ms)
    };
    reports.iter().flatten().filter(is_refused).count() >= WITNESSES
}

/// The holders' floor after a `cluster resume` that has found no pause, which a member may have ended.
/// They keep the `earlier` one, and catch up with the log's. That goes no further than the `present`
/// floor, and neither goes beyond what the operator has `requested`.
pub fn continued_floor(
    requested: Option<Floor>,
    present: Floor,
    earlier: Option<Floor>,
    logged: Option<Floor>,
) -> Option<Floor> {
    let logged = logged.map(|it| cap(it, requested.unwrap_or(present)));
    // Any member can choose the log's source, and a low one allows a surround vote.
    let logged = logged.map(|it| Floor {
        source: it.target.saturating_sub(1),
        ..it
    });
    let earlier = earlier.map(|it| cap(it, requested.unwrap_or(it)));
    logged.into_iter().chain(earlier).max_by_key(|it| it.target)
}

/// Whether more than the log vouches for the end of a history, which could silence the next signer.
pub fn is_plausible(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    let covering = reports
        .iter()
        .flatten()
        .filter(|it| covers(&it.watermarks, history));
    is_timely(reports, history) || covering.count() >= WITNESSES
}

/// The history of a key that goes on signing: the log's, raised to what a deletion would export.
pub fn export(
    reports: &[Option<Report>],
    logged: &HistoryImport,
    are_others_stopped: bool,
) -> Result<HistoryImport, Obstacle> {
    if !has_witnesses(reports) {
        return Ok(logged.clone());
    }

    let key = logged.public_key;
    let mut merged = History::default();
    merged.merge(&check_deletion(reports, key, are_others_stopped)?);
    merged.merge(logged);
    let mut merged = merged.as_import(key);

    // A root lets the next signer repeat its message, so no rival of it may have been signed.
    let own = Vec::from_iter(
        reports
            .iter()
            .flatten()
            .map(|it| it.watermarks.as_import(key)),
    );
    let needed = threshold(reports.len());
    let [slot, epochs @ ..] = marks(&merged);
    let [logged_slot, logged_epochs @ ..] = marks(logged);
    if slot == logged_slot && own.iter().filter(|it| it.block == logged.block).count() >= needed {
        merged.block = logged.block;
    }
    if epochs == logged_epochs
        && own
            .iter()
            .filter(|it| it.attestation == logged.attestation)
            .count()
            >= needed
    {
        merged.attestation = logged.attestation;
    }
    Ok(merged)
}

fn marks(history: &HistoryImport) -> [Option<u64>; 3] {
    [
        history.block.map(|it| it.slot),
        history.attestation.map(|it| it.max_source_epoch),
        history.attestation.map(|it| it.max_target_epoch),
    ]
}
