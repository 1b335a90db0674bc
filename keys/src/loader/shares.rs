//! The node's part in its keyholder's shares: it opens the holder's own keys with the sealers, and
//! passes on questions and orders.

use super::{KeyLoader, KeyLoaderError};
use crate::keyholder::shares::{
    Host, Order, OrderAnswer, OwnKey, Partials, Questions, ShareCounts, ShareRequest, ShareStatus,
};
use crate::keyholder::{Answer, Keyholder, KeyholderError, Refusal, Request};
use crate::sealer::Sealer;
use crate::sign_queue::SignPriority;
use consigner_base::backoff::Backoff;
use consigner_base::error::one_line;
use consigner_rules::PublicKey;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const UNSEAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The limit on calls that wait for the keyholder. Messages of low priority get half of it.
const CALLS_MAX: usize = 512;

/// The holder on this node's host.
pub(super) struct OwnHolder {
    host: Host,
    health: Mutex<ShareHealth>,
    /// Held while an own key is opened or replaced.
    turn: tokio::sync::Mutex<()>,
}

/// What a node knows of its holder's shares.
#[derive(Default)]
struct ShareHealth {
    /// `None` until the keyholder has reported.
    counts: Option<ShareCounts>,
    /// Why the last attempt to unseal shares failed.
    error: Option<String>,
    /// The holder's own keys, open or not, each with the error of its last probe.
    own_keys: Vec<(OwnKey, Option<String>)>,
    /// The own key that is passing through the keyholder's data keys.
    opening: Option<[u8; 16]>,
}

impl OwnHolder {
    /// A rolling restart waits for readiness, and must not go on while a holder is missing.
    pub(super) fn not_ready_reason(&self) -> Option<String> {
        let health = self.health.lock();
        if health
            .counts
            .is_some_and(|counts| counts.sealed <= counts.open)
        {
            return None;
        }
        let reason = health.error.as_deref().unwrap_or("being opened");
        Some(format!("this holder's shares are not unsealed: {reason}"))
    }
}

impl KeyLoader {
    /// Makes the keyholder a holder of shares. Call it once, before the keyholder connects.
    pub fn hold_shares(&self, host: Host) {
        self.holder.get_or_init(|| OwnHolder {
            host,
            health: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        });
    }

    /// `None` on a node without threshold keys.
    #[must_use]
    pub fn share_counts(&self) -> Option<ShareCounts> {
        let (holder, keyholder) = self.own_holder().ok()?;
        let mut counts = holder.health.lock().counts.unwrap_or_default();
        if keyholder.unavailable_reason().is_some() {
            counts.sealed += std::mem::take(&mut counts.open);
        }
        Some(counts)
    }

    /// The keyholder applies its ceiling, floors and watermarks, but not the host's local limits.
    pub async fn sign_with_shares(&self, questions: Questions) -> Result<Partials, KeyholderError> {
        let is_low = questions.priority == SignPriority::Low;
        let calls_max = if is_low { CALLS_MAX / 2 } else { CALLS_MAX };
        if self.own_holder()?.1.unanswered_count() >= calls_max {
            return Err(Refusal::Overloaded.into());
        }

        let Answer::Partials(partials) = self.ask_holder(ShareRequest::Sign(questions)).await?
        else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(partials)
    }

    pub async fn order_holder(&self, order: Order) -> Result<OrderAnswer, KeyLoaderError> {
        let (holder, _) = self.own_holder()?;
        // No other order needs a sealer, and a deletion must not wait for one.
        if matches!(order, Order::Inspect { rewrap: true, .. }) {
            self.rewrap_shares(false).await?;
        }

        let request = ShareRequest::Order(Box::new(order));
        let Answer::Order(answer) = self.ask_holder(request).await? else {
            return Err(KeyholderError::Unexpected.into());
        };
        holder.health.lock().counts = Some(answer.counts);
        Ok(*answer)
    }

    /// See [`ShareRequest::List`].
    pub async fn list_holder(
        &self,
        after: Option<PublicKey>,
    ) -> Result<Vec<PublicKey>, KeyholderError> {
        let Answer::Listed(keys) = self.ask_holder(ShareRequest::List(after)).await? else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(keys)
    }

