//! The errors of token verification, and of the verifier's setup.

use std::io;
use std::path::PathBuf;

use crate::tls::TlsError;

/// The longest token that is read. Tokens with hundreds of groups take 8 KiB; a listener's whole
/// head may have 64 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Why a token is not accepted. No message contains any part of the token, so all may be logged and
/// sent back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// Longer than any token should be.
    #[error("the token is longer than {} bytes", TOKEN_BYTES_MAX)]
    TooLong,
    /// Not a JWT in its compact form, or a registered claim occurs twice.
    #[error("not a JWT: it needs three parts of base64url, with a valid header and claims")]
    Malformed,
    /// `none`, HMAC, or anything else that is not verified here.
    #[error("the token has no valid header with the algorithm RS256, ES256 or EdDSA")]
    Algorithm,
    /// A header that would change what the token means.
    #[error("the token's header has {0}, which is not supported")]
    Header(&'static str),
    /// No key set has been fetched yet, or the last one is too old to be trusted. Not the caller's
    /// fault.
    #[error("the issuer's keys are not available")]
    NoKeys,
    /// No key with this id (and of this algorithm) is in the issuer's set.
    #[error("the token is signed with a key that the issuer does not publish")]
    UnknownKey,
    /// The key is not in the current set, and a newer set cannot be fetched: the issuer may have
    /// rotated its keys.
    #[error(
        "the token is signed with an unknown key, and the issuer's keys are not available at \
         present"
    )]
    KeysOutdated,
    /// The token names no key, and the issuer has several.
    #[error("the token does not say which of the issuer's keys signed it")]
    AmbiguousKey,
    /// Forged, damaged, or signed by somebody else.
    #[error("the token's signature is wrong")]
    Signature,
    /// A required claim is missing, or a claim has the wrong type or is out of range.
    #[error("the token's {0} is missing, malformed or out of range")]
    BadClaim(&'static str),
    /// `iss` is not the configured issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// `aud` names no configured audience.
    #[error("the token is for another audience")]
    Audience,
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("the token is not valid yet")]
    NotYetValid,
}

impl JwtError {
    /// Whether the token may be valid but this node cannot check it, which means 503 instead of
    /// 401.
    pub const fn is_unavailable(self) -> bool {
        matches!(self, Self::NoKeys | Self::KeysOutdated)
    }

    /// The metric label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::TooLong | Self::Malformed | Self::Header(_) | Self::BadClaim(_) => "malformed",
            Self::Algorithm => "algorithm",
            Self::NoKeys | Self::KeysOutdated => "no_keys",
            Self::UnknownKey | Self::AmbiguousKey => "unknown_key",
            Self::Signature => "signature",
            Self::Issuer => "issuer",
            Self::Audience => "audience",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
        }
    }
}

/// Why tokens cannot be verified: a setting, or the issuer's key set.
#[derive(Debug, thiserror::Error)]
pub enum OAuthError {
    /// A setting that could never work, or not safely.
    #[error("oauth {setting}: {reason}")]
    Setting {
        /// Its name.
        setting: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// The file with the key set cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The CA bundle for the URL, or the system's roots, cannot be used.
    #[error("cannot verify the issuer's server")]
    Tls(#[from] TlsError),
    /// Not a key set.
    #[error("not a JWK set: {0}")]
    KeySet(String),
}
