//! What one holder decides for one validator: whether to sign, to stop, and to accept a share.
//!
//! An import reaches a holder in two steps: an order to stop, which erases its share, and then the
//! new share with the merged watermarks. A deletion is a stop alone. Orders can come late or twice,
//! and commands can overlap, so each order is judged against the holder's [`Record`].
//!
//! The caller makes each change durable before it answers.

use super::{HolderSet, ShareId, Stop};
use crate::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use crate::primitives::{Epoch, HolderId};
use crate::slashing::{
    ActiveFloor, AgreedDuty, Floor, FloorCause, History, HistoryImport, RecentSteps, Violation,
};
use crate::timeline::GAP_MS;
use crate::timeline::operator::NewKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many sets a record holds at most. There are several only after unfinished imports to
/// different holders.
pub const SETS_MAX: usize = 8;

/// How far in the future a holder's last order must be dated before a correction moves that date
/// back.
///
/// Moving it suspends rule (a) for orders that arrive this late, so the time is far longer than a
/// command waits for a holder.
pub const MISDATED_MS: u64 = 300_000;

/// A holder at one moment, as its own host sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holder {
    pub id: HolderId,
    /// The chain's clock. `None` only in a development cluster, which has neither ceiling nor
    /// floors.
    pub clock: Option<SlotClock>,
    pub now_ms: u64,
}

impl Holder {
    /// The floor that this holder sets for an import. It goes by the later of its own time and the
    /// order's, so that a slow clock does not lower the floor.
    pub(super) fn import_floor(&self, ordered_at_ms: u64) -> Option<Floor> {
        NewKey::default().floor(self.clock?, self.now_ms.max(ordered_at_ms))
    }
}

/// What a holder keeps for a validator, beside its watermarks and the secret of its share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    pub last_stop: Option<Stop>,
    pub share: Option<ShareId>,
    /// The id under which this holder last accepted a share; cleared when an import undoes a
    /// deletion.
    ///
    /// The file can outlive the id, as on a reinstalled host. It may then have been rolled back, so
    /// a share counts only under the id that accepted it.
    pub accepted_as: Option<HolderId>,
    /// The sets that may hold shares of the key: that of the share which this holder last accepted,
    /// and that of every stop since.
    pub sets: BTreeSet<HolderSet>,
    pub floor: Option<ActiveFloor>,
}

/// What the operator asserts with a [`Stop`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Waivers {
    /// The time of the deletion that the operator lets this import undo.
    pub deleted_at_ms: Option<u64>,
    /// The holders that are no longer listed will never run again.
    pub are_others_stopped: bool,
}

/// What a command says about the floor that comes with a share.
#[derive(Debug, Clone, Copy, Default)]
pub struct FloorTerms {
    /// The justified epoch, which becomes the source of a new floor.
    pub justified: Option<Epoch>,
    /// Whether the holder is one of the [`super::census::floor_keepers`].
    pub may_keep: bool,
}

/// Why a holder does not follow an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OrderRefusal {
    #[error(
        "the time of the order differs from the holder's clock; correct the clock of this machine \
         or of that host, and repeat the command"
    )]
    ClocksDiffer,
    #[error(
        "the holder has a later order for this key; let the other command end, check this \
         machine's clock, and repeat the command. If that order came from a wrong clock, set the \
         clocks and run `consigner cluster resume --at-epoch now`, if need be again in five minutes"
    )]
    Superseded,
    #[error("the key was deleted during the import, and stays deleted")]
    DeletedMeanwhile,
    #[error("the order is for other holders, because this one was replaced; repeat the command")]
    NotListed,
    #[error(
        "too many imports of this key were left unfinished; once every holder that is no longer \
         listed is stopped for good, pass --old-holders-stopped"
    )]
    TooManySets,
}

impl Record {
    /// The share with which this holder signs.
    pub fn share_of(&self, holder: HolderId) -> Option<ShareId> {
        self.share.filter(|_| self.accepted_as == Some(holder))
    }

    /// Whether this holder has been dealt the key, even if its share is sealed or being replaced.
    pub fn is_held_by(&self, holder: HolderId) -> bool {
        self.accepted_as == Some(holder) && self.imported_among().is_some()
    }

    /// The time of the last order, if that was a deletion.
    pub fn deleted_at_ms(&self) -> Option<u64> {
        let last = self.last_stop.as_ref()?;
        last.next.is_none().then_some(last.at_ms)
    }

    /// The holders of the last order, if that was an import.
    pub fn imported_among(&self) -> Option<&HolderSet> {
        self.last_stop.as_ref()?.next.as_ref()
    }

    /// Checks a message against the ceiling and the floor. [`RecentSteps::judge`] comes next.
    pub fn check_bounds(&self, holder: &Holder, duty: &AgreedDuty) -> Result<(), Violation> {
        if let Some(clock) = holder.clock {
            Floor::ceiling(clock, holder.now_ms)
                .check_below(duty, clock.has_begun(holder.now_ms))?;
        }
        self.floor.map_or(Ok(()), |floor| floor.check_above(duty))
    }

