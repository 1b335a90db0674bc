//! Probes the sealers regularly. Without this, a node that has already decrypted its keys would not
//! notice that it has lost access to a sealer until its next restart.

use super::{KeyLoader, KeyLoaderError};
use crate::sealer::{Sealer, SealerError};
use crate::sealing::LOCAL_SEALER;
use consigner_base::error::one_line;
use consigner_rules::command::DataKey;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// The pause between probes. A hung service takes another 20 s to time out, so every failure is
/// reported within a minute.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(20);

impl KeyLoader {
    /// Probes every sealer in an endless loop. A failed probe does not unload any keys.
    pub async fn probe_loop(self: Arc<Self>) {
        // One loop per sealer, so that a hung sealer does not delay the others.
        let probe_repeatedly = async |sealer| loop {
            let mut due = self.probe_due.subscribe();
            self.probe_sealer(sealer).await;
            let _interval_is_over = tokio::time::timeout(PROBE_INTERVAL, due.changed()).await;
        };
        join_all(self.sealers.iter().map(probe_repeatedly)).await;
    }

    /// Checks that a sealer can still read its files and unwrap the data keys that are already in
    /// memory. [`Self::status`] reports the result. Data keys that were never unwrapped are left to
    /// [`Self::run`].
    pub async fn probe_sealer(&self, sealer: &Arc<dyn Sealer>) {
        if self.keyholder_unavailable_reason().is_some() {
            return;
        }

        let kind = sealer.kind();
        let open_data_keys = self.index().open_records_of(kind);
        let probes = open_data_keys.iter().map(|record| async move {
            let probe_error = self.probe_open_data_key(sealer, record).await;
            (record.id, probe_error)
        });
        let probe_errors = join_all(probes).await;

        let current_key_failed = open_data_keys
            .iter()
            .zip(&probe_errors)
            .any(|(record, (_, reason))| reason.is_some() && sealer.is_current(record));
        let mut fault = check_sealer_files(sealer, None).await;
        if fault.is_none() && !current_key_failed && kind == self.sealers.in_use().kind() {
            fault = self
                .probe_master_key(sealer)
                .await
                .err()
                .map(|error| one_line(&error));
        }

        // A keyholder that hung or ended meanwhile has failed the probe, and the sealer has not.
        if self.keyholder_unavailable_reason().is_some() {
            return;
        }

        let transition = self.index().record_probe(kind, fault, probe_errors);
        match transition {
            Some(Err(reason)) => {
                tracing::error!(
                    sealer = kind,
                    why = reason,
                    "a sealer is failing: keys that are already loaded can still sign, but fix \
                     the sealer before restarting this node"
                );
            }
            Some(Ok(())) => tracing::info!(sealer = kind, "a sealer has recovered"),
            None => {}
        }

        self.probe_own_keys(sealer).await;
    }

    /// The last probe's error for the sealer in use, unless it is specific to a data key.
    #[must_use]
    pub fn sealer_error(&self) -> Option<String> {
        self.index().sealer_fault(self.sealers.in_use().kind())
    }

    /// Unwraps a data key even if it is open here: permission to generate one does not imply
    /// permission to unwrap it.
    pub async fn probe_data_key(&self, record: &DataKey) -> Result<(), KeyLoaderError> {
        self.unwrap_data_key(record).await.map(drop)
    }

    /// Has a sealer ask its service which master key is current.
    pub async fn refresh(&self, sealer: &Arc<dyn Sealer>) -> Result<(), SealerError> {
        match self.keyring.keyholder() {
            Some(keyholder) => sealer.refresh_for(keyholder, &self.cluster_id).await,
            None => sealer.refresh(&self.cluster_id).await,
        }
    }

    /// Probes a data key that is already unwrapped, and returns the error if the probe fails.
    pub(super) async fn probe_open_data_key(
        &self,
        sealer: &Arc<dyn Sealer>,
        record: &DataKey,
    ) -> Option<String> {
        if let Some(file_error) = check_sealer_files(sealer, Some(record.clone())).await {
            return Some(file_error);
        }

        let result = if self.would_expose_plaintext(sealer, record) {
            self.probe_with_throwaway_key(sealer).await
        } else {
            self.probe_data_key(record).await
        };
        result.err().map(|error| one_line(&error))
    }

    /// Tests the sealer's current master key. If no data key is wrapped under it yet, a throwaway
    /// data key is used.
    async fn probe_master_key(&self, sealer: &Arc<dyn Sealer>) -> Result<(), KeyLoaderError> {
        let has_current_data_key = self
            .status()
            .data_keys
            .iter()
            .any(|data_key| data_key.sealer == sealer.kind() && data_key.current);
        if has_current_data_key {
            // Refresh which master key is current, because members compare their master keys and an
            // alias may be pointed at another key. A restart does not depend on this call, so
            // errors are ignored.
            let _ignored = self.refresh(sealer).await;
            return Ok(());
        }

        self.probe_with_throwaway_key(sealer).await
    }

    /// Whether to probe with a throwaway data key instead of `record`. That is the case if
    /// unwrapping `record` would expose its plaintext to this process rather than only to the
    /// keyholder, and a throwaway key would test the same master key.
    fn would_expose_plaintext(&self, sealer: &Arc<dyn Sealer>, record: &DataKey) -> bool {
        let Some(keyholder) = self.keyring.keyholder() else {
            return false;
        };

        let is_enclave = keyholder.is_enclave().unwrap_or(false);
        let plaintext_passes_through_node = !is_enclave && sealer.kind() != LOCAL_SEALER;
        plaintext_passes_through_node
            && sealer.kind() == self.sealers.in_use().kind()
            && sealer.is_current(record)
    }

    async fn probe_with_throwaway_key(
        &self,
        sealer: &Arc<dyn Sealer>,
    ) -> Result<(), KeyLoaderError> {
        let (record, _) = self.generate_with(sealer).await?;
        let result = self.probe_data_key(&record).await;
        self.discard_data_key(&record.id);
        result
    }
}

async fn check_sealer_files(sealer: &Arc<dyn Sealer>, only_for: Option<DataKey>) -> Option<String> {
    let sealer = Arc::clone(sealer);
    let result = tokio::task::spawn_blocking(move || sealer.check_files(only_for.as_ref())).await;
    match result {
        Ok(Err(error)) => Some(one_line(&error)),
        Ok(Ok(())) | Err(_) => None,
    }
}
