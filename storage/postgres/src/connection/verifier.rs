//! Verifies a server's certificate as libpq does.
//!
//! The recipes in Postgres's manual produce certificates that WebPKI rejects: self-signed ones that
//! are marked as a CA, version 1 certificates, and ones that have the host only as their common
//! name.

use std::net::IpAddr;

use consigner_base::pem::PublicKey;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509Certificate};

/// The maximum number of intermediate certificates that are considered.
const INTERMEDIATES_MAX: usize = 6;

/// What a server's certificate must prove: libpq's `verify-ca` and `verify-full`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verify {
    Ca,
    Full,
}

#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    mode: Verify,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>, mode: Verify) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        trusted
            .iter()
            .try_for_each(|certificate| roots.add(certificate.clone()))?;

        let algorithms =
            rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        Ok(Self {
            trusted,
            roots,
            mode,
            algorithms,
        })
    }

    /// Verifies a chain that rustls has rejected with `rejection`, by libpq's more lenient rules. A
    /// CA with name constraints is never accepted here, because only rustls can evaluate those.
    fn check_plain_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        rejection: &Error,
    ) -> Result<(), CertificateError> {
        let mut certificate = parse(leaf)?;
        check_usable(&certificate, now)?;
        // The operator has configured this very certificate, so there is no path to validate.
        if self.trusted.iter().any(|trusted| trusted == leaf) {
            return Ok(());
        }
        if !libpq_tolerates(rejection) {
            return Err(CertificateError::UnknownIssuer);
        }

        for cas_below in 0..=INTERMEDIATES_MAX {
            let is_issuer = |issuer: &&CertificateDer<'_>| {
                self.has_issued(issuer, &certificate, cas_below, now)
            };
            if self.trusted.iter().any(|trusted| is_issuer(&trusted)) {
                return Ok(());
            }

            let Some(issuer) = intermediates.iter().take(INTERMEDIATES_MAX).find(is_issuer) else {
                break;
            };
            certificate = parse(issuer)?;
            if !certificate.is_ca() {
                break;
            }
        }

        Err(CertificateError::UnknownIssuer)
    }

    fn has_issued(
        &self,
        issuer: &[u8],
        certificate: &X509Certificate<'_>,
        cas_below: usize,
        now: UnixTime,
    ) -> bool {
        let Some((key, issuer)) = PublicKey::of(issuer).zip(parse(issuer).ok()) else {
            return false;
        };

        issuer.subject().as_raw() == certificate.issuer().as_raw()
            && may_issue(&issuer, cas_below)
            && check_usable(&issuer, now).is_ok()
            && key.has_signed(
                certificate.tbs_certificate.as_ref(),
                &certificate.signature_value.data,
                self.algorithms.all,
            )
    }
}

/// Whether libpq accepts certificates that WebPKI rejects with this error. Any other rejection is
/// final.
fn libpq_tolerates(rejection: &Error) -> bool {
    let Error::InvalidCertificate(fault) = rejection else {
        return false;
    };

    if let CertificateError::Other(other) = fault {
        return matches!(
            other.0.downcast_ref(),
            Some(webpki::Error::UnsupportedCertVersion | webpki::Error::CaUsedAsEndEntity)
        );
    }

    matches!(
        fault,
        // The host may be the common name.
        CertificateError::NotValidForNameContext { .. }
            // WebPKI parses only a part of X.509: no date before 1970, for example.
            | CertificateError::BadEncoding
            // It also knows only one encoding of each algorithm's parameters. The signature must
            // still be valid under one of its algorithms.
            | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
    )
}

/// Explains to the operator why the [`Verifier`] rejected a certificate.
pub(super) fn explain(fault: &CertificateError) -> &'static str {
    let texts = [
        (
            CertificateError::NotValidForName,
            "its certificate is not valid for the host name in the URL. Use the certificate's \
             name, or add ?sslmode=verify-ca if the CA issues certificates for this database only",
        ),
        (CertificateError::Expired, "its certificate has expired"),
        (
            CertificateError::NotValidYet,
            "its certificate is not valid yet (or the clock of this machine is wrong)",
        ),
        (
            CertificateError::UnknownIssuer,
            "its certificate was not issued by a configured CA, or that CA is invalid or not \
             allowed to issue this certificate; configure the server's CA. If that is right, \
             look for a fault in the certificate with `openssl verify`",
        ),
        (
            CertificateError::InvalidPurpose,
            "its certificate is not for servers; issue it with the usage serverAuth",
        ),
    ];

    texts
        .into_iter()
        .find(|(known, _)| known == fault)
        .map_or("its certificate is not acceptable", |(_, text)| text)
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|_| CertificateError::BadEncoding)
}

