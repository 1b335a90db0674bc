//! Stops a node gracefully.

use crate::cluster::maintenance::Maintenance;
use crate::disk::recover::Recovered;
use crate::election::transfer::{TransferError, say_goodbye};
use crate::types::Leadership;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_storage::StateStore;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a stopping node waits for a successor. It can be short: a transfer usually takes about
/// 20 ms, and one attempt has already been made earlier in the shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// How long a stopping node waits for the last users of its store. Writing one segment takes less.
const STORE_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Polling interval for that wait.
const STORE_RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Maintenance {
    /// [`Self::stop_raft`], then [`Self::close_storage`].
    pub async fn shutdown(&self, timeout: Duration) {
        self.stop_raft(timeout).await;
        self.close_storage().await;
    }

    /// Refuses new proposals, finishes those in flight, hands over leadership if possible, and
    /// stops Raft.
    pub async fn stop_raft(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let was_leader = self.leadership() == Leadership::This;
        self.liveness.stop();

        if was_leader {
            let transfer_timeout = deadline
                .saturating_duration_since(Instant::now())
                .min(HAND_OVER_TIMEOUT);
            match self
                .parts
                .handover
                .move_leadership(false, None, transfer_timeout)
                .await
            {
                Ok(_) | Err(TransferError::NobodyElse | TransferError::Refused) => {}
                Err(error) => tracing::warn!(%error, "this leader is stopping without a successor"),
            }
        }

        if tokio::time::timeout_at(deadline, self.proposals.batcher.drain())
            .await
            .is_err()
        {
            tracing::warn!("entries were still in flight at the shutdown deadline");
        }

        if Instant::now() < deadline {
            say_goodbye(&self.consensus, &self.peers).await;
        }

        self.tasks.cancel();
        if let Err(error) = self.consensus.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
    }

    /// Saves the state and closes the storage, once Raft has stopped. With 100,000 validators this
    /// takes seconds; if it is interrupted, the next start rebuilds the state.
    pub async fn close_storage(&self) {
        let recovered = self.storage.take();
        let Some(recovered) = recovered else { return };

        let applied = Arc::clone(&self.consensus.applied);
        let is_full = self.disk.is_stopped();
        let save = move |store: &StateStore| {
            // A copy of the state might use up the space that the next startup needs.
            if is_full {
                store.flush_durable()?;
                bail!("the disk is too full to save the state");
            }
            applied.save(store)
        };

        close(recovered, save).await;
    }
}

/// Closes the storage in order: the clean-shutdown marker is the last write, and only follows a
/// `save` that has brought the store up to date.
pub async fn close(
    recovered: Recovered,
    save: impl FnOnce(&StateStore) -> Result<()> + Send + 'static,
) {
    let Recovered {
        dir,
        store,
        outbox,
        wal,
        snapshots,
        ..
    } = recovered;
    drop((outbox, wal, snapshots));

    // The outbox keeper or a reader may still be using the store on another thread.
    let deadline = Instant::now() + STORE_RELEASE_TIMEOUT;
    while Arc::strong_count(&store) > 1 && Instant::now() < deadline {
        tokio::time::sleep(STORE_RELEASE_POLL_INTERVAL).await;
    }

    let closing = tokio::task::spawn_blocking(move || {
        let store = Arc::into_inner(store).context("the state machine is still in use");
        let closed = store.and_then(|store| {
            save(&store)?;
            Ok(store.close()?)
        });
        drop(dir);
        closed
    });

    match closing.await.unwrap_or_else(|panic| Err(panic.into())) {
        Ok(()) => tracing::info!("storage closed cleanly"),
        Err(reason) => {
            tracing::warn!(%reason, "state store not closed cleanly; the next start rebuilds it")
        }
    }
}
