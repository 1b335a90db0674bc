//! Sealers wrap new data keys and unwrap existing ones: with a key file or passphrase, AWS KMS or
//! Vault.
//!
//! Any configured sealer can unwrap data keys, but only the sealer in use wraps new ones. A wrapped
//! data key is bound to its cluster and its own id.

mod keyholder;
mod local;
mod passphrase;

use crate::keyholder::{DataKeySecret, Keyholder, KeyholderError, Parcel};
use crate::memory::scrubbed;
use crate::remote::CallError;
use crate::sealing::record::RemoteRecord;
use crate::sealing::{KeyFileError, MasterKey, PlainDataKey, UnwrapError};
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;

pub use keyholder::{KeyholderSealer, ReadLocalSealer};
pub use local::LocalSealer;
pub use passphrase::PASSPHRASE_MEMORY_BYTES;

/// Name of this sealer in [`DataKey::sealer`].
pub const AWS_KMS_SEALER: &str = "aws-kms";
/// Name of this sealer in [`DataKey::sealer`].
pub const VAULT_TRANSIT_SEALER: &str = "vault-transit";

/// Wraps and unwraps data keys under a master key that is stored elsewhere.
pub trait Sealer: Send + Sync {
    /// `local`, `aws-kms` or `vault-transit`, as in [`DataKey::sealer`].
    fn kind(&self) -> &'static str;

    /// The current master key, for display: a fingerprint, the ID of a KMS key, or a path in Vault.
    /// It contains no secret.
    fn master(&self) -> String;

    /// An identifier of the current master key that is the same on every node, however each node's
    /// configuration refers to the key. `None` while it is not known.
    fn master_id(&self) -> Option<String> {
        Some(self.master())
    }

    /// Checks that the files read at startup are unchanged. With a data key, checks only the file
    /// that unwraps it. Blocks on the file system.
    fn check_files(&self, _only_for: Option<&DataKey>) -> Result<(), KeyFileError> {
        Ok(())
    }

    /// Whether the node reads the master key from a file and gives it to its keyholder.
    fn gives_master_key(&self) -> bool {
        false
    }

    /// Whether a data key is wrapped under the current master key. If not, `rewrap` replaces it.
    fn is_current(&self, data_key: &DataKey) -> bool;

    /// Asks the service which master key is current, since an alias may have been moved or a key
    /// rotated. Call this before `rewrap` relies on [`is_current`](Self::is_current). It does
    /// nothing for the local sealer.
    fn refresh<'a>(&'a self, _cluster_id: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Generates a random data key for a cluster. Returns its wrapped record for the replicated
    /// state, and its plaintext.
    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>>;

    /// Decrypts a wrapped data key of a cluster.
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

    /// Generates a data key on a node with a keyholder. Only the wrapped record is returned; unwrap
    /// it with [`open_in`](Self::open_in).
    fn generate_for<'a>(
        &'a self,
        _keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<DataKey, SealerError>> {
        Box::pin(async move { Ok(self.generate(cluster_id).await?.0) })
    }

    /// Makes a data key available in the keyholder. By default it is unwrapped in this process and
    /// forwarded; a sealer can override this to keep the plaintext out of the node.
    fn open_in<'a>(
        &'a self,
        keyholder: &'a Keyholder,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move {
            forward_to_keyholder(self.unwrap(data_key, cluster_id).await?, keyholder).await
        })
    }
}

/// Sends an unwrapped data key to the keyholder, and erases this process's copy.
pub async fn forward_to_keyholder(
    plain: PlainDataKey,
    keyholder: &Keyholder,
) -> Result<(), SealerError> {
    let cluster_id = *plain.cluster_id();
    let id = *plain.id();
    let recipient = keyholder.recipient()?;
    let parcel =
        scrubbed(move || Parcel::of_data_key(&plain, &recipient)).map_err(SealerError::Config)?;

    Ok(keyholder
        .open_data_key(cluster_id, id, DataKeySecret::Parcel(parcel))
        .await?)
}

/// Why a data key could not be generated or unwrapped. Messages name calls and keys, never secrets.
#[derive(Debug, thiserror::Error)]
pub enum SealerError {
    /// The record is damaged, or belongs to another cluster, master key or sealer.
    #[error(transparent)]
    Record(#[from] UnwrapError),
    /// The system gave no randomness for a new data key.
    #[error("cannot generate a data key: {0}")]
    NewDataKey(Error),
    /// The sealer cannot be set up with these settings.
    #[error("the sealer cannot be set up: {0}")]
    Config(Error),
    /// A call to the service failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The keyholder is unavailable or refused the request.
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
    /// The first entry is the sealer in use.
    all: Vec<Arc<dyn Sealer>>,
}

impl Sealers {
    /// `in_use` wraps new data keys; `others` only unwrap. If several sealers have the same kind,
    /// the first is used.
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

    /// All sealers, starting with the one in use.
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

/// The master key needed to unwrap a data key: a fingerprint, a KMS key or a key in Vault. `None`
/// if the record cannot be parsed.
#[must_use]
pub fn master_key_of(data_key: &DataKey) -> Option<String> {
    for sealer in [AWS_KMS_SEALER, VAULT_TRANSIT_SEALER] {
        if let Ok(record) = RemoteRecord::parse(data_key, sealer) {
            return Some(record.master_key.to_owned());
        }
    }

    MasterKey::fingerprint_in(data_key).ok().map(hex::encode)
}

#[cfg(test)]
mod tests;
