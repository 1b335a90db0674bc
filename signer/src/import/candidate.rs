//! A key on its way into the cluster.

use consigner_keys::SecretKey;
use consigner_keys::keyholder::Parcel;
use consigner_rules::{Epoch, HistoryImport, PublicKey};

/// A validator key that is about to be imported.
pub struct ImportCandidate {
    pub(super) public_key: PublicKey,
    pub(super) secret: ImportSecret,
    /// What the key has signed elsewhere.
    pub(super) history: Option<HistoryImport>,
    /// The highest justified epoch, if the operator supplied it. It becomes the source epoch of the
    /// key's floor.
    pub(super) justified: Option<Epoch>,
    /// Whether the caller has itself just stopped the signer that wrote the history.
    pub(super) is_signer_stopped: bool,
    /// How often the key had been deleted when its import began. After a further deletion it stays
    /// deleted.
    pub(super) deletions_seen: u64,
    /// The tag that the key gets. Without one, a deleted key returns with the tag that it had.
    pub(super) tag: Option<String>,
}

impl ImportCandidate {
    /// A key of which nothing is known. It gets the full floor, and is refused if it was ever
    /// deleted here. Any other candidate comes from [`crate::Screening::admit`].
    #[must_use]
    pub fn without_history(public_key: PublicKey, secret: SecretKey) -> Self {
        Self {
            public_key,
            secret: secret.into(),
            history: None,
            justified: None,
            is_signer_stopped: false,
            deletions_seen: 0,
            tag: None,
        }
    }

    /// For a withheld key, which the cluster holds after this many deletions.
    #[must_use]
    pub const fn returning(mut self, deletions: u64) -> Self {
        self.deletions_seen = deletions;
        self
    }

    #[must_use]
    pub fn with_tag(self, tag: Option<String>) -> Self {
        Self { tag, ..self }
    }

    #[must_use]
    pub const fn public_key(&self) -> &PublicKey {
        &self.public_key
    }
}

/// The secret of an [`ImportCandidate`].
pub enum ImportSecret {
    /// The secret in plain text.
    Plain(SecretKey),
    /// The secret, encrypted to this node's keyholder. The keyholder also checks that it matches
    /// the public key.
    Encrypted(Parcel),
    /// The holders have shares of the secret, and no node sees it.
    Shared,
}

impl From<SecretKey> for ImportSecret {
    fn from(secret: SecretKey) -> Self {
        Self::Plain(secret)
    }
}
