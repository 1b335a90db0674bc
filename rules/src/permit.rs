//! Proof that a signature may be made. The keyring signs only a [`SignPermit`], which cannot be cloned.
//!
//! A permit comes from a committed verdict or an unslashable request. There is no way to build one from a local request
//! for a block, an attestation or an exit.

pub use crate::message::{Unslashable, UnslashableType};
use crate::primitives::{PublicKey, Root};
use crate::slashing::{Ruling, Verdict};

/// Permission to make one signature, with the key and root that were checked.
#[derive(Debug)]
#[must_use = "a permit that is not signed wastes an agreement"]
pub struct SignPermit {
    public_key: PublicKey,
    signing_root: Root,
    log_index: Option<u64>,
}

impl SignPermit {
    /// Mints a permit from a committed verdict, if its ruling allows signing.
    ///
    /// `clippy.toml` forbids this call outside `raft/src/cluster.rs`, which passes the verdict that `apply` returned
    /// for the committed record, never the local request.
    #[must_use]
    pub fn from_verdict(verdict: &Verdict) -> Option<Self> {
        match verdict.ruling {
            Ruling::Safe | Ruling::Repeat => {
                Some(Self { public_key: verdict.public_key, signing_root: verdict.signing_root, log_index: None })
            }
            Ruling::Refused(_) | Ruling::Stale { .. } | Ruling::UnknownKey | Ruling::AwaitingFloor => None,
        }
    }

    /// Mints a permit for an unslashable message.
    pub fn unslashable(request: Unslashable) -> Self {
        Self { public_key: request.public_key, signing_root: request.signing_root, log_index: None }
    }

    /// Attaches the log index of the verdict's entry. Informational only.
    pub const fn recorded_at(mut self, log_index: u64) -> Self {
        self.log_index = Some(log_index);
        self
    }

    /// The log index of the verdict's entry; `None` for an unslashable message.
    #[must_use]
    pub const fn log_index(&self) -> Option<u64> {
        self.log_index
    }

    /// The validator that signs.
    #[must_use]
    pub const fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// What the signature covers.
    #[must_use]
    pub const fn signing_root(&self) -> &Root {
        &self.signing_root
    }
}
