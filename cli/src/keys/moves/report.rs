//! Moves keys batch by batch, and reports what happened to each.

use super::signers::MoveDecision;
use crate::enclave::Encryption;
use crate::exit::Exit;
use crate::keys::import::BATCH;
use crate::output;
use crate::records::print_escaped;
use consigner_rules::PublicKey;
use serde::Serialize;
use std::time::Duration;

/// The key now signs on the target side.
pub(super) const MOVED: &str = "moved";
/// The key was already signing on the target side; only its history was merged.
pub(super) const UNCHANGED: &str = "unchanged";
/// The key would move, but this is a dry run.
pub(super) const MOVES: &str = "moves";
/// The key was not touched.
pub(super) const LEFT: &str = "left";
/// The key may be without a signer.
pub(super) const ERROR: &str = "error";

/// What happened to one key.
#[derive(Debug, Serialize)]
pub(super) struct MoveOutcome {
    /// The validator; may be unknown for a file that fails to decrypt.
    pub(super) pubkey: Option<PublicKey>,
    pub(super) status: &'static str,
    pub(super) message: Option<String>,
    /// `None` if it is not known.
    pub(super) seconds_without_signer: Option<f64>,
}

/// What happened to all keys.
#[derive(Debug, Default, Serialize)]
pub(super) struct MoveReport {
    pub(super) data: Vec<MoveOutcome>,
    pub(super) dry_run: bool,
    pub(super) warnings: Vec<String>,
    /// The weakest encryption with which any secret was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) encryption: Option<Encryption>,
    /// Print one JSON report at the end instead of a line for each key.
    #[serde(skip)]
    pub(super) json: bool,
}

impl MoveOutcome {
    pub(super) const fn new(
        pubkey: PublicKey,
        status: &'static str,
        message: Option<String>,
    ) -> Self {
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

    pub(super) fn print(&self) {
        let key = output::cell(self.pubkey);
        let gap = self
            .seconds_without_signer
            .map(|seconds| format!("  {seconds} s without a signer"))
            .unwrap_or_default();
        let reason = self
            .message
            .as_deref()
            .map(|reason| format!("  {reason}"))
            .unwrap_or_default();
        print_escaped(&format!("{:<9}  {key}{gap}{reason}", self.status));
    }
}

impl MoveReport {
    pub(super) fn warn(&mut self, warning: String) {
        output::stderr_line(&format!("WARNING: {warning}"));
        self.warnings.push(warning);
    }

    /// Records an outcome, and prints it at once unless JSON follows.
    pub(super) fn add(&mut self, outcome: MoveOutcome) {
        if !self.json {
            outcome.print();
        }
        self.data.push(outcome);
    }

    /// Prints the totals and the longest time without a signer, or everything as JSON.
    pub(super) fn finish(&self) -> Exit {
        if self.json {
            output::json(self);
        } else {
            self.encryption.into_iter().for_each(Encryption::print);
            let longest = self
                .data
                .iter()
                .filter_map(|outcome| outcome.seconds_without_signer)
                .reduce(f64::max);
            let longest = longest
                .map(|seconds| format!("; longest time without a signer: {seconds} s"))
                .unwrap_or_default();

            let counts =
                [MOVES, MOVED, UNCHANGED, LEFT, ERROR].map(|status| (self.count(status), status));
            let counts = counts
                .iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, status)| format!("{count} {status}"));
            output::line(&format!(
                "{}{longest}",
                counts.collect::<Vec<_>>().join(", ")
            ));
        }

        self.exit_code()
    }

    pub(super) fn exit_code(&self) -> Exit {
        match self.count(MOVES) + self.count(MOVED) + self.count(UNCHANGED) {
            0 => Exit::Failed,
            all if all == self.data.len() => Exit::Done,
            _ => Exit::Partly,
        }
    }

    pub(super) fn count(&self, status: &str) -> usize {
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
        outcomes.into_iter().for_each(|outcome| report.add(outcome));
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

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let exit = |statuses: &[&'static str]| {
            let data = statuses
                .iter()
                .map(|status| MoveOutcome::new(PublicKey([1; 48]), status, None))
                .collect();
            MoveReport {
                data,
                ..MoveReport::default()
            }
            .exit_code()
        };
        assert_eq!(exit(&[MOVED, UNCHANGED]), Exit::Done);
        assert_eq!(exit(&[MOVED, LEFT]), Exit::Partly);
        assert_eq!(exit(&[ERROR, LEFT]), Exit::Failed);
        assert_eq!(exit(&[]), Exit::Failed);
    }
}
