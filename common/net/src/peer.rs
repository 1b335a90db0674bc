//! The identity of the other end of a connection, as verified by the TLS handshake.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::AttributeTypeAndValue;

use crate::error::Invalid;

/// The caller of a request. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Address and port of the other end of the TCP connection; behind one of the listener's
    /// configured balancers, those of the client that it named.
    pub addr: SocketAddr,
    /// The verified client certificate; `None` without TLS, or if the client showed none where that
    /// is allowed.
    pub certificate: Option<Arc<PeerCertificate>>,
}

impl Peer {
    /// The name for logs and records: the common name, else the certificate's SHA-256 fingerprint,
    /// or `anonymous` without a certificate.
    pub fn name(&self) -> String {
        match &self.certificate {
            None => "anonymous".to_owned(),
            Some(certificate) => certificate.name(),
        }
    }
}

/// The relevant fields of a verified leaf certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// Common name of the subject, if there is one.
    pub common_name: Option<String>,
    /// DNS names among the subject alternative names.
    pub dns_names: Vec<String>,
    /// URIs (for example SPIFFE ids) among the subject alternative names.
    pub uris: Vec<String>,
    /// SHA-256 over the DER form.
    pub fingerprint_sha256: [u8; 32],
    /// End of validity, in seconds since 1970; `i64::MAX` for a pinned certificate, whose dates do
    /// not count.
    pub not_after_unix: i64,
    /// Whether the listener's admin CA ([`crate::tls::ListenerTls::admin_ca`]) issued it; false if
    /// there is none. Checked again after a reload: a connection that loses this is cut, one that
    /// gains it has it from its next request on.
    pub from_admin_ca: bool,
}

impl PeerCertificate {
    /// The name for logs, records and memberships: the common name, else the SHA-256 fingerprint.
    pub fn name(&self) -> String {
        self.common_name
            .clone()
            .unwrap_or_else(|| hex::encode(self.fingerprint_sha256))
    }

    /// When the listener will stop accepting it, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        (self.not_after_unix != i64::MAX).then_some(self.not_after_unix)
    }

    /// Extracts the names from a verified leaf. [`Self::from_admin_ca`] stays false, because a leaf
    /// alone does not prove its issuer. Fails if the names are malformed or ambiguous; such a
    /// caller is refused.
    pub fn parse(leaf: &CertificateDer<'_>) -> Result<Self, Invalid> {
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|error| malformed(&error))?;
        let (dns_names, uris) = alternative_names(&parsed)?;
        let certificate = Self {
            common_name: common_name(&parsed)?,
            dns_names,
            uris,
            fingerprint_sha256: fingerprint(leaf),
            not_after_unix: parsed.validity().not_after.timestamp(),
            from_admin_ca: false,
        };

        let mut names = certificate
            .common_name
            .iter()
            .chain(&certificate.dns_names)
            .chain(&certificate.uris);
        // A control character could forge log lines and records.
        if names.any(|name| name.contains(char::is_control)) {
            return Err(Invalid(
                "control character in a name of the certificate".to_owned(),
            ));
        }
        Ok(certificate)
    }
}

/// Describes an untrusted certificate for one log line: subject (escaped) and fingerprint.
pub(crate) fn describe(leaf: &CertificateDer<'_>) -> String {
    let subject = match X509Certificate::from_der(leaf) {
        Ok((_, parsed)) => parsed.subject().to_string().escape_debug().to_string(),
        Err(_) => "not X.509".to_owned(),
    };
    format!("{subject} sha256:{}", hex::encode(fingerprint(leaf)))
}

fn fingerprint(leaf: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(leaf).into()
}

pub(crate) fn common_name(parsed: &X509Certificate<'_>) -> Result<Option<String>, Invalid> {
    let mut names = parsed.subject().iter_common_name();
    let first = names.next();
    if names.next().is_some() {
        return Err(Invalid("more than one common name".to_owned()));
    }
    first.map(decode_name).transpose()
}

/// Decodes a name. Older CAs and Windows encode non-ASCII names as Latin-1 or UTF-16.
fn decode_name(name: &AttributeTypeAndValue<'_>) -> Result<String, Invalid> {
    let bytes = name.as_slice();
    match (name.attr_value().tag(), bytes.as_chunks::<2>()) {
        (Tag::TeletexString, _) => Ok(bytes.iter().copied().map(char::from).collect()),
        (Tag::BmpString, (pairs, [])) => {
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units)
                .collect::<Result<_, _>>()
                .map_err(|error| malformed(&error))
        }
        _ => name
            .as_str()
            .map(str::to_owned)
            .map_err(|error| malformed(&error)),
    }
}

fn alternative_names(parsed: &X509Certificate<'_>) -> Result<(Vec<String>, Vec<String>), Invalid> {
    let mut dns_names = Vec::new();
    let mut uris = Vec::new();
    let Some(extension) = parsed
        .subject_alternative_name()
        .map_err(|error| malformed(&error))?
    else {
        return Ok((dns_names, uris));
    };

    for name in &extension.value.general_names {
        // IP addresses, mail addresses and the like do not identify callers.
        if let GeneralName::DNSName(dns) = name {
            dns_names.push((*dns).to_owned());
        } else if let GeneralName::URI(uri) = name {
            uris.push((*uri).to_owned());
        }
    }

    Ok((dns_names, uris))
}

fn malformed(error: &dyn std::fmt::Display) -> Invalid {
    Invalid(format!("malformed certificate: {error}"))
}
