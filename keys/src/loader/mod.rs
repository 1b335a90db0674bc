//! Loads the sealed keys of the replicated state into the keyring, and seals new ones.
//!
//! Changes arrive synchronously and in log order. A sealer may be slow or down, so a background
//! task unwraps the data keys, and validator keys wait until their data key is available. Once a
//! key is in the keyring, a sealer failure does not remove it.

mod index;
mod keyholder;
mod probe;
mod shares;
#[cfg(test)]
mod tests;
mod unsealing;

use crate::bls::{SecretKey, verify};
use crate::keyholder::{KeyholderError, Refusal};
use crate::keyring::Keyring;
use crate::sealer::{Sealer, SealerError, Sealers};
use crate::sealing::{reseal, seal, unseal};
use consigner_base::error::Error;
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::{ClusterId, PublicKey};
use futures::FutureExt as _;
use index::{DataKeyIndex, OpenDataKey};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// Why a key or data key could not be created or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum KeyLoaderError {
    /// This node's configuration has no sealer of that kind.
    #[error("no sealer of kind {kind:?} is configured on this node; set keys.sealer.{kind}")]
    NoSealer { kind: String },
    /// The data key is unknown to this node or has not been unwrapped.
    #[error(
        "data key {} has not been unwrapped on this node",
        hex::encode(data_key)
    )]
    NotOpen { data_key: [u8; 16] },
    /// The sealer could not generate or unwrap a data key.
    #[error(transparent)]
    Sealer(#[from] SealerError),
    /// A key could not be sealed or unsealed.
    #[error("{0}")]
    Seal(Error),
}

impl From<KeyholderError> for KeyLoaderError {
    fn from(error: KeyholderError) -> Self {
        match error {
            KeyholderError::Refused(Refusal::DataKeyClosed(data_key)) => Self::NotOpen { data_key },
            KeyholderError::Refused(_)
            | KeyholderError::Gone
            | KeyholderError::Silent
            | KeyholderError::Unexpected => Self::Sealer(error.into()),
        }
    }
}

/// Which keys are open on this node, and which are not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyLoaderStatus {
    /// Every data key that the state holds, by id.
    pub data_keys: Vec<DataKeyStatus>,
    /// Keys that are not in the keyring because their data key is not open yet.
    pub waiting_keys: usize,
    /// Keys that are not in the keyring because their data key failed to decrypt them.
    pub failed_keys: usize,
    /// One of the failures, as an example.
    pub failure: Option<String>,
    /// Whether some waiting keys are expected to be decrypted shortly.
    pub is_opening: bool,
    /// Every sealer that is configured or has wrapped a data key, by kind, with its latest error.
    pub sealers: BTreeMap<String, Option<String>>,
}

/// One data key on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataKeyStatus {
    pub id: [u8; 16],
    /// The kind of the sealer that wrapped it.
    pub sealer: String,
    /// Whether the data key is wrapped under the sealer's current master key, as far as this node
    /// knows.
    pub current: bool,
    /// Whether this node has unwrapped the data key.
    pub open: bool,
    /// The number of validator keys that are waiting for this data key to be unwrapped.
    pub waiting_keys: usize,
    /// Why the last attempt to unwrap the data key failed. If `open` is also set, the node still
    /// has the key in memory but could not unwrap it again after a restart.
    pub error: Option<String>,
}

impl KeyLoaderStatus {
    /// The number of the cluster's keys that this node has not decrypted.
    #[must_use]
    pub const fn closed_keys(&self) -> usize {
        self.waiting_keys + self.failed_keys
    }

    /// Why this node does not hold every key of the cluster, naming the data key, its sealer and
    /// the reason.
    #[must_use]
    pub fn unavailable_reason(&self) -> Option<String> {
        let blocked = self
            .data_keys
            .iter()
            .find(|data_key| data_key.waiting_keys > 0);
        let waiting_message = blocked.map(|data_key| {
            let id = hex::encode(data_key.id);
            let sealer = &data_key.sealer;
            let reason = data_key.error.as_deref().unwrap_or("being opened");
            format!(
                "{} keys wait for data key {id} of sealer {sealer}: {reason}",
                self.waiting_keys
            )
        });

        let failed_message = || {
            let reason = self.failure.as_deref().unwrap_or("see the log for details");
            (self.failed_keys > 0).then(|| {
                format!(
                    "this node cannot decrypt {} of the cluster's keys: {reason}",
                    self.failed_keys
                )
            })
        };

        waiting_message.or_else(failed_message)
    }
}

