//! Keeps the keyring in step with the applied state.

pub mod relay;
pub mod updates;
pub mod wait;

use crate::consensus::Consensus;
use crate::peer::wire::{self, Settling};
use consigner_base::error::Error;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// See [`crate::ClusterOptions::on_settle`].
pub type OnSettle = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// See [`crate::ClusterOptions::on_keyholder_call`]. Takes the caller's id and request, and returns
/// the response, or an error that is sent to the caller.
pub type OnKeyholderCall =
    Arc<dyn Fn(u64, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, Error>> + Send + Sync>;

/// Limit on peer calls waiting here at once, each a sleeping task; further callers must retry.
const WAITERS_MAX: usize = 64;

/// How long a member waits for its own keyring before it answers "not yet": a slow member must not
/// look like a dead one.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Waits for this node's keyring.
pub struct KeyringSync {
    on_settle: OnSettle,
    on_keyholder_call: Option<OnKeyholderCall>,
    pub on_holder_call: OnceLock<OnKeyholderCall>,
    /// One permit for each call of another node that waits here.
    waiters: Semaphore,
}

impl KeyringSync {
    pub fn new(on_settle: OnSettle, on_keyholder_call: Option<OnKeyholderCall>) -> Self {
        Self {
            on_settle,
            on_keyholder_call,
            on_holder_call: OnceLock::new(),
            waiters: Semaphore::new(WAITERS_MAX),
        }
    }

    /// Handles another node's request to wait for this keyring. Both the waiting time and the
    /// number of concurrent requests are limited.
    pub async fn wait_for_peer(&self, consensus: &Consensus, request: wire::Settle) -> Settling {
        match self.waiters.try_acquire() {
            Ok(_permit) => {
                self.wait_until_applied(
                    consensus,
                    request.index,
                    Duration::from_millis(request.turn_ms).min(WAIT_MAX),
                )
                .await
            }
            Err(_) => Settling::Busy,
        }
    }

    pub async fn wait_until_applied(
        &self,
        consensus: &Consensus,
        index: Option<u64>,
        timeout: Duration,
    ) -> Settling {
        let deadline = Instant::now() + timeout;
        if consensus.await_applied(index, deadline).await.is_err() {
            return Settling::Applying;
        }

        match tokio::time::timeout_at(deadline, (self.on_settle)()).await {
            Ok(()) => Settling::Done,
            Err(_) => Settling::Keys,
        }
    }
}
