//! Verifies access tokens of an OAuth 2.0 or OpenID Connect issuer (JWT, RFC 7519 and 9068) with
//! its published keys.
//!
//! ```text
//! key set: file (watched) or URL (refreshed) -> keys in use ------\
//! token text -> header (algorithm, key id) -> key -> signature -> claims (issuer, audience, dates) -> [`Claims`]
//!                                     \-> unknown key id: the key set is fetched once more, rarely
//! ```
//!
//! Only RS256, ES256 and EdDSA are accepted, and the key decides the algorithm. HMAC is refused,
//! because whoever can verify such a token can also forge one. No error contains any part of a
//! token.

mod error;
mod fetch;
mod jwk;
mod settings;
mod token;
mod verifier;

pub use error::{JwtError, OAuthError, TOKEN_BYTES_MAX};
pub use settings::{KeySet, LEEWAY_MAX, OAuth, REFRESH_MAX, REFRESH_MIN};
pub use token::Claims;
pub use verifier::{KEYS_AGE_MAX, OAuthStatus, TokenVerifier};

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use jwk::Keys;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use token::{read_claims, verify};
