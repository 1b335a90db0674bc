//! The keyring: keeps unsealed keys in locked memory and signs the messages that it has checked.
//!
//! There is no other way to get a signature, and no way to read a secret back. With a keyholder,
//! the keyring only tracks which keys the keyholder has and forwards the requests to it.

mod pool;
mod store;
#[cfg(test)]
pub(crate) mod tests;

use crate::bls::SecretKey;
use crate::keyholder::{Keyholder, KeyholderError, Refusal, SignRequest};
use crate::root_cache::{HASHED_ROOTS_DEFAULT, RootCache};
use crate::sealing::{PlainDataKey, unseal};
use crate::sign_queue::QUEUE_DEFAULT;
use consigner_base::error::Error;
use consigner_base::trace::{Kind, Span};
use consigner_rules::command::SealedKey;
use consigner_rules::primitives::{ClusterId, PublicKey, Signature};
use pool::{Pool, SignJob};
use store::KeyStore;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::thread;
use tokio::sync::oneshot;

/// How a keyring is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyringOptions {
    /// Signing threads; by default one per core, since signing is computation only.
    pub threads: usize,
    /// The limit of requests waiting for a signing thread; more fail with
    /// [`SignError::Overloaded`].
    pub queue: usize,
    /// How many signing roots have their curve points and tables cached.
    pub hashed_roots: usize,
}

impl Default for KeyringOptions {
    fn default() -> Self {
        let threads = thread::available_parallelism().map_or(1, Into::into);
        Self {
            threads,
            queue: QUEUE_DEFAULT,
            hashed_roots: HASHED_ROOTS_DEFAULT,
        }
    }
}

/// Why signing failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The key is not held here, or was removed while the call was under way.
    #[error("this node does not hold the key")]
    UnknownKey,
    /// The unsealed secret does not match the public key. It never signs, and an error is logged
    /// with the key.
    #[error("the unsealed secret does not belong to the public key; import the key again")]
    Mismatch,
    /// The request fails [`SignRequest::check`], which is a bug in the node. An error is logged.
    #[error("the message is not the one that was permitted")]
    NotPermitted,
    /// The queue is full.
    #[error("too many signing requests are queued; try again")]
    Overloaded,
    /// The keyring was stopped.
    #[error("the keyring has stopped")]
    Stopped,
    /// The keyholder is unavailable or refused the request.
    #[error(transparent)]
    Keyholder(KeyholderError),
}

impl From<KeyholderError> for SignError {
    fn from(error: KeyholderError) -> Self {
        match error {
            KeyholderError::Refused(Refusal::UnknownKey) => Self::UnknownKey,
            KeyholderError::Refused(Refusal::Overloaded) => Self::Overloaded,
            KeyholderError::Refused(_)
            | KeyholderError::Gone
            | KeyholderError::Silent
            | KeyholderError::Unexpected => Self::Keyholder(error),
        }
    }
}

/// The keys of one node.
pub struct Keyring {
    keys: Arc<KeyStore>,
    signer: Signer,
}

/// Where the secrets live and the signatures are computed.
enum Signer {
    InProcess(Pool),
    Keyholder(Arc<Keyholder>),
}

impl Keyring {
    /// Starts the signing threads. Dropping the keyring ends them after their current signature.
    pub fn new(options: &KeyringOptions) -> io::Result<Self> {
        let roots = RootCache::new(options.hashed_roots);
        let signer = Signer::InProcess(Pool::start(options.threads, options.queue, roots)?);
        Ok(Self {
            keys: Arc::new(KeyStore::new()),
            signer,
        })
    }

    /// A keyring whose secrets are in a keyholder.
    #[must_use]
    pub fn with_keyholder(keyholder: Arc<Keyholder>) -> Self {
        Self {
            keys: Arc::new(KeyStore::new()),
            signer: Signer::Keyholder(keyholder),
        }
    }

    /// The keyholder, if the secrets are in one.
    #[must_use]
    pub const fn keyholder(&self) -> Option<&Arc<Keyholder>> {
        match &self.signer {
            Signer::InProcess(_) => None,
            Signer::Keyholder(keyholder) => Some(keyholder),
        }
    }

