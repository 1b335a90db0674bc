//! What an import or a deletion concludes about one validator from the holders' reports, of which
//! any one may be a lie.
//!
//! Both commands first order the holders to *stop*: each erases its share, and reports its
//! watermarks. The key may get new shares or move away only if too few holders are left to sign
//! with the old ones, and if the reports cover all that it has signed.
//!
//! Each function takes one entry for each listed holder, which is `None` without a report.

use super::agreement::WITNESSES;
use super::holder::{Holder, Record};
use super::{HolderSet, threshold};
use crate::primitives::{HolderId, PublicKey};
use crate::slashing::{Floor, History, HistoryImport};
use crate::timeline::LONG_GAP_MS;
use crate::timeline::operator::is_long_ago;
use std::collections::BTreeSet;

/// What a holder says about a validator.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Report {
    pub holder: Holder,
    pub record: Record,
    pub watermarks: History,
}

/// Why the reports do not show that the key has stopped signing. The numbers are positions in the
/// list of holders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Too many holders gave no report, or one with watermarks that nobody else can account for.
    TooFew {
        silent: Vec<usize>,
        ahead: Vec<usize>,
    },
    /// The holders in `named_by` remember a set of holders of which too few have reported.
    OtherHolders { named_by: Vec<usize> },
}

/// Whether all listed holders, and no others, have shares of one dealing.
pub fn is_dealt(reports: &[Option<Report>]) -> bool {
    let Some(Some(first)) = reports.first() else {
        return false;
    };
    let Some(order) = &first.record.last_stop else {
        return false;
    };

    let ids = reports.iter().flatten().map(|report| report.holder.id);
    let has_share = |Report { holder, record, .. }: &Report| {
        record.last_stop.as_ref() == Some(order) && record.share_of(holder.id).is_some()
    };
    order.next == HolderSet::try_from(ids.into_iter().collect::<Vec<_>>()).ok()
        && reports
            .iter()
            .all(|report| report.as_ref().is_some_and(has_share))
}

/// Whether enough of these holders belong to one dealing to reach its threshold. They can then sign, or can
/// finish the import that has stopped them.
pub fn has_enough_holders(reports: &[Option<Report>]) -> bool {
    let shares = || {
        reports
            .iter()
            .flatten()
            .filter_map(|report| report.record.last_stop.as_ref()?.share_of(report.holder.id))
    };
    shares().any(|share| {
        let alike = shares()
            .filter(|other| (other.dealing, other.holders) == (share.dealing, share.holders));
        alike.count() >= threshold(share.holders.into())
    })
}

/// Whether the key was deleted here, and `history` does not show what it has signed since. It may
/// then be running on another signer, so only the operator can let it back in.
pub fn may_sign_elsewhere(reports: &[Option<Report>], history: Option<&HistoryImport>) -> bool {
    let is_up_to_date = |report: &Report, history: &HistoryImport| {
        let Holder { clock, now_ms, .. } = report.holder;
        let end = highest_marks(history);
        let has_ended_long_ago = clock.is_some_and(|clock| {
            let block_epoch = end.slot / clock.slots_per_epoch();
            is_long_ago(clock, end.target.max(block_epoch), now_ms)
        });
        // The history must reach all of the holder's watermarks, not only those with a root: an
        // import erases the roots, so a watermark without one may be this cluster's own.
        let own = highest_marks(&report.watermarks.as_import(history.public_key));
        end.max(own) == end
            && report.watermarks.is_covered_by(history)
            && !history.predates(report.record.floor)
            && !has_ended_long_ago
    };

    reports.iter().flatten().any(|report| {
        report.record.deleted_at_ms().is_some()
            && !history.is_some_and(|history| is_up_to_date(report, history))
    })
}

/// Whether a history ends at most an hour in the future, by the clocks of two holders. A later one
/// may come from a node that lied, and would silence the key, because holders never lower a
/// watermark.
pub fn is_timely(reports: &[Option<Report>], history: &HistoryImport) -> bool {
    let vouches = |report: &&Report| {
        let holder = report.holder;
        let limit = holder
            .import_floor(holder.now_ms.saturating_add(LONG_GAP_MS))
            .unwrap_or_default();
        holder.clock.is_none() || limit.max(highest_marks(history)) == limit
    };
    reports.iter().flatten().filter(vouches).count() >= WITNESSES
}

