//! Doppelganger protection: a silent key is *held* until a beacon node has watched a whole epoch
//! without seeing it.
//!
//! Only an import, a resume or a long silence starts a hold. What a beacon node says can end a hold or
//! block it, but never stops a running key: signers that stop on a stalled chain keep it stalled.

pub mod outage;
pub mod protection;
#[cfg(test)]
mod tests;
pub mod watch;

use crate::clock::SlotClock;
use crate::primitives::{Epoch, PublicKey};
use serde::{Deserialize, Serialize};
use std::fmt;

/// With a working beacon node, a hold ends within four epochs, or five after a failover.
const OVERDUE_EPOCHS: u64 = 6;

/// Why keys are held. The text is stored in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HoldCause {
    /// Also the repair of a key that was silent.
    Import,
    Restore,
    /// A long silence of the log or of all keys of a kind, or a pause.
    Outage,
    /// An outage with [`outage::EarlyVotes`].
    EarlyVote,
}

impl HoldCause {
    /// Why an outage holds keys. During a run of early votes the clocks may be wrong, whatever has begun the hold.
    pub const fn of_outage(early_votes: outage::EarlyVotes) -> Self {
        if early_votes.are_coming() {
            Self::EarlyVote
        } else {
            Self::Outage
        }
    }

    /// Whether the keys have signed in this cluster before, and return.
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

/// Keys that were held in one epoch for one cause. They share their fate, because beacon nodes miss
/// validators, and a signer that has one of them probably has the others.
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

    /// The first epoch in which a key may still start, if a floor or an outage reaches into `barred_through`.
    ///
    /// A key that starts must show itself in that same epoch, because another signer may be watching
    /// it. So a hold ends only in an epoch's first half, and only if the key could vote from its start.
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

    /// Whether a key that was live in this epoch has another signer. An earlier sighting may be the
    /// former signer's last vote, which Lodestar dates by the block that includes it.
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

/// What beacon nodes have shown of a held key. Only the operator undoes a sighting: otherwise the key
/// would start during the other signer's next reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Standing {
    Waiting,
    /// Another key of its group was seen.
    Blocked,
    /// It was live in this epoch.
    Seen(Epoch),
}

/// The hold of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hold {
    pub group: Group,
    pub standing: Standing,
}

impl Hold {
    /// The hold of a key that has a new cause to wait in this epoch.
    ///
    /// A blocked key stays blocked. A key that has never started here stays new, so that it does not
    /// start together with a cluster that returns.
    pub fn renewed(earlier: Option<Self>, since: Epoch, cause: HoldCause) -> Self {
        match earlier {
            Some(earlier) if earlier.is_blocked() => earlier,
            Some(earlier) if cause == HoldCause::Outage => earlier.restarted(since),
            Some(_) | None => Self::waiting(Group { since, cause }),
        }
    }

    /// The hold after a silence of the log that ends in this epoch.
    ///
    /// Clocks that were behind may just have been set. Then they have dated the hold too early, and the
    /// keys' own last aggregates would block them. Any other held key has signed nothing since its date.
    #[must_use]
    pub fn after_silence(self, current: Epoch) -> Self {
        if self.group.cause == HoldCause::EarlyVote && !self.is_blocked() {
            return self.restarted(current);
        }
        self
    }

    /// The hold after the operator has said that the other signer is stopped. That is checked anew.
    #[must_use]
    pub const fn restarted(self, since: Epoch) -> Self {
        Self::waiting(Group {
            since,
            ..self.group
        })
    }

    /// The hold in a restored cluster, whose keys must not start together with a returning predecessor's.
    #[must_use]
    pub const fn restored(mut self) -> Self {
        self.group.cause = HoldCause::Restore;
        self
    }

    pub const fn waiting(group: Group) -> Self {
        Self {
            group,
            standing: Standing::Waiting,
        }
    }

    pub const fn is_blocked(self) -> bool {
        !matches!(self.standing, Standing::Waiting)
    }
}

/// The reason for a refusal. The archive stores and verifies it, so a released text must not change.
impl fmt::Display for Hold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const WAY_OUT: &str = "Stop that signer, or delete the keys that have moved, and then run \
             `consigner cluster resume`";
        let Group { since, cause } = self.group;
        match self.standing {
            Standing::Waiting => write!(
                formatter,
                "this key is held since epoch {since}, {cause}, until a beacon node has watched a \
                 whole epoch without seeing it; that is not before epoch {}",
                self.group.next_start(since)
            ),
            Standing::Blocked => write!(
                formatter,
                "this key is blocked, because another signer was seen with a key that is held with \
                 it since epoch {since}, {cause}. {WAY_OUT}"
            ),
            Standing::Seen(epoch) => write!(
                formatter,
                "this key is blocked, because another signer was seen with it in epoch {epoch}. \
                 {WAY_OUT}"
            ),
        }
    }
}

/// Whole keys and shared ones can fail apart, so each kind has its own outages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyKind {
    Whole,
    Shared,
}

impl KeyKind {
    pub const ALL: [Self; 2] = [Self::Whole, Self::Shared];
}

/// What a cluster's log has learnt about held keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldChange {
    /// Holds these silent keys, because they are about to get new shares.
    Begin(Vec<PublicKey>),
    /// A beacon node has watched this epoch, and none has seen the group in or after it.
    Watched { group: Group, epoch: Epoch },
    /// No beacon node knows these keys, so no signer can have duties for them.
    NoDeposit(Vec<PublicKey>),
    /// Blocks the group, of which these keys were live in these epochs.
    Block {
        group: Group,
        seen: Vec<(PublicKey, Epoch)>,
    },
    /// The operator has the blocked keys watched anew.
    Unblock,
    /// The operator vouches for every key that is not blocked.
    Override,
    /// No key of this kind can sign. If that has lasted for [over an epoch](outage), all of them are held.
    Outage(KeyKind),
    /// Keys of this kind can sign again.
    OutageEnded(KeyKind),
}
