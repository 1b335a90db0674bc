//! Builds rustls configurations: certificates on both sides (on one kind of door the client's is optional), resumption
//! never.

use std::path::Path;
use std::sync::Arc;

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::expiry::Expiry;
use super::own::OwnCertificate;
use super::protocol::provider;
use super::trust::Clients;
use super::verifier::RecordingVerifier;
use super::{
    CipherSuites, ClientTls, DoorTls, OutgoingTls, ServerIdentity, ServerTls, StaleCrl, TlsError, TlsVersions,
    certificates, crl, pkcs12,
};

/// What a door needs, all from one reading of its files.
pub(super) struct ServerSide {
    pub(super) config: Arc<ServerConfig>,
    pub(super) clients: Clients,
    pub(super) expiries: Vec<Expiry>,
    pub(super) certificate: OwnCertificate,
}

/// What outgoing connections need, all from one reading of their files.
pub(super) struct ClientSide {
    pub(super) own: Arc<CertifiedKey>,
    pub(super) certificate: OwnCertificate,
    /// One for each choice of revocation lists.
    pub(super) verifiers: Vec<Arc<WebPkiServerVerifier>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) expiries: Vec<Expiry>,
}

/// A server configuration that demands a client certificate from the given CA bundle and resumes no session.
///
/// # Errors
/// Any file that cannot be read, parsed or used, by name and with the reason.
pub fn server_config(tls: &ServerTls, alpn: &[&[u8]]) -> Result<Arc<ServerConfig>, TlsError> {
    Ok(server_side(&tls.clone().into(), alpn)?.config)
}

/// A client configuration that presents a certificate and trusts the given CA bundle only.
///
/// # Errors
/// Any file that cannot be read, parsed or used, by name and with the reason.
pub fn client_config(tls: &ClientTls, alpn: &[&[u8]]) -> Result<Arc<ClientConfig>, TlsError> {
    let versions = TlsVersions::default();
    let provider = provider(versions, &CipherSuites::default())?;
    let own = certificates::certified_key(&tls.cert, &tls.key, &provider)?;
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions.supported())?
        .with_root_certificates(certificates::authorities(&tls.ca)?.store)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    Ok(finish_client(config, alpn))
}

/// A client configuration that shows no certificate and trusts the given CA bundle only; without one, the roots of the
/// system. `None`: the system has none.
///
/// # Errors
/// A CA bundle that cannot be read, parsed or used.
pub fn anonymous_client(ca: Option<&Path>) -> Result<Option<Arc<ClientConfig>>, TlsError> {
    let roots = match ca {
        Some(ca) => certificates::authorities(ca)?.store,
        None => {
            let mut roots = RootCertStore::empty();
            let (_usable, _exotic) = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            Arc::new(roots)
        }
    };
    if roots.is_empty() {
        return Ok(None);
    }
    let versions = TlsVersions::default();
    let config = ClientConfig::builder_with_provider(provider(versions, &CipherSuites::default())?)
        .with_protocol_versions(versions.supported())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Some(finish_client(config, &[b"http/1.1"])))
}

/// Reads every file of a door.
pub(super) fn server_side(door: &DoorTls, alpn: &[&[u8]]) -> Result<ServerSide, TlsError> {
    let provider = provider(door.versions, &door.suites)?;
    let own = identity(&door.identity, &provider)?;
    let clients = Clients::load(door, &provider)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(door.versions.supported())?
        .with_client_cert_verifier(Arc::new(RecordingVerifier::new(clients.verifier.clone())))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own.key)));
    // A resumed session skips the verification of the client certificate (see the module head): neither session ids,
    // nor TLS 1.2 tickets (the default ticketer makes none), nor TLS 1.3 tickets.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = protocols(alpn);
    // Whoever lists suites means their order, too.
    config.ignore_client_order = door.suites.are_chosen();
    let expiries = own.expiries.into_iter().chain(clients.expiries.iter().cloned()).collect();
    Ok(ServerSide { config: Arc::new(config), clients, expiries, certificate: own.certificate })
}

/// Reads every file of outgoing connections.
pub(super) fn client_side(tls: &OutgoingTls) -> Result<ClientSide, TlsError> {
    let provider = provider(tls.versions, &tls.suites)?;
    let ClientTls { cert, key, ca } = &tls.files;
    let own = certificates::certified_key(cert, key, &provider)?;
    let certificate = OwnCertificate::of(cert, &own, &provider.cipher_suites)?;
    let mut expiries = certificates::chain_expiries(cert, &own.cert)?;
    let authorities = certificates::authorities(ca)?;
    let crls = crl::load(&tls.crls, tls.stale_crl, &authorities, &provider)?;
    let mut verifiers = Vec::with_capacity(crls.choices.len());
    for lists in crls.choices {
        let mut verifier =
            WebPkiServerVerifier::builder_with_provider(authorities.store.clone(), provider.clone()).with_crls(lists);
        if tls.stale_crl == StaleCrl::Refuse {
            verifier = verifier.enforce_revocation_expiration();
        }
        verifiers.push(verifier.build()?);
    }
    expiries.extend(authorities.expiries.into_iter().chain(crls.expiries));
    let algorithms = provider.signature_verification_algorithms;
    Ok(ClientSide { own: Arc::new(own), certificate, verifiers, algorithms, expiries })
}

/// The last steps of every client configuration.
pub(super) fn finish_client(mut config: ClientConfig, alpn: &[&[u8]]) -> Arc<ClientConfig> {
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols(alpn);
    Arc::new(config)
}

/// The certificate that a door shows.
struct Identity {
    key: Arc<CertifiedKey>,
    expiries: Vec<Expiry>,
    certificate: OwnCertificate,
}

fn identity(identity: &ServerIdentity, provider: &CryptoProvider) -> Result<Identity, TlsError> {
    let (key, path): (_, &Path) = match identity {
        ServerIdentity::Pem { cert, key } => (certificates::certified_key(cert, key, provider)?, cert),
        ServerIdentity::Pkcs12 { file, password_file } => (pkcs12::certified_key(file, password_file, provider)?, file),
    };
    let certificate = OwnCertificate::of(path, &key, &provider.cipher_suites)?;
    let expiries = certificates::chain_expiries(path, &key.cert)?;
    Ok(Identity { key: Arc::new(key), expiries, certificate })
}

fn protocols(alpn: &[&[u8]]) -> Vec<Vec<u8>> {
    alpn.iter().map(|protocol| protocol.to_vec()).collect()
}
