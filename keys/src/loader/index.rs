//! Tracks each data key: whether it is unwrapped, which validator keys wait for it, and when to
//! retry unwrapping it.

use super::{DataKeyStatus, KeyLoaderStatus};
use crate::sealing::{PlainDataKey, missing_data_key};
use consigner_base::backoff::Backoff;
use consigner_base::error::Error;
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::PublicKey;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Pause before the second attempt to open a data key; each further pause is twice as long.
const RETRY_FIRST: Duration = Duration::from_secs(1);

/// If the first attempt to unwrap a data key takes longer than this, the status stops reporting
/// `is_opening` for it.
const FIRST_ATTEMPT_GRACE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct DataKeyIndex {
    data_keys: BTreeMap<[u8; 16], DataKeyEntry>,
    failed: HashMap<PublicKey, Error>,
    /// The number of background operations in progress: key removals that wait for signing calls,
    /// and batches of keys that the keyholder has not acknowledged.
    pub(super) pending_operations: usize,
    /// With a keyholder, the sealed records of all keys, which must be sent again after the
    /// keyholder restarts.
    pub(super) records: HashMap<PublicKey, Arc<SealedKey>>,
    /// The number of keyholder connections that have ended. The keyholder erases its keys when a
    /// connection ends, so anything unwrapped under an earlier count is gone.
    pub(super) keyholder_restarts: u64,
    /// The last probe result of each sealer, by kind. Entries are never removed, so that a gauge is
    /// not stuck at its last failure.
    sealers: BTreeMap<String, Probe>,
}

/// A data key that has been unwrapped.
#[derive(Clone)]
pub(super) enum OpenDataKey {
    InProcess(Arc<PlainDataKey>),
    /// In the keyholder; the number is the value of `keyholder_restarts` when it was opened.
    InKeyholder(u64),
}

/// The result of a sealer's last probe.
#[derive(Default)]
struct Probe {
    /// A failure that is not specific to one data key.
    fault: Option<String>,
    failed: bool,
}

struct DataKeyEntry {
    record: DataKey,
    open: Option<OpenDataKey>,
    /// Whether the data key is in the replicated state. A locally generated one may not be
    /// committed yet.
    in_state: bool,
    waiting: HashMap<PublicKey, Arc<SealedKey>>,
    /// When to next try to unwrap the data key. `None` during an attempt, and when retrying cannot
    /// help.
    next_attempt: Option<Instant>,
    failures: u32,
    /// Why the last attempt failed.
    error: Option<String>,
    waiting_since: Instant,
    /// Why the last probe could not unwrap the data key.
    probe_error: Option<String>,
}

impl DataKeyEntry {
    fn status(&self, current: bool) -> DataKeyStatus {
        DataKeyStatus {
            id: self.record.id,
            sealer: self.record.sealer.clone(),
            current,
            open: self.open.is_some(),
            waiting_keys: self.waiting.len(),
            error: if self.open.is_some() {
                self.probe_error.clone()
            } else {
                self.error.clone()
            },
        }
    }

    /// Whether the data key is unwrapped, or arrived recently and has no error yet.
    fn is_open_or_opening(&self) -> bool {
        self.open.is_some()
            || (self.error.is_none() && self.waiting_since.elapsed() < FIRST_ATTEMPT_GRACE)
    }
}

impl DataKeyIndex {
    pub(super) fn add_data_key(&mut self, record: &DataKey, in_state: bool) {
        let entry = self
            .data_keys
            .entry(record.id)
            .or_insert_with(|| DataKeyEntry {
                record: record.clone(),
                open: None,
                in_state: false,
                waiting: HashMap::new(),
                next_attempt: Some(Instant::now()),
                failures: 0,
                error: None,
                waiting_since: Instant::now(),
                probe_error: None,
            });

        entry.in_state |= in_state;
        self.sealers.entry(record.sealer.clone()).or_default();
    }

    pub(super) fn remove_data_key(&mut self, id: &[u8; 16]) {
        self.data_keys.remove(id);
    }

    pub(super) fn discard_data_key(&mut self, id: &[u8; 16]) {
        if self.data_keys.get(id).is_some_and(|entry| !entry.in_state) {
            self.data_keys.remove(id);
        }
    }

