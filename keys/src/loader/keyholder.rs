//! Key loading when the keys live in a keyholder.
//!
//! A key counts as loaded as soon as it is sent to the keyholder. Requests are processed in order,
//! so a later sign request cannot arrive before the key.

use super::index::{DataKeyIndex, OpenDataKey};
use super::{KeyLoader, KeyLoaderError};
use crate::bls::SecretKey;
use crate::keyholder::{
    Answer, DataKeySecret, HandOver, Identity, Keyholder, KeyholderError, Parcel, Refusal, Request,
};
use crate::memory::scrubbed;
use consigner_base::error::Error;
use consigner_rules::PublicKey;
use consigner_rules::command::SealedKey;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::Instant;

impl KeyLoader {
    /// Uses the keyholder at the other end of `stream` until the connection ends, and returns why
    /// it ended. From then on, all keys count as not decrypted.
    pub async fn use_keyholder(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        identity: Identity,
    ) -> String {
        let Some(keyholder) = self.keyring.keyholder() else {
            return "no keyholder is configured: this node holds the keys in its own process"
                .to_owned();
        };

        let connection = keyholder.connect(stream, identity);
        self.retry_now();
        let reason = tokio::select! {
            reason = connection => reason,
            never = self.watch_responsiveness(keyholder) => match never {},
            never = self.unseal_shares() => match never {},
        };
        self.record_shares_closed();

        let mut index = self.index();
        for public_key in self.keyring.public_keys() {
            self.keyring.record_lost_by_keyholder(&public_key);
        }
        index.close_all();
        drop(index);

        self.changed.send_replace(());
        reason
    }

    /// Logs when the keyholder stops or resumes responding, and wakes the tasks that depend on
    /// [`Self::keyholder_unavailable_reason`].
    async fn watch_responsiveness(&self, keyholder: &Keyholder) -> ! {
        loop {
            keyholder.until_silent_is(true).await;
            tracing::error!(why = %KeyholderError::Silent, "this node cannot sign until its keyholder responds");
            self.changed.send_replace(());

            keyholder.until_silent_is(false).await;
            tracing::info!("the keyholder is responding again");
            self.retry_now();
        }
    }

    /// Forwards a master key that was encrypted for the keyholder, then retries the data keys that
    /// are not unwrapped yet.
    pub async fn unlock(&self, master_key: Parcel) -> Result<(), KeyholderError> {
        let keyholder = self.keyring.keyholder().ok_or(KeyholderError::Gone)?;
        keyholder.ask(Request::Unlock(master_key)).await?;
        keyholder.refresh_status().await;
        self.retry_now();
        Ok(())
    }

    /// Forwards to this node's keyholder the secrets that another enclave has encrypted for it.
    pub async fn import_hand_over(
        &self,
        HandOver {
            master_keys,
            data_keys,
        }: HandOver,
    ) -> Result<(), KeyholderError> {
        let keyholder_restarts = self.index().keyholder_restarts;
        for master_key in master_keys {
            self.unlock(master_key).await?;
        }

        for (id, parcel) in data_keys {
            let is_wanted = self.index().ids().contains(&id) && !self.is_open(&id);
            if is_wanted {
                self.ask_keyholder(Request::OpenDataKey(
                    self.cluster_id,
                    id,
                    DataKeySecret::Parcel(parcel),
                ))
                .await?;
                self.index()
                    .mark_open(&id, OpenDataKey::InKeyholder(keyholder_restarts));
                self.changed.send_replace(());
            }
        }

        Ok(())
    }

    /// Why the keyholder would refuse to seal keys under this unwrapped data key. `None` if it
    /// reports no objection or there is no keyholder.
    pub async fn seal_refusal(&self, data_key: [u8; 16]) -> Option<Refusal> {
        let may_seal = self.ask_keyholder(Request::MaySeal(data_key)).await;
        (may_seal == Ok(Answer::Whether(false))).then_some(Refusal::ForeignMasterKey)
    }

    /// Has the keyholder seal a secret that was encrypted for it. Call it on a blocking thread.
    pub fn seal_parcel(
        &self,
        data_key: &[u8; 16],
        public_key: PublicKey,
        secret: Parcel,
    ) -> Result<SealedKey, KeyLoaderError> {
        self.request_sealed_key(Request::Seal(*data_key, public_key, secret))
    }

