//! The TLS configuration of a listener.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;

use super::error::TlsError;
use super::own::OwnCertificate;
use super::protocol::crypto_provider;
use super::reload::{Generation, Reloadable, TlsSettings, missing_usage_error};
use super::settings::{ListenerTls, ServerIdentity};
use super::trust::ClientVerifier;
use super::{certificates, pkcs12};

/// The TLS configuration of a listener; each accepted connection uses the current generation.
pub type ReloadableTls = Reloadable<ListenerTls>;

/// The listener's part of one generation.
pub struct ServerSide {
    config: Arc<ServerConfig>,
    pub(crate) clients: Arc<ClientVerifier>,
}

impl TlsSettings for ListenerTls {
    type Side = ServerSide;

    fn files(&self) -> Vec<PathBuf> {
        let identity = match &self.identity {
            ServerIdentity::Pem { cert, key } => [cert, key],
            ServerIdentity::Pkcs12 {
                file,
                password_file,
            } => [file, password_file],
        };
        let trust = [
            self.trust.ca(),
            self.admin_ca.as_ref(),
            self.trust.known_clients(),
        ];

        identity
            .into_iter()
            .chain(trust.into_iter().flatten())
            .chain(&self.crls)
            .cloned()
            .collect()
    }

    fn read(&self, alpn: &[Vec<u8>]) -> Result<Generation<ServerSide>, TlsError> {
        let provider = crypto_provider(self.versions, &self.suites)?;
        let (key, path) = match &self.identity {
            ServerIdentity::Pem { cert, key } => (
                certificates::load_certified_key(cert, key, &provider)?,
                cert,
            ),
            ServerIdentity::Pkcs12 {
                file,
                password_file,
            } => (
                pkcs12::load_certified_key(file, password_file, &provider)?,
                file,
            ),
        };

        let certificate = OwnCertificate::of(path, &key, &provider.cipher_suites)?;
        let mut expiries = certificates::chain_expiries(path, &key.cert)?;
        let clients = Arc::new(ClientVerifier::load(self, &provider, &mut expiries)?);

        #[expect(clippy::disallowed_methods, reason = "net sets up TLS")]
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(self.versions.supported())?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));

        // A resumed session skips the verification of the client certificate. So: no session ids,
        // no TLS 1.2 tickets (the default ticketer makes none), no TLS 1.3 tickets.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = alpn.to_vec();
        // An explicit list of suites also sets their order.
        config.ignore_client_order = self.suites.is_explicit();

        Ok(Generation {
            side: ServerSide {
                config: Arc::new(config),
                clients,
            },
            certificate,
            expiries,
        })
    }

    fn check_renewal(old: &OwnCertificate, new: &OwnCertificate) -> Result<(), TlsError> {
        if old.may_serve && !new.may_serve {
            return Err(missing_usage_error(new, "serverAuth"));
        }

        for flaw in &new.flaws {
            tracing::warn!("{flaw}");
        }
        Ok(())
    }
}

impl ReloadableTls {
    /// The configuration for the next connection.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.current_generation().side.config.clone()
    }

    /// Why this listener would refuse its own certificate if a client presented it; `None` if it
    /// would accept it. This matters because nodes are clients of each other.
    pub fn rejection_of_own_certificate(&self) -> Option<String> {
        let generation = self.current_generation();
        let message = generation
            .side
            .clients
            .verify_chain(&generation.certificate.chain)
            .err()?
            .to_string();

        // Strip the debug context that some errors append, which lists every algorithm as raw
        // bytes.
        Some(
            message
                .split_once("Context {")
                .map_or(message.as_str(), |(reason, _)| reason)
                .to_owned(),
        )
    }

    /// Whether a revocation list of this listener names the certificate.
    pub fn revokes(&self, certificate: &OwnCertificate) -> bool {
        certificate.chain.first().is_some_and(|leaf| {
            self.current_generation()
                .side
                .clients
                .revoked
                .contains(leaf)
        })
    }
}
