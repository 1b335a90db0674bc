//! The result for each key of a source, and when failures are retried.
//!
//! A retry reads only what failed, because a secret store bills every read, and every read brings a
//! plaintext key into the node.

use crate::config::SourceConfig;
use consigner_api::{BulkLoad, ReloadState, ReloadStatus};
use consigner_rules::PublicKey;
use consigner_rules::key_sources::{Contents, SourceKind};
use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

/// The longest pause between two retries, in poll intervals.
const PAUSE_MAX: u32 = 16;

/// The result for a key, or for a source that could not be read.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) origin: String,
    pub(super) failure: Option<Failure>,
}

#[derive(Debug)]
pub(super) struct Failure {
    /// The key that failed, if that can be told.
    pub(super) key: Option<PublicKey>,
    pub(super) why: String,
    pub(super) is_transient: bool,
}

impl Entry {
    fn needs_retry(&self) -> bool {
        self.failure
            .as_ref()
            .is_some_and(|failure| failure.is_transient)
    }

    /// This entry's origin, preceded by the origins of the files or secrets that contain it. For
    /// `a.yaml: b, line 2` these are `a.yaml` and `a.yaml: b`.
    fn origins(&self) -> impl Iterator<Item = &str> {
        let enclosing = self
            .origin
            .match_indices([',', ':'])
            .map(|(end, _)| &self.origin[..end]);
        enclosing.chain([self.origin.as_str()])
    }
}

/// The result of reading a source.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The id of its health check, if it has one.
    pub(super) check_id: Option<&'static str>,
    /// Set if it could not be read as a whole.
    pub(super) unreadable: Option<Entry>,
    pub(super) keys: Vec<Entry>,
    pub(super) contents: Contents,
    has_deferred: bool,
}

impl Reading {
    /// Leaves a keystore to the next run. Until then its key counts as present, but not as offered.
    pub(super) fn defer(&mut self, origin: String, key: Option<PublicKey>) {
        self.has_deferred = true;
        let failure = Failure {
            key,
            why: "it is not decrypted yet".to_owned(),
            is_transient: true,
        };
        self.keys.push(Entry {
            origin,
            failure: Some(failure),
        });
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.unreadable.iter().chain(&self.keys)
    }

    fn bulk_load(&self) -> Option<BulkLoad> {
        Some(BulkLoad {
            id: self.check_id?,
            loaded: self.loaded_count(),
            errors: self.failures().count(),
        })
    }

    fn loaded_count(&self) -> usize {
        self.keys.iter().filter(|key| key.failure.is_none()).count()
    }

    fn failures(&self) -> impl Iterator<Item = (&str, &Failure)> {
        self.entries()
            .filter_map(|entry| Some((entry.origin.as_str(), entry.failure.as_ref()?)))
    }
}

/// One source, between its runs.
#[derive(Debug)]
pub(super) struct SourceState {
    pub(super) kind: SourceKind,
    /// A configuration that contains only this source.
    pub(super) config: SourceConfig,
    /// The last full reading, amended by the retries since.
    reading: Reading,
    /// The last pause, in poll intervals.
    pause: u32,
    /// The number of polls until the source is read again; `None` if no retry is needed.
    due_in: Option<u32>,
}

impl SourceState {
    /// One for each configured source, all due.
    pub(super) fn for_each_source(all: &SourceConfig) -> Vec<Self> {
        let SourceConfig {
            key_config,
            keystores,
            aws_secrets,
            azure_vault,
            gcp_secrets,
            vault_kv,
            tag: _,
            poll_interval,
            allow_loose_permissions,
            awaits_history,
        } = all.clone();
        let base = || SourceConfig {
            poll_interval,
            allow_loose_permissions,
            awaits_history,
            ..SourceConfig::default()
        };

        let single_sources = [
            (
                SourceKind::KeyConfig,
                SourceConfig {
                    key_config,
                    ..base()
                },
            ),
            (
                SourceKind::Keystores,
                SourceConfig {
                    keystores,
                    ..base()
                },
            ),
            (
                SourceKind::AwsSecrets,
                SourceConfig {
                    aws_secrets,
                    ..base()
                },
            ),
            (
                SourceKind::AzureVault,
                SourceConfig {
                    azure_vault,
                    ..base()
                },
            ),
            (
                SourceKind::GcpSecrets,
                SourceConfig {
                    gcp_secrets,
                    ..base()
                },
            ),
            (SourceKind::VaultKv, SourceConfig { vault_kv, ..base() }),
        ];

        single_sources
            .into_iter()
            .filter(|(_, config)| !config.is_empty())
            .map(|(kind, config)| Self::new(kind, config))
            .collect()
    }

    fn new(kind: SourceKind, config: SourceConfig) -> Self {
        Self {
            kind,
            config,
            reading: Reading::default(),
            pause: 0,
            due_in: Some(0),
        }
    }

    /// Whether it is a directory, whose changes are noticed.
    pub(super) const fn is_watched(&self) -> bool {
        self.config.key_config.is_some() || self.config.keystores.is_some()
    }