    /// Runs while the keyholder is connected, and tries until all shares are unsealed.
    pub(super) async fn unseal_shares(&self) -> ! {
        let Some(holder) = self.holder.get() else {
            std::future::pending().await
        };

        let mut backoff = UNSEAL_BACKOFF;
        while let Err(error) = self.open_closed_keys(holder).await {
            let error = one_line(&error);
            if holder.health.lock().error.replace(error.clone()).is_none() {
                tracing::error!(error, "this holder cannot unseal its shares");
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }

        holder.health.lock().error = None;
        std::future::pending().await
    }

    /// Checks that this sealer could open the holder's own keys after a restart.
    pub(super) async fn probe_own_keys(&self, sealer: &Arc<dyn Sealer>) {
        let Some(holder) = self.holder.get() else {
            return;
        };

        let mut own_keys = holder.health.lock().own_keys.clone();
        own_keys.retain(|(key, _)| key.wrapped.sealer == sealer.kind());
        for (key, last_error) in own_keys {
            let error = self.probe_open_data_key(sealer, &key.wrapped).await;
            self.discard_data_key(&key.wrapped.id);
            if self.keyholder_unavailable_reason().is_some() {
                return;
            }

            if let (Some(error), None) = (&error, last_error) {
                tracing::error!(
                    error,
                    "this holder could not unseal its shares after a restart; fix the sealer, or \
                     run `consigner keys rewrap`"
                );
            }
            let mut health = holder.health.lock();
            if let Some((_, result)) = health.own_keys.iter_mut().find(|(named, _)| *named == key) {
                *result = error;
            }
        }
    }

    /// Why the sealer of this kind failed its last probe of an own key.
    pub(super) fn own_key_error(&self, kind: &str) -> Option<String> {
        let health = self.holder.get()?.health.lock();
        let mut of_sealer = health
            .own_keys
            .iter()
            .filter(|(key, _)| key.wrapped.sealer == kind);
        of_sealer.find_map(|(_, error)| error.clone())
    }

    pub(super) fn own_key_being_opened(&self) -> Option<[u8; 16]> {
        self.holder.get()?.health.lock().opening
    }

    /// The keyholder erases its open shares when the connection ends.
    pub(super) fn record_shares_closed(&self) {
        if let Some(holder) = self.holder.get() {
            *holder.health.lock() = ShareHealth::default();
        }
    }

    async fn open_closed_keys(&self, holder: &OwnHolder) -> Result<(), KeyLoaderError> {
        let _turn = holder.turn.lock().await;
        let mut result = Ok(());
        for key in self.share_status(ShareRequest::Status).await?.closed_keys {
            result = result.and(self.open_own_key(&key).await);
        }
        result
    }

    async fn open_own_key(&self, key: &OwnKey) -> Result<(), KeyLoaderError> {
        let (holder, keyholder) = self.own_holder()?;
        holder.health.lock().opening = Some(key.wrapped.id);
        self.sealer(&key.wrapped.sealer)?
            .open_in(keyholder, &key.wrapped, &key.cluster_id)
            .await?;
        self.share_status(ShareRequest::Unseal(key.wrapped.id))
            .await?;
        holder.health.lock().opening = None;
        Ok(())
    }

    /// Seals the shares under an own key that the current master key wraps.
    pub async fn rewrap_shares(&self, needs_new_key: bool) -> Result<(), KeyLoaderError> {
        let _turn = self.own_holder()?.0.turn.lock().await;
        let sealer = self.sealers.in_use();
        let is_current =
            |key: &OwnKey| key.wrapped.sealer == sealer.kind() && sealer.is_current(&key.wrapped);

        let open_keys = self.share_status(ShareRequest::Status).await?.open_keys;
        let key = match open_keys.into_iter().find(is_current) {
            Some(key) if !needs_new_key => key,
            Some(_) | None => {
                let key = OwnKey {
                    cluster_id: self.cluster_id,
                    wrapped: self.generate_with(sealer).await?.0,
                };
                self.open_own_key(&key).await?;
                key
            }
        };

        self.share_status(ShareRequest::SealUnder(key)).await?;
        Ok(())
    }

    async fn share_status(&self, request: ShareRequest) -> Result<ShareStatus, KeyholderError> {
        let Answer::Shares(status) = self.ask_holder(request).await? else {
            return Err(KeyholderError::Unexpected);
        };
        let mut health = self.own_holder()?.0.health.lock();
        health.counts = Some(status.counts);

        let keys = || status.open_keys.iter().chain(&status.closed_keys);
        if !keys().eq(health.own_keys.iter().map(|(key, _)| key)) {
            health.own_keys = keys().map(|key| (key.clone(), None)).collect();
        }
        Ok(status)
    }

    async fn ask_holder(&self, request: ShareRequest) -> Result<Answer, KeyholderError> {
        let (holder, keyholder) = self.own_holder()?;
        keyholder.ask(Request::Shares(holder.host, request)).await
    }

    fn own_holder(&self) -> Result<(&OwnHolder, &Keyholder), KeyholderError> {
        let keyholder = self.keyring.keyholder().map(AsRef::as_ref);
        self.holder.get().zip(keyholder).ok_or(KeyholderError::Gone)
    }
}