    /// Replaces all data keys with `records`. Entries survive if their record is unchanged, or if
    /// they were generated locally and are not committed yet.
    pub(super) fn replace_data_keys(&mut self, records: Vec<DataKey>) {
        let mut previous = std::mem::take(&mut self.data_keys);
        self.failed.clear();
        self.records.clear();

        for record in records {
            if let Some(mut entry) = previous
                .remove(&record.id)
                .filter(|entry| entry.record == record)
            {
                entry.waiting.clear();
                self.data_keys.insert(record.id, entry);
            }
            self.add_data_key(&record, true);
        }

        self.data_keys
            .extend(previous.into_iter().filter(|(_, entry)| !entry.in_state));
    }

    pub(super) fn get_open(&self, id: &[u8; 16]) -> Option<OpenDataKey> {
        self.data_keys.get(id)?.open.clone()
    }

    /// The committed, unwrapped data keys that belong to the sealer of this kind.
    pub(super) fn open_records_of(&self, kind: &str) -> Vec<DataKey> {
        let open = self
            .data_keys
            .values()
            .filter(|entry| entry.in_state && entry.open.is_some());
        open.filter(|entry| entry.record.sealer == kind)
            .map(|entry| entry.record.clone())
            .collect()
    }

    /// Records the result of a probe. Returns `Some(Err)` if the sealer has just started failing,
    /// `Some(Ok)` if it has just recovered, and `None` if nothing changed.
    pub(super) fn record_probe(
        &mut self,
        kind: &str,
        fault: Option<String>,
        probe_errors: Vec<([u8; 16], Option<String>)>,
    ) -> Option<Result<(), String>> {
        let failure = probe_errors
            .iter()
            .find_map(|(_, error)| error.clone())
            .or_else(|| fault.clone());

        for (id, error) in probe_errors {
            if let Some(entry) = self.data_keys.get_mut(&id) {
                entry.probe_error = error;
            }
        }

        let previous = self.sealers.insert(
            kind.to_owned(),
            Probe {
                fault,
                failed: failure.is_some(),
            },
        );

        let was_failing = previous.is_some_and(|probe| probe.failed);
        match (was_failing, failure) {
            (false, Some(reason)) => Some(Err(reason)),
            (true, None) => Some(Ok(())),
            (true, Some(_)) | (false, None) => None,
        }
    }

    pub(super) fn sealer_fault(&self, kind: &str) -> Option<String> {
        self.sealers.get(kind)?.fault.clone()
    }

    pub(super) fn add_waiting(&mut self, sealed: Arc<SealedKey>) {
        if let Some(entry) = self.data_keys.get_mut(&sealed.data_key) {
            entry.waiting.insert(sealed.public_key, sealed);
        } else {
            // Unreachable: the state holds no key without its data key.
            self.record_failed_key(sealed.public_key, missing_data_key(&sealed));
        }
    }

    /// Removes a validator key from the waiting keys, the failed keys and the stored records.
    pub(super) fn forget_key(&mut self, public_key: &PublicKey) {
        self.failed.remove(public_key);
        self.records.remove(public_key);
        for entry in self.data_keys.values_mut() {
            entry.waiting.remove(public_key);
        }
    }

    pub(super) fn record_failed_key(&mut self, public_key: PublicKey, error: Error) {
        self.failed.insert(public_key, error);
    }

    /// Takes up to `count` of the keys that wait for an open data key.
    pub(super) fn take_waiting(&mut self, id: &[u8; 16], count: usize) -> Vec<Arc<SealedKey>> {
        let Some(entry) = self
            .data_keys
            .get_mut(id)
            .filter(|entry| entry.open.is_some())
        else {
            return Vec::new();
        };

        let public_keys: Vec<PublicKey> = entry.waiting.keys().take(count).copied().collect();
        public_keys
            .iter()
            .filter_map(|public_key| entry.waiting.remove(public_key))
            .collect()
    }

