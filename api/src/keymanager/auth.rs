//! How a listener authenticates callers of the key manager API.

use super::token::TokenHash;
use crate::limits::bucket::{Buckets, RateLimit};
use consigner_net::HostAllowlist;

/// The key manager API on the API port, where every caller shows a certificate.
#[derive(Debug, Clone, Default)]
pub struct KeyManagerPolicy {
    /// Required in addition to an administrator's certificate, if set.
    pub token: Option<TokenHash>,
    /// How often one caller may call.
    pub rate: RateLimit,
}

/// The key manager API on a listener of its own.
#[derive(Debug, Clone)]
pub struct KeyManagerListener {
    /// Which hosts a request may name there.
    pub hosts: HostAllowlist,
    /// The credentials that are required.
    pub proof: KeyManagerProof,
    /// How often one caller may call.
    pub rate: RateLimit,
}

/// The credentials that the key manager API requires.
#[derive(Debug, Clone)]
pub enum KeyManagerProof {
    /// An administrator's certificate and, if `token` is set, that token as well.
    AdminCertificate { token: Option<TokenHash> },
    /// For a listener whose client certificate is optional. Without a policy this token is
    /// required, and a certificate only names the caller; with a policy, the policy decides.
    Token(TokenHash),
    /// For a listener whose client certificate is optional. The policy decides by cluster token,
    /// access token or certificate; without a policy, an administrator's certificate is required.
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

/// The required credentials and the rate limits of one listener.
pub(crate) struct KeyManagerAuth {
    pub(crate) proof: KeyManagerProof,
    /// The rate limits of admitted calls, per caller.
    pub(crate) admitted: Buckets,
    /// The rate limits of refused calls, per address. They are separate, so that guesses from the
    /// operator's address do not use up the operator's calls.
    pub(crate) refused: Buckets,
}

impl KeyManagerAuth {
    pub(crate) fn new(proof: KeyManagerProof, rate: RateLimit) -> Self {
        Self {
            proof,
            admitted: Buckets::new(rate),
            refused: Buckets::new(rate),
        }
    }
}
