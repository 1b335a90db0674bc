//! Messages below `/admin/v1/keys`.

use super::keyholder::ParcelText;
use consigner_keys::keyholder::Recipient;
use consigner_rules::{Epoch, PublicKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A validator key of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEntry {
    pub pubkey: PublicKey,
    /// Id of the data key that this key is sealed under.
    pub data_key: String,
    /// Kind of the sealer that wrapped that data key.
    pub sealer: Option<String>,
    /// Whether the responding node has unsealed this key, or its share of it.
    pub open: bool,
    /// Whether it is a threshold key, which has no data key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// `None` in a cluster that follows no key source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<InSources>,
    /// Set while doppelganger protection keeps it from signing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Held>,
    /// The key's own tag. The policy's lists may add it to others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
}

/// Sets the tag of keys that the cluster holds or has deleted.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TagKeys {
    /// Empty to remove their tags.
    pub tag: String,
    /// The response lists its results in this order, as `tagged`, `unchanged` or `not_found`.
    pub pubkeys: Vec<PublicKey>,
}

/// Why a held key does not sign yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Held {
    /// No beacon node has watched a whole epoch yet.
    Waiting,
    /// Another signer was seen with a key that is held with it.
    Blocked,
    /// Another signer was seen with it.
    Seen,
}

/// Whether the key sources have a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InSources {
    Offered,
    /// It has left a source, but signs because another one offers it.
    Leaving,
    /// It has left all of its sources, and signs nothing.
    Withheld,
    /// No source is known to have had it, so it signs until it is deleted.
    Absent,
}

/// Imports secret keys. `S` holds the text of one secret, so that client and server can each erase
/// it in their own way.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportKeys<S> {
    /// The response lists its results in this order.
    pub keys: Vec<PlainKey<S>>,
    /// In place of `keys`: secrets that only the node's keyholder can read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<EncryptedKeys>,
    /// In place of `keys`: threshold keys, whose holders have just been given their shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<PublicKey>,
    /// What the keys have signed: an EIP-3076 interchange, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slashing_protection: Option<String>,
    /// Keys to import although they were deleted here or ran on two signers, and no newer history
    /// comes with them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accept: BTreeSet<PublicKey>,
    /// The highest epoch that any beacon node of these keys has justified: the source epoch of
    /// their floor, if they get one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub justified_epoch: Option<u64>,
    /// Accept a `justified_epoch` below the source of an attestation that the cluster has signed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_lower_source: bool,
    /// The tag that the keys get. A key that the cluster holds with another tag, or with none, is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// Import nothing; report which of these keys would be refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub check: Vec<PublicKey>,
}

/// The query by which the sender of [`ImportKeys`] states that it has itself just stopped the
/// signer that wrote the history. Nodes of 0.5.0 expect it as a query, and refuse unknown fields.
pub const SIGNER_STOPPED: &str = "signer_stopped=true";

/// The query that has the keys of a check judged as if the log did not list them.
pub const AS_ABSENT: &str = "as_absent=true";

/// The query that lets threshold keys replace whole keys. Nodes of 0.5.0 ignore it, and refuse
/// those keys.
pub const SPLIT: &str = "split=true";

/// One key of [`ImportKeys`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlainKey<S> {
    /// Hexadecimal.
    pub secret: S,
}

/// Secrets for one keyholder.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncryptedKeys {
    /// The keyholder; a node with another keyholder, or none, answers 421 and changes nothing.
    pub recipient: Recipient,
    /// The response lists its results in this order.
    pub keys: Vec<EncryptedKey>,
}

/// One key of [`EncryptedKeys`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncryptedKey {
    pub pubkey: PublicKey,
    /// The encrypted secret key.
    pub parcel: ParcelText,
}

/// What happened to one key of an import or a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStatus {
    /// The validator; only an import through the admin API names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pubkey: Option<String>,
    /// As in the key manager API: `imported`, `duplicate`, `deleted`, `not_active`, `not_found` or
    /// `error`.
    pub status: String,
    pub message: Option<String>,
}

