//! Doppelganger protection: a key that has been silent here is *held* until a beacon node has
//! watched a whole epoch without seeing it.
//!
//! A key that has not signed here lately may be running on another signer, and two signers get its
//! validator slashed. A held key signs nothing that a beacon node counts as a sign of life, so a
//! sighting points to another signer, and *blocks* the key until the operator acts.
//!
//! Only an import, a resume or a long silence starts a hold. What a beacon node says can end a hold
//! or block it, but never stops a running key: signers that stop on a stalled chain keep it
//! stalled.

pub mod outage;
pub mod protection;
#[cfg(test)]
mod tests;
pub mod watch;

use crate::clock::SlotClock;
use crate::primitives::{Epoch, PublicKey};
use serde::{Deserialize, Serialize};
use std::fmt;

/// After how many epochs a hold is reported as overdue. With a working beacon node, a hold ends
/// within four epochs, or five after a failover.
const OVERDUE_EPOCHS: u64 = 6;

/// Why keys are held. The text is stored in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HoldCause {
    /// The key was imported, or was repaired after it had been silent.
    Import,
    Restore,
    /// A long silence of the log or of all keys of a kind, or a pause.
    Outage,
    /// An outage in which votes were refused as ahead of the clock; see [`outage::EarlyVotes`].
    EarlyVote,
}

impl HoldCause {
    /// Whether the keys have signed in this cluster before and are returning, as opposed to new
    /// keys.
    const fn is_return(self) -> bool {
        matches!(self, Self::Outage | Self::EarlyVote)
    }
}

impl fmt::Display for HoldCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Import => "after an import",
            Self::Restore => "after a restore",
            Self::Outage => "after an outage",
            Self::EarlyVote => "after a vote ahead of the cluster's clock",
        })
    }
}

/// Keys that were held in one epoch for one cause. They start or are blocked together, because
/// beacon nodes miss validators, and a signer that has one of the keys probably has the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Group {
    pub since: Epoch,
    pub cause: HoldCause,
}

impl Group {
    /// The first epoch, at or after `epoch`, in which these keys may start.
    ///
    /// New keys start in even epochs, and returning keys in odd ones. So a returning cluster and its
    /// replacement never start together, and the later one sees the earlier.
    pub fn next_start(self, epoch: Epoch) -> Epoch {
        let after_watch = epoch.max(self.since.saturating_add(2));
        let wants_odd = self.cause.is_return();
        after_watch.saturating_add(u64::from((after_watch % 2 == 1) != wants_odd))
    }

    /// The first epoch in which the group can still start, as seen at `now_ms`. `barred_through` is
    /// the last epoch in which a floor or an outage keeps the key from voting.
    ///
    /// A key that starts must vote in that same epoch, because another signer may be holding the
    /// key too, and watching for it. So a hold ends only in an epoch's first half, and only if the
    /// key could vote from the start of that epoch.
    pub fn earliest_start(
        self,
        barred_through: Option<Epoch>,
        clock: SlotClock,
        now_ms: u64,
    ) -> Epoch {
        let half_epoch_ms = clock.epoch_duration_ms() / 2;
        let by_clock = clock.epoch_at(now_ms.saturating_add(half_epoch_ms));
        let after_bar = barred_through.map_or(0, |epoch| epoch.saturating_add(1));
        self.next_start(by_clock.max(after_bar))
    }

    /// Whether a key starts now, given that nobody saw the group in or after the `watched` epoch.
    pub fn may_start(
        self,
        watched: Epoch,
        barred_through: Option<Epoch>,
        clock: SlotClock,
        now_ms: u64,
    ) -> bool {
        let current = clock.epoch_at(now_ms);
        watched.checked_add(1) == Some(current)
            && self.earliest_start(barred_through, clock, now_ms) == current
    }

    /// Whether a sighting of a held key in the epoch `seen_in` proves that it has another signer.
    ///
    /// A sighting up to the epoch after the hold began does not. It may be the former signer's last
    /// vote, which Lodestar dates by the block that includes it.
    pub const fn is_blocked_by(self, seen_in: Epoch) -> bool {
        seen_in > self.since.saturating_add(1)
    }

    /// Whether the keys have waited so long that evidence is unlikely to come without the operator.
    pub fn is_overdue(self, barred_through: Option<Epoch>, current: Epoch) -> bool {
        let waits_from = self
            .since
            .max(barred_through.unwrap_or(0).saturating_sub(1));
        current >= waits_from.saturating_add(OVERDUE_EPOCHS)
    }
}

