//! Proof that a signature may be made. The keyring signs only a [`SignPermit`], which cannot be
//! cloned.
//!
//! A permit comes from a committed verdict or an unslashable request. There is no way to build one
//! from a local request for a block, an attestation or an exit.

use crate::message::Signable;
pub use crate::message::{Unslashable, UnslashableType};
use crate::primitives::{PublicKey, Root};
use crate::slashing::{History, Ruling, Verdict, Violation};

/// Permission to make one signature, with the key and root that were checked.
#[derive(Debug)]
#[must_use = "dropping a permit discards the permission to sign"]
pub struct SignPermit {
    public_key: PublicKey,
    signing_root: Root,
    is_agreed: bool,
    signable: Option<Signable>,
    log_index: Option<u64>,
}

impl SignPermit {
    /// Mints a permit from a committed verdict, if its ruling allows signing.
    ///
    /// `clippy.toml` forbids this call outside `raft/src/cluster.rs`, which passes the verdict that
    /// `apply` returned for the committed record, never the local request.
    #[must_use]
    pub fn from_verdict(verdict: &Verdict) -> Option<Self> {
        match verdict.ruling {
            Ruling::Safe | Ruling::Repeat => {
                Some(Self::new(verdict.public_key, verdict.signing_root, true))
            }
            Ruling::Refused(_)
            | Ruling::Stale { .. }
            | Ruling::UnknownKey
            | Ruling::AwaitingFloor => None,
        }
    }

    /// Mints a permit for an unslashable message.
    pub fn unslashable(request: Unslashable) -> Self {
        Self::new(request.public_key, request.signing_root, false)
    }

    /// Mints a permit in the keyholder, which checks the message against its own `history` of the
    /// key and records it there. `clippy.toml` forbids this call elsewhere.
    pub fn from_watermarks(
        public_key: PublicKey,
        signable: &Signable,
        history: &mut History,
    ) -> Result<Self, Violation> {
        let signing_root = signable.signing_root();
        if let Some(duty) = signable.object.duty() {
            history.judge(&duty, &signing_root, None)?;
        }

        Ok(Self::new(public_key, signing_root, false))
    }

    const fn new(public_key: PublicKey, signing_root: Root, is_agreed: bool) -> Self {
        Self {
            public_key,
            signing_root,
            is_agreed,
            signable: None,
            log_index: None,
        }
    }

    /// Attaches the object and domain from which the signing root is computed. A keyholder checks
    /// them, and signs nothing without them.
    pub const fn with_signable(mut self, signable: Signable) -> Self {
        self.signable = Some(signable);
        self
    }

    /// See [`Self::with_signable`].
    #[must_use]
    pub const fn signable(&self) -> Option<&Signable> {
        self.signable.as_ref()
    }

    /// Whether it comes from a committed verdict.
    #[must_use]
    pub const fn is_agreed(&self) -> bool {
        self.is_agreed
    }

    /// Attaches the log index of the verdict's entry. Informational only.
    pub const fn with_log_index(mut self, log_index: u64) -> Self {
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
