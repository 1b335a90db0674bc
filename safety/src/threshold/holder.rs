//! What one holder decides for one validator: whether to sign, to stop, and to accept a share.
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

/// How many sets a record holds. Only an unfinished import to other holders adds one.
pub const SETS_MAX: usize = 8;

/// How far ahead an order must be dated before a correction re-dates it. That suspends rule (a) for
/// orders that arrive this late, so it is far longer than a command waits for a holder.
pub const MISDATED_MS: u64 = 300_000;

/// A holder at one moment, as its own host sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holder {
    pub id: HolderId,
    /// `None` only in a development cluster, which has neither ceiling nor floors.
    pub clock: Option<SlotClock>,
    pub now_ms: u64,
}

impl Holder {
    /// The floor of an import. A clock that is behind the order's must not lower it.
    pub(super) fn import_floor(&self, ordered_at_ms: u64) -> Option<Floor> {
        NewKey::default().floor(self.clock?, self.now_ms.max(ordered_at_ms))
    }
}

/// What a holder keeps for a validator, beside its watermarks and the secret of its share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    pub last_stop: Option<Stop>,
    pub share: Option<ShareId>,
    /// The id under which it last accepted a share, unless an import has undone a deletion since.
    /// The file can outlive the id, but then it may have been rolled back.
    pub accepted_as: Option<HolderId>,
    /// The sets that may hold shares: the one that it last accepted, and all it has heard of since.
    pub sets: BTreeSet<HolderSet>,
    pub floor: Option<ActiveFloor>,
}

/// What the operator asserts with a [`Stop`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Waivers {
    /// The time of the deletion after which the key may come back.
    pub deleted_at_ms: Option<u64>,
    /// The holders that are no longer listed will never run again.
    pub are_others_stopped: bool,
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

    /// Gives up the share. The same order may be repeated until its share is accepted.
    pub fn stop(
        &mut self,
        holder: &Holder,
        order: &Stop,
        waivers: Waivers,
    ) -> Result<(), OrderRefusal> {
        if self.last_stop.as_ref() == Some(order) && self.share.is_none() {
            return Ok(());
        }

        // (a) All holders follow orders in the same sequence.
        if order.at_ms > holder.now_ms.saturating_add(CLOCKS_APART_MAX_MS) {
            return Err(OrderRefusal::ClocksDiffer);
        }
        if !self.is_older_than(order.at_ms) {
            return Err(OrderRefusal::Superseded);
        }

        if let Some(next) = &order.next {
            order.share_of(holder.id).ok_or(OrderRefusal::NotListed)?;
            // (i) After a deletion, the key may sign elsewhere.
            if self.deleted_at_ms().is_some() && self.deleted_at_ms() != waivers.deleted_at_ms {
                return Err(OrderRefusal::DeletedMeanwhile);
            }
            if self.sets.len() >= SETS_MAX && !self.sets.contains(next) {
                if !waivers.are_others_stopped {
                    return Err(OrderRefusal::TooManySets);
                }
                self.sets.clear();
            }
            // (c) The others may accept their shares even if this holder never does.
            self.sets.insert(next.clone());
            // (k) A share from before a deletion does not show that the key is back.
            if self.deleted_at_ms().is_some() {
                self.accepted_as = None;
            }
        }

        // (b)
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
        justified: Option<Epoch>,
    ) -> Result<(), OrderRefusal> {
        // (d) A later command has counted this holder as stopped.
        if self.last_stop.as_ref() != Some(order) {
            return Err(OrderRefusal::Superseded);
        }
        let share = order.share_of(holder.id).ok_or(OrderRefusal::NotListed)?;
        if self.share == Some(share) {
            return Ok(());
        }

        merge_history(watermarks, recent, merged);

        // The earlier floor belongs to an earlier moment, unless it came from a wrong clock.
        self.floor = holder.import_floor(order.at_ms).map(|marks| {
            let floor = ActiveFloor {
                marks,
                cause: FloorCause::NewKey,
                set_at_ms: holder.now_ms,
            };
            floor.corrected(marks, justified)
        });
        self.sets = order.next.iter().cloned().collect();
        self.share = Some(share);
        self.accepted_as = Some(holder.id);
        Ok(())
    }

    /// Lowers a floor and the time of the last order if they came from a wrong clock, and makes
    /// `justified` the floor's source. The order says nothing about a key that was imported after it
    /// was given.
    pub fn correct_floor(
        &mut self,
        holder: &Holder,
        at_ms: u64,
        justified: Option<Epoch>,
    ) -> Result<(), OrderRefusal> {
        if holder.now_ms.abs_diff(at_ms) > GAP_MS {
            return Err(OrderRefusal::ClocksDiffer);
        }

        // No right clock has dated this, and it would supersede every order until then.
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

/// (e) Takes in what others have signed. They may have signed within a recent step, even if no
/// watermark rises.
pub fn merge_history(watermarks: &mut History, recent: &mut RecentSteps, history: &HistoryImport) {
    watermarks.merge(history);
    recent.forget(&history.public_key);
}
