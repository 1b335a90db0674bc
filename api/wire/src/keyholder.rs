//! Messages below `/admin/v1/keyholder`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_keys::keyholder::{Identity, Parcel, Recipient};
use consigner_rules::Root;
use serde::{Deserialize, Serialize};

/// A parcel has 92 bytes. Huge parcels are refused here, because the keyholder would close its
/// connection on receiving one.
const PARCEL_BYTES_MAX: usize = 256;

/// A node's keyholder, according to that node. Only an attestation document proves anything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyholderReport {
    /// The responding node.
    pub node: u64,
    /// Whether the node is configured to have a keyholder.
    pub configured: bool,
    /// Whether the node takes only threshold keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_shares: bool,
    /// Why the keyholder does not answer.
    pub error: Option<String>,
    /// `None` if the keyholder does not answer.
    pub identity: Option<KeyholderIdentity>,
    /// `None` if the keyholder does not answer.
    pub status: Option<KeyholderStatus>,
}

/// The public keys of a keyholder, which are new at each start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyholderIdentity {
    /// SHA-256 of its TLS key.
    pub tls_key: Root,
    /// The public key to which secrets for this keyholder are encrypted.
    pub recipient: Recipient,
    /// SHA-256 of the TLS key of its node.
    pub node_key: Root,
    /// SHA-256 of its settings, which name its master key.
    pub settings: Root,
    /// An enclave's attestation document, in Base64.
    pub document: Option<String>,
}

impl From<Identity> for KeyholderIdentity {
    fn from(
        Identity {
            tls_key,
            recipient,
            node_key,
            settings,
            document,
        }: Identity,
    ) -> Self {
        Self {
            tls_key,
            recipient,
            node_key,
            settings,
            document: document.map(|bytes| STANDARD.encode(bytes)),
        }
    }
}

impl From<&KeyholderIdentity> for Identity {
    /// A document that is not Base64 becomes an empty one, which no verifier accepts.
    fn from(identity: &KeyholderIdentity) -> Self {
        let document = identity
            .document
            .as_ref()
            .map(|text| STANDARD.decode(text).unwrap_or_default().into());
        let KeyholderIdentity {
            tls_key,
            recipient,
            node_key,
            settings,
            ..
        } = *identity;

        Self {
            tls_key,
            recipient,
            node_key,
            settings,
            document,
        }
    }
}

/// The state of a keyholder. Master keys are named by their fingerprints, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyholderStatus {
    /// How many keys the keyholder holds.
    pub keys: u64,
    /// How many of the cluster's keys the keyholder does not hold.
    pub closed_keys: u64,
    /// Why it does not hold them.
    pub why_closed: Option<String>,
    /// Whether its keys are all in locked memory.
    pub memory_locked: bool,
    /// Whether the kernel enforces Landlock; seccomp is always on.
    pub landlock: bool,
    /// The master keys that the keyholder has.
    pub master_keys: Vec<String>,
    /// The master key that the keyholder was started or built with.
    pub own_master_key: Option<String>,
    /// The master keys that the cluster's data keys are wrapped under.
    pub needed_master_keys: Vec<String>,
    /// Whether the node's configuration names a key file or a passphrase file.
    pub node_has_master_key: bool,
}

/// A secret that only one keyholder can open, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParcelText(String);

impl From<Parcel> for ParcelText {
    fn from(parcel: Parcel) -> Self {
        Self(format!("0x{}", hex::encode(parcel.0)))
    }
}

impl ParcelText {
    pub fn parse(&self) -> Result<Parcel, String> {
        let bytes = hex::decode(self.0.strip_prefix("0x").unwrap_or(&self.0)).ok();
        let parcel = bytes
            .filter(|bytes| bytes.len() <= PARCEL_BYTES_MAX)
            .map(Parcel);
        parcel.ok_or_else(|| {
            format!("parcel: not hexadecimal, or more than {PARCEL_BYTES_MAX} bytes")
        })
    }
}

/// Gives a keyholder a master key of the local sealer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unlock {
    /// The keyholder that the parcel is encrypted for; a node with another keyholder answers 421.
    pub recipient: Recipient,
    /// The master key.
    pub parcel: ParcelText,
}
