//! Parses the issuer's JWK set (RFC 7517), and selects the keys for a token.
//!
//! The key determines the algorithm (RFC 8725, 3.1); a token's `alg` only selects among the keys.
//! Keys for other purposes are ignored, as RFC 7517, 5 asks: "Implementations SHOULD ignore JWKs
//! within a JWK Set that use "kty" values that are not understood by them".

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde_json::Value;

use super::error::{JwtError, OAuthError};

/// The most keys in one set; an issuer has two or three at a time.
const KEYS_MAX: usize = 64;

/// The accepted modulus sizes. RFC 7518, 3.3: "A key of size 2048 bits or larger MUST be used". The
/// upper bound only excludes keys that would be slow to verify.
const RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

pub(super) const ALGORITHMS: [Algorithm; 3] =
    [Algorithm::RS256, Algorithm::ES256, Algorithm::EdDSA];

/// The keys of one set that can sign tokens.
pub(crate) struct Keys {
    keys: Vec<Key>,
    /// The number of keys that were ignored.
    pub(super) left_out: usize,
}

struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    public: DecodingKey,
}

impl Keys {
    /// Parses a set. One without a usable key is valid: its issuer currently signs nothing.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, OAuthError> {
        let key_set_error = |reason: &str| OAuthError::KeySet(reason.to_owned());
        let set: Value = serde_json::from_slice(bytes).map_err(|_| key_set_error("not JSON"))?;
        let Some(Value::Array(entries)) = set.get("keys") else {
            return Err(key_set_error("no list of keys"));
        };
        if entries.len() > KEYS_MAX {
            return Err(key_set_error(&format!("more than {KEYS_MAX} keys")));
        }
        if entries.iter().any(|entry| entry.get("d").is_some()) {
            return Err(key_set_error(
                "it contains a private key: anyone who can read the set can forge tokens",
            ));
        }

        let keys: Vec<Key> = entries.iter().filter_map(Key::parse).collect();
        let left_out = entries.len() - keys.len();
        Ok(Self { keys, left_out })
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The keys that may have signed a token with this algorithm and key id. Several keys may share
    /// an id, but a token without an id must leave no choice.
    pub(super) fn select(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
    ) -> Result<Vec<&DecodingKey>, JwtError> {
        let candidates: Vec<&DecodingKey> = self
            .keys
            .iter()
            .filter(|key| key.algorithm == algorithm && (id.is_none() || key.id.as_deref() == id))
            .map(|key| &key.public)
            .collect();
        match candidates.len() {
            0 => Err(JwtError::UnknownKey),
            2.. if id.is_none() => Err(JwtError::AmbiguousKey),
            _ => Ok(candidates),
        }
    }
}

impl Key {
    /// `None` for a key that is malformed, is not for signing, or whose algorithm is unsupported.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
    fn parse(entry: &Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(entry.clone()).ok()?;
        let public = DecodingKey::from_jwk(&jwk).ok()?;
        let (algorithm, public) = match jwk.algorithm {
            AlgorithmParameters::RSA(_) => (Algorithm::RS256, usable_rsa_key(&public)?),
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
                (Algorithm::ES256, public)
            }
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                (Algorithm::EdDSA, public)
            }
            _ => return None,
        };

        let (usage, operations) = (jwk.common.public_key_use, jwk.common.key_operations);
        let is_for_tokens = usage.is_none_or(|usage| usage == PublicKeyUse::Signature)
            && operations.is_none_or(|operations| operations.contains(&KeyOperations::Verify))
            && jwk
                .common
                .key_algorithm
                .is_none_or(|named| named == algorithm.into());
        is_for_tokens.then_some(Self {
            id: jwk.common.key_id,
            algorithm,
            public,
        })
    }
}

/// Checks the key's size, and strips leading zeros, which some issuers write but aws-lc rejects.
fn usable_rsa_key(key: &DecodingKey) -> Option<DecodingKey> {
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else {
        return None;
    };
    let modulus = &n[n.iter().position(|byte| *byte != 0)?..];
    let exponent = &e[e.iter().position(|byte| *byte != 0)?..];
    RSA_MODULUS_BYTES
        .contains(&modulus.len())
        .then(|| DecodingKey::from_rsa_raw_components(modulus, exponent))
}

#[cfg(test)]
mod tests;
