//! Computes the first epoch for which a restored cluster may sign. The epoch is derived from the
//! clock. A record in the future delays only the validator that it belongs to.

use super::report::{FarAhead, FloorError};
use consigner_base::time::format_ms;
use consigner_rules::command::Floor;
use consigner_rules::{Epoch, HistoryImport, Network, State};
use consigner_safety::timeline::operator::{AHEAD_MAX, earliest_resumption};
use consigner_status::{Ahead, ResumeAt, Wait};

/// The largest plausible clock error, in epochs (sixty years on mainnet). Even a clock or genesis
/// time that was reset to 1970 is not further off.
const CLOCK_ERROR_MAX: u64 = 5_000_000;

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
