//! Client configurations that are read once.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};

use super::certificates;
use super::error::TlsError;
use super::expiry::Expiry;
use super::protocol::{CipherSuites, TlsVersions, crypto_provider};
use super::settings::ClientTls;

/// A client's configuration, and when the certificates in it expire.
pub struct LoadedClient {
    pub config: Arc<ClientConfig>,
    /// The expiry dates of the CAs and of the client's own certificate chain.
    pub expiries: Vec<Expiry>,
}

impl LoadedClient {
    /// See [`client_config`]. Each file is read once, so it may be a pipe.
    pub fn with_certificate(tls: &ClientTls, alpn: &[&[u8]]) -> Result<Self, TlsError> {
        let provider = crypto_provider(TlsVersions::default(), &CipherSuites::default())?;
        let certified_key = certificates::load_certified_key(&tls.cert, &tls.key, &provider)?;
        let authorities = certificates::load_authorities(&tls.ca)?;

        let mut expiries = authorities.expiries;
        expiries.extend(certificates::chain_expiries(
            &tls.cert,
            &certified_key.cert,
        )?);

        #[expect(clippy::disallowed_methods, reason = "net sets up TLS")]
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(TlsVersions::default().supported())?
            .with_root_certificates(authorities.store)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified_key)));
        Ok(Self {
            config: finish_client_config(config, alpn),
            expiries,
        })
    }

    /// See [`anonymous_client`].
    pub fn anonymous(ca: &Path) -> Result<Self, TlsError> {
        let authorities = certificates::load_authorities(ca)?;
        Ok(Self {
            config: anonymous_config(authorities.store)?,
            expiries: authorities.expiries,
        })
    }
}

/// Presents a certificate and trusts the given CA bundle only.
pub fn client_config(tls: &ClientTls, alpn: &[&[u8]]) -> Result<Arc<ClientConfig>, TlsError> {
    Ok(LoadedClient::with_certificate(tls, alpn)?.config)
}

/// Presents no certificate and trusts the given CA bundle only; without one, the roots of the
/// system.
pub fn anonymous_client(ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    match ca {
        Some(ca) => Ok(LoadedClient::anonymous(ca)?.config),
        None => anonymous_config(system_roots()?),
    }
}

/// Presents no certificate and trusts these roots.
pub(crate) fn anonymous_config(roots: Arc<RootCertStore>) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = crypto_provider(TlsVersions::default(), &CipherSuites::default())?;
    #[expect(clippy::disallowed_methods, reason = "net sets up TLS")]
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(TlsVersions::default().supported())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(finish_client_config(config, &[b"http/1.1"]))
}

fn system_roots() -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    let (_added, _ignored) =
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);

    if roots.is_empty() {
        return Err(TlsError::Unusable(
            "the system has no usable CA certificate: specify a CA bundle".to_owned(),
        ));
    }
    Ok(Arc::new(roots))
}

/// The last steps of every client configuration.
pub(super) fn finish_client_config(
    mut config: ClientConfig,
    alpn: &[impl AsRef<[u8]>],
) -> Arc<ClientConfig> {
    config.resumption = Resumption::disabled();
    config.alpn_protocols = alpn
        .iter()
        .map(|protocol| protocol.as_ref().to_vec())
        .collect();
    Arc::new(config)
}