    /// Makes the next run read the whole source.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.kind, self.config.clone());
    }

    pub(super) fn count_poll(&mut self) {
        self.due_in = self.due_in.map(|polls| polls.saturating_sub(1));
    }

    pub(super) fn is_due(&self) -> bool {
        self.due_in == Some(0)
    }

    pub(super) const fn will_retry(&self) -> bool {
        self.due_in.is_some()
    }

    pub(super) const fn contents(&self) -> &Contents {
        &self.reading.contents
    }

    /// The keys, files and secrets that a retry skips, because nothing in them failed transiently.
    pub(super) fn settled_origins(&self) -> HashSet<String> {
        let keys = &self.reading.keys;
        let unsettled: HashSet<&str> = keys
            .iter()
            .filter(|key| key.needs_retry())
            .flat_map(Entry::origins)
            .collect();

        keys.iter()
            .flat_map(Entry::origins)
            .filter(|origin| !unsettled.contains(origin))
            .map(str::to_owned)
            .collect()
    }

    /// Records a reading of everything that was not [settled](Self::settled_origins), and
    /// schedules the next one.
    pub(super) fn record(&mut self, mut reading: Reading) {
        let offered = &mut reading.contents.offered;
        offered.append(&mut self.reading.contents.offered);
        let mut keys = std::mem::take(&mut self.reading.keys);
        if reading.unreadable.is_none() {
            let read_again: HashSet<&String> = reading.keys.iter().map(|key| &key.origin).collect();
            keys.retain(|key| !key.needs_retry() && !read_again.contains(&key.origin));
        }
        keys.extend(reading.keys);
        self.reading = Reading { keys, ..reading };

        let failed: Vec<_> = self
            .reading
            .failures()
            .map(|(_, failure)| failure.key)
            .collect();
        self.reading.contents.is_complete = failed.iter().all(Option::is_some);
        self.reading.contents.unusable = failed.into_iter().flatten().collect();

        if self.reading.has_deferred {
            return;
        }
        self.pause = (self.pause * 2).clamp(1, PAUSE_MAX);
        self.due_in = self
            .reading
            .entries()
            .any(Entry::needs_retry)
            .then_some(self.pause);
    }
}

/// The keys that the sources had when they were last read.
pub(super) fn offered_keys(sources: &[SourceState]) -> BTreeSet<PublicKey> {
    let keys = sources.iter().flat_map(|source| &source.contents().offered);
    keys.copied().collect()
}

/// The state of all sources, as `/reload` and `/healthcheck` show it.
pub(super) fn status(sources: &[SourceState]) -> ReloadStatus {
    let readings = || sources.iter().map(|source| &source.reading);
    let failures = readings().flat_map(Reading::failures).count();
    let loaded_keys: usize = readings().map(Reading::loaded_count).sum();
    let state = match (failures, loaded_keys) {
        (0, _) => ReloadState::Completed,
        (_, 0) => ReloadState::Failed,
        _ => ReloadState::CompletedWithErrors,
    };

    let sources_failed = readings()
        .filter(|reading| reading.unreadable.is_some())
        .count();
    let keys_failed = failures - sources_failed;
    let last_error = readings().flat_map(Reading::failures).next().map(
        |(origin, Failure { why, .. })| {
            format!(
                "{sources_failed} sources and {keys_failed} keys failed; the first: {origin}: {why}"
            )
        },
    );

    let bulk_loads = readings().filter_map(Reading::bulk_load).collect();
    ReloadStatus {
        state,
        last_operation: Some(SystemTime::now()),
        last_error,
        failures,
        bulk_loads,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(origin: &str) -> Entry {
        Entry {
            origin: origin.to_owned(),
            failure: None,
        }
    }

    fn failed(origin: &str, is_transient: bool) -> Entry {
        Entry {
            origin: origin.to_owned(),
            failure: Some(Failure {
                key: None,
                why: "denied".to_owned(),
                is_transient,
            }),
        }
    }

    fn reading(keys: Vec<Entry>) -> Reading {
        Reading {
            check_id: Some("bulk"),
            keys,
            ..Reading::default()
        }
    }

    #[test]
    fn only_what_failed_is_read_again_and_the_status_still_counts_everything() {
        let mut source = SourceState::new(SourceKind::VaultKv, SourceConfig::default());
        source.record(reading(vec![
            loaded("v1, line 1"),
            failed("v10", true),
            failed("junk", false),
            loaded("a.yaml: b, line 1"),
            failed("a.yaml: b, line 2", true),
        ]));

        for pause in [1, 2, 4, 8, 16, 16] {
            let settled = source.settled_origins();
            let wanted = ["v1", "v10", "junk", "a.yaml", "new"]
                .into_iter()
                .filter(|name| !settled.contains(*name));
            assert_eq!(
                wanted.into_iter().collect::<Vec<_>>(),
                ["v10", "a.yaml", "new"]
            );
            assert_eq!(source.due_in, Some(pause));
            source.record(Reading {
                unreadable: Some(failed("the store", true)),
                ..reading(Vec::new())
            });
        }

        source.record(reading(vec![
            loaded("v10"),
            loaded("a.yaml: b, line 1"),
            loaded("a.yaml: b, line 2"),
        ]));
        assert_eq!(source.due_in, None);
        let status = status(std::slice::from_ref(&source));
        assert_eq!(
            (status.bulk_loads[0].loaded, status.bulk_loads[0].errors),
            (4, 1)
        );
        assert_eq!(
            status.last_error.unwrap(),
            "0 sources and 1 keys failed; the first: junk: denied"
        );

        source.reset();
        assert!(source.is_due() && source.settled_origins().is_empty());
    }
}
