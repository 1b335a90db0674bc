//! All that a command may know about a key. The holders' reports go in, and only conclusions come
//! out.
//!
//! Any one report may be a lie, so [`KeyView`] keeps the reports private: a command cannot act on a
//! single holder's word by mistake.

use super::census::{
    Custody, best_dealing, is_deleted, is_floor_stuck, is_held_by_most, is_unconfirmed_deletion,
    may_finish_repair, may_trust_log, missed_deletion, spare_holders,
};
use super::command::{Report, has_enough_holders, is_dealt, may_sign_elsewhere};
use super::holder::Record;
use super::protection::is_history_enforced;
use super::{HOLDERS, Stop, waits};
use crate::primitives::PublicKey;
use crate::slashing::HistoryImport;
use std::collections::{BTreeMap, BTreeSet};

/// How the log lists a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    Absent,
    Whole,
    Shared,
}

/// What the operator has to settle about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dispute {
    /// The log lists the key as whole, but a holder has had an order for it.
    NotWhole,
    Stray,
    PartlyDeleted,
    Unconfirmed,
    /// The log lacks the key, and only one holder says that it was deleted; see [`is_unconfirmed_deletion`].
    UnconfirmedDeletion,
}

/// One key, as the log lists it and as the holders report it.
#[derive(Debug)]
pub struct KeyView {
    listing: Listing,
    /// One entry for each listed holder, `None` without a report. Empty in a cluster with whole
    /// keys.
    reports: Vec<Option<Report>>,
}

impl KeyView {
    pub const fn new(listing: Listing, reports: Vec<Option<Report>>) -> Self {
        Self { listing, reports }
    }

    pub fn is_whole(&self) -> bool {
        self.listing == Listing::Whole
    }

    /// Whether the cluster has the key as a threshold key.
    pub fn custody(&self) -> Custody {
        Custody::of(&self.reports, self.listing == Listing::Shared)
    }

    /// Whether the log lists the key, or the holders may sign with it.
    pub fn may_sign_here(&self) -> bool {
        self.listing != Listing::Absent || self.custody() == Custody::Stray
    }

    /// Whether the key signs without a further import or repair, though it may need a resume.
    pub fn is_started(&self) -> bool {
        self.is_whole() || self.spare_holders(0).is_some()
    }

    /// Whether the holders confirm the key, whatever the log says.
    pub fn is_with_holders(&self) -> bool {
        Custody::of(&self.reports, true) == Custody::Held
    }

    /// Whether the holders confirm the key, even if a single one says that it was deleted.
    pub fn is_held_by_most(&self) -> bool {
        is_held_by_most(&self.reports)
    }

    /// Whether any holder says that the key was deleted.
    pub fn may_have_left(&self) -> bool {
        may_sign_elsewhere(&self.reports, None)
    }

    /// Whether two holders say that the key was deleted.
    pub fn is_deleted(&self) -> bool {
        is_deleted(&self.reports)
    }

    /// Whether shares may take the place of the whole key. The key signs here already, so that adds
    /// no signer. But new shares would undo a deletion that has reached only the holders, so all
    /// holders must answer, and none may know of a deletion.
    pub fn may_split(&self) -> bool {
        self.is_whole() && !self.reports.contains(&None) && !self.may_have_left()
    }

    /// Whether all listed holders, and no others, have shares of one dealing.
    pub fn is_dealt(&self) -> bool {
        is_dealt(&self.reports)
    }

    /// Whether the key is the cluster's and all listed holders answer, but its shares are not with
    /// exactly those holders.
    pub fn needs_repair(&self) -> bool {
        let is_own = self.custody().is_logged() || self.is_with_holders();
        is_own && !self.reports.contains(&None) && !self.is_dealt()
    }

    /// Whether the shares of a holder that has left may be needed to get the key back. A holder that gives no
    /// report may have no share, or may withhold it. And one host can take a key out of the log, and call it deleted.
    pub fn may_need_former_holders(&self) -> bool {
        self.may_sign_here() && !self.is_whole() && !self.is_dealt()
    }

    /// How many more holders may fail before the key stops attesting; `None` if too few can sign now.
    /// `vouched_for` counts further holders, which could not be asked.
    pub fn spare_holders(&self, vouched_for: usize) -> Option<usize> {
        spare_holders(&self.reports, vouched_for)
    }

    /// The positions of the holders that attest with shares of one dealing, and that dealing's threshold; see
    /// [`best_dealing`].
    pub fn best_dealing(&self) -> Option<(Vec<usize>, usize)> {
        best_dealing(&self.reports)
    }

