//! The certificate that we present, as the other side will see it.

use rustls::SupportedCipherSuite;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::{TlsError, certificates, flaws, info};
use crate::peer::PeerCertificate;

/// The properties of our certificate that the other side checks.
#[derive(Debug, Clone)]
pub struct OwnCertificate {
    /// The common name, else the fingerprint, as a listener would report it.
    pub name: String,
    /// Its DNS names and addresses.
    pub hosts: Vec<String>,
    /// Whether its extended key usage allows serverAuth.
    pub may_serve: bool,
    /// Whether its extended key usage allows clientAuth.
    pub may_call: bool,
    /// Whether TLS 1.2 cipher suites are offered, but none of them works with the certificate's
    /// key.
    pub lacks_tls12_suite: bool,
    /// Other reasons why clients may refuse it, one sentence each.
    pub flaws: Vec<String>,
    /// The issuer's name, if the certificate is not self-issued and the chain holds only the leaf.
    pub absent_issuer: Option<String>,
    /// End of validity, in seconds since 1970.
    pub not_after_unix: i64,
    /// Leaf first.
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl OwnCertificate {
    /// Reads the leaf of `key`, which came from `path` and is used with `suites`.
    pub(super) fn of(
        path: &std::path::Path,
        key: &CertifiedKey,
        suites: &[SupportedCipherSuite],
    ) -> Result<Self, TlsError> {
        let leaf = key.end_entity_cert()?;
        let as_peer = PeerCertificate::parse(leaf)
            .map_err(|error| certificates::bad_certificate(path, &error))?;
        let parsed = certificates::parse(path, leaf)?;

        // Without the extension every use is allowed.
        let usage = parsed
            .extended_key_usage()
            .ok()
            .flatten()
            .map(|usage| usage.value);

        let tls12_suites: Vec<_> = suites
            .iter()
            .filter(|suite| suite.tls13().is_none())
            .collect();
        let key_has_tls12_suite = tls12_suites
            .iter()
            .any(|suite| suite.usable_for_signature_algorithm(key.key.algorithm()));

        let chain = key
            .cert
            .iter()
            .filter_map(|der| X509Certificate::from_der(der).ok());
        let chain: Vec<_> = chain.map(|(_, parsed)| parsed).collect();
        let lacks_issuer = chain.len() == 1 && !flaws::is_self_issued(&parsed);

        Ok(Self {
            name: as_peer.name(),
            hosts: info::hosts(&parsed),
            may_serve: usage.is_none_or(|usage| usage.server_auth),
            may_call: usage.is_none_or(|usage| usage.client_auth),
            lacks_tls12_suite: !tls12_suites.is_empty() && !key_has_tls12_suite,
            flaws: flaws::chain_flaws(&chain),
            absent_issuer: lacks_issuer.then(|| parsed.issuer().to_string()),
            not_after_unix: as_peer.not_after_unix,
            chain: key.cert.clone(),
        })
    }

    /// Whether a client that connects to this name or address accepts it.
    pub fn is_valid_for_host(&self, host: &str) -> bool {
        self.chain
            .first()
            .is_some_and(|leaf| info::is_valid_for_host(leaf, host))
    }
}