/// Checks the dates and the purpose, and that every critical extension is understood.
fn check_usable(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    use ParsedExtension::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName};

    let now = now.as_secs().cast_signed();
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }

    let allows_server_auth = certificate
        .extended_key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth));
    if !allows_server_auth {
        return Err(CertificateError::InvalidPurpose);
    }

    let is_understood = certificate
        .extensions()
        .iter()
        .filter(|extension| extension.critical)
        .all(|extension| {
            matches!(
                extension.parsed_extension(),
                BasicConstraints(_) | ExtendedKeyUsage(_) | KeyUsage(_) | SubjectAlternativeName(_)
            )
        });

    if is_understood {
        Ok(())
    } else {
        Err(CertificateError::UnhandledCriticalExtension)
    }
}

/// Whether the issuer's extensions allow it to issue certificates with `cas_below` intermediate CAs
/// under it. An X.509 version 1 root has no extensions, so it always may.
fn may_issue(issuer: &X509Certificate<'_>, cas_below: usize) -> bool {
    let Ok(basic) = issuer.basic_constraints() else {
        return false;
    };
    let allows_depth = |limit: Option<u32>| limit.is_none_or(|limit| cas_below <= limit as usize);

    let is_ca =
        basic.is_none_or(|basic| basic.value.ca && allows_depth(basic.value.path_len_constraint));
    let may_sign_certificates = issuer
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    let has_no_name_constraints = matches!(issuer.name_constraints(), Ok(None));

    is_ca && may_sign_certificates && has_no_name_constraints
}

/// Whether the certificate is for `host`. The common name is used only if the certificate has no
/// alternative name of the same kind as the host (DNS name or IP address).
fn matches_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let Ok(alternatives) = certificate.subject_alternative_name() else {
        return false;
    };

    let mut names = Vec::new();
    let mut addresses = Vec::new();
    for alternative in alternatives
        .iter()
        .flat_map(|extension| &extension.value.general_names)
    {
        if let GeneralName::DNSName(name) = alternative {
            names.push(*name);
        } else if let GeneralName::IPAddress(octets) = alternative {
            addresses.push(octets.to_vec());
        }
    }

    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let has_alternative_of_host_kind = if address.is_some() {
        !addresses.is_empty()
    } else {
        !names.is_empty()
    };
    if !has_alternative_of_host_kind {
        let common_name = certificate.subject().iter_common_name().next();
        names.extend(common_name.and_then(|name| name.as_str().ok()));
    }

    let domain = host
        .split_once('.')
        .filter(|_| address.is_none())
        .map(|(_, domain)| domain);
    let matches = |name: &str| match name.strip_prefix("*.") {
        Some(wildcard) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(wildcard)),
        None => name.eq_ignore_ascii_case(host),
    };

    names.into_iter().any(matches) || address.is_some_and(|address| addresses.contains(&address))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let webpki_result = ParsedCertificate::try_from(leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            if self.mode == Verify::Full {
                verify_server_name(&leaf, host)
            } else {
                Ok(())
            }
        });

        if let Err(rejection) = webpki_result {
            self.check_plain_chain(leaf, intermediates, now, &rejection)?;
            if self.mode == Verify::Full && !matches_host(&parse(leaf)?, &host.to_str()) {
                return Err(CertificateError::NotValidForName.into());
            }
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = PublicKey::of(certificate).ok_or(CertificateError::BadEncoding)?;
        let supported = self.algorithms.mapping;
        key.has_signed_tls12(message, signed.signature(), signed.scheme, supported)
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = PublicKey::of(certificate).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.info, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