/// Deletes keys. The key manager API takes this request too, so unknown fields are ignored.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeleteKeys {
    /// The response lists its results in this order.
    pub pubkeys: Vec<String>,
}

/// The response to [`DeleteKeys`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// What happened to each key.
    pub data: Vec<KeyStatus>,
    /// What the keys have signed: an EIP-3076 interchange, as text.
    pub slashing_protection: String,
}

/// Sealers and data keys, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKeys {
    /// Kind of the sealer that wraps new data keys on that node.
    pub in_use: String,
    /// The sealers configured on that node.
    pub sealers: Vec<SealerEntry>,
    /// The data keys of the cluster.
    pub data: Vec<DataKeyEntry>,
}

/// A sealer that is configured on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealerEntry {
    pub kind: String,
    /// The name of its master key.
    pub master: String,
    /// Why the sealer could not be asked which master key is current.
    pub error: Option<String>,
}

/// A data key, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKeyEntry {
    /// Hexadecimal.
    pub id: String,
    /// Kind of the sealer that wrapped the data key.
    pub sealer: String,
    /// Whether it is wrapped under that sealer's current master key.
    pub current: bool,
    /// Whether the node has unwrapped it.
    pub open: bool,
    /// How many validator keys are sealed under it.
    pub keys: u64,
    /// How many of those keys the node cannot unseal yet.
    pub waiting_keys: u64,
    /// Why the node could not unwrap it.
    pub error: Option<String>,
}

/// Creates a data key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateDataKey {
    /// Kind of the sealer that wraps the new data key; by default the one in use.
    pub sealer: Option<String>,
}

/// The response to [`CreateDataKey`].
#[derive(Debug, Serialize, Deserialize)]
pub struct NewDataKey {
    /// Hexadecimal.
    pub id: String,
}

/// Removes data keys that no key is sealed under.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveDataKeys {
    /// Hexadecimal.
    pub ids: Vec<String>,
}

/// What happened to one data key of [`RemoveDataKeys`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedDataKey {
    /// Hexadecimal.
    pub id: String,
    /// `removed`, `in_use`, `not_found` or `error`.
    pub status: String,
    /// Why the data key was kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Seals some keys under another data key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rewrap {
    /// The id of the data key to seal them under.
    pub data_key: String,
    /// The most keys that this call moves.
    pub max: Option<usize>,
}

/// The response to [`Rewrap`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrapped {
    /// Keys that this call moved.
    pub moved: usize,
    /// Keys that the node cannot move.
    pub skipped: usize,
    /// Keys still under other data keys, the skipped ones included.
    pub remaining: usize,
    /// Why keys were skipped.
    #[serde(default)]
    pub why: BTreeSet<String>,
}

/// Why a validator has no recent attestation by this cluster, according to its slashing record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdleReason {
    /// This cluster signed its last attestation, but too long ago.
    Stopped,
    /// It has no attestation on record.
    Never,
    /// Its record was imported or raised, and it has not attested here since.
    Imported,
    /// Its record lies in the future: it cannot attest until then.
    Ahead,
}

/// One validator without a recent attestation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleValidator {
    pub pubkey: PublicKey,
    pub reason: IdleReason,
    /// The greatest target epoch of its record.
    pub last_epoch: Option<Epoch>,
    /// When that epoch begins, in UTC; `None` without a clock.
    pub last_time: Option<String>,
}

/// The response to `GET /admin/v1/keys/idle`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleReport {
    /// The present epoch: by the clock or, if the genesis time is unknown, the newest for which
    /// this cluster signed an attestation.
    pub epoch: Epoch,
    /// Whether the chain's genesis time is known.
    pub has_clock: bool,
    /// After this many whole epochs without an attestation, a validator counts as idle.
    pub idle_epochs: u64,
    /// How many keys were examined.
    pub keys: usize,
    /// The idle validators, sorted by public key.
    pub data: Vec<IdleValidator>,
    /// Validators that have not attested here since their record was imported or raised, which
    /// was too recent for them to count as idle.
    pub waiting: Vec<IdleValidator>,
}
