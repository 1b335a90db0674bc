//! Whether the holders enforce the operator's histories and floors, and what they add to an export.
//!
//! Holders sign by their own records, so a history or a floor that only the log has does not bind
//! them, and the log's history may lack what they have signed. A *raise* is an order that merges a
//! history into their watermarks.
//!
//! Each function takes one entry for each listed holder, which is `None` without a report.

use super::agreement::WITNESSES;
use super::command::{Obstacle, Report, check_deletion, is_timely};
use super::resume::has_floor;
use super::threshold;
use crate::slashing::{Floor, History, HistoryImport};
use crate::timeline::operator::AHEAD_MAX;

/// Whether these watermarks reach all of the history.
pub fn covers(watermarks: &History, history: &HistoryImport) -> bool {
    let own = watermarks.as_import(history.public_key);
    let mut pairs = marks(&own).into_iter().zip(marks(history));
    pairs.all(|(own, given)| own >= given)
}

/// Whether the holders refuse every message that conflicts with this history.
pub fn is_history_enforced(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    is_enforced(reports, |report| covers(&report.watermarks, history))
}

/// Whether the holders sign nothing under this floor.
pub fn is_floor_enforced(reports: &[Option<Report>], floor: Floor) -> bool {
    is_enforced(reports, |report| has_floor(report, floor))
}

/// (m) Whether a threshold of the listed holders, and of each set that may have shares, `refuses`.
/// Then the rest cannot sign, even together with a liar among those that refuse.
///
/// A holder without a share counts as refusing, because a share would bring the floor of an import
/// with it.
fn is_enforced(reports: &[Option<Report>], refuses: impl Fn(&Report) -> bool) -> bool {
    let is_holding = |report: &Report| report.record.is_held_by(report.holder.id);
    let answered = reports.iter().flatten();
    let refusing: Vec<_> = answered
        .clone()
        .filter(|report| !is_holding(report) || refuses(report))
        .collect();

    let mut sets = answered
        .filter(|report| is_holding(report))
        .flat_map(|report| &report.record.sets);
    refusing.len() >= threshold(reports.len())
        && sets.all(|set| {
            let members = refusing
                .iter()
                .filter(|report| set.ids().contains(&report.holder.id));
            members.count() >= threshold(set.ids().len())
        })
}

/// Whether the holders' clocks or watermarks account for the end of a history. The log's word is
/// not enough, because an end in the future would silence the key at its next signer.
pub fn is_plausible(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    let covering = reports
        .iter()
        .flatten()
        .filter(|report| covers(&report.watermarks, history));
    is_timely(reports, history) || covering.count() >= WITNESSES
}

/// Whether the holders may be given a history without `--allow-future`. Two holders must find that
/// it ends at most [`AHEAD_MAX`] epochs ahead, or that it adds nothing to their watermarks.
///
/// The nodes' own check is not enough. It covers only what raises the log's records, and any member
/// can raise those first.
pub fn may_raise(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    let vouches = |report: &&Report| {
        let is_near = report.holder.clock.is_none_or(|clock| {
            let [slot, source, target] = marks(history);
            let last = slot
                .map(|slot| slot / clock.slots_per_epoch())
                .max(source)
                .max(target);
            last <= Some(
                clock
                    .epoch_at(report.holder.now_ms)
                    .saturating_add(AHEAD_MAX),
            )
        });
        is_near || covers(&report.watermarks, history)
    };
    reports.iter().flatten().filter(vouches).count() >= WITNESSES
}

/// Whether one key is included when the holders' watermarks are raised for all keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inclusion {
    Included,
    /// The key may need the raise, but only the holder at this position knows the key, or no holder does.
    Doubtful(Option<usize>),
    LeftOut,
}

/// Decides whether a raise of all keys includes this one.
///
/// Two holders must know the key, because one holder or one member could make up any number of
/// keys. Watermarks count even without a share, because the key may get shares later. `is_shared`
/// is `None` for a key that the nodes do not list.
pub fn inclusion(reports: &[Option<Report>], is_shared: Option<bool>) -> Inclusion {
    let knows = |position: &usize| {
        reports[*position]
            .as_ref()
            .is_some_and(|report| had_share(report) || report.watermarks != History::default())
    };
    let knowing: Vec<_> = (0..reports.len()).filter(knows).collect();
    if knowing.len() >= WITNESSES {
        return Inclusion::Included;
    }

    // A key that the nodes list as whole is no cause for doubt. It has watermarks at each keyholder
    // that has signed with it, and often that is only one.
    if is_shared.unwrap_or(!knowing.is_empty()) || may_have_been_dealt(reports) {
        return Inclusion::Doubtful(knowing.first().copied());
    }
    Inclusion::LeftOut
}

/// Whether two holders may have had a share of the key, even if it was deleted since. A silent
/// holder counts as one that may.
fn may_have_been_dealt(reports: &[Option<Report>]) -> bool {
    reports
        .iter()
        .filter(|report| report.as_ref().is_none_or(had_share))
        .count()
        >= WITNESSES
}

/// Whether this holder has ever had a share of the key. A floor shows that too: only a share brings
/// one, and it stays when an import clears `accepted_as` to undo a deletion, and then fails.
const fn had_share(report: &Report) -> bool {
    report.record.accepted_as.is_some() || report.record.floor.is_some()
}

/// The history to export for a key that goes on signing here: the log's, raised to what a deletion
/// would export.
pub fn export(
    reports: &[Option<Report>],
    logged: &HistoryImport,
    are_others_stopped: bool,
) -> Result<HistoryImport, Obstacle> {
    if !may_have_been_dealt(reports) {
        return Ok(logged.clone());
    }

    let key = logged.public_key;
    let mut merged = History::default();
    merged.merge(&check_deletion(reports, key, are_others_stopped)?);
    merged.merge(logged);
    let mut merged = merged.as_import(key);

    // An exported root lets the next signer repeat its message, which is safe only if no
    // conflicting one was signed. So the log's root is kept only if a threshold of holders has the
    // same.
    let own: Vec<_> = reports
        .iter()
        .flatten()
        .map(|report| report.watermarks.as_import(key))
        .collect();
    let needed = threshold(reports.len());
    let [slot, epochs @ ..] = marks(&merged);
    let [logged_slot, logged_epochs @ ..] = marks(logged);
    if slot == logged_slot
        && own
            .iter()
            .filter(|history| history.block == logged.block)
            .count()
            >= needed
    {
        merged.block = logged.block;
    }
    if epochs == logged_epochs
        && own
            .iter()
            .filter(|history| history.attestation == logged.attestation)
            .count()
            >= needed
    {
        merged.attestation = logged.attestation;
    }
    Ok(merged)
}

fn marks(history: &HistoryImport) -> [Option<u64>; 3] {
    [
        history.block.map(|block| block.slot),
        history.attestation.map(|vote| vote.max_source_epoch),
        history.attestation.map(|vote| vote.max_target_epoch),
    ]
}