/// Checks the answers to an import's stop, and returns the watermarks that the new shares start
/// from. `history` is the operator's, and may be empty.
pub fn check_import(
    reports: &[Option<Report>],
    history: &HistoryImport,
    are_others_stopped: bool,
) -> Result<HistoryImport, Obstacle> {
    let credible = Credible::among(reports, history);
    // (f) An import needs a credible report from every listed holder.
    if credible.reports.len() < reports.len() {
        return Err(credible.too_few());
    }
    credible.check_sets(are_others_stopped)?;

    Ok(credible.merge_into(history).as_import(history.public_key))
}

/// Checks the answers to a deletion's stop, and returns the history for the next signer.
pub fn check_deletion(
    reports: &[Option<Report>],
    key: PublicKey,
    are_others_stopped: bool,
) -> Result<HistoryImport, Obstacle> {
    let nothing = History::default().as_import(key);
    let credible = Credible::among(reports, &nothing);

    // (h) Unless all holders report, only those that have had a share count. One that never had a
    // share may know of no set, and then the check of the sets would prove nothing.
    let experienced = credible
        .reports
        .iter()
        .filter(|(_, report)| report.record.accepted_as == Some(report.holder.id));
    if credible.reports.len() < reports.len() && experienced.count() < threshold(reports.len()) {
        return Err(credible.too_few());
    }
    credible.check_sets(are_others_stopped)?;

    // Add the holders' floors, which stand for what the watermarks lack: the messages of the signer
    // before this cluster, and those that only lost holders knew of.
    let mut merged = credible.merge_into(&nothing);
    for (position, report) in &credible.reports {
        let imported = report.record.floor.map(|floor| floor.marks);
        let present = report.holder.import_floor(0).filter(|_| are_others_stopped);
        let limit = accounted_for(*position, reports, &nothing);
        for floor in imported.into_iter().chain(present) {
            merged.merge(
                &limit
                    .map_or(floor, |limit| cap(floor, limit))
                    .as_import(key),
            );
        }
    }
    Ok(merged.as_import(key))
}

/// Whether two holders have had a share, so that the log cannot hide what the key has signed.
pub fn has_witnesses(reports: &[Option<Report>]) -> bool {
    let records = reports.iter().flatten().map(|report| &report.record);
    records
        .filter(|record| record.accepted_as.is_some())
        .count()
        >= WITNESSES
}

/// Whether two holders have a floor or a watermark of the key. Two are needed because a single one
/// could make up a history.
pub fn has_confirmed_history(reports: &[Option<Report>]) -> bool {
    let has_some =
        |report: &&Report| report.record.floor.is_some() || report.watermarks != History::default();
    reports.iter().flatten().filter(has_some).count() >= WITNESSES
}

/// The history to export, in place of the holders' `history`, if fewer than two holders have had a
/// share, as after a restore. Such holders cannot check the log's records, so the result covers
/// everything up to the present.
///
/// `None` if two holders have had a share. Also `None` for a key that nobody here knows, because an
/// invented history would pass for that of its real signer.
pub fn history_without_witnesses(
    reports: &[Option<Report>],
    history: &HistoryImport,
    is_logged: bool,
) -> Option<HistoryImport> {
    let is_known = is_logged || history.block.is_some() || history.attestation.is_some();
    if has_witnesses(reports) || !is_known {
        return None;
    }
    check_deletion(reports, history.public_key, true).ok()
}

/// Adds the log's record to the history of a deletion, which it can only raise. `None` if the record
/// lies in the future, and would silence the key at its next signer.
pub fn merge_logged(
    reports: &[Option<Report>],
    history: &HistoryImport,
    logged: &HistoryImport,
) -> Option<HistoryImport> {
    // Merging drops the log's roots. A forged one would let the next signer repeat a rival message.
    let mut merged = History::default();
    merged.merge(history);
    merged.merge(logged);
    let merged = merged.as_import(history.public_key);

    let adds_nothing = highest_marks(&merged) == highest_marks(history);
    (adds_nothing || is_timely(reports, logged)).then_some(merged)
}

