//! Parses the issuer's JWK set (RFC 7517) and verifies signatures with its keys.
//!
//! The key determines the algorithm (RFC 8725, 3.1); a token's `alg` only selects among the keys.
//! Keys for other purposes are ignored, as RFC 7517, 5 asks: "Implementations SHOULD ignore JWKs
//! within a JWK Set that use "kty" values that are not understood by them".

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256,
    RsaPublicKeyComponents,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::error::{JwtError, OAuthError};
use super::json::{self, Object};

/// The most keys in one set; an issuer has two or three at a time.
const KEYS_MAX: usize = 64;

/// The accepted modulus sizes. RFC 7518, 3.3: "A key of size 2048 bits or larger MUST be used". The
/// upper bound only excludes keys that would be slow to verify.
const RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// 2^33 is the largest exponent that libraries accept; a longer one only makes verification slow.
const RSA_EXPONENT_BYTES_MAX: usize = 5;

/// The supported signature algorithms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Rs256,
    Es256,
    EdDsa,
}

impl Algorithm {
    /// By the name in a header or a key; anything else is refused.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        match name {
            "RS256" => Some(Self::Rs256),
            "ES256" => Some(Self::Es256),
            // RFC 9864 names the curve and deprecates the older name.
            "EdDSA" | "Ed25519" => Some(Self::EdDsa),
            _ => None,
        }
    }
}

/// The keys of one set that can sign tokens.
pub(crate) struct Keys {
    keys: Vec<Key>,
    /// The number of keys that were ignored.
    pub(super) left_out: usize,
}

struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    public: ParsedPublicKey,
}

impl Keys {
    /// Parses a set. One without a usable key is valid: its issuer currently signs nothing.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, OAuthError> {
        let key_set_error = |reason: &str| OAuthError::KeySet(reason.to_owned());
        let set = json::parse_object(bytes).map_err(key_set_error)?;
        let Some(Value::Array(entries)) = set.get("keys") else {
            return Err(key_set_error("no list of keys"));
        };
        if entries.len() > KEYS_MAX {
            return Err(key_set_error(&format!("more than {KEYS_MAX} keys")));
        }

        let mut keys = Vec::new();
        for key in entries {
            let Value::Object(key) = key else {
                return Err(key_set_error(
                    "an entry in the list of keys is not an object",
                ));
            };
            if key.contains_key("d") {
                return Err(key_set_error(
                    "it contains a private key: anyone who can read the set can forge tokens",
                ));
            }
            keys.extend(Key::parse(key));
        }

        let left_out = entries.len() - keys.len();
        Ok(Self { keys, left_out })
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Verifies a signature with the key that `algorithm` and `id` select.
    pub(super) fn verify(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), JwtError> {
        let candidates: Vec<&Key> = self
            .keys
            .iter()
            .filter(|key| key.algorithm == algorithm && (id.is_none() || key.id.as_deref() == id))
            .collect();
        if candidates.is_empty() {
            return Err(JwtError::UnknownKey);
        }
        if id.is_none() && candidates.len() > 1 {
            return Err(JwtError::AmbiguousKey);
        }

        candidates
            .iter()
            .any(|key| key.public.verify_sig(message, signature).is_ok())
            .then_some(())
            .ok_or(JwtError::Signature)
    }
}

impl Key {
    /// `None` for a key that is not for signing, or whose algorithm is unsupported.
    fn parse(key: &Object) -> Option<Self> {
        // In all optional fields, a value of the wrong JSON type counts as invalid, not as absent.
        if key
            .get("use")
            .is_some_and(|usage| usage.as_str() != Some("sig"))
            || key
                .get("key_ops")
                .is_some_and(|operations| !includes_verify(operations))
        {
            return None;
        }

        let string_field = |name: &str| key.get(name).and_then(Value::as_str);
        let (algorithm, public) = match (string_field("kty")?, string_field("crv")) {
            ("RSA", _) => (
                Algorithm::Rs256,
                rsa_key(string_field("n")?, string_field("e")?)?,
            ),
            ("EC", Some("P-256")) => (
                Algorithm::Es256,
                p256_key(string_field("x")?, string_field("y")?)?,
            ),
            ("OKP", Some("Ed25519")) => (Algorithm::EdDsa, ed25519_key(string_field("x")?)?),
            _other => return None,
        };

        if key.contains_key("alg")
            && string_field("alg").and_then(Algorithm::from_name) != Some(algorithm)
        {
            return None;
        }
        if key.contains_key("kid") && string_field("kid").is_none() {
            return None;
        }

        Some(Self {
            id: string_field("kid").map(str::to_owned),
            algorithm,
            public,
        })
    }
}

/// Whether the value of `key_ops` is a list that contains `verify`.
fn includes_verify(operations: &Value) -> bool {
    operations.as_array().is_some_and(|operations| {
        operations
            .iter()
            .any(|operation| operation.as_str() == Some("verify"))
    })
}

fn rsa_key(modulus: &str, exponent: &str) -> Option<ParsedPublicKey> {
    let modulus = decode_integer(modulus)?;
    let exponent = decode_integer(exponent)?;
    if !RSA_MODULUS_BYTES.contains(&modulus.len()) || exponent.len() > RSA_EXPONENT_BYTES_MAX {
        return None;
    }

    let components = RsaPublicKeyComponents {
        n: modulus,
        e: exponent,
    };
    components
        .to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
        .ok()
}

fn p256_key(x: &str, y: &str) -> Option<ParsedPublicKey> {
    const UNCOMPRESSED: u8 = 4;
    let x: [u8; 32] = decode_base64url(x)?.try_into().ok()?;
    let y: [u8; 32] = decode_base64url(y)?.try_into().ok()?;
    let point = [&[UNCOMPRESSED][..], &x, &y].concat();
    ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).ok()
}

fn ed25519_key(x: &str) -> Option<ParsedPublicKey> {
    let x: [u8; 32] = decode_base64url(x)?.try_into().ok()?;
    ParsedPublicKey::new(&ED25519, x).ok()
}

/// Decodes a big-endian integer and strips leading zeros, which some issuers write but the crypto
/// library rejects.
fn decode_integer(text: &str) -> Option<Vec<u8>> {
    let mut bytes = decode_base64url(text)?;
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    bytes.drain(..zeros);
    (!bytes.is_empty()).then_some(bytes)
}

fn decode_base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests;
