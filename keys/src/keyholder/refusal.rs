//! Every error that a keyholder can report. It sends one of these and never free text, so no secret
//! can leak through a message.

use super::kms::KmsFault;
use consigner_rules::threshold::holder::OrderRefusal;
use consigner_rules::{PublicKey, Violation};
use serde::{Deserialize, Serialize};

/// Why the keyholder refuses a request or a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("a connection to the keyholder did not complete its TLS handshake")]
    Handshake,
    #[error(
        "the keyholder serves another node key: a keyholder accepts only the first node that \
         connects. If this node's data directory is new, restart the keyholder; otherwise find \
         out who else connects to the keyholder"
    )]
    ForeignNode,
    #[error("a frame between node and keyholder was truncated")]
    TruncatedFrame,
    #[error("a frame between node and keyholder cannot be read; run the same version of both")]
    MalformedFrame,
    #[error(
        "the keyholder's own watermarks for {0} forbid a signature that the cluster allowed: {1}"
    )]
    Slashable(PublicKey, Violation),
    #[error(
        "the keyholder was asked to sign a block, attestation or exit for {0} that the cluster \
         has not committed"
    )]
    NotAgreed(PublicKey),
    #[error(
        "the keyholder was asked to sign a message for {0} whose signing root or domain is not \
         the permitted one"
    )]
    WrongRoot(PublicKey),
    #[error("the unsealed secret does not belong to {0}; import the key again")]
    Mismatch(PublicKey),
    #[error("the keyholder does not hold the key")]
    UnknownKey,
    #[error("the keyholder is overloaded; try again")]
    Overloaded,
    #[error(
        "the keyholder does not have the key file: run `consigner keyholder unlock`, or set keys.sealer.local.key-file"
    )]
    NoMasterKey,
    #[error("data key {} has not been unwrapped in the keyholder", hex::encode(.0))]
    DataKeyClosed([u8; 16]),
    #[error(
        "the keyholder seals keys only under the master key that it was started or built with; \
         set keys.sealer.use to that key's sealer, then run `consigner keys rewrap`"
    )]
    ForeignMasterKey,
    #[error(
        "the keyholder cannot decrypt a key: the key was altered, or belongs to another cluster"
    )]
    Damaged,
    #[error(
        "a secret was encrypted for another keyholder, or for this keyholder before it \
         restarted; send the secret again"
    )]
    OtherRecipient,
    #[error(
        "the keyholder cannot attest itself: it is not running in an enclave, or its security \
         module failed"
    )]
    NoAttestation,
    #[error(
        "refusing to hand keys to an enclave whose attestation document is not signed under the \
         trusted root CA"
    )]
    UntrustedDocument,
    #[error("refusing to hand keys to an enclave whose attestation document is too old")]
    OldDocument,
    #[error("refusing to hand keys to a debug enclave: the host can read the enclave's memory")]
    DebugEnclave,
    #[error(
        "refusing to hand keys to an enclave whose image signer (PCR8) differs from the one set \
         in this keyholder's image. If no signer is set, both enclaves must run the same image \
         (PCR0)"
    )]
    WrongMeasurement,
    #[error(
        "refusing to hand keys to an enclave whose image was built for a different master key, \
         signer or CA; unlock that enclave, or let it unwrap the data keys through KMS"
    )]
    OtherSettings,
    #[error(
        "refusing to hand keys to an enclave whose host has no IAM role or a different IAM role \
         (PCR3); give all hosts the same role (the image's --host-role, if set) and \
         restart the enclave"
    )]
    OtherRole,
    #[error(
        "the keyholder failed the request, for example because it cannot get random bytes or a \
         data key has already sealed the maximum number of keys"
    )]
    Failed,
    #[error(transparent)]
    Kms(#[from] KmsFault),
    #[error(transparent)]
    Order(#[from] OrderRefusal),
}

impl Refusal {
    /// The metric label, or `None` for refusals that are expected in normal operation.
    #[must_use]
    pub const fn label(&self) -> Option<&'static str> {
        Some(match self {
            Self::UnknownKey
            | Self::Overloaded
            | Self::NoMasterKey
            | Self::DataKeyClosed(_)
            | Self::OtherRecipient
            | Self::Order(_) => {
                return None;
            }
            Self::Handshake => "handshake",
            Self::ForeignNode => "foreign_node",
            Self::TruncatedFrame => "truncated_frame",
            Self::MalformedFrame => "malformed_frame",
            Self::Slashable(..) => "slashable",
            Self::NotAgreed(_) => "not_agreed",
            Self::WrongRoot(_) => "wrong_root",
            Self::Mismatch(_) | Self::Damaged => "damaged_key",
            Self::ForeignMasterKey => "foreign_master_key",
            Self::NoAttestation => "no_attestation",
            Self::UntrustedDocument => "untrusted_document",
            Self::OldDocument => "old_document",
            Self::DebugEnclave => "debug_enclave",
            Self::WrongMeasurement | Self::OtherSettings | Self::OtherRole => "wrong_measurement",
            Self::Failed => "failed",
            Self::Kms(_) => "kms_call",
        })
    }

    /// The validator, if it is about one.
    #[must_use]
    pub const fn key(&self) -> Option<&PublicKey> {
        if let Self::Slashable(key, _)
        | Self::NotAgreed(key)
        | Self::WrongRoot(key)
        | Self::Mismatch(key) = self
        {
            Some(key)
        } else {
            None
        }
    }
}
