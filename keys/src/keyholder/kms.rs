//! The messages for a `kms:Decrypt` call whose TLS connection terminates in the keyholder. The node
//! signs the request with its AWS credentials and relays the encrypted bytes.

use consigner_rules::primitives::ClusterId;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;

/// The headers that the node may set. The keyholder writes all other headers, so the node cannot
/// change the KMS operation or the HTTP framing.
pub const NODE_HEADERS: [&str; 7] = [
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    "authorization",
    "user-agent",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-user-agent",
];

/// The encryption context of a data key.
#[must_use]
pub fn encryption_context(cluster_id: &ClusterId, data_key: &[u8; 16]) -> HashMap<String, String> {
    HashMap::from([
        (
            "consigner:cluster-id".to_owned(),
            hex::encode(cluster_id.as_bytes()),
        ),
        ("consigner:data-key-id".to_owned(), hex::encode(data_key)),
    ])
}

/// The node's part of the request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedDecrypt {
    /// The cluster of the data key.
    pub cluster_id: ClusterId,
    /// The id of the data key.
    pub data_key: [u8; 16],
    /// Some of [`NODE_HEADERS`], with their values.
    pub headers: Vec<(String, String)>,
    /// The JSON that the signature covers.
    pub body: String,
}

/// Prints only the data key ID, because the headers contain credentials.
impl fmt::Debug for SignedDecrypt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SignedDecrypt({})", hex::encode(self.data_key))
    }
}

/// The state of a KMS call. `T` stands for the data key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress<T> {
    /// The node sends these bytes, if any, to KMS, and passes back the next bytes it receives.
    Relay {
        /// Identifies the call in the next request.
        call: u64,
        /// TLS records.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// KMS returned the data key.
    Opened(T),
    /// KMS answered with another status than 200.
    Refused {
        /// The HTTP status.
        status: u16,
        /// KMS's own error document; empty if it sent anything else.
        body: String,
    },
}

impl<T> Progress<T> {
    /// Hands the data key, if there is one, to `store`, and returns the state without it.
    pub fn store_data_key_with<E>(
        self,
        store: impl FnOnce(T) -> Result<(), E>,
    ) -> Result<Progress<()>, E> {
        Ok(match self {
            Self::Relay { call, bytes } => Progress::Relay { call, bytes },
            Self::Opened(data_key) => Progress::Opened(store(data_key)?),
            Self::Refused { status, body } => Progress::Refused { status, body },
        })
    }
}

/// Why the keyholder aborted a call to KMS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KmsFault {
    /// The request names a different KMS key from the one in the enclave image.
    #[error(
        "the keyholder's image was not built for this KMS key; use the KMS key that is set in \
         the image, or build an image for this key"
    )]
    OtherKey,
    /// The request is too long, or has a header or field that it must not have.
    #[error(
        "the keyholder rejected the KMS request as malformed; run the same release in node and \
         keyholder"
    )]
    BadRequest,
    /// The call is unknown or has expired.
    #[error(
        "the keyholder has dropped the call to KMS: the call took too long, or too many calls \
         were under way"
    )]
    Dropped,
    /// The server's certificate was rejected.
    #[error(
        "the server has no valid certificate for kms.REGION.amazonaws.com. The certificate must \
         come from a CA that the keyholder's image trusts. Check the endpoint, and that no proxy \
         intercepts TLS"
    )]
    Untrusted,
    /// TLS failed otherwise.
    #[error("the keyholder's TLS connection to KMS failed; check that the endpoint speaks HTTPS")]
    Tls,
    /// The response is too long, or is not HTTP.
    #[error("the keyholder cannot parse the KMS response; check the endpoint")]
    BadResponse,
    /// KMS ignored the attestation document.
    #[error(
        "this KMS ignores attestation documents: it returned a plaintext key, or no key, instead \
         of a key encrypted for the enclave (CiphertextForRecipient); check the endpoint"
    )]
    NoEnvelope,
    /// The envelope cannot be decrypted.
    #[error("the envelope from KMS holds no data key for this keyholder")]
    BadEnvelope,
}
