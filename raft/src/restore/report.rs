//! What the operator is told about the floor of a restored cluster, and about records in the
//! future.

use consigner_rules::{Epoch, PublicKey};
use consigner_safety::timeline::operator::{AHEAD_MAX, RESUME_MARGIN};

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
