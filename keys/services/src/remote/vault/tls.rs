//! TLS to a Vault server: which certificates are trusted, and the one that logs in.

use super::pinned::Pins;
use crate::remote::files::{self, pem_error};
use consigner_base::bail;
use consigner_base::error::{self, Context as _};
use consigner_base::pem::{self, PublicKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What vouches for the server.
#[derive(Debug)]
pub(super) enum Trust {
    Pins(Pins),
    Authorities(Vec<CertificateDer<'static>>, RootCertStore),
}

impl Trust {
    /// The CAs of a file, or without one those of the system.
    pub(super) fn authorities(file: Option<&Path>) -> error::Result<Self> {
        let what = "CA file of the Vault server";
        let certificates = match file {
            Some(path) => pem::certificates(path).map_err(|error| pem_error(what, error))?,
            None => rustls_native_certs::load_native_certs().certs,
        };

        let mut roots = RootCertStore::empty();
        let (_, malformed_count) = roots.add_parsable_certificates(certificates.iter().cloned());
        if let Some(path) = file.filter(|_| malformed_count > 0) {
            bail!(
                "{} is not a {what}: a certificate is malformed",
                path.display()
            );
        }
        if roots.is_empty() {
            bail!(
                "Vault client: this system has no CA certificates; specify the server's CA (ca, \
                 --vault-ca)"
            );
        }
        Ok(Self::Authorities(certificates, roots))
    }
}

/// `identity` names the files of the client certificate and its key.
pub(super) fn config(
    trust: Trust,
    identity: Option<&(PathBuf, PathBuf)>,
) -> error::Result<ClientConfig> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Verifier {
        trust,
        algorithms: provider.signature_verification_algorithms,
    };
    #[expect(clippy::disallowed_methods, reason = "key-services may not import net")]
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .context("TLS")?;
    #[expect(
        clippy::disallowed_methods,
        reason = "Vault's certificate may be pinned or self-signed"
    )]
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((cert, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };

    let what = "private key for Vault";
    let private = pem::private_key_in(key, &files::read_bytes(what, key)?)
        .map_err(|error| pem_error(what, error))?;
    let Ok(private) = builder
        .crypto_provider()
        .key_provider
        .load_private_key(private)
    else {
        bail!(
            "{}: this kind of key cannot be used; make one with RSA 2048 or P-256",
            key.display()
        );
    };

    let what = "client certificate for Vault";
    let chain = pem::certificates_in(cert, &files::read_bytes(what, cert)?)
        .map_err(|error| pem_error(what, error))?;

    // rustls's own check would reject an X.509 v1 certificate, but that is for the server to
    // decide.
    let leaf_matches_key = chain
        .first()
        .and_then(|leaf| PublicKey::of(leaf))
        .map(|public| public.info)
        == private.public_key();
    if !leaf_matches_key {
        bail!(
            "the first certificate of {} is not for the key {}; use a matching certificate and key",
            cert.display(),
            key.display()
        );
    }

    let resolver = SingleCertAndKey::from(CertifiedKey::new(chain, private));
    Ok(builder.with_client_cert_resolver(Arc::new(resolver)))
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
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
        let (trusted, roots) = match &self.trust {
            Trust::Pins(pins) if pins.contains(leaf) => return Ok(ServerCertVerified::assertion()),
            Trust::Pins(_) => return Err(CertificateError::ApplicationVerificationFailure.into()),
            Trust::Authorities(trusted, roots) => (trusted, roots),
        };

        let parsed = ParsedCertificate::try_from(leaf)?;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            self.algorithms.all,
        ) {
            // Accept a trusted CA certificate as the server's own certificate, as Vault's client
            // does: `openssl req -x509` marks a self-signed certificate as a CA. webpki has already
            // checked the validity period when it returns this error.
            Err(Error::InvalidCertificate(CertificateError::Other(fault)))
                if fault.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
                    && trusted.iter().any(|trusted| trusted == leaf) => {}
            result => result?,
        }

        verify_server_name(&parsed, host).map(|()| ServerCertVerified::assertion())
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
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};

    #[test]
    fn a_self_signed_ca_may_serve_if_it_is_trusted_valid_and_for_the_host() {
        let [valid, stranger, expired] = [2100, 2100, 2020].map(|last_year| {
            let mut params = CertificateParams::new(["vault".to_owned()]).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = date_time_ymd(last_year, 1, 1);
            params.self_signed(&KeyPair::generate().unwrap()).unwrap()
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, valid.pem() + &expired.pem()).unwrap();

        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let verifier = Verifier {
            trust: Trust::authorities(Some(file.path())).unwrap(),
            algorithms,
        };
        let accepts = |server: &Certificate, host: &str| {
            verifier
                .verify_server_cert(
                    server.der(),
                    &[],
                    &host.try_into().unwrap(),
                    &[],
                    UnixTime::now(),
                )
                .is_ok()
        };

        assert!(accepts(&valid, "vault"));
        assert!(!accepts(&valid, "other"));
        assert!(!accepts(&stranger, "vault"));
        assert!(!accepts(&expired, "vault"));
    }
}
