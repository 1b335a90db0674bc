//! What the operator is told when a cluster is resumed: the wait, and records in the future.

use consigner_base::time::format_ms;
use consigner_rules::clock::SlotClock;
use consigner_rules::{Epoch, PublicKey};
use serde::{Deserialize, Serialize};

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

/// When to sign again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResumeAt {
    /// As soon as the margin allows.
    Now,
    /// From this epoch on.
    Epoch(Epoch),
}

impl std::str::FromStr for ResumeAt {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "now" => Ok(Self::Now),
            number => number
                .parse()
                .map(Self::Epoch)
                .map_err(|_| "expected an epoch, or `now`".to_owned()),
        }
    }
}