/// Lowers a holder's floor to `limit`. That is safe for a floor, unlike for a watermark, because a
/// floor stands only for the past. The source is capped by the limit's target, which it may reach
/// if the operator has named the justified epoch.
pub(super) fn cap(floor: Floor, limit: Floor) -> Floor {
    Floor {
        slot: floor.slot.min(limit.slot),
        source: floor.source.min(limit.target),
        target: floor.target.min(limit.target),
    }
}

/// The holders, by position, sorted by whether their reports count: `silent` ones gave none, and
/// those `ahead` claim watermarks that nobody else accounts for.
#[derive(Default)]
struct Credible<'a> {
    reports: Vec<(usize, &'a Report)>,
    silent: Vec<usize>,
    ahead: Vec<usize>,
}

impl<'a> Credible<'a> {
    fn among(reports: &'a [Option<Report>], history: &HistoryImport) -> Self {
        let mut credible = Self::default();
        for (position, report) in reports.iter().enumerate() {
            let Some(report) = report else {
                credible.silent.push(position);
                continue;
            };

            let claim = report.watermarks.as_import(history.public_key);
            if is_credible(&claim, position, reports, history) {
                credible.reports.push((position, report));
            } else {
                credible.ahead.push(position);
            }
        }
        credible
    }

    fn too_few(self) -> Obstacle {
        Obstacle::TooFew {
            silent: self.silent,
            ahead: self.ahead,
        }
    }

    /// (g) Checks that, in every set that any holder remembers, at least a threshold of holders has stopped.
    /// Then the rest of the set cannot sign, and for each of the set's signatures, an honest holder that knows
    /// of it has reported.
    fn check_sets(&self, are_others_stopped: bool) -> Result<(), Obstacle> {
        let stopped: BTreeSet<HolderId> = self
            .reports
            .iter()
            .map(|(_, report)| report.holder.id)
            .collect();
        let may_sign =
            |set: &HolderSet| set.ids().intersection(&stopped).count() < threshold(set.ids().len());

        let named_by: Vec<usize> = self
            .reports
            .iter()
            .filter(|(_, report)| report.record.sets.iter().any(may_sign))
            .map(|(position, _)| *position)
            .collect();
        // The operator's word covers only holders that are no longer listed, so all listed ones
        // must have reported.
        let is_waived = are_others_stopped && self.silent.is_empty() && self.ahead.is_empty();
        if named_by.is_empty() || is_waived {
            return Ok(());
        }
        Err(Obstacle::OtherHolders { named_by })
    }

    /// Merges the credible watermarks into `history`. The result has no roots, so nothing in it can
    /// be repeated: two holders may have recorded different messages.
    fn merge_into(&self, history: &HistoryImport) -> History {
        let mut merged = History::default();
        merged.merge(history);
        for (_, report) in &self.reports {
            merged.merge(&report.watermarks.as_import(history.public_key));
        }
        merged
    }
}

/// Whether somebody else accounts for the watermarks that a holder claims: the operator's history,
/// or another holder's clock or watermarks.
///
/// Believing a higher claim would let one host silence the key for good. Capping it could forget a
/// real signature. So such a report does not count at all.
fn is_credible(
    claim: &HistoryImport,
    claimant: usize,
    reports: &[Option<Report>],
    history: &HistoryImport,
) -> bool {
    accounted_for(claimant, reports, history)
        .is_none_or(|limit| limit.max(highest_marks(claim)) == limit)
}

/// The highest watermarks that `claimant` can credibly report. `None` means no limit, because
/// another holder has no slot clock.
fn accounted_for(
    claimant: usize,
    reports: &[Option<Report>],
    history: &HistoryImport,
) -> Option<Floor> {
    let mut limit = highest_marks(history);
    for (position, report) in reports.iter().enumerate() {
        let Some(other) = report.as_ref().filter(|_| position != claimant) else {
            continue;
        };
        other.holder.clock?;

        limit = limit
            .max(other.holder.import_floor(0).unwrap_or_default())
            .max(highest_marks(
                &other.watermarks.as_import(history.public_key),
            ));
    }
    Some(limit)
}

fn highest_marks(history: &HistoryImport) -> Floor {
    Floor {
        slot: history.block.map_or(0, |block| block.slot),
        source: history.attestation.map_or(0, |vote| vote.max_source_epoch),
        target: history.attestation.map_or(0, |vote| vote.max_target_epoch),
    }
}
