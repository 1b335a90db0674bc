//! Counts and logs what a run over the sources did.

use super::state::{Entry, Failure, Reading};
use consigner_rules::PublicKey;

/// Keys that one run logs by name; the rest are only counted.
pub(super) const NAMED_MAX: usize = 20;

/// What a run did.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) imported: usize,
    pub(super) held: usize,
    /// Keys skipped because they were once deleted from the cluster.
    pub(super) left_alone: usize,
    sources_failed: usize,
    keys_failed: usize,
    /// The results for the source that is being read.
    pub(super) reading: Reading,
}

impl Summary {
    pub(super) fn record_key_done(&mut self, origin: String) {
        self.reading.keys.push(Entry {
            origin,
            failure: None,
        });
    }

    pub(super) fn record_key_failure(
        &mut self,
        origin: &str,
        key: Option<PublicKey>,
        reason: &str,
        is_transient: bool,
    ) {
        self.keys_failed += 1;
        self.reading
            .keys
            .push(self.log_failure(origin, key, reason, is_transient));
    }

    pub(super) fn record_source_failure(&mut self, source: &str, reason: &str, is_transient: bool) {
        self.sources_failed += 1;
        self.reading.unreadable = Some(self.log_failure(source, None, reason, is_transient));
    }

    fn log_failure(
        &self,
        origin: &str,
        key: Option<PublicKey>,
        why: &str,
        is_transient: bool,
    ) -> Entry {
        if self.sources_failed + self.keys_failed <= NAMED_MAX {
            tracing::error!(origin, why, "cannot import a key source or one of its keys");
        }

        Entry {
            origin: origin.to_owned(),
            failure: Some(Failure {
                key,
                why: why.to_owned(),
                is_transient,
            }),
        }
    }

    pub(super) fn log(&self) {
        for (outcome, count) in [("imported", self.imported), ("failed", self.keys_failed)] {
            metrics::counter!("consigner_source_keys_total", "outcome" => outcome)
                .increment(count as u64);
        }

        let Self {
            imported,
            held,
            left_alone,
            sources_failed,
            keys_failed,
            ..
        } = self;
        if sources_failed + keys_failed > 0 {
            tracing::warn!(
                imported,
                held,
                left_alone,
                sources_failed,
                keys_failed,
                "key sources read, with errors"
            );
        } else {
            tracing::info!(imported, held, left_alone, "key sources read");
        }
    }
}