    /// Follows an order to stop, and gives up the share. The same order may be repeated until its
    /// share is accepted.
    pub fn stop(
        &mut self,
        holder: &Holder,
        order: &Stop,
        waivers: Waivers,
    ) -> Result<(), OrderRefusal> {
        if self.last_stop.as_ref() == Some(order) && self.share.is_none() {
            return Ok(());
        }

        // (a) Orders are followed only in the sequence of their dates, so that all holders agree on
        // which is the last. One dated in the future would block all others until then.
        if order.at_ms > holder.now_ms.saturating_add(CLOCKS_APART_MAX_MS) {
            return Err(OrderRefusal::ClocksDiffer);
        }
        if !self.is_older_than(order.at_ms) {
            return Err(OrderRefusal::Superseded);
        }

        if let Some(next) = &order.next {
            order.share_of(holder.id).ok_or(OrderRefusal::NotListed)?;
            // (i) After a deletion, the key may sign elsewhere. So an import undoes only the very
            // deletion that the operator has seen and waived.
            if self.deleted_at_ms().is_some() && self.deleted_at_ms() != waivers.deleted_at_ms {
                return Err(OrderRefusal::DeletedMeanwhile);
            }
            if self.sets.len() >= SETS_MAX && !self.sets.contains(next) {
                if !waivers.are_others_stopped {
                    return Err(OrderRefusal::TooManySets);
                }
                self.sets.clear();
            }
            // (c) Remember the set now, because its other holders may accept their shares even if
            // this one never does.
            self.sets.insert(next.clone());
            // (k) A share from before a deletion does not show that the key is back.
            if self.deleted_at_ms().is_some() {
                self.accepted_as = None;
            }
        }

        // (b) A stop erases the share.
        self.share = None;
        self.last_stop = Some(order.clone());
        Ok(())
    }

    /// Accepts the share that follows `order`. `merged` is what any holder or earlier signer may
    /// have signed. A repeat changes nothing.
    pub fn accept(
        &mut self,
        holder: &Holder,
        order: &Stop,
        watermarks: &mut History,
        recent: &mut RecentSteps,
        merged: &HistoryImport,
        terms: FloorTerms,
    ) -> Result<(), OrderRefusal> {
        // (d) If another stop has come in between, its command has counted this holder as stopped,
        // so the holder must not start again.
        if self.last_stop.as_ref() != Some(order) {
            return Err(OrderRefusal::Superseded);
        }
        let share = order.share_of(holder.id).ok_or(OrderRefusal::NotListed)?;
        if self.share == Some(share) {
            return Ok(());
        }

        merge_history(watermarks, recent, merged);

        // (n) The command has judged the reports from before its stop. A deletion may have come in between, and
        // an import that undoes one clears `accepted_as`.
        let keeps_floor = terms.may_keep && self.accepted_as == Some(holder.id);
        if !keeps_floor {
            // The new floor replaces the old one. That loses nothing: the old floor was for an earlier moment,
            // or else it came from a wrong clock.
            self.floor = holder.import_floor(order.at_ms).map(|marks| {
                let floor = ActiveFloor {
                    marks,
                    cause: FloorCause::NewKey,
                    set_at_ms: holder.now_ms,
                };
                floor.corrected(marks, terms.justified)
            });
        }
        self.sets = order.next.iter().cloned().collect();
        self.share = Some(share);
        self.accepted_as = Some(holder.id);
        Ok(())
    }

    /// Follows an order, given at `at_ms`, to correct the floor. It lowers the floor and the date
    /// of the last stop if they came from a wrong clock, and makes `justified` the floor's source.
    /// The floor of a key that was imported after `at_ms` stays as it is.
    pub fn correct_floor(
        &mut self,
        holder: &Holder,
        at_ms: u64,
        justified: Option<Epoch>,
    ) -> Result<(), OrderRefusal> {
        if holder.now_ms.abs_diff(at_ms) > GAP_MS {
            return Err(OrderRefusal::ClocksDiffer);
        }

        // A last stop that lies in the future was dated by a wrong clock. Move it back, or it would
        // supersede every order until then.
        let present_ms = holder.now_ms.max(at_ms);
        if let Some(last) = &mut self.last_stop
            && last.at_ms > present_ms.saturating_add(CLOCKS_APART_MAX_MS)
        {
            if last.at_ms - present_ms <= MISDATED_MS {
                return Err(OrderRefusal::Superseded);
            }
            last.at_ms = at_ms.saturating_sub(1);
        }

        if self.is_older_than(at_ms)
            && let Some(limit) = holder.import_floor(at_ms)
        {
            self.floor = self.floor.map(|floor| floor.corrected(limit, justified));
        }
        Ok(())
    }

    fn is_older_than(&self, at_ms: u64) -> bool {
        self.last_stop
            .as_ref()
            .is_none_or(|last| last.at_ms < at_ms)
    }
}

/// (e) Merges what others have signed into a holder's watermarks, and forgets the key's recent
/// steps. The others may have signed a message within such a step, even if no watermark rises.
pub fn merge_history(watermarks: &mut History, recent: &mut RecentSteps, history: &HistoryImport) {
    watermarks.merge(history);
    recent.forget(&history.public_key);
}
