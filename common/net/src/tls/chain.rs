//! Verifies a certificate file against a CA file as a handshake would, before it is put to use.

use std::path::Path;

use consigner_base::pem;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls_pki_types::UnixTime;

use super::certificates::{bad_certificate, load_authorities};
use super::error::TlsError;
use super::protocol::{CipherSuites, TlsVersions, crypto_provider};

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The certificate needs the `serverAuth` key usage.
    Server,
    /// The certificate needs the `clientAuth` key usage.
    Client,
}

/// Checks the issuers, dates and key usage of a chain (leaf first). Host names are not checked.
pub fn verify_chain(chain: &Path, ca: &Path, side: Side) -> Result<(), TlsError> {
    let provider = crypto_provider(TlsVersions::default(), &CipherSuites::default())?;
    let roots = load_authorities(ca)?.store;
    let certificates = pem::certificates(chain)?;
    let (leaf, intermediates) = certificates
        .split_first()
        .ok_or_else(|| bad_certificate(chain, &"it is empty"))?;

    let now = UnixTime::now();
    let result = match side {
        Side::Server => ParsedCertificate::try_from(leaf).and_then(|leaf| {
            let algorithms = provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, now, algorithms)
        }),
        Side::Client => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
            verifier
                .map_err(|error| bad_certificate(ca, &error))?
                .verify_client_cert(leaf, intermediates, now)
                .map(drop)
        }
    };

    let describe_refusal = |error| {
        format!(
            "a peer that trusts the CA bundle {} would refuse the certificate {} ({error})",
            ca.display(),
            chain.display()
        )
    };
    result.map_err(|error| TlsError::Unusable(describe_refusal(error)))
}
