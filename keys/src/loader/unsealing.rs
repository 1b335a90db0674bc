//! The task that unwraps data keys and unseals the keys that wait for them.
//!
//! Failed attempts are retried, because revoked access may be restored. The task gives up only on a
//! record that can never be unwrapped.

use super::index::OpenDataKey;
use super::{KeyLoader, KeyLoaderError};
use crate::sealer::SealerError;
use crate::sealing::unseal_with;
use consigner_base::error::one_line;
use consigner_rules::command::DataKey;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many keys are unsealed each time the index is locked. That takes about a millisecond, during
/// which `apply` may have to wait.
const KEYS_PER_LOCK: usize = 256;

/// The longest pause between attempts, so that restored access is noticed within half a minute.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Longest pause after a refusal that another attempt is unlikely to change.
const REFUSED_RETRY_MAX: Duration = Duration::from_secs(300);

impl KeyLoader {
    /// Unwraps data keys and loads the waiting keys, in an endless loop. Data keys are unwrapped
    /// concurrently, so a slow sealer does not delay another.
    pub async fn run(self: Arc<Self>) {
        let mut changed = self.changed.subscribe();
        let mut in_flight = FuturesUnordered::new();
        loop {
            changed.mark_unchanged();
            // `in_flight` needs no limit, because the state has only a handful of data keys.
            let is_keyholder_usable = self.keyholder_unavailable_reason().is_none();
            if is_keyholder_usable {
                in_flight.extend(
                    self.index()
                        .take_due(Instant::now())
                        .into_iter()
                        .map(|record| self.try_unwrap_data_key(record)),
                );
            }
            self.load_waiting_keys().await;

            let next_due = self.index().next_due().filter(|_| is_keyholder_usable);
            let timer = async {
                match next_due {
                    Some(next_due) => tokio::time::sleep_until(next_due).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                Some(()) = in_flight.next() => {}
                changed = changed.changed() => if changed.is_err() { return },
                () = timer => {}
            }
        }
    }

    async fn try_unwrap_data_key(&self, record: DataKey) {
        let id = hex::encode(record.id);
        match self.unwrap_data_key(&record).await {
            Ok(open) => {
                self.index().mark_open(&record.id, open);
                tracing::info!(data_key = id, sealer = record.sealer, "data key unwrapped");
            }
            Err(error) => {
                let max_pause = max_retry_pause(&error);
                let reason = one_line(&error);

                let is_new_error = self.index().record_open_failure(
                    &record.id,
                    reason.clone(),
                    max_pause,
                    Instant::now(),
                );
                if is_new_error {
                    let again_s = max_pause.map(|pause| pause.as_secs());
                    tracing::error!(
                        data_key = id,
                        sealer = record.sealer,
                        why = reason,
                        again_s,
                        "cannot unwrap a data key"
                    );
                }
            }
        }

        self.changed.send_replace(());
    }

    /// Loads the waiting keys whose data key is open into the keyring.
    async fn load_waiting_keys(self: &Arc<Self>) {
        loop {
            let ids = self.index().ids_with_keys_to_load();
            if ids.is_empty() {
                return;
            }

            for id in ids {
                self.load_batch(&id);
                self.changed.send_replace(());
                // Let other tasks run, and give `apply` an opportunity to take the lock.
                tokio::task::yield_now().await;
            }
        }
    }

    fn load_batch(self: &Arc<Self>, id: &[u8; 16]) {
        let mut index = self.index();
        let Some(data_key) = index.get_open(id) else {
            return;
        };

        let keys = index.take_waiting(id, KEYS_PER_LOCK);
        let OpenDataKey::InProcess(data_key) = data_key else {
            return self.send_to_keyholder(&mut index, keys);
        };

        let cipher = data_key.cipher();
        for sealed in keys {
            let unsealed = unseal_with(&cipher, &data_key, &self.cluster_id, &sealed);
            self.store_unsealed(&mut index, &sealed, unsealed);
        }
    }
}

/// The longest pause between attempts, or `None` if the record or the configuration rules out
/// success. A service's refusal is always retried: it may have been a proxy's error page.
const fn max_retry_pause(error: &KeyLoaderError) -> Option<Duration> {
    match error {
        KeyLoaderError::Sealer(SealerError::Record(_)) | KeyLoaderError::NoSealer { .. } => None,
        KeyLoaderError::Sealer(error) if error.is_transient() => Some(RETRY_MAX),
        KeyLoaderError::Sealer(_) | KeyLoaderError::NotOpen { .. } | KeyLoaderError::Seal(_) => {
            Some(REFUSED_RETRY_MAX)
        }
    }
}
