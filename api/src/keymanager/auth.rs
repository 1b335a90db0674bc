//! How a listener authenticates callers of the key manager API.

use super::token::TokenHash;
use crate::limits::bucket::{Buckets, RateLimit};
use consigner_net::HostAllowlist;

/// The key manager API on the API port, where every caller shows a certificate.
#[derive(Debug, Clone, Default)]
pub struct KeyManagerPolicy {
    /// Asked for on top of an administrator's certificate, if set.
    pub token: Option<TokenHash>,
    /// How often one caller may call.
    pub rate: RateLimit,
}

/// The key manager API on a listener of its own.
#[derive(Debug, Clone)]
pub struct KeyManagerListener {
    /// Which hosts a request may name there.
    pub hosts: HostAllowlist,
    /// What a caller must show.
    pub proof: KeyManagerProof,
    /// How often one caller may call.
    pub rate: RateLimit,
}

/// What a caller of the key manager API must show.
#[derive(Debug, Clone)]
pub enum KeyManagerProof {
    /// An administrator's certificate, and the token on top if there is one.
    AdminCertificate {
        /// The token.
        token: Option<TokenHash>,
    },
    /// Without a policy the token, and a certificate that is shown only names the caller; with one, what it asks for. For
    /// a listener whose client certificate is optional.
    Token(TokenHash),
    /// What the policy asks for: a token of the cluster, an access token, a certificate. For a listener whose client
    /// certificate is optional; without a policy, an administrator's certificate.
    Policy,
}

impl KeyManagerProof {
    pub(crate) const fn token(&self) -> Option<&TokenHash> {
        match self {
            Self::AdminCertificate { token } => token.as_ref(),
            Self::Token(token) => Some(token),
            Self::Policy => None,
        }
    }

    /// Whether the handshake of the listener requires a certificate.
    pub(crate) const fn requires_certificate(&self) -> bool {
        matches!(self, Self::AdminCertificate { .. })
    }
}

/// What one listener asks of callers, and what they have left of their rate.
pub(crate) struct KeyManagerAuth {
    pub(crate) proof: KeyManagerProof,
    /// By caller.
    pub(crate) admitted: Buckets,
    /// By address. Counted apart, so that guesses from the operator's address take no call from the operator.
    pub(crate) refused: Buckets,
}

impl KeyManagerAuth {
    pub(crate) fn new(proof: KeyManagerProof, rate: RateLimit) -> Self {
        Self { proof, admitted: Buckets::new(rate), refused: Buckets::new(rate) }
    }
}
