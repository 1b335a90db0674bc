//! Verifies one token and extracts its claims. Pure; the clock is a parameter.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::error::{JwtError, TOKEN_BYTES_MAX};
use super::json::{self, Object};
use super::jwk::{Algorithm, Keys};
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

/// Verifies a token at this time, in seconds since 1970.
pub(crate) fn verify(
    token: &str,
    keys: &Keys,
    expected: &OAuth,
    now: i64,
) -> Result<Claims, JwtError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(JwtError::TooLong);
    }

    let mut parts = token.split('.');
    let (Some(header), Some(payload), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(JwtError::Malformed("it does not have three parts"));
    };

    let (algorithm, key_id) = read_header(&decode_base64url(header)?)?;
    let signature = decode_base64url(signature)?;
    let message = &token.as_bytes()[..header.len() + 1 + payload.len()];
    keys.verify(algorithm, key_id.as_deref(), message, &signature)?;

    // The payload is parsed only after its signature has been verified.
    check_claims(&decode_base64url(payload)?, expected, now)
}

/// The algorithm and the key id.
fn read_header(bytes: &[u8]) -> Result<(Algorithm, Option<String>), JwtError> {
    let header = json::parse_object(bytes).map_err(JwtError::Malformed)?;
    let algorithm = header
        .get("alg")
        .and_then(Value::as_str)
        .ok_or(JwtError::Malformed("no algorithm"))?;
    let algorithm = Algorithm::from_name(algorithm).ok_or(JwtError::Algorithm)?;

    // RFC 7515, 4.1.11: "If any of the listed extension Header Parameters are not understood and
    // supported by the recipient, then the JWS is invalid." None is supported here.
    for unsupported in ["crit", "zip", "enc"] {
        if header.contains_key(unsupported) {
            return Err(JwtError::Header(unsupported));
        }
    }
    if !header.get("typ").is_none_or(is_access_token) {
        return Err(JwtError::Header("a token type other than access token"));
    }

    let key_id = match header.get("kid") {
        None => None,
        Some(Value::String(id)) => Some(id.clone()),
        Some(_) => return Err(JwtError::Header("a malformed key id")),
    };
    Ok((algorithm, key_id))
}

/// Accepts the token types of RFC 9068 (2.1 and 4), and plain `JWT`, which most issuers still
/// write. This excludes logout tokens and DPoP proofs.
fn is_access_token(token_type: &Value) -> bool {
    token_type.as_str().is_some_and(|token_type| {
        ["JWT", "at+jwt", "application/at+jwt"]
            .into_iter()
            .any(|accepted| accepted.eq_ignore_ascii_case(token_type))
    })
}

/// Reads the claims of a token whose signature was verified.
pub(crate) fn check_claims(payload: &[u8], expected: &OAuth, now: i64) -> Result<Claims, JwtError> {
    let claims = &json::parse_object(payload).map_err(JwtError::Malformed)?;
    let leeway = expected.leeway.as_secs().cast_signed();

    let issuer = claims
        .get("iss")
        .ok_or(JwtError::Missing("issuer"))?
        .as_str()
        .ok_or(JwtError::BadClaim("issuer"))?;
    if issuer != expected.issuer {
        return Err(JwtError::Issuer);
    }

    check_audience(
        claims.get("aud").ok_or(JwtError::Missing("audience"))?,
        &expected.audiences,
    )?;

    let expires_unix =
        read_date(claims, "exp", f64::floor, "expiry")?.ok_or(JwtError::Missing("expiry"))?;
    // RFC 7519, 4.1.4: "on or after which the JWT MUST NOT be accepted".
    if now >= expires_unix + leeway {
        return Err(JwtError::Expired {
            seconds: now - expires_unix,
        });
    }

    if let Some(not_before) = read_date(claims, "nbf", f64::ceil, "not-before time")?
        && now < not_before - leeway
    {
        return Err(JwtError::NotYetValid {
            seconds: not_before - now,
        });
    }
    // `iat` is not used, but must be well-formed if present.
    read_date(claims, "iat", f64::floor, "date of issue")?;

    let values = claims
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), claim_values(name, value)?)))
        .collect();
    Ok(Claims {
        issuer: issuer.to_owned(),
        subject: read_subject(claims)?,
        expires_unix,
        values,
    })
}

fn check_audience(audience: &Value, expected: &[String]) -> Result<(), JwtError> {
    let audiences: Option<Vec<&str>> = one_or_many(audience).iter().map(Value::as_str).collect();
    let is_ours = |name: &&str| expected.iter().any(|ours| ours == name);
    let audiences = audiences.ok_or(JwtError::BadClaim("audience"))?;
    if audiences.iter().any(is_ours) {
        Ok(())
    } else {
        Err(JwtError::Audience)
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Reads a date claim, if present. RFC 7519, 2 defines it as a number of seconds, with fractions
/// allowed. `round` must round in the stricter direction, and `what` names the claim in an error.
#[expect(
    clippy::cast_possible_truncation,
    reason = "checked to be in range before"
)]
fn read_date(
    claims: &Object,
    name: &str,
    round: fn(f64) -> f64,
    what: &'static str,
) -> Result<Option<i64>, JwtError> {
    let Some(value) = claims.get(name) else {
        return Ok(None);
    };

    let seconds = value
        .as_f64()
        .filter(|seconds| (0.0..=NUMERIC_DATE_MAX).contains(seconds));
    let seconds = seconds.ok_or(JwtError::BadClaim(what))?;
    Ok(Some(round(seconds) as i64))
}

fn read_subject(claims: &Object) -> Result<String, JwtError> {
    let claim = ["sub", "client_id", "azp"]
        .into_iter()
        .find_map(|name| claims.get(name));
    let subject = claim
        .ok_or(JwtError::Missing("subject"))?
        .as_str()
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

fn decode_base64url(part: &str) -> Result<Vec<u8>, JwtError> {
    URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| JwtError::Malformed("a part is not base64url"))
}