    /// Signs a request that passes [`SignRequest::check`]. This is the only way to get a signature.
    ///
    /// Waits for a signing thread without blocking. Dropping the future cancels the work.
    /// [`Self::remove`] of the key waits for the future, so poll it or drop it.
    pub async fn sign(&self, request: SignRequest) -> Result<Signature, SignError> {
        let guard = self
            .keys
            .acquire_guard(&request.public_key)
            .ok_or(SignError::UnknownKey)?;

        let span = Span::child("sign", Kind::Internal);
        let result = match &self.signer {
            Signer::InProcess(pool) => {
                request.check().map_err(|refusal| {
                    tracing::error!(?refusal, "the keyring refused a request of its own node");
                    SignError::NotPermitted
                })?;

                let (reply, result) = oneshot::channel();
                pool.submit(
                    SignJob {
                        public_key: request.public_key,
                        signing_root: request.signing_root,
                        key_guard: guard.clone(),
                        reply,
                        span,
                    },
                    request.priority,
                )?;
                result.await.unwrap_or(Err(SignError::Stopped))
            }
            Signer::Keyholder(keyholder) => {
                let result = keyholder.sign(request).await;
                span.end(|record| {
                    if let Err(error) = &result {
                        record.fail(error);
                    }
                });
                result.map_err(SignError::from)
            }
        };

        // If the key was removed in the meantime, drop the signature instead of returning it.
        // `remove` waits for `guard`, which lives until this call has ended.
        if guard.is_removed() {
            return Err(SignError::UnknownKey);
        }

        result
    }

    /// Unseals a key and stores it. Checking its public key is deferred to its first signature,
    /// which saves 113 us here.
    ///
    /// Returns whether the key was stored. An existing entry is replaced only if its secret was
    /// found not to match the public key.
    pub fn insert(
        &self,
        sealed: &SealedKey,
        data_key: &PlainDataKey,
        cluster_id: &ClusterId,
    ) -> Result<bool, Error> {
        let secret = unseal(data_key, cluster_id, sealed)?;
        Ok(self.insert_secret(sealed.public_key, &secret))
    }

    /// Stores an unsealed secret; see [`Self::insert`].
    pub(crate) fn insert_secret(&self, public_key: PublicKey, secret: &SecretKey) -> bool {
        self.keys.insert(public_key, Some(secret))
    }

    /// Records that the keyholder was given this key.
    pub(crate) fn record_sent_to_keyholder(&self, public_key: PublicKey) {
        self.keys.insert(public_key, None);
    }

    /// Records that the keyholder no longer has this key.
    pub(crate) fn record_lost_by_keyholder(&self, public_key: &PublicKey) {
        self.keys.unlink(public_key);
    }

    /// Whether the key is in the keyring and its secret has not been found to mismatch the public
    /// key.
    pub(crate) fn is_usable(&self, public_key: &PublicKey) -> bool {
        self.keys.is_usable(public_key)
    }

    /// Whether the secret in this process belongs to the public key. Computed once for each key.
    #[must_use]
    pub fn is_genuine(&self, public_key: &PublicKey) -> bool {
        let guard = self.keys.acquire_guard(public_key);
        guard.is_some_and(|guard| guard.verified_secret(public_key).is_some())
    }

    /// Removes a key and returns whether it was held, once every signing call that used it has
    /// ended.
    ///
    /// No signature of the key is returned afterwards: calls in flight end with
    /// [`SignError::UnknownKey`], and the secret is erased. The key is gone from the first poll on,
    /// even if this future is dropped while it waits.
    pub async fn remove(&self, public_key: &PublicKey) -> bool {
        let Some(key) = self.keys.unlink(public_key) else {
            return false;
        };

        if let Some(keyholder) = self.keyholder() {
            // Not awaited, so that a hung keyholder cannot block a deletion. Any signature that it
            // still returns for this key is dropped by `sign`.
            keyholder.release(*public_key);
        }

        self.keys.until_unused(key).await;
        true
    }

    /// Takes a guard on a key, as a signing call does, so that tests can delay its removal.
    #[cfg(test)]
    pub(crate) fn acquire_guard(&self, public_key: &PublicKey) -> Option<impl Sized + use<>> {
        self.keys.acquire_guard(public_key)
    }

    #[must_use]
    pub fn contains(&self, public_key: &PublicKey) -> bool {
        self.keys.contains(public_key)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The public keys held, in no order.
    #[must_use]
    pub fn public_keys(&self) -> Vec<PublicKey> {
        self.keys.public_keys()
    }

    /// Requests that wait for a signing thread now, for metrics.
    #[must_use]
    pub fn queued(&self) -> usize {
        match &self.signer {
            Signer::InProcess(pool) => pool.queued(),
            Signer::Keyholder(keyholder) => keyholder.unanswered_count(),
        }
    }

    /// Whether all secrets stored so far are in locked memory. If not, a log message explains how
    /// to fix it.
    #[must_use]
    pub fn is_memory_locked(&self) -> bool {
        match &self.signer {
            Signer::InProcess(_) => self.keys.is_memory_locked(),
            Signer::Keyholder(keyholder) => keyholder
                .status()
                .is_none_or(|status| status.is_memory_locked),
        }
    }

    /// Refuses new requests but signs those already queued, for a graceful stop.
    pub fn stop(&self) {
        if let Signer::InProcess(pool) = &self.signer {
            pool.close();
        }
    }

    #[cfg(test)]
    fn roots(&self) -> &RootCache {
        let Signer::InProcess(pool) = &self.signer else {
            panic!("the keyholder has the roots")
        };
        &pool.roots
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Keyring({} keys)", self.len())
    }
}
