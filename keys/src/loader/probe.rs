//! Probes the sealers regularly. A node with open keys would otherwise not notice before a restart
//! that it lost access.

use super::{KeyLoader, KeyLoaderError};
use crate::sealing::{LOCAL_SEALER, Sealer, SealerError};
use consigner_base::error::one_line;
use consigner_rules::command::DataKey;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// A service that hangs takes another 20 s to count as failed, so every failure shows within a
/// minute.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(20);

impl KeyLoader {
    /// Probes every sealer for ever. Open keys stay open whatever the result.
    pub async fn watch(self: Arc<Self>) {
        // Separately, so that one that hangs does not delay another.
        let watch = async |sealer| loop {
            let mut due = self.probe_due.subscribe();
            self.probe_sealer(sealer).await;
            let _interval_is_over = tokio::time::timeout(PROBE_INTERVAL, due.changed()).await;
        };
        join_all(self.sealers.iter().map(watch)).await;
    }

    /// Rereads a sealer's files and has it unwrap its open data keys again; [`Self::status`]
    /// reports the result. Closed data keys are left to [`Self::run`].
    pub async fn probe_sealer(&self, sealer: &Arc<dyn Sealer>) {
        if self.keyholder_trouble().is_some() {
            return;
        }

        let kind = sealer.kind();
        let open_data_keys = self.index().open_of(kind);
        let probes = open_data_keys.iter().map(|record| async move {
            let probe_error = match file_fault(sealer, Some(record.clone())).await {
                None if self.would_expose(sealer, record) => self
                    .try_throwaway(sealer)
                    .await
                    .err()
                    .map(|error| one_line(&error)),
                None => self
                    .probe_data_key(record)
                    .await
                    .err()
                    .map(|error| one_line(&error)),
                fault => fault,
            };
            (record.id, probe_error)
        });
        let probe_errors = join_all(probes).await;

        let current_fails = open_data_keys
            .iter()
            .zip(&probe_errors)
            .any(|(record, (_, why))| why.is_some() && sealer.is_current(record));
        let mut fault = file_fault(sealer, None).await;
        if fault.is_none() && !current_fails && kind == self.sealers.in_use().kind() {
            fault = self
                .try_master_key(sealer)
                .await
                .err()
                .map(|error| one_line(&error));
        }

        let transition = self.index().record_probe(kind, fault, probe_errors);
        match transition {
            Some(Err(why)) => {
                tracing::error!(
                    sealer = kind,
                    why,
                    "a sealer is failing: open keys keep signing, but fix it before restarting"
                );
            }
            Some(Ok(())) => tracing::info!(sealer = kind, "a sealer works again"),
            None => {}
        }
    }

    /// The last probe's error for the sealer in use, unless it is specific to a data key.
    #[must_use]
    pub fn sealer_error(&self) -> Option<String> {
        self.index().fault(self.sealers.in_use().kind())
    }

    /// Unwraps a data key even if it is open here: permission to generate one does not imply
    /// permission to unwrap it.
    pub async fn probe_data_key(&self, record: &DataKey) -> Result<(), KeyLoaderError> {
        self.unwrap(record).await.map(drop)
    }

    /// Has a sealer ask its service which master key is current.
    pub async fn refresh(&self, sealer: &Arc<dyn Sealer>) -> Result<(), SealerError> {
        match self.keyring.keyholder() {
            Some(keyholder) => sealer.refresh_for(keyholder, &self.cluster_id).await,
            None => sealer.refresh(&self.cluster_id).await,
        }
    }

    /// Tests a master key that wraps nothing yet with a throwaway data key.
    async fn try_master_key(&self, sealer: &Arc<dyn Sealer>) -> Result<(), KeyLoaderError> {
        if self
            .status()
            .data_keys
            .iter()
            .any(|known| known.sealer == sealer.kind() && known.current)
        {
            // Members compare their master keys, and an alias may move. A restart does not need
            // this call, so ignore errors.
            let _ignored = self.refresh(sealer).await;
            return Ok(());
        }

        self.try_throwaway(sealer).await
    }

    /// Whether probing this data key would bring it from the keyholder into this process, although
    /// a throwaway data key can be probed instead.
    fn would_expose(&self, sealer: &Arc<dyn Sealer>, record: &DataKey) -> bool {
        let Some(keyholder) = self.keyring.keyholder() else {
            return false;
        };

        let is_enclave = keyholder
            .identity()
            .is_ok_and(|identity| identity.document.is_some());
        let passes_through = !is_enclave && sealer.kind() != LOCAL_SEALER;
        passes_through && sealer.kind() == self.sealers.in_use().kind() && sealer.is_current(record)
    }

    async fn try_throwaway(&self, sealer: &Arc<dyn Sealer>) -> Result<(), KeyLoaderError> {
        let (record, _) = self.generate(sealer).await?;
        let result = self.probe_data_key(&record).await;
        self.discard_data_key(&record.id);
        result
    }
}

async fn file_fault(sealer: &Arc<dyn Sealer>, only_for: Option<DataKey>) -> Option<String> {
    let sealer = Arc::clone(sealer);
    let result = tokio::task::spawn_blocking(move || sealer.check_files(only_for.as_ref())).await;
    result.ok()?.err().map(|error| one_line(&error))
}
