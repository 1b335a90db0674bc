//! Requests and their answers. Requests start in frame order and may complete in any order. No
//! secret is sent in the clear.
//!
//! The keyholder keeps validator keys and data keys until the connection ends, and master keys
//! until it exits.

use super::kms::{Progress, SignedDecrypt};
use super::shares::{Host, OrderAnswer, Partials, ShareRequest, ShareStatus};
use super::{Parcel, Recipient, Refusal};
use crate::sealing::Fingerprint;
use crate::sign_queue::SignPriority;
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signable, Signature};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

/// What a node asks of its keyholder.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Return the keyholder's [`Identity`], attested for this nonce.
    Attest(Root),
    /// Return the keyholder's [`Status`], once its watermarks are on disk.
    Status,
    /// Add a master key of the local sealer.
    Unlock(Parcel),
    /// Generate a data key for a cluster under the given master key, or by default under the
    /// keyholder's own.
    NewDataKey(ClusterId, Option<Fingerprint>),
    /// Decrypt and keep the data key with this cluster and id.
    OpenDataKey(ClusterId, [u8; 16], DataKeySecret),
    /// Erase all data keys except these.
    KeepDataKeys(Vec<[u8; 16]>),
    /// Unseal these keys and sign with them from now on.
    Hold(Vec<SealedKey>),
    /// Erase a key; answered when its signing calls have ended.
    Release(PublicKey),
    /// Sign a message.
    Sign(SignRequest),
    /// Whether keys may be sealed under this data key.
    MaySeal([u8; 16]),
    /// Seal the secret of this validator under a data key.
    Seal([u8; 16], PublicKey, Parcel),
    /// Seal a key under another data key.
    Reseal([u8; 16], SealedKey),
    /// Encrypt master keys and data keys for the enclave of this attestation document.
    HandOver(ByteBuf),
    /// Whether the enclave image names the KMS key with this ARN.
    NamesKmsKey(String),
    /// Start a call to KMS that decrypts a data key.
    CallKms(SignedDecrypt),
    /// Continue this call with bytes from KMS.
    RelayKms(u64, ByteBuf),
    /// Act as a holder of threshold keys.
    Shares(Host, ShareRequest),
}

/// How a data key reaches the keyholder.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DataKeySecret {
    /// Wrapped by a master key that the keyholder has.
    Wrapped(DataKey),
    /// From the node, or from another enclave.
    Parcel(Parcel),
    /// KMS's `CiphertextForRecipient`.
    Envelope(ByteBuf),
}

/// What a permit says, together with the message that its root was computed from. A keyring takes
/// the same request, whether it is in the node or in a keyholder.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SignRequest {
    pub public_key: PublicKey,
    /// The message, from which the keyring computes the signing root itself.
    pub signable: Signable,
    /// The root that the node permitted. It is only compared with the keyring's own.
    pub signing_root: Root,
    /// Whether the cluster committed the decision to sign.
    pub is_agreed: bool,
    /// The request's priority in the signing queue.
    pub priority: SignPriority,
}

impl SignRequest {
    /// Checks that the root is the message's, and that a block, an attestation or an exit was
    /// agreed and does not pass as anything else.
    pub fn check(&self) -> Result<(), Refusal> {
        let needs_commit = self.signable.object.duty().is_some();
        if !self.signable.fits_domain() {
            return Err(if needs_commit {
                Refusal::WrongRoot(self.public_key)
            } else {
                Refusal::NotAgreed(self.public_key)
            });
        }
        if needs_commit && !self.is_agreed {
            return Err(Refusal::NotAgreed(self.public_key));
        }
        if self.signable.signing_root() != self.signing_root {
            return Err(Refusal::WrongRoot(self.public_key));
        }
        Ok(())
    }
}

/// The outcome of a request.
pub type Reply = Result<Answer, Refusal>;

/// The result of a successful request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Success, with nothing to return.
    Done,
    /// For [`Request::Attest`].
    Identity(Identity),
    /// For [`Request::Status`].
    Status(Status),
    /// For [`Request::NewDataKey`].
    DataKey(DataKey),
    /// For [`Request::Hold`]: the keys that could not be unsealed.
    NotHeld(Vec<PublicKey>),
    /// For [`Request::Sign`].
    Signature(Signature),
    /// For [`Request::Seal`] and [`Request::Reseal`].
    Sealed(SealedKey),
    /// For [`Request::HandOver`].
    HandOver(HandOver),
    /// For [`Request::NamesKmsKey`] and [`Request::MaySeal`].
    Whether(bool),
    /// For [`Request::CallKms`] and [`Request::RelayKms`].
    Kms(Progress<()>),
    /// For [`ShareRequest::Sign`].
    Partials(Partials),
    /// For [`ShareRequest::Order`].
    Order(Box<OrderAnswer>),
    /// For any other [`ShareRequest`].
    Shares(ShareStatus),
    /// For [`ShareRequest::List`].
    Listed(Vec<PublicKey>),
}

/// The public keys of a keyholder. It generates new ones each time it starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// SHA-256 of its TLS key.
    pub tls_key: Root,
    /// The public key to which parcels for this keyholder are encrypted.
    pub recipient: Recipient,
    /// SHA-256 of the TLS key of the node that it serves.
    pub node_key: Root,
    /// SHA-256 of its settings, which name its master key.
    pub settings: Root,
    /// An enclave's attestation document. Its user data holds the four fields above.
    pub document: Option<ByteBuf>,
}

impl Identity {
    /// The user data of its attestation document.
    #[must_use]
    pub fn user_data(&self) -> Vec<u8> {
        [
            self.tls_key.0,
            self.recipient.0.0,
            self.node_key.0,
            self.settings.0,
        ]
        .concat()
    }

    /// The identity that a document attests.
    #[must_use]
    pub fn from_user_data(user_data: &[u8]) -> Option<Self> {
        let (&[tls_key, recipient, node_key, settings], []) = user_data.as_chunks() else {
            return None;
        };

        let recipient = Recipient(Root(recipient));
        Some(Self {
            tls_key: Root(tls_key),
            recipient,
            node_key: Root(node_key),
            settings: Root(settings),
            document: None,
        })
    }
}

/// A keyholder's report on its state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The number of validator keys loaded.
    pub keys: u64,
    /// Whether all keys are in locked memory.
    pub is_memory_locked: bool,
    /// Whether the kernel enforces Landlock; seccomp is always on.
    pub has_landlock: bool,
    /// The master keys that it has.
    pub master_keys: Vec<Fingerprint>,
    /// The master key that the keyholder was started with, or that its image names.
    pub own_master_key: Option<Fingerprint>,
    /// Connections and frames that it refused since the last status, and how many of each kind.
    pub refusals: Vec<(Refusal, u64)>,
}

/// The secrets of one enclave, for another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// Master keys of the local sealer.
    pub master_keys: Vec<Parcel>,
    /// Data keys, by id.
    pub data_keys: Vec<([u8; 16], Parcel)>,
}
