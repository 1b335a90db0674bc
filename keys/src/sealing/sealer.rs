//! The interface of all sealers: wrap new data keys and unwrap existing ones.
//!
//! All configured sealers unwrap; only the one in use wraps. A wrapped data key is bound to its
//! cluster and its own id.

use super::{KeyFileError, PlainDataKey, UnwrapError};
use crate::keyholder::{DataKeySecret, Keyholder, KeyholderError, Parcel};
use crate::memory::scrubbed;
use crate::remote::CallError;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;

/// Wraps and opens data keys under a master key that is stored elsewhere.
pub trait Sealer: Send + Sync {
    /// `local`, `aws-kms` or `vault-transit`, as in [`DataKey::sealer`].
    fn kind(&self) -> &'static str;

    /// The current master key, for display: a fingerprint, the id of a KMS key, a path in Vault. No
    /// secret.
    fn master(&self) -> String;

    /// The current master key as every node names it, however its configuration spells it; `None`
    /// while it is not known.
    fn master_id(&self) -> Option<String> {
        Some(self.master())
    }

    /// Checks that the files read at the start are unchanged, or only the file that opens the given
    /// data key. Blocks on the file system.
    fn check_files(&self, _only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        Ok(())
    }

    /// Whether the node reads the master key from a file and gives it to its keyholder.
    fn gives_master_key(&self) -> bool {
        false
    }

    /// Whether a data key is wrapped under the current master key; if not, `rewrap` has something
    /// to do.
    fn is_current(&self, data_key: &DataKey) -> bool;

    /// Asks the service which master key is current, for [`is_current`](Self::is_current): an alias
    /// may have been moved, a key rotated. To be called before `rewrap` decides; a local sealer has
    /// nothing to ask.
    fn refresh<'a>(&'a self, _cluster_id: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Makes a random data key for a cluster: wrapped for the replicated state, and open for use.
    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>>;

    /// Opens a wrapped data key of a cluster.
    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>>;

    /// [`refresh`](Self::refresh) on a node with a keyholder.
    fn refresh_for<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        self.refresh(cluster_id)
    }

    /// Makes a data key that [`open_in`](Self::open_in) opens.
    fn generate_for<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<DataKey, SealerError>> {
        Box::pin(async move { Ok(self.generate(cluster_id).await?.0) })
    }

    /// Opens a data key in a keyholder. Unless the sealer has a better way, it passes through this
    /// process.
    fn open_in<'a>(
        &'a self,
        keyholder: &'a Keyholder,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move { pass_on(self.unwrap(data_key, cluster_id).await?, keyholder).await })
    }
}

/// Opens a data key in the keyholder, and erases it here.
pub(super) async fn pass_on(plain: PlainDataKey, keyholder: &Keyholder) -> Result<(), SealerError> {
    let cluster_id = *plain.cluster_id();
    let id = *plain.id();
    let recipient = keyholder.recipient()?;
    let parcel =
        scrubbed(move || Parcel::of_data_key(&plain, &recipient)).map_err(SealerError::Config)?;

    Ok(keyholder
        .open_data_key(cluster_id, id, DataKeySecret::Parcel(parcel))
        .await?)
}

/// Why a data key could not be made or opened. Names calls and keys, never secrets.
#[derive(Debug, thiserror::Error)]
pub enum SealerError {
    /// The record does not open here: damaged, another cluster's, another master key's, another
    /// sealer's.
    #[error(transparent)]
    Record(#[from] UnwrapError),
    /// The system gave no randomness for a new data key.
    #[error("cannot make a data key: {0}")]
    NewDataKey(Error),
    /// The sealer cannot be set up with these settings.
    #[error("the sealer cannot be set up: {0}")]
    Config(Error),
    /// A call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The keyholder is gone, or refuses.
    #[error(transparent)]
    Keyholder(#[from] KeyholderError),
}

impl SealerError {
    /// Whether the same attempt can succeed later without a change of this node's configuration:
    /// the service is unreachable, busy or sealed, or access was revoked and may be restored. False
    /// for damage and foreign records.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Record(_) | Self::Config(_) => false,
            Self::NewDataKey(_) | Self::Keyholder(_) => true,
            Self::Call(error) => error.failure.is_transient(),
        }
    }
}

/// The configured sealers, one of each kind, and which of them is in use.
#[derive(Clone)]
pub struct Sealers {
    /// The first is in use.
    all: Vec<Arc<dyn Sealer>>,
}

impl Sealers {
    /// `in_use` wraps new data keys; `others` only open. Of several sealers of one kind the first
    /// counts.
    #[must_use]
    pub fn new(in_use: Arc<dyn Sealer>, others: Vec<Arc<dyn Sealer>>) -> Self {
        let mut all = vec![in_use];
        all.extend(others);
        Self { all }
    }

    /// The sealer that wraps new data keys.
    #[must_use]
    pub fn in_use(&self) -> &Arc<dyn Sealer> {
        &self.all[0]
    }

    /// The sealer of a kind, if it is configured.
    #[must_use]
    pub fn get(&self, kind: &str) -> Option<&Arc<dyn Sealer>> {
        self.all.iter().find(|sealer| sealer.kind() == kind)
    }

    /// All of them, the one in use first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn Sealer>> {
        self.all.iter()
    }
}

impl fmt::Debug for Sealers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_list()
            .entries(
                self.all
                    .iter()
                    .map(|sealer| (sealer.kind(), sealer.master())),
            )
            .finish()
    }
}
