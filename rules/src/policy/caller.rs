//! A caller's credentials. They must be verified before these types are built: a certificate in the
//! handshake, a token against its hash and expiry, a JWT against its issuer's keys.

use super::token::TokenRecord;
use crate::text::quoted;
use std::collections::BTreeMap;
use std::fmt::Write;

/// A caller's verified credentials, all optional.
#[derive(Debug, Clone, Copy, Default)]
pub struct Caller<'a> {
    /// The client certificate of the connection.
    pub certificate: Option<CertificateNames<'a>>,
    /// A token that the cluster holds and that has not expired.
    pub token: Option<&'a TokenRecord>,
    /// The claims of a verified JWT.
    pub claims: Option<&'a Claims>,
}

/// The names of a certificate.
#[derive(Debug, Clone, Copy)]
pub struct CertificateNames<'a> {
    /// The subject's common name.
    pub common_name: Option<&'a str>,
    /// Subject alternative names of kind DNS.
    pub dns_names: &'a [String],
    /// Subject alternative names of kind URI.
    pub uris: &'a [String],
    /// SHA-256 of the certificate. `None` only in a query about a hypothetical caller.
    pub fingerprint: Option<[u8; 32]>,
}

/// The claims of a verified JWT.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    /// `iss`
    pub issuer: String,
    /// `sub`
    pub subject: String,
    /// All claims as lists of texts.
    pub values: BTreeMap<String, Vec<String>>,
}

impl Caller<'_> {
    /// Describes the credentials for a denial and the audit log. Never includes a secret.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut credentials = Vec::new();
        if let Some(certificate) = &self.certificate {
            credentials.push(certificate.describe());
        }
        if let Some(token) = self.token {
            credentials.push(format!("token {} ({})", token.name, hex::encode(token.id)));
        }
        if let Some(claims) = self.claims {
            credentials.push(format!(
                "JWT of subject {} by {}",
                quoted(&claims.subject),
                quoted(&claims.issuer)
            ));
        }

        if credentials.is_empty() {
            "no certificate, token or JWT".to_owned()
        } else {
            credentials.join(" and ")
        }
    }
}

impl CertificateNames<'_> {
    fn describe(&self) -> String {
        let mut text = match self.common_name {
            Some(name) => format!("certificate CN {}", quoted(name)),
            None => "certificate without CN".to_owned(),
        };

        // Writing to a string does not fail.
        if let Some(name) = self.dns_names.first() {
            let _ = write!(text, ", DNS {}", quoted(name));
        }
        if let Some(uri) = self.uris.first() {
            let _ = write!(text, ", URI {}", quoted(uri));
        }
        if let Some(fingerprint) = self.fingerprint {
            let _ = write!(text, ", SHA-256 {}", hex::encode(fingerprint));
        }

        text
    }
}