    pub(super) fn seal_in_keyholder(
        &self,
        data_key: &[u8; 16],
        secret: &SecretKey,
    ) -> Result<SealedKey, KeyLoaderError> {
        let recipient = self
            .keyring
            .keyholder()
            .ok_or(KeyholderError::Gone)?
            .recipient()?;

        let (public_key, parcel) = scrubbed(|| {
            let public_key = secret.public_key();
            (
                public_key,
                Parcel::of_secret(&public_key, secret, &recipient),
            )
        });
        self.seal_parcel(data_key, public_key, parcel.map_err(KeyLoaderError::Seal)?)
    }

    pub(super) fn reseal_in_keyholder(
        &self,
        sealed: &SealedKey,
        to: &[u8; 16],
    ) -> Result<SealedKey, KeyLoaderError> {
        self.request_sealed_key(Request::Reseal(*to, sealed.clone()))
    }

    /// Seals one key per request, so that signing requests can run in between.
    fn request_sealed_key(&self, request: Request) -> Result<SealedKey, KeyLoaderError> {
        let Answer::Sealed(sealed) = Handle::current().block_on(self.ask_keyholder(request))?
        else {
            return Err(KeyholderError::Unexpected.into());
        };
        Ok(sealed)
    }

    /// Why the keyholder cannot be used; `None` if it works or none is configured.
    #[must_use]
    pub fn keyholder_unavailable_reason(&self) -> Option<String> {
        self.keyring.keyholder()?.unavailable_reason()
    }

    /// Keeps a key's sealed record, so that it can be sent again after the keyholder restarts.
    pub(super) fn remember_for_keyholder(&self, index: &mut DataKeyIndex, sealed: &Arc<SealedKey>) {
        if self.keyring.keyholder().is_some() {
            index.records.insert(sealed.public_key, Arc::clone(sealed));
        }
    }

    /// Tells the keyholder to erase the data keys that are no longer in the index, without waiting
    /// for its reply.
    pub(super) fn erase_removed_data_keys(&self, index: &DataKeyIndex) {
        let mut ids = index.ids();
        ids.extend(self.own_key_being_opened());
        drop(self.ask_keyholder(Request::KeepDataKeys(ids)));
    }

    /// Sends sealed keys to the keyholder, which must already have unwrapped their data key.
    pub(super) fn send_to_keyholder(
        self: &Arc<Self>,
        index: &mut DataKeyIndex,
        keys: Vec<Arc<SealedKey>>,
    ) {
        let answer = self.ask_keyholder(Request::Hold(
            keys.iter().map(|sealed| SealedKey::clone(sealed)).collect(),
        ));

        for sealed in &keys {
            self.keyring.record_sent_to_keyholder(sealed.public_key);
        }
        index.pending_operations += 1;
        let keyholder_restarts = index.keyholder_restarts;
        let loader = Arc::clone(self);

        tokio::spawn(async move {
            let answer = answer.await;
            let mut index = loader.index();
            index.pending_operations -= 1;

            if let Ok(Answer::NotHeld(not_held)) = answer
                && index.keyholder_restarts == keyholder_restarts
            {
                let failed = keys
                    .iter()
                    .filter(|sealed| not_held.contains(&sealed.public_key));
                for sealed in failed {
                    loader.record_load_failure(&mut index, sealed);
                }
            }

            drop(index);
            loader.changed.send_replace(());
        });
    }

    fn record_load_failure(&self, index: &mut DataKeyIndex, sealed: &Arc<SealedKey>) {
        // If the record differs, the key was deleted or imported again in the meantime.
        if index.records.get(&sealed.public_key) == Some(sealed) {
            self.keyring.record_lost_by_keyholder(&sealed.public_key);
            let error = Error::new(format!("{}: {}", sealed.public_key, Refusal::Damaged));
            self.store_unsealed(index, sealed, Err(error));
        }
    }

    fn retry_now(&self) {
        self.index().reset_backoff(Instant::now());
        self.probe_due.send_replace(());
        self.changed.send_replace(());
    }

    fn ask_keyholder(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Answer, KeyholderError>> + use<> {
        let reply = self
            .keyring
            .keyholder()
            .map(|keyholder| keyholder.ask(request));
        async move { reply.ok_or(KeyholderError::Gone)?.await }
    }
}