/// What beacon nodes have shown of a held key. Only the operator can unblock a key. If it were enough that the
/// key is no longer seen, the key would start during the other signer's next reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HoldState {
    Waiting,
    /// Another key of the same group was seen.
    Blocked,
    /// The key itself was seen in this epoch.
    Seen(Epoch),
}

/// The hold of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hold {
    pub group: Group,
    pub standing: HoldState,
}

impl Hold {
    /// The hold of a key that gets a new cause to wait in the epoch `since`. `earlier` is its
    /// present hold, if it has one.
    ///
    /// A blocked key stays blocked. An outage restarts a hold but keeps its cause, so a key that
    /// has never started here still counts as new, and does not start together with a cluster that
    /// returns.
    pub fn renewed(earlier: Option<Self>, since: Epoch, cause: HoldCause) -> Self {
        match earlier {
            Some(earlier) if earlier.is_blocked() => earlier,
            Some(earlier) if cause == HoldCause::Outage => earlier.restarted(since),
            Some(_) | None => Self::waiting(Group { since, cause }),
        }
    }

    /// The hold after a silence of the log that ends in the epoch `current`.
    ///
    /// Such a silence may mean that clocks which were behind have just been corrected. A hold for early votes
    /// then has too early a date, and the keys' own last aggregates would be taken for another signer's, so
    /// that hold restarts. Any other held key has signed nothing since the date of its hold.
    #[must_use]
    pub fn after_silence(self, current: Epoch) -> Self {
        if self.group.cause == HoldCause::EarlyVote && !self.is_blocked() {
            return self.restarted(current);
        }
        self
    }

    /// The hold with its watch begun anew in the epoch `since`, as when the operator has said that
    /// the other signer is stopped.
    #[must_use]
    pub const fn restarted(self, since: Epoch) -> Self {
        Self::waiting(Group {
            since,
            ..self.group
        })
    }

    /// The hold as a restored cluster inherits it. Its keys count as new, so that they do not start
    /// in the same epoch as those of the old cluster, if that returns.
    #[must_use]
    pub const fn restored(mut self) -> Self {
        self.group.cause = HoldCause::Restore;
        self
    }

    pub const fn waiting(group: Group) -> Self {
        Self {
            group,
            standing: HoldState::Waiting,
        }
    }

    pub const fn is_blocked(self) -> bool {
        !matches!(self.standing, HoldState::Waiting)
    }
}

/// The reason for a refusal. The archive stores and verifies it, so a released text must not change.
impl fmt::Display for Hold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const WAY_OUT: &str = "Stop that signer, or delete the keys that have moved, and then run \
             `consigner cluster resume`";
        let Group { since, cause } = self.group;
        match self.standing {
            HoldState::Waiting => write!(
                formatter,
                "this key is held since epoch {since}, {cause}, until a beacon node has watched a \
                 whole epoch without seeing it; that is not before epoch {}",
                self.group.next_start(since)
            ),
            HoldState::Blocked => write!(
                formatter,
                "this key is blocked, because another signer was seen with a key that is held with \
                 it since epoch {since}, {cause}. {WAY_OUT}"
            ),
            HoldState::Seen(epoch) => write!(
                formatter,
                "this key is blocked, because another signer was seen with it in epoch {epoch}. \
                 {WAY_OUT}"
            ),
        }
    }
}

/// Whether a key is stored whole or as threshold shares. One kind can fail while the other signs,
/// so each has its own outages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyKind {
    Whole,
    Shared,
}

impl KeyKind {
    pub const ALL: [Self; 2] = [Self::Whole, Self::Shared];
}

/// A change of holds, as it is written to the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldChange {
    /// Holds these silent keys, because they are about to get new shares.
    Begin(Vec<PublicKey>),
    /// A beacon node has watched this epoch, and none has seen the group in or after it.
    Watched { group: Group, epoch: Epoch },
    /// No beacon node knows these keys, so no signer can have duties for them.
    NoDeposit(Vec<PublicKey>),
    /// Blocks the group. `seen` has each key that was live, with the epoch of the sighting.
    Block {
        group: Group,
        seen: Vec<(PublicKey, Epoch)>,
    },
    /// The operator says that the other signer is stopped, so the blocked keys are watched anew.
    Unblock,
    /// The operator says that there is no other signer, so every held key that is not blocked
    /// starts without evidence.
    Override,
    /// No key of this kind can sign. If that has lasted for [over an epoch](outage), all of them are held.
    Outage(KeyKind),
    /// Keys of this kind can sign again.
    OutageEnded(KeyKind),
}
