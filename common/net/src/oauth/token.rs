//! Verifies one token and extracts its claims.

use std::collections::BTreeMap;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Header, Validation};
use serde_json::{Map, Value};

use super::error::{JwtError, TOKEN_BYTES_MAX};
use super::jwk::{ALGORITHMS, Keys};
use super::settings::OAuth;

/// The end of the year 9999. A later date can only result from an overflow.
const NUMERIC_DATE_MAX: f64 = 253_402_300_799.0;

/// The maximum length of the subject, which ends up in records and log lines.
const SUBJECT_BYTES_MAX: usize = 512;

/// What a token proves about its bearer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    /// `iss`.
    pub issuer: String,
    /// `sub`; for an issuer that leaves it out, `client_id` or `azp`. Without control characters.
    pub subject: String,
    /// `exp`, in seconds since 1970, without the leeway.
    pub expires_unix: i64,
    /// Every claim that is a string, a number, a boolean or a list of those, as strings by name.
    /// `scope` and `scp` are split at spaces. More deeply nested claims are left out.
    pub values: BTreeMap<String, Vec<String>>,
}

/// Verifies a token against the system's clock.
pub(crate) fn verify(token: &str, keys: &Keys, expected: &OAuth) -> Result<Claims, JwtError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(JwtError::TooLong);
    }

    let header = read_header(token)?;
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "aud", "exp"]);
    validation.set_issuer(&[&expected.issuer]);
    validation.set_audience(&expected.audiences);
    validation.validate_nbf = true;
    validation.leeway = expected.leeway.as_secs();

    for key in keys.select(header.alg, header.kid.as_deref())? {
        match jsonwebtoken::decode(token, key, &validation).map_err(refusal) {
            Ok(verified) => return read_claims(&verified.claims),
            Err(JwtError::Signature) => {}
            Err(error) => return Err(error),
        }
    }
    Err(JwtError::Signature)
}

fn read_header(token: &str) -> Result<Header, JwtError> {
    let header = jsonwebtoken::decode_header(token).map_err(|error| {
        // To the library, an algorithm that it does not know, such as `none`, is invalid JSON data.
        if matches!(error.kind(), ErrorKind::Json(cause) if cause.is_data()) {
            JwtError::Algorithm
        } else {
            JwtError::Malformed
        }
    })?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(JwtError::Algorithm);
    }

    // RFC 7515, 4.1.11: "If any of the listed extension Header Parameters are not understood and
    // supported by the recipient, then the JWS is invalid." None is supported here.
    if header.crit.is_some() || header.zip.is_some() || header.enc.is_some() {
        return Err(JwtError::Header("crit, zip or enc"));
    }
    if !header.typ.as_deref().is_none_or(is_access_token) {
        return Err(JwtError::Header("a token type other than access token"));
    }
    Ok(header)
}

/// Accepts the token types of RFC 9068 (2.1 and 4), and plain `JWT`, which most issuers still
/// write. This excludes logout tokens and DPoP proofs.
fn is_access_token(token_type: &str) -> bool {
    ["JWT", "at+jwt", "application/at+jwt"]
        .into_iter()
        .any(|accepted| accepted.eq_ignore_ascii_case(token_type))
}

/// The library's messages may quote the token, so only the kind of error is kept.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn refusal(error: Error) -> JwtError {
    match error.into_kind() {
        ErrorKind::InvalidSignature => JwtError::Signature,
        ErrorKind::InvalidIssuer => JwtError::Issuer,
        ErrorKind::InvalidAudience => JwtError::Audience,
        ErrorKind::ExpiredSignature => JwtError::Expired,
        ErrorKind::ImmatureSignature => JwtError::NotYetValid,
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            JwtError::BadClaim(match name.as_str() {
                "iss" => "issuer",
                "aud" => "audience",
                "exp" => "expiry",
                _ => "not-before time",
            })
        }
        _ => JwtError::Malformed,
    }
}

/// Reads the claims of a token that the library has accepted.
#[expect(
    clippy::cast_possible_truncation,
    reason = "checked to be in range before"
)]
pub(crate) fn read_claims(claims: &Map<String, Value>) -> Result<Claims, JwtError> {
    // The library also accepts a list of issuers, and an expiry that was written in milliseconds.
    let issuer = claims.get("iss").and_then(Value::as_str);
    let expiry = claims.get("exp").and_then(Value::as_f64);
    let expiry = expiry.filter(|seconds| *seconds <= NUMERIC_DATE_MAX);

    Ok(Claims {
        issuer: issuer.ok_or(JwtError::BadClaim("issuer"))?.to_owned(),
        subject: read_subject(claims)?,
        expires_unix: expiry.ok_or(JwtError::BadClaim("expiry"))? as i64,
        values: claims
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), claim_values(name, value)?)))
            .collect(),
    })
}

fn one_or_many(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn read_subject(claims: &Map<String, Value>) -> Result<String, JwtError> {
    let claim = ["sub", "client_id", "azp"]
        .into_iter()
        .find_map(|name| claims.get(name));
    let subject = claim
        .and_then(Value::as_str)
        .ok_or(JwtError::BadClaim("subject"))?;

    if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX || subject.contains(char::is_control)
    {
        return Err(JwtError::BadClaim("subject"));
    }
    Ok(subject.to_owned())
}

fn claim_values(name: &str, value: &Value) -> Option<Vec<String>> {
    match (name, value.as_str()) {
        // RFC 8693, 4.2: "a space-separated list of scopes".
        ("scope", Some(scopes)) => {
            Some(scopes.split_ascii_whitespace().map(str::to_owned).collect())
        }
        // Entra ID calls the scope claim `scp`. The unsplit text is kept too, because a policy may
        // match on it.
        ("scp", Some(scopes)) if scopes.contains(' ') => Some(
            scopes
                .split_ascii_whitespace()
                .chain([scopes])
                .map(str::to_owned)
                .collect(),
        ),
        _ => one_or_many(value).iter().map(scalar_to_string).collect(),
    }
}

fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Number(number) if number.is_i64() => Some(number.to_string()),
        Value::Number(number) => number.as_f64().map(|number| number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
