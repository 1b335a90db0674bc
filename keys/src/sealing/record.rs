//! The format and the errors that the wrapped data keys of all sealers share.

use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;

/// Why this node cannot unwrap a data key. Retrying does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnwrapError {
    /// The data key was wrapped by another kind of sealer.
    #[error(
        "data key {} was wrapped by the sealer {sealer:?}, not by {own:?}",
        hex::encode(data_key)
    )]
    OtherSealer {
        /// Id of the data key.
        data_key: [u8; 16],
        /// The sealer that wrapped it.
        sealer: String,
        /// The sealer that was asked to unwrap the data key.
        own: &'static str,
    },
    /// Truncated or padded.
    #[error(
        "data key {} has {got} wrapped bytes, which is not a valid length for its format",
        hex::encode(data_key)
    )]
    Length {
        /// Id of the data key.
        data_key: [u8; 16],
        /// Bytes found.
        got: usize,
    },
    /// The record was written by a newer release.
    #[error(
        "data key {} has format {format}; this version reads {own}",
        hex::encode(data_key)
    )]
    Format {
        /// Id of the data key.
        data_key: [u8; 16],
        /// The format of the record.
        format: u8,
        /// The format that this version reads.
        own: u8,
    },
    /// This node's key file or passphrase differs from the one that wrapped the data key.
    #[error(
        "data key {} was wrapped under the key file with fingerprint {wrapped}, but this node's \
         key file has {own}. Place the same key file or passphrase on every node, and list older \
         ones in previous-key-files or previous-passphrase-files",
        hex::encode(data_key)
    )]
    OtherKeyFile {
        /// Id of the data key.
        data_key: [u8; 16],
        /// Fingerprint in the record.
        wrapped: String,
        /// Fingerprint of this node's key file.
        own: String,
    },
    /// Another cluster's data key.
    #[error(
        "data key {} belongs to cluster {wrapped}, not to {cluster}",
        hex::encode(data_key)
    )]
    OtherCluster {
        /// Id of the data key.
        data_key: [u8; 16],
        /// The cluster in the record.
        wrapped: ClusterId,
        /// The expected cluster.
        cluster: ClusterId,
    },
    /// Damaged, or another data key's record.
    #[error(
        "data key {} was altered, or its record belongs to another data key",
        hex::encode(data_key)
    )]
    Altered {
        /// Id of the data key.
        data_key: [u8; 16],
    },
}

/// Checks that the record has the expected sealer kind and version, and returns the bytes after the
/// version.
pub(crate) fn checked_body<'a>(
    data_key: &'a DataKey,
    expected_sealer: &'static str,
    version: u8,
) -> Result<&'a [u8], UnwrapError> {
    let id = data_key.id;
    if data_key.sealer != expected_sealer {
        return Err(UnwrapError::OtherSealer {
            data_key: id,
            sealer: data_key.sealer.clone(),
            own: expected_sealer,
        });
    }

    // Check the version before the length, because a newer format may have a different length.
    match data_key.wrapped.split_first() {
        None => Err(length_error(data_key)),
        Some((format, body)) if *format == version => Ok(body),
        Some((format, _)) => Err(UnwrapError::Format {
            data_key: id,
            format: *format,
            own: version,
        }),
    }
}

/// A data key that KMS or Vault wrapped: version (1), cluster id (16), length of the master key's
/// name (2, big endian), that name, and the service's ciphertext.
///
/// The name identifies the master key that can unwrap the record, even if the configuration has
/// changed since. The cluster id distinguishes another cluster's record from a damaged one.
pub struct RemoteRecord<'a> {
    pub cluster_id: ClusterId,
    pub master_key: &'a str,
    pub ciphertext: &'a [u8],
}

impl<'a> RemoteRecord<'a> {
    const VERSION: u8 = 1;

    /// `None` if the name of the master key is too long.
    pub fn encode(&self, id: [u8; 16], sealer: &str) -> Option<DataKey> {
        let length = u16::try_from(self.master_key.len()).ok()?.to_be_bytes();
        let header = [
            &[Self::VERSION],
            self.cluster_id.as_bytes().as_slice(),
            &length,
        ]
        .concat();
        let wrapped = [&header, self.master_key.as_bytes(), self.ciphertext].concat();

        Some(DataKey {
            id,
            sealer: sealer.to_owned(),
            wrapped,
        })
    }

    pub fn parse(data_key: &'a DataKey, sealer: &'static str) -> Result<Self, UnwrapError> {
        Self::split(checked_body(data_key, sealer, Self::VERSION)?)
            .ok_or_else(|| length_error(data_key))
    }

    fn split(bytes: &'a [u8]) -> Option<Self> {
        let (cluster_id, bytes) = bytes.split_first_chunk()?;
        let (length, bytes) = bytes.split_first_chunk()?;
        let (master_key, ciphertext) =
            bytes.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let master_key = std::str::from_utf8(master_key)
            .ok()
            .filter(|name| !name.is_empty())?;

        (!ciphertext.is_empty()).then_some(Self {
            cluster_id: ClusterId(*cluster_id),
            master_key,
            ciphertext,
        })
    }
}

pub const fn length_error(data_key: &DataKey) -> UnwrapError {
    UnwrapError::Length {
        data_key: data_key.id,
        got: data_key.wrapped.len(),
    }
}

/// Refuses a record that was wrapped for another cluster.
pub fn check_cluster(
    data_key: &DataKey,
    record_cluster: ClusterId,
    expected_cluster: ClusterId,
) -> Result<(), UnwrapError> {
    if record_cluster == expected_cluster {
        Ok(())
    } else {
        Err(UnwrapError::OtherCluster {
            data_key: data_key.id,
            wrapped: record_cluster,
            cluster: expected_cluster,
        })
    }
}
