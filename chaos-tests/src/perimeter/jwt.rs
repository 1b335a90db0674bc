//! A minimal issuer of EdDSA access tokens (JWT) for tests.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData as _, SigningKey as _};
use serde_json::{Value, json};

/// The `iss` claim.
pub const ISSUER: &str = "https://idp.example";

/// The `aud` claim.
pub const AUDIENCE: &str = "consigner";

/// An issuer.
pub struct Issuer {
    key: KeyPair,
    key_id: &'static str,
}

impl Issuer {
    /// Creates an issuer with a new key of this id.
    pub fn new(key_id: &'static str) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ED25519);
        Ok(Self { key: key?, key_id })
    }

    /// Its public key as a JWKS.
    #[must_use]
    pub fn jwks(&self) -> String {
        let point = URL_SAFE_NO_PAD.encode(self.key.der_bytes());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": point, "kid": self.key_id, "alg": "EdDSA", "use": "sig"});
        json!({"keys": [key]}).to_string()
    }

    /// Signs a token with these claims.
    pub fn token(&self, claims: &Value) -> Result<String, rcgen::Error> {
        let head = json!({"alg": "EdDSA", "typ": "JWT", "kid": self.key_id});
        let signed = format!("{}.{}", encoded(&head), encoded(claims));
        let signature = self.key.sign(signed.as_bytes());
        let signature = signature?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Omits the key.
impl std::fmt::Debug for Issuer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Issuer")
            .field("key_id", &self.key_id)
            .finish_non_exhaustive()
    }
}

fn encoded(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}
