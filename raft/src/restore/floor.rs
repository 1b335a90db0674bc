//! Computes the first epoch for which a restored cluster may sign. The epoch is derived from the
//! clock. A record in the future delays only the validator that it belongs to.

use consigner_base::time::format_ms;
use consigner_rules::command::Floor;
use consigner_rules::{Epoch, HistoryImport, Network, PublicKey, State};
use consigner_safety::timeline::operator::{RESUME_MARGIN, earliest_resumption};
use serde::{Deserialize, Serialize};

/// How far a floor or history may be ahead of the clock, in epochs (a day on mainnet). Without this
/// limit, a mistyped digit could stop keys from signing for years.
pub const AHEAD_MAX: u64 = 225;

/// The largest plausible clock error, in epochs (sixty years on mainnet). Even a clock or genesis
/// time that was reset to 1970 is not further off.
const CLOCK_ERROR_MAX: u64 = 5_000_000;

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

/// When a restored cluster signs again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resumption {
    /// The first epoch that is signed for.
    pub epoch: Epoch,
    /// The floor below that epoch; all zeros, which set no floor, below epoch 0.
    pub floor: Floor,
    /// The time left until that epoch.
    pub wait: Wait,
    /// The validators that can sign only later.
    pub ahead: Vec<Ahead>,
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

/// The greatest epoch of a block, source or target.
#[must_use]
pub fn newest_epoch(network: &Network, history: &HistoryImport) -> Option<Epoch> {
    let votes = history
        .attestation
        .map(|votes| votes.max_source_epoch.max(votes.max_target_epoch));
    votes.max(history.block.map(|block| network.epoch_at_slot(block.slot)))
}

/// Refuses a history that ends more than [`AHEAD_MAX`] epochs ahead of the clock. `genesis_time_s`
/// is the genesis time, or 0 if unknown: no chain started before 1970.
pub fn check_ahead<'h>(
    network: &Network,
    genesis_time_s: u64,
    now_ms: u64,
    histories: impl IntoIterator<Item = &'h HistoryImport>,
) -> Result<(), FarAhead> {
    let current_epoch = network
        .clone()
        .with_genesis_time(genesis_time_s)
        .epoch_at_time(now_ms)
        .unwrap_or_default();
    let latest = current_epoch.saturating_add(AHEAD_MAX);

    for history in histories {
        if let Some(epoch) = newest_epoch(network, history).filter(|epoch| *epoch > latest) {
            return Err(FarAhead {
                public_key: history.public_key,
                epoch,
                date: network.epoch_start_ms(epoch).map(format_ms),
                latest,
            });
        }
    }

    Ok(())
}

/// Describes a history that reaches `from` or a later epoch.
#[must_use]
pub fn ahead(network: &Network, history: &HistoryImport, from: Epoch) -> Option<Ahead> {
    let epoch = newest_epoch(network, history).filter(|epoch| *epoch >= from)?;
    Some(Ahead {
        pubkey: history.public_key,
        epoch,
        date: format_ms(network.epoch_start_ms(epoch)?),
    })
}

/// The epoch from which on keys may sign, and the floor below it. `clock` is the network, if its
/// genesis time is known.
///
/// # Errors
/// [`FloorError`] if the epoch is earlier than the current epoch plus the margin, or is far ahead
/// of it, or if most validators' records suggest that the clock is slow (unless `allow_future`).
pub fn resume_floor(
    clock: Option<&Network>,
    at: ResumeAt,
    now_ms: u64,
    state: &State,
    allow_future: bool,
) -> Result<Resumption, FloorError> {
    let network = clock.ok_or(FloorError::NoGenesisTime)?;
    let current_epoch = network
        .epoch_at_time(now_ms)
        .ok_or(FloorError::NoGenesisTime)?;

    let slot_clock = network.clock().ok_or(FloorError::NoGenesisTime)?;
    let earliest = earliest_resumption(slot_clock, now_ms);
    let requested = match at {
        ResumeAt::Now => earliest,
        ResumeAt::Epoch(epoch) => epoch,
    };

    let begins_ms = network
        .epoch_start_ms(requested)
        .ok_or(FloorError::NoGenesisTime)?;
    if requested < earliest {
        return Err(FloorError::TooEarly {
            asked: requested,
            current: current_epoch,
            least: earliest,
        });
    }
    if requested - earliest > AHEAD_MAX {
        return Err(FloorError::TooLate {
            asked: requested,
            begins: format_ms(begins_ms),
            least: earliest,
        });
    }

    let ahead: Vec<Ahead> = state
        .histories()
        .filter_map(|history| ahead(network, &history, requested))
        .collect();
    if !allow_future {
        check_clock_by_records(state, &ahead, requested, earliest, now_ms)?;
    }

    let seconds = begins_ms.saturating_sub(now_ms) / 1000;
    let wait = Wait {
        current_epoch,
        epochs: requested - current_epoch,
        seconds,
        until: format_ms(begins_ms),
    };
    Ok(Resumption {
        epoch: requested,
        floor: Floor::before(slot_clock, requested).unwrap_or_default(),
        wait,
        ahead,
    })
}

/// Detects a slow clock from the records. An interchange file has no date, the old cluster's clocks
/// may have been as slow as this one, and `genesis-time` may be wrong. In these cases most
/// validators' records are ahead, and close together. A mistaken record affects only a few, or is
/// further ahead than any clock error.
fn check_clock_by_records(
    state: &State,
    ahead: &[Ahead],
    requested: Epoch,
    earliest: Epoch,
    now_ms: u64,
) -> Result<(), FloorError> {
    // Count only validators with a key, because deleted ones have no recent records. If only
    // histories are restored, there are no keys, so count every validator.
    let key_count = state.keys().count();
    let validators = if key_count > 0 {
        key_count
    } else {
        state.validators().len()
    };

    let counted = ahead
        .iter()
        .filter(|validator| key_count == 0 || state.holds(&validator.pubkey));
    let mut epochs: Vec<Epoch> = counted
        .map(|validator| validator.epoch)
        .filter(|epoch| epoch - earliest < CLOCK_ERROR_MAX)
        .collect();
    epochs.sort_unstable();

    // Look for the latest majority of validators whose newest records lie within `AHEAD_MAX` epochs
    // of each other.
    let mut majorities = epochs
        .windows(validators / 2 + 1)
        .filter_map(|majority| majority.first().zip(majority.last()));
    let Some((_, newest)) = majorities.rfind(|(oldest, newest)| *newest - *oldest < AHEAD_MAX)
    else {
        return Ok(());
    };

    // Suggest the epoch after those records only if it is near enough to wait for.
    let suggested_epoch = Some(newest + 1).filter(|epoch| epoch - earliest <= AHEAD_MAX);
    Err(FloorError::SlowClock {
        asked: requested,
        now: format_ms(now_ms),
        ahead: epochs.len(),
        validators,
        least: suggested_epoch,
    })
}
