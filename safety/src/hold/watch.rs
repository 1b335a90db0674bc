//! What the answers of beacon nodes prove about a group of held keys.
//!
//! A beacon node can be asked which validators were live in an epoch. That it saw none of the keys
//! means something only if it followed the chain throughout that epoch, which a [`Streak`] tracks.

use super::Group;
use crate::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use crate::primitives::{Epoch, Slot};

/// How many slots old a beacon node's head may be before its watch counts as interrupted.
///
/// A beacon node ignores the votes for blocks that it lacks, and may call itself synced meanwhile.
/// On a healthy chain, more slots than this in a row hardly ever lack a block.
const HEAD_AGE_MAX_SLOTS: u64 = 4;

/// How long a beacon node has kept up with the chain without a break. This must be tracked here,
/// because most beacon nodes forget at a restart which validators they have seen, and do not say
/// so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Streak(Option<Checks>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Checks {
    /// When the streak began; `None` while the beacon node's head is too old.
    first_ms: Option<u64>,
    last_ms: u64,
    head: Slot,
}

impl Streak {
    /// Records that the beacon node is synced, with this head.
    ///
    /// The caller checks it in every slot. A much longer pause between two checks, as when this
    /// process was frozen, may hide a restart of the beacon node, and so begins a new streak.
    pub fn extend(&mut self, head: Slot, clock: SlotClock, now_ms: u64) {
        let age_max = HEAD_AGE_MAX_SLOTS.min(clock.slots_per_epoch() / 2);
        let keeps_up = clock.slot_at(now_ms).saturating_sub(head) <= age_max;
        let unbroken = self.unbroken(clock, now_ms);
        let first_ms = unbroken.and_then(|checks| checks.first_ms);
        self.0 = Some(Checks {
            first_ms: keeps_up.then_some(first_ms.unwrap_or(now_ms)),
            last_ms: now_ms,
            head,
        });
    }

    /// The epoch of the beacon node's head, if it is synced.
    pub fn head_epoch(self, clock: SlotClock, now_ms: u64) -> Option<Epoch> {
        Some(self.unbroken(clock, now_ms)?.head / clock.slots_per_epoch())
    }

    /// Whether the beacon node has kept up from before this epoch until its head passed it.
    pub fn covers(self, epoch: Epoch, clock: SlotClock, now_ms: u64) -> bool {
        self.unbroken(clock, now_ms).is_some_and(|checks| {
            checks
                .first_ms
                .is_some_and(|first_ms| first_ms <= clock.epoch_start_ms(epoch))
                && checks.head / clock.slots_per_epoch() > epoch
        })
    }

    fn unbroken(self, clock: SlotClock, now_ms: u64) -> Option<Checks> {
        let pause_max_ms = 2 * clock.slot_duration_ms() + CLOCKS_APART_MAX_MS;
        self.0.filter(|checks| {
            now_ms
                .checked_sub(checks.last_ms)
                .is_some_and(|pause_ms| pause_ms <= pause_max_ms)
        })
    }
}

/// The last epoch for which it is too late to use a watch. A watch of one epoch can end a hold only
/// in the first half of the next.
pub fn last_due_watch(clock: SlotClock, now_ms: u64) -> Epoch {
    let half_epoch_ms = clock.epoch_duration_ms() / 2;
    clock
        .epoch_at(now_ms.saturating_sub(half_epoch_ms))
        .saturating_sub(1)
}

/// What all beacon nodes together have said of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Evidence {
    /// The last epoch in which any beacon node saw any key of the group.
    pub last_seen: Option<Epoch>,
    /// An epoch that one beacon node [covers](Streak::covers), and for which that beacon node has
    /// since answered about every key.
    pub watched: Option<Epoch>,
}

/// What to propose for a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conclusion {
    Wait,
    Block,
    /// End the hold, because this epoch was watched.
    End(Epoch),
}

impl Evidence {
    /// What this evidence means for the group now. Floors are left out: they differ from key to
    /// key, so they are checked when the log applies the end of a hold.
    pub fn conclude(self, group: Group, clock: SlotClock, now_ms: u64) -> Conclusion {
        if self
            .last_seen
            .is_some_and(|epoch| group.is_blocked_by(epoch))
        {
            return Conclusion::Block;
        }

        self.watched
            .filter(|watched| self.last_seen < Some(*watched))
            .filter(|watched| group.may_start(*watched, None, clock, now_ms))
            .map_or(Conclusion::Wait, Conclusion::End)
    }
}

/// Whether a key has no deposit, and so needs no watch: at least one beacon node has answered, and
/// none knows the key. Each item says whether one beacon node knows it, and is `None` if that one
/// has not answered.
pub fn has_no_deposit(answers: impl IntoIterator<Item = Option<bool>>) -> bool {
    answers.into_iter().flatten().max() == Some(false)
}