/// Keeps a node's keyring in step with the sealed keys of the replicated state.
pub struct KeyLoader {
    keyring: Arc<Keyring>,
    sealers: Sealers,
    cluster_id: ClusterId,
    index: Mutex<DataKeyIndex>,
    /// Signalled on every change that `run` or `settled` may wait for.
    changed: watch::Sender<()>,
    /// Signalled when the keyholder reconnects or is unlocked, which makes the last probe stale.
    probe_due: watch::Sender<()>,
    holder: OnceLock<shares::OwnHolder>,
}

impl KeyLoader {
    /// Creates the loader. It unwraps no data keys until [`Self::run`] is started.
    #[must_use]
    pub fn new(keyring: Arc<Keyring>, sealers: Sealers, cluster_id: ClusterId) -> Arc<Self> {
        let (changed, _) = watch::channel(());
        Arc::new(Self {
            keyring,
            sealers,
            cluster_id,
            index: Mutex::default(),
            changed,
            probe_due: watch::Sender::new(()),
            holder: OnceLock::new(),
        })
    }

    /// Replaces all loaded keys with these. Called when the whole state is replaced, at startup or
    /// by a snapshot.
    ///
    /// Keys already in the keyring are not unsealed again: the same public key has the same secret.
    pub fn replace(self: &Arc<Self>, data_keys: Vec<DataKey>, keys: Vec<Arc<SealedKey>>) {
        let mut index = self.index();
        let wanted: HashSet<PublicKey> = keys.iter().map(|sealed| sealed.public_key).collect();

        for public_key in self.keyring.public_keys() {
            if !wanted.contains(&public_key) {
                self.release(&mut index, &public_key);
            }
        }

        // `keys` does not tell which threshold keys remain.
        verify::forget_all_key_points();

        index.replace_data_keys(data_keys);
        self.erase_removed_data_keys(&index);
        for sealed in keys {
            self.remember_for_keyholder(&mut index, &sealed);
            if !self.keyring.is_usable(&sealed.public_key) {
                self.load_or_wait(&mut index, sealed);
            }
        }

        drop(index);
        self.changed.send_replace(());
    }

    /// Loads a key that was imported, or resealed under another data key.
    pub fn add(self: &Arc<Self>, sealed: &SealedKey, data_key: &DataKey) {
        let mut index = self.index();
        index.forget_key(&sealed.public_key);
        index.add_data_key(data_key, true);

        let sealed = Arc::new(sealed.clone());
        self.remember_for_keyholder(&mut index, &sealed);
        self.load_or_wait(&mut index, sealed);

        drop(index);
        self.changed.send_replace(());
    }

    /// Removes a deleted key; none of its signatures is returned from now on.
    pub fn remove(self: &Arc<Self>, public_key: &PublicKey) {
        let mut index = self.index();
        index.forget_key(public_key);
        self.release(&mut index, public_key);
        drop(index);
        verify::forget_key_point(public_key);
        self.changed.send_replace(());
    }

    /// Registers a data key that was added to the state, so that [`Self::run`] unwraps it before it
    /// is needed.
    pub fn add_data_key(&self, data_key: &DataKey) {
        self.index().add_data_key(data_key, true);
        self.changed.send_replace(());
    }

    /// Erases a data key that was removed from the state.
    pub fn remove_data_key(&self, id: &[u8; 16]) {
        let mut index = self.index();
        index.remove_data_key(id);
        self.erase_removed_data_keys(&index);
        drop(index);
        self.changed.send_replace(());
    }