    /// See [`waits::before_stop`].
    pub fn wait_before_stop_ms(&self, stopping: &[usize]) -> u64 {
        waits::before_stop(&self.reports, stopping)
    }

    /// See [`waits::before_repair`].
    pub fn wait_before_repair_ms(&self) -> u64 {
        waits::before_repair(&self.reports)
    }

    /// Whether the key could no longer sign if only the holders at these positions stayed.
    pub fn needs_others_than(&self, staying: &[usize]) -> bool {
        let remaining: Vec<_> = staying
            .iter()
            .filter_map(|position| self.reports.get(*position).cloned())
            .collect();
        (self.custody().is_logged() || has_enough_holders(&self.reports))
            && !has_enough_holders(&remaining)
    }

    /// Whether a repair would take the key from four or more holders down to three. With 2 of 3,
    /// one lying holder is enough to get conflicting messages signed.
    pub fn loses_fourth_holder(&self) -> bool {
        let fewest = *HOLDERS.start();
        let mut sets = self
            .reports
            .iter()
            .flatten()
            .flat_map(|report| &report.record.sets);
        self.custody().is_logged()
            && self.reports.len() == fewest
            && sets.any(|holders| holders.ids().len() > fewest)
    }

    /// Whether the floor of a holder with a share waits for the operator.
    pub fn has_stuck_floor(&self) -> bool {
        let mut reports = self.reports.iter().flatten();
        reports.any(|report| report.record.share.is_some() && is_floor_stuck(report, &self.reports))
    }

    /// Whether the holders refuse every message that conflicts with `history`.
    pub fn holders_enforce(&self, history: &HistoryImport) -> bool {
        is_history_enforced(&self.reports, history)
    }

    /// The deletion that the holder at this position has missed, and is to be told of; see [`missed_deletion`].
    pub fn missed_deletion(&self, position: usize) -> Option<Stop> {
        self.reports.get(position)?;
        missed_deletion(&self.reports, position)
    }

    /// What the operator has to settle about the key, if anything, and the positions of the holders
    /// on whose word that rests.
    pub fn dispute(&self) -> Option<(Dispute, Vec<usize>)> {
        let with_order = self.positions(|record| record.last_stop.is_some());
        if self.is_whole() && !with_order.is_empty() {
            return Some((Dispute::NotWhole, with_order));
        }

        let with_deletion = self.positions(|record| record.deleted_at_ms().is_some());
        match self.custody() {
            Custody::Stray => Some((
                Dispute::Stray,
                self.positions(|record| record.imported_among().is_some()),
            )),
            Custody::PartlyDeleted => Some((Dispute::PartlyDeleted, with_deletion)),
            Custody::Unconfirmed => Some((Dispute::Unconfirmed, Vec::new())),
            Custody::Absent if is_unconfirmed_deletion(&self.reports) => {
                Some((Dispute::UnconfirmedDeletion, with_deletion))
            }
            Custody::Held | Custody::Unknown | Custody::Absent => None,
        }
    }

    fn positions(&self, matches: fn(&Record) -> bool) -> Vec<usize> {
        let is_match = |position: &usize| {
            self.reports[*position]
                .as_ref()
                .is_some_and(|report| matches(&report.record))
        };
        (0..self.reports.len()).filter(is_match).collect()
    }
}

/// (k) The keys that a repair may deal.
pub fn repairable(
    keys: &BTreeMap<PublicKey, KeyView>,
    are_others_stopped: bool,
) -> BTreeSet<PublicKey> {
    let trusts_log = may_trust_log(
        keys.values().map(|key| key.reports.as_slice()),
        are_others_stopped,
    );
    let may_repair = |view: &KeyView| {
        view.custody()
            .may_repair(trusts_log || may_finish_repair(&view.reports, are_others_stopped))
    };
    keys.iter()
        .filter(|(_, view)| may_repair(view))
        .map(|(key, _)| *key)
        .collect()
}

/// Whether the holders contradict neither the log nor each other. After a restore they can sign with
/// no key, and are not expected to confirm any.
pub fn is_undisputed(keys: &BTreeMap<PublicKey, KeyView>) -> bool {
    let await_repair = keys.values().all(|key| key.spare_holders(0).is_none());
    let mut disputes = keys.values().filter_map(KeyView::dispute);
    disputes.all(|(dispute, _)| dispute == Dispute::Unconfirmed && await_repair)
}
