//! Loads identities and CA bundles, and checks what can be checked before the first handshake.

use std::path::Path;
use std::sync::Arc;

use consigner_base::{file, pem};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Version;
use zeroize::Zeroizing;

use super::TlsError;
use super::expiry::{Expiry, ExpiryKind};
use super::flaws::{SUPPORTED_KEYS, has_supported_key};

/// The trust anchors of a bundle.
#[derive(Clone)]
pub(crate) struct Authorities {
    pub(super) store: Arc<RootCertStore>,
    /// The same CAs as complete certificates.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) expiries: Vec<Expiry>,
}

impl Authorities {
    /// Merges the trust anchors of another bundle into this one.
    pub(super) fn merged_with(mut self, other: &Self) -> Self {
        Arc::make_mut(&mut self.store)
            .roots
            .extend(other.store.roots.iter().cloned());
        self.certificates.extend(other.certificates.iter().cloned());
        self.expiries.extend(other.expiries.iter().cloned());
        self
    }
}

/// Loads a certificate chain and its key, and checks that they match and that the leaf is valid
/// now.
pub(super) fn load_certified_key(
    cert: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    build_certified_key(
        cert,
        key,
        pem::certificates(cert)?,
        pem::private_key(key)?,
        provider,
    )
}

/// The same checks for a chain and key that are already loaded; the paths are for error messages.
pub(super) fn build_certified_key(
    cert: &Path,
    key: &Path,
    chain: Vec<CertificateDer<'static>>,
    der: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    // Load the key before anything else can fail, because loading wipes the key's bytes.
    let signer = provider.key_provider.load_private_key(der);
    let signer = signer.map_err(|reason| {
        TlsError::unusable(
            "the private key",
            key,
            format!("it must be {SUPPORTED_KEYS}: {reason}"),
        )
    })?;

    let public_key = signer.public_key();
    let matches_key = |der| {
        parse(cert, der).is_ok_and(|parsed| Some(parsed.public_key().raw) == public_key.as_deref())
    };
    if let Some(position @ 1..) = chain.iter().position(matches_key) {
        let reason = format!(
            "the chain is in the wrong order: certificate number {} matches the private key and \
             must be first",
            position + 1
        );
        return Err(bad_certificate(cert, &reason));
    }

    check_leaf(cert, &chain)?;
    let certified = CertifiedKey::new(chain, signer);
    match certified.keys_match() {
        Ok(()) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => Err(TlsError::Unusable(format!(
            "private key {} does not match the certificate {}",
            key.display(),
            cert.display()
        ))),
        Err(reason) => Err(bad_certificate(cert, &reason)),
    }
}

/// Loads the trust anchors of a bundle. Expired ones are left out with a warning (webpki does not
/// check the dates of an anchor), and a bundle with no others is refused.
pub(super) fn load_authorities(path: &Path) -> Result<Authorities, TlsError> {
    authorities_from(path, pem::certificates(path)?)
}

/// Like [`load_authorities`], for certificates that are already loaded.
pub(crate) fn authorities_from(
    path: &Path,
    certificates: Vec<CertificateDer<'static>>,
) -> Result<Authorities, TlsError> {
    let mut store = RootCertStore::empty();
    let mut valid_certificates = Vec::new();
    let mut expiries = Vec::new();
    let bundle = path.display();

    for der in certificates {
        let parsed = parse(path, &der)?;
        let subject = parsed.subject().to_string();
        if !parsed.is_ca() {
            // As a trust anchor it could issue certificates itself.
            let reason =
                format!("certificate {subject} in CA bundle {bundle} is not a CA certificate");
            return Err(TlsError::Unusable(reason));
        }
        if !parsed.validity().is_valid() {
            let not_after = parsed.validity().not_after.to_string();
            tracing::warn!(%bundle, subject, until = not_after, "ignoring a CA certificate that is expired or not yet valid");
            continue;
        }
        if !has_supported_key(&parsed) {
            tracing::warn!(%bundle, subject, "this CA's key is weak or unsupported, so its certificates are refused: use {SUPPORTED_KEYS}");
        }

        expiries.push(Expiry {
            what: ExpiryKind::Ca,
            subject,
            unix: parsed.validity().not_after.timestamp(),
        });
        store
            .add(der.clone())
            .map_err(|reason| bad_certificate(path, &reason))?;
        valid_certificates.push(der);
    }

    if store.is_empty() {
        return Err(TlsError::OutsideValidity(format!(
            "every CA certificate in {bundle} is expired or not valid yet"
        )));
    }

    Ok(Authorities {
        store: Arc::new(store),
        certificates: valid_certificates,
        expiries,
    })
}

/// The expiry of each certificate in our own chain.
pub(crate) fn chain_expiries(
    path: &Path,
    chain: &[CertificateDer<'_>],
) -> Result<Vec<Expiry>, TlsError> {
    let expiry = |der| {
        let parsed = parse(path, der)?;
        let unix = parsed.validity().not_after.timestamp();
        Ok(Expiry {
            what: ExpiryKind::Certificate,
            subject: parsed.subject().to_string(),
            unix,
        })
    };
    chain.iter().map(expiry).collect()
}

fn check_leaf(path: &Path, chain: &[CertificateDer<'_>]) -> Result<(), TlsError> {
    let Some(leaf) = chain.first() else {
        return Err(bad_certificate(path, &"the key has no certificate"));
    };

    let parsed = parse(path, leaf)?;
    if parsed.version() != X509Version::V3 {
        let reason = "it is of X.509 version 1, which has no subjectAltName: issue one of version 3 \
                   (openssl x509 -req -extfile FILE)";
        return Err(bad_certificate(path, &reason));
    }

    let description = format!("certificate {} in {}", parsed.subject(), path.display());
    let validity = parsed.validity();
    let now = x509_parser::time::ASN1Time::now();
    if now > validity.not_after {
        return Err(TlsError::OutsideValidity(format!(
            "{description} expired on {}",
            validity.not_after
        )));
    }
    if now < validity.not_before {
        return Err(TlsError::OutsideValidity(format!(
            "{description} is not valid before {}",
            validity.not_before
        )));
    }

    Ok(())
}

pub(super) fn parse<'der>(
    path: &Path,
    der: &'der CertificateDer<'_>,
) -> Result<X509Certificate<'der>, TlsError> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|error| bad_certificate(path, &error))
}

pub(super) fn bad_certificate(path: &Path, reason: &dyn std::fmt::Display) -> TlsError {
    TlsError::unusable("certificate", path, reason)
}

/// Reads a file that is not PEM.
pub(super) fn read(path: &Path, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>, TlsError> {
    file::read(path, bytes_max).map_err(|source| TlsError::Read(path.into(), source))
}
