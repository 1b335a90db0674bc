//! What the rest of a node may know of its keys. Nothing here signs, or returns a secret or a
//! handle that could.

use super::describe::describe_keys;
use super::other_holders::OtherHolders;
use super::refusals::Refusals;
use super::votes::VoteOutcomes;
use consigner_base::error::one_line;
use consigner_keys::keyholder::shares::ShareCounts;
use consigner_keys::keyholder::{Identity, KeyholderError, Recipient, Status};
use consigner_keys::sealing::LOCAL_SEALER;
use consigner_keys::{KeyLoader, KeyLoaderStatus, Keyholder};
use consigner_rules::slashing::AttestationMark;
use consigner_rules::{PublicKey, Root};
use consigner_status::{Description, HolderStatus};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for asking a sealer for its current master key; a healthy service answers in
/// milliseconds.
const REFRESH_DEADLINE: Duration = Duration::from_secs(5);

/// The status of the keyring, the sealers and the keyholder. Cheap to clone.
#[derive(Clone)]
pub struct KeyView {
    pub(crate) loader: Arc<KeyLoader>,
    pub(crate) other_holders: Arc<OtherHolders>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) votes: Arc<VoteOutcomes>,
}

/// A sealer that is configured on this node.
pub struct SealerSummary {
    pub kind: &'static str,
    /// The name of its master key.
    pub master: String,
    /// Whether the node has that key, and gives it to its keyholder.
    pub gives_master_key: bool,
}

impl KeyView {
    #[must_use]
    pub fn is_open(&self, public_key: &PublicKey) -> bool {
        self.loader.keyring().contains(public_key)
    }

    #[must_use]
    pub fn open_count(&self) -> usize {
        let shares = self.share_counts().map_or(0, |counts| counts.open);
        self.loader.keyring().len() + shares as usize
    }

    /// `None` on a node without threshold keys.
    #[must_use]
    pub fn share_counts(&self) -> Option<ShareCounts> {
        self.loader.share_counts()
    }

    /// See [`HolderStatus::refused`].
    #[must_use]
    pub fn refused_count(&self) -> u64 {
        self.refusals.count()
    }

    /// The log's record of a key's votes, without those that the holders did not sign.
    #[must_use]
    pub fn last_signed(&self, key: &PublicKey, logged: AttestationMark) -> AttestationMark {
        self.votes.last_signed(key, logged)
    }

    /// How many requests wait to be signed.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.loader.keyring().queued()
    }

    #[must_use]
    pub fn is_memory_locked(&self) -> bool {
        self.loader.keyring().is_memory_locked()
    }

    #[must_use]
    pub fn status(&self) -> KeyLoaderStatus {
        self.loader.status()
    }

    #[must_use]
    pub fn not_ready_reason(&self) -> Option<String> {
        self.loader
            .not_ready_reason()
            .or_else(|| self.other_holders.shortage.lock().clone())
    }

    pub async fn until_keys_are_missing(&self) {
        self.loader.until_keys_are_missing().await;
    }

    /// This node's report to its peers about its sealers and keys.
    #[must_use]
    pub fn describe(&self) -> Description {
        let holder = self.share_counts().map(|counts| HolderStatus {
            open: counts.open,
            awaited: counts.awaited,
            holders: counts.holders.into(),
            dealings: counts.dealings,
            wrong_holders: self.other_holders.suspects(),
            refused: self.refused_count(),
            ..HolderStatus::default()
        });
        Description {
            not_ready: self.not_ready_reason(),
            holder,
            ..describe_keys(&self.loader)
        }
    }

    pub fn sealers(&self) -> impl Iterator<Item = SealerSummary> {
        self.loader.sealers().iter().map(|sealer| SealerSummary {
            kind: sealer.kind(),
            master: sealer.master().to_string(),
            gives_master_key: sealer.gives_master_key(),
        })
    }

    /// The kind of the sealer that wraps new data keys.
    #[must_use]
    pub fn sealer_in_use(&self) -> &'static str {
        self.loader.sealers().in_use().kind()
    }

    /// Brings the sealers' part of [`Self::status`] up to date, as far as they answer in time.
    pub async fn probe_sealers(&self) {
        let sealers = self.loader.sealers().iter();
        let probes = join_all(sealers.map(|sealer| self.loader.probe_sealer(sealer)));
        let _elapsed = tokio::time::timeout(REFRESH_DEADLINE, probes).await;
    }

    /// Asks the remote sealers for their current master key, because an alias may have been moved
    /// or a key rotated. Returns the errors by sealer kind; a sealer that fails keeps its previous
    /// master key.
    pub async fn refresh_master_keys(&self) -> BTreeMap<&'static str, String> {
        let remote_sealers = self
            .loader
            .sealers()
            .iter()
            .filter(|sealer| sealer.kind() != LOCAL_SEALER);

        let refreshes = remote_sealers.map(|sealer| async move {
            let error =
                match tokio::time::timeout(REFRESH_DEADLINE, self.loader.refresh(sealer)).await {
                    Ok(Ok(())) => return None,
                    Ok(Err(error)) => one_line(&error),
                    Err(_elapsed) => format!("no answer within {} s", REFRESH_DEADLINE.as_secs()),
                };
            Some((sealer.kind(), error))
        });

        join_all(refreshes).await.into_iter().flatten().collect()
    }

    /// `None` if the keys are in the node's own process.
    #[must_use]
    pub fn keyholder(&self) -> Option<KeyholderView<'_>> {
        Some(KeyholderView(self.loader.keyring().keyholder()?))
    }
}

/// The identity and the status of a keyholder.
#[derive(Clone, Copy)]
pub struct KeyholderView<'a>(&'a Keyholder);

impl KeyholderView<'_> {
    pub async fn attest(self, nonce: Root) -> Result<Identity, KeyholderError> {
        self.0.attest(nonce).await
    }

    /// The key to which parcels for this keyholder are encrypted.
    pub fn recipient(self) -> Result<Recipient, KeyholderError> {
        self.0.recipient()
    }

    pub async fn fetch_status(self) -> Result<Status, KeyholderError> {
        self.0.refresh_status().await;
        self.0.status().ok_or(KeyholderError::Gone)
    }

    #[must_use]
    pub fn unavailable_reason(self) -> Option<String> {
        self.0.unavailable_reason()
    }

    #[must_use]
    pub fn not_ready_reason(self) -> Option<String> {
        self.0.not_ready_reason()
    }
}