    /// Returns once every key that can be opened now is loaded, and all signing calls of removed
    /// keys have ended.
    ///
    /// It does not wait for keys whose data key failed to open; [`Self::status`] reports those.
    pub async fn settled(&self) {
        let mut changed = self.changed.subscribe();
        while self.keyholder_unavailable_reason().is_none() && !self.index().is_settled() {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns once this node lacks a decrypted copy of one of the cluster's keys, or the keyholder
    /// is not ready.
    pub async fn until_keys_are_missing(&self) {
        let key_is_closed = async {
            let mut changed = self.changed.subscribe();
            while self.status().closed_keys() == 0 && changed.changed().await.is_ok() {}
        };

        match self.keyring.keyholder() {
            Some(keyholder) => tokio::select! {
                () = key_is_closed => {}
                () = keyholder.until_not_ready() => {}
            },
            None => key_is_closed.await,
        }
    }

    /// Generates a data key with the sealer of this kind (by default, the sealer in use) and keeps
    /// it unwrapped. [`Self::status`] omits the data key until it is committed.
    pub async fn generate_data_key(&self, kind: Option<&str>) -> Result<DataKey, KeyLoaderError> {
        let sealer = match kind {
            None => self.sealers.in_use(),
            Some(kind) => self.sealer(kind)?,
        };
        let (record, open) = self.generate_with(sealer).await?;

        self.index().add_data_key(&record, false);
        match open {
            Some(open) => self.index().mark_open(&record.id, open),
            None => self
                .open_data_key(&record)
                .await
                .inspect_err(|_| self.discard_data_key(&record.id))?,
        }

        Ok(record)
    }

    /// Forgets a locally generated data key that was never committed.
    pub fn discard_data_key(&self, id: &[u8; 16]) {
        let mut index = self.index();
        index.discard_data_key(id);
        self.erase_removed_data_keys(&index);
    }

    /// Unwraps a data key of the replicated state now, unless it is already unwrapped.
    pub async fn open_data_key(&self, data_key: &DataKey) -> Result<(), KeyLoaderError> {
        if self.index().get_open(&data_key.id).is_some() {
            return Ok(());
        }

        let open = self.unwrap_data_key(data_key).await?;
        // Has no effect if the data key was removed from the state meanwhile.
        self.index().mark_open(&data_key.id, open);
        // Keys may have been waiting for it.
        self.changed.send_replace(());
        Ok(())
    }

    /// Seals a secret under an open data key. Call it on a blocking thread.
    pub fn seal(
        &self,
        data_key: &[u8; 16],
        secret: &SecretKey,
    ) -> Result<SealedKey, KeyLoaderError> {
        match self.require_open(data_key)? {
            OpenDataKey::InProcess(open) => {
                seal(&open, &self.cluster_id, secret).map_err(KeyLoaderError::Seal)
            }
            OpenDataKey::InKeyholder(_) => self.seal_in_keyholder(data_key, secret),
        }
    }

    /// Reseals keys under another data key. Takes about 120 us per key, so call it on a blocking
    /// thread.
    pub fn reseal(
        &self,
        keys: &[Arc<SealedKey>],
        target_id: &[u8; 16],
    ) -> Result<Vec<SealedKey>, KeyLoaderError> {
        let target = self.require_open(target_id)?;
        let reseal_one =
            |sealed: &Arc<SealedKey>| match (self.require_open(&sealed.data_key)?, &target) {
                (OpenDataKey::InProcess(from), OpenDataKey::InProcess(to)) => {
                    reseal(sealed, &from, to).map_err(KeyLoaderError::Seal)
                }
                _ => self.reseal_in_keyholder(sealed, target_id),
            };
        keys.iter().map(reseal_one).collect()
    }

    /// Whether this node has unwrapped the data key.
    #[must_use]
    pub fn is_open(&self, data_key: &[u8; 16]) -> bool {
        self.index().get_open(data_key).is_some()
    }

    #[must_use]
    pub const fn sealers(&self) -> &Sealers {
        &self.sealers
    }

    #[must_use]
    pub const fn keyring(&self) -> &Arc<Keyring> {
        &self.keyring
    }

    /// Reports which keys are open and which are waiting.
    #[must_use]
    pub fn status(&self) -> KeyLoaderStatus {
        let is_current = |data_key: &DataKey| {
            self.sealers
                .get(&data_key.sealer)
                .is_some_and(|sealer| sealer.is_current(data_key))
        };

        let mut status = self.index().status(is_current);
        if let Some(reason) = self.keyholder_unavailable_reason() {
            for data_key in &mut status.data_keys {
                data_key.error = Some(reason.clone());
            }
        }

        for sealer in self.sealers.iter() {
            let error = status.sealers.entry(sealer.kind().to_owned()).or_default();
            *error = error.take().or_else(|| self.own_key_error(sealer.kind()));
        }

        status
    }

    /// Why this node should receive no requests: it is still decrypting keys, or most keys are not
    /// decrypted. A minority of undecrypted keys is tolerated, because the same keys may fail on
    /// every node.
    #[must_use]
    pub fn not_ready_reason(&self) -> Option<String> {
        let status = self.status();
        let too_few_keys_loaded = status.is_opening
            || status.closed_keys() > self.keyring.len()
            || self.keyring.is_empty();

        let keyholder_reason = self
            .keyring
            .keyholder()
            .and_then(|keyholder| keyholder.not_ready_reason());
        keyholder_reason
            .or_else(|| status.unavailable_reason().filter(|_| too_few_keys_loaded))
            .or_else(|| self.holder.get()?.not_ready_reason())
    }

    fn sealer(&self, kind: &str) -> Result<&Arc<dyn Sealer>, KeyLoaderError> {
        self.sealers
            .get(kind)
            .ok_or_else(|| KeyLoaderError::NoSealer {
                kind: kind.to_owned(),
            })
    }

    /// Generates a data key. With a keyholder, only the wrapped record is returned, and the caller
    /// must unwrap it.
    async fn generate_with(
        &self,
        sealer: &Arc<dyn Sealer>,
    ) -> Result<(DataKey, Option<OpenDataKey>), SealerError> {
        if let Some(keyholder) = self.keyring.keyholder() {
            let record = sealer.generate_for(keyholder, &self.cluster_id).await?;
            return Ok((record, None));
        }

        let (record, open) = sealer.generate(&self.cluster_id).await?;
        Ok((record, Some(OpenDataKey::InProcess(Arc::new(open)))))
    }

    async fn unwrap_data_key(&self, data_key: &DataKey) -> Result<OpenDataKey, KeyLoaderError> {
        let sealer = self.sealer(&data_key.sealer)?;
        let Some(keyholder) = self.keyring.keyholder() else {
            let plain = sealer.unwrap(data_key, &self.cluster_id).await?;
            return Ok(OpenDataKey::InProcess(Arc::new(plain)));
        };

        let keyholder_restarts = self.index().keyholder_restarts;
        sealer
            .open_in(keyholder, data_key, &self.cluster_id)
            .await?;
        Ok(OpenDataKey::InKeyholder(keyholder_restarts))
    }

    fn require_open(&self, data_key: &[u8; 16]) -> Result<OpenDataKey, KeyLoaderError> {
        self.index()
            .get_open(data_key)
            .ok_or(KeyLoaderError::NotOpen {
                data_key: *data_key,
            })
    }

    /// Loads a key if its data key is open; otherwise it waits in the index.
    fn load_or_wait(self: &Arc<Self>, index: &mut DataKeyIndex, sealed: Arc<SealedKey>) {
        match index.get_open(&sealed.data_key) {
            Some(OpenDataKey::InKeyholder(_)) => self.send_to_keyholder(index, vec![sealed]),
            Some(OpenDataKey::InProcess(data_key)) => {
                let unsealed = unseal(&data_key, &self.cluster_id, &sealed);
                self.store_unsealed(index, &sealed, unsealed);
            }
            // The key was resealed under a data key that is not unwrapped yet, but its secret is
            // already in the keyring.
            None if self.keyring.is_usable(&sealed.public_key) => {}
            None => index.add_waiting(sealed),
        }
    }

    /// Puts an unsealed secret into the keyring, or records that unsealing failed.
    fn store_unsealed(
        &self,
        index: &mut DataKeyIndex,
        sealed: &SealedKey,
        unsealed: Result<SecretKey, Error>,
    ) {
        match unsealed {
            Ok(secret) => {
                self.keyring.insert_secret(sealed.public_key, &secret);
            }
            Err(error) => {
                metrics::counter!("consigner_keys_not_opened_total").increment(1);
                tracing::error!(validator = %sealed.public_key, %error, "this node cannot decrypt one of the cluster's keys");
                if !self.keyring.is_usable(&sealed.public_key) {
                    index.record_failed_key(sealed.public_key, error);
                }
            }
        }
    }

    /// Removes a key from the keyring. The removal is polled once here, which makes the key
    /// unusable at once. If signing calls are in flight, a background task waits for them; their
    /// signatures are dropped.
    fn release(self: &Arc<Self>, index: &mut DataKeyIndex, public_key: &PublicKey) {
        let keyring = Arc::clone(&self.keyring);
        let public_key = *public_key;
        let mut removal = async move { keyring.remove(&public_key).await }.boxed();
        if (&mut removal).now_or_never().is_some() {
            return;
        }

        index.pending_operations += 1;
        let loader = Arc::clone(self);
        tokio::spawn(async move {
            removal.await;
            loader.index().pending_operations -= 1;
            loader.changed.send_replace(());
        });
    }

    fn index(&self) -> MutexGuard<'_, DataKeyIndex> {
        // Only plain assignments happen under the lock, so a panic leaves no broken state.
        self.index.lock()
    }
}

impl fmt::Debug for KeyLoader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "KeyLoader({:?}, {:?})",
            self.keyring, self.sealers
        )
    }
}