    /// The unwrapped data keys that still have validator keys waiting to be unsealed.
    pub(super) fn ids_with_keys_to_load(&self) -> Vec<[u8; 16]> {
        let needs_draining =
            |entry: &DataKeyEntry| entry.open.is_some() && !entry.waiting.is_empty();
        self.data_keys
            .iter()
            .filter(|(_, entry)| needs_draining(entry))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns the data keys to open now, and marks them as in flight.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<DataKey> {
        let mut due = Vec::new();
        for entry in self.data_keys.values_mut() {
            if entry.open.is_none() && entry.next_attempt.is_some_and(|at| at <= now) {
                entry.next_attempt = None;
                due.push(entry.record.clone());
            }
        }
        due
    }

    /// When the next attempt is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.data_keys
            .values()
            .filter(|entry| entry.open.is_none())
            .filter_map(|entry| entry.next_attempt)
            .min()
    }

    pub(super) fn mark_open(&mut self, id: &[u8; 16], open: OpenDataKey) {
        // Ignore a result from an earlier keyholder connection: the keyholder no longer has that
        // data key.
        let is_stale = matches!(open, OpenDataKey::InKeyholder(restarts) if restarts != self.keyholder_restarts);
        if !is_stale && let Some(entry) = self.data_keys.get_mut(id) {
            entry.open.get_or_insert(open);
        }
    }

    pub(super) fn ids(&self) -> Vec<[u8; 16]> {
        self.data_keys.keys().copied().collect()
    }

    /// Called when the keyholder has lost its keys: marks all data keys as not unwrapped, and
    /// queues every validator key to be loaded again.
    pub(super) fn close_all(&mut self) {
        self.keyholder_restarts += 1;
        self.failed.clear();
        for entry in self.data_keys.values_mut() {
            entry.open = None;
        }

        let records: Vec<Arc<SealedKey>> = self.records.values().cloned().collect();
        for sealed in records {
            self.add_waiting(sealed);
        }
    }

    /// Schedules an immediate attempt for every data key that is not unwrapped, and resets its
    /// backoff.
    pub(super) fn reset_backoff(&mut self, now: Instant) {
        for entry in self
            .data_keys
            .values_mut()
            .filter(|entry| entry.open.is_none())
        {
            entry.next_attempt = Some(now);
            entry.failures = 0;
            entry.error = None;
            entry.waiting_since = now;
        }
    }

    /// Records a failed attempt. `max_pause` caps the backoff, and is `None` if retrying cannot
    /// help. Returns whether the error is new.
    pub(super) fn record_open_failure(
        &mut self,
        id: &[u8; 16],
        error: String,
        max_pause: Option<Duration>,
        now: Instant,
    ) -> bool {
        let Some(entry) = self.data_keys.get_mut(id) else {
            return false;
        };

        entry.failures = entry.failures.saturating_add(1);
        entry.next_attempt = max_pause
            .map(|longest| now + Backoff::new(RETRY_FIRST, longest).pause_after(entry.failures));

        let is_new_error = entry.error.as_ref() != Some(&error);
        entry.error = Some(error);
        is_new_error
    }

    pub(super) fn is_settled(&self) -> bool {
        // Do not wait for a data key that has already failed: it may never open.
        let can_open = |entry: &DataKeyEntry| entry.open.is_some() || entry.error.is_none();
        let has_keys_to_load = self
            .data_keys
            .values()
            .any(|entry| !entry.waiting.is_empty() && can_open(entry));
        self.pending_operations == 0 && !has_keys_to_load
    }

    pub(super) fn status(&self, is_current: impl Fn(&DataKey) -> bool) -> KeyLoaderStatus {
        let data_keys: Vec<_> = self
            .data_keys
            .values()
            .filter(|entry| entry.in_state)
            .map(|entry| entry.status(is_current(&entry.record)))
            .collect();

        let sealers = self
            .sealers
            .iter()
            .map(|(kind, probe)| {
                let data_key_error = data_keys
                    .iter()
                    .filter(|data_key| data_key.sealer == *kind)
                    .find_map(|data_key| data_key.error.clone());
                (kind.clone(), data_key_error.or_else(|| probe.fault.clone()))
            })
            .collect();

        KeyLoaderStatus {
            is_opening: self
                .data_keys
                .values()
                .any(|entry| !entry.waiting.is_empty() && entry.is_open_or_opening()),
            sealers,
            waiting_keys: self
                .data_keys
                .values()
                .map(|entry| entry.waiting.len())
                .sum(),
            data_keys,
            failed_keys: self.failed.len(),
            failure: self.failed.values().next().map(ToString::to_string),
        }
    }
}
