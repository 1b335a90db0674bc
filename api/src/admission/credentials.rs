//! Parses the `Authorization` header. Credentials are zeroized on drop and never appear in errors.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

/// The longest `Authorization` header that is parsed, in bytes. Access tokens with many claims have
/// some KiB; hyper accepts hundreds of KiB, which would be wasteful to hash or decode.
pub(crate) const HEADER_BYTES_MAX: usize = 16 << 10;

/// The prefix of cluster tokens, so that scanners for leaked secrets find them.
pub(crate) const TOKEN_PREFIX: &str = "cst_";

/// The lengths in bytes of a token's id and secret. A token contains both in lower-case
/// hexadecimal, joined by `_`.
pub(crate) const TOKEN_ID_BYTES: usize = 8;
pub(crate) const TOKEN_SECRET_BYTES: usize = 32;

/// The credential in a request's `Authorization` header.
pub(crate) enum Credential {
    /// No `Authorization` header.
    Nothing,
    /// `Bearer ..` (RFC 6750, 2.1).
    Bearer(Zeroizing<String>),
    /// The password of `Basic ..` (RFC 7617); the user name is ignored.
    Basic(Zeroizing<String>),
}

/// Why the header does not parse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CredentialError {
    /// Refused, because it is ambiguous which of the headers counts.
    #[error("the request has more than one Authorization header")]
    Several,
    #[error("the Authorization header has more than {HEADER_BYTES_MAX} bytes")]
    TooLong,
    /// Neither tokens nor Base64 need characters outside visible ASCII.
    #[error("the Authorization header contains characters other than visible ASCII")]
    Characters,
    /// Another scheme, or none.
    #[error(
        "the Authorization header must be the word Bearer, followed by one space and the token"
    )]
    Scheme,
    /// Not the Base64 of `user:password` in ASCII.
    #[error(
        "the Authorization header has malformed Basic credentials: expected the Base64 of \
         name:token"
    )]
    Basic,
}

/// Parses the header. White space around a token, as a script may leave it, is ignored.
pub(crate) fn parse_authorization(headers: &HeaderMap) -> Result<Credential, CredentialError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else {
        return Ok(Credential::Nothing);
    };
    if values.next().is_some() {
        return Err(CredentialError::Several);
    }

    let text = header_text(value)?;
    let (scheme, credential) = text.split_once(' ').unwrap_or((text, ""));
    let credential = credential.trim();

    if scheme.eq_ignore_ascii_case("bearer") {
        if credential.contains(' ') {
            return Err(CredentialError::Scheme);
        }
        return Ok(Credential::Bearer(Zeroizing::new(credential.to_owned())));
    }
    if scheme.eq_ignore_ascii_case("basic") {
        return basic_password(credential).map(Credential::Basic);
    }

    Err(CredentialError::Scheme)
}

fn header_text(value: &HeaderValue) -> Result<&str, CredentialError> {
    if value.len() > HEADER_BYTES_MAX {
        return Err(CredentialError::TooLong);
    }

    let text = value.to_str().map_err(|_| CredentialError::Characters)?;
    if text.contains('\t') {
        Err(CredentialError::Characters)
    } else {
        Ok(text)
    }
}

fn basic_password(encoded: &str) -> Result<Zeroizing<String>, CredentialError> {
    let decoded = Zeroizing::new(
        STANDARD
            .decode(encoded)
            .map_err(|_| CredentialError::Basic)?,
    );

    let text = std::str::from_utf8(&decoded).map_err(|_| CredentialError::Basic)?;
    let (_name, password) = text.split_once(':').ok_or(CredentialError::Basic)?;
    if !password
        .chars()
        .all(|character| character.is_ascii_graphic())
    {
        return Err(CredentialError::Basic);
    }

    Ok(Zeroizing::new(password.to_owned()))
}

/// An unverified token: the id that it claims, and the hash to compare.
pub(crate) struct TokenClaim {
    pub(crate) id: [u8; TOKEN_ID_BYTES],
    /// SHA-256 over the whole text.
    pub(crate) hash: [u8; 32],
}

/// Whether a text is meant as a token of the cluster.
pub(crate) fn is_cluster_token(text: &str) -> bool {
    text.starts_with(TOKEN_PREFIX)
}

/// Parses `cst_<16 hex>_<64 hex>`. Only lower case is accepted, so that each token has exactly one
/// spelling.
pub(crate) fn parse_token_claim(text: &str) -> Option<TokenClaim> {
    let (id, secret) = text.strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
    let is_lower_hex = |text: &str| {
        text.bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };

    if !is_lower_hex(id) || !is_lower_hex(secret) || secret.len() != 2 * TOKEN_SECRET_BYTES {
        return None;
    }

    let mut bytes = [0; TOKEN_ID_BYTES];
    hex::decode_to_slice(id, &mut bytes).ok()?;
    Some(TokenClaim {
        id: bytes,
        hash: token_hash(text),
    })
}

/// The hash that is stored in place of a token.
pub(crate) fn token_hash(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}

#[cfg(test)]
mod tests;
