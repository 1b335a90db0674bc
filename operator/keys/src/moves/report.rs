//! Moves keys batch by batch, and reports what happened to each.

use super::signers::MoveDecision;
use crate::console::{Console, Event, MoveOutcome};
use crate::import::BATCH;
use crate::trust::Encryption;
use consigner_rules::PublicKey;
use serde::Serialize;
use std::time::Duration;

/// The key now signs on the target side.
pub const MOVED: &str = "moved";
/// The key was already signing on the target side; only its history was merged.
pub const UNCHANGED: &str = "unchanged";
/// The key would move, but this is a dry run.
pub const MOVES: &str = "moves";
/// The key was not touched.
pub const LEFT: &str = "left";
/// The key may be without a signer.
pub const ERROR: &str = "error";

/// What happened to all keys.
#[derive(Debug, Default, Serialize)]
pub struct MoveReport {
    pub data: Vec<MoveOutcome>,
    pub dry_run: bool,
    pub warnings: Vec<String>,
    /// The weakest encryption with which any secret was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
}

impl MoveOutcome {
    pub const fn new(pubkey: PublicKey, status: &'static str, message: Option<String>) -> Self {
        Self {
            pubkey: Some(pubkey),
            status,
            message,
            seconds_without_signer: None,
        }
    }

    /// The outcome of a key that does not move; `None` if it moves.
    pub(super) fn from_decision(pubkey: PublicKey, decision: MoveDecision) -> Option<Self> {
        match decision {
            MoveDecision::Moves => None,
            MoveDecision::Unchanged => Some(Self::new(pubkey, UNCHANGED, None)),
            MoveDecision::Left(reason) => Some(Self::new(pubkey, LEFT, Some(reason))),
        }
    }

    pub(super) fn moved(
        pubkey: PublicKey,
        without_signer: Option<Duration>,
        message: Option<String>,
    ) -> Self {
        let seconds = without_signer.map(|gap| (gap.as_secs_f64() * 1000.0).round() / 1000.0);
        Self {
            seconds_without_signer: seconds,
            ..Self::new(pubkey, MOVED, message)
        }
    }
}

impl MoveReport {
    pub(super) fn warn(&mut self, warning: String, console: &dyn Console) {
        console.tell(Event::MoveWarning(&warning));
        self.warnings.push(warning);
    }

    /// Records an outcome, and passes it to the console at once.
    pub(super) fn add(&mut self, outcome: MoveOutcome, console: &dyn Console) {
        console.tell(Event::Moved(&outcome));
        self.data.push(outcome);
    }

    pub fn count(&self, status: &str) -> usize {
        self.data
            .iter()
            .filter(|outcome| outcome.status == status)
            .count()
    }
}

/// Splits `all` into a trial batch of one item, followed by full batches.
fn batches<T>(all: &[T]) -> impl Iterator<Item = &[T]> {
    let (first, others) = all.split_at(all.len().min(1));
    first.chunks(BATCH).chain(others.chunks(BATCH))
}

/// Moves keys batch by batch. After a failure, the remaining keys keep signing where they are.
pub(super) async fn move_all<T>(
    report: &mut MoveReport,
    console: &dyn Console,
    items: &[T],
    public_key_of: impl Fn(&T) -> PublicKey,
    move_batch: impl AsyncFn(&[T]) -> Vec<MoveOutcome>,
) {
    let mut is_aborted = false;
    for batch in batches(items) {
        let outcomes = if is_aborted {
            let reason = "not moved, because an earlier batch of keys failed to move; repeat the command \
                 when that is resolved";
            batch
                .iter()
                .map(|item| MoveOutcome::new(public_key_of(item), LEFT, Some(reason.to_owned())))
                .collect()
        } else {
            move_batch(batch).await
        };

        is_aborted |= outcomes.iter().any(|outcome| outcome.status != MOVED);
        outcomes
            .into_iter()
            .for_each(|outcome| report.add(outcome, console));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_goes_alone() {
        let all: Vec<usize> = (0..=2 * BATCH).collect();
        let sizes = |count: usize| {
            batches(&all[..count])
                .map(<[usize]>::len)
                .collect::<Vec<_>>()
        };

        assert_eq!(sizes(0), [0; 0]);
        assert_eq!(sizes(1), [1]);
        assert_eq!(sizes(BATCH + 2), [1, BATCH, 1]);
        assert_eq!(
            batches(&all).flatten().copied().collect::<Vec<_>>(),
            all,
            "each once"
        );
    }
}
