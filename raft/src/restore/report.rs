//! What the operator is told about the floor of a restored cluster, and about records in the
//! future.

use consigner_base::time::format_ms;
use consigner_rules::clock::SlotClock;
use consigner_rules::{Epoch, PublicKey};
use consigner_safety::timeline::operator::{AHEAD_MAX, RESUME_MARGIN};
use serde::{Deserialize, Serialize};

/// Why there is no floor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FloorError {
    /// The clock cannot be mapped to an epoch.
    #[error("the genesis time of the network is not known; set genesis-time in the configuration")]
    NoGenesisTime,
    /// The old cluster may already have signed for the requested epoch.
    #[error(
        "epoch {asked} is too early: the clock shows epoch {current}, and signing can resume no \
         sooner than {RESUME_MARGIN} epochs later. The earliest allowed epoch is {least}"
    )]
    TooEarly {
        /// The requested epoch.
        asked: Epoch,
        /// The current epoch according to the clock.
        current: Epoch,
        /// The earliest that is allowed.
        least: Epoch,
    },
    /// Most validators have already signed for the epoch, which suggests a slow clock.
    #[error(
        "epoch {asked} is too early, or the clock is behind: it shows {now}, but {ahead} of \
         {validators} validators have records for that epoch or a later one. Check the clock and \
         genesis-time, and retry. If both are right, {}pass --allow-future (\"allow_future\": \
         true), so that only these validators wait",
        least.map(|least| format!("resume at epoch {least}, or ")).unwrap_or_default()
    )]
    SlowClock {
        /// The requested epoch.
        asked: Epoch,
        /// The current time according to the clock.
        now: String,
        /// Validators with records from that epoch on.
        ahead: usize,
        /// All validators.
        validators: usize,
        /// The earliest allowed epoch, if it is near enough to wait for.
        least: Option<Epoch>,
    },
    /// The epoch is far ahead, probably mistyped.
    #[error(
        "epoch {asked} begins at {begins}, and no validator would sign until then. It is more \
         than {AHEAD_MAX} epochs after the earliest allowed epoch, {least}. Specify an earlier \
         epoch, or `now`"
    )]
    TooLate {
        /// The requested epoch.
        asked: Epoch,
        /// When the requested epoch begins.
        begins: String,
        /// The earliest that the clock allows.
        least: Epoch,
    },
}

/// How long it is until an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The epoch by the clock.
    pub current_epoch: Epoch,
    /// Epochs between the current epoch and the awaited one.
    pub epochs: u64,
    /// Seconds from now.
    pub seconds: u64,
    /// When the awaited epoch begins.
    pub until: String,
}

impl Wait {
    /// `None` if the epoch has begun.
    #[must_use]
    pub fn for_epoch(epoch: Epoch, clock: SlotClock, now_ms: u64) -> Option<Self> {
        let begins_ms = clock.epoch_start_ms(epoch);
        let current_epoch = clock.epoch_at(now_ms);
        (epoch > current_epoch).then(|| Self {
            current_epoch,
            epochs: epoch - current_epoch,
            seconds: begins_ms.saturating_sub(now_ms) / 1000,
            until: format_ms(begins_ms),
        })
    }
}

impl std::fmt::Display for Wait {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            current_epoch,
            epochs,
            seconds,
            until,
        } = self;
        let minutes = seconds.div_ceil(60);
        let hours = if minutes < 60 {
            String::new()
        } else {
            format!("{} h ", minutes / 60)
        };

        write!(
            formatter,
            "{epochs} epochs after the current epoch {current_epoch}: at {until}, in {hours}{} min",
            minutes % 60
        )
    }
}

/// A validator with records in the future.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead {
    /// The validator.
    pub pubkey: PublicKey,
    /// The greatest epoch that its history names.
    pub epoch: Epoch,
    /// The date of that epoch.
    pub date: String,
}

impl std::fmt::Display for Ahead {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            pubkey,
            epoch,
            date,
        } = self;
        write!(
            formatter,
            "{pubkey} has records in the future, up to epoch {epoch} ({date}), and signs nothing \
             below those records"
        )
    }
}

/// A history that would keep its validator from signing for long.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the history of {public_key} ends in epoch {epoch}{}, but the last plausible epoch according \
     to the clock is {latest}. The validator could not sign before the end of this history, and a \
     history can never be lowered again",
    date.as_ref().map(|date| format!(" ({date})")).unwrap_or_default()
)]
pub struct FarAhead {
    /// The validator.
    pub public_key: PublicKey,
    /// The greatest epoch that its history names.
    pub epoch: Epoch,
    /// The date of that epoch, if the network has a clock.
    pub date: Option<String>,
    /// The last acceptable epoch.
    pub latest: Epoch,
}
