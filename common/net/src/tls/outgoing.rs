//! A client configuration that follows reloads, and the check that ends a connection to a server no
//! longer trusted.
//!
//! One [`ClientConfig`] is handed out; each handshake uses the current generation.

use std::cell::Cell;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::sign::CertifiedKey;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme, WantsVerifier,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::sync::watch;

use super::config::finish_client_config;
use super::error::TlsError;
use super::own::OwnCertificate;
use super::protocol::crypto_provider;
use super::reload::{Generation, Reloadable, TlsSettings, missing_usage_error};
use super::settings::{ClientTls, OutgoingTls, StaleCrl};
use super::trust::combine_results;
use super::{capture, certificates, crl};

/// Certificates expire without a reload, so an open connection verifies its server again this
/// often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);

tokio::task_local! {
    /// Stays empty with a configuration that is not reloadable.
    pub(crate) static SERVER_PROOF: Cell<Option<ServerProof>>;
}

/// The TLS identity of outgoing connections, and the servers that they trust.
pub type ReloadableClientTls = Reloadable<OutgoingTls>;

/// The client's part of one generation.
pub struct ClientSide {
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    key: Arc<CertifiedKey>,
    /// One for each choice of revocation lists.
    verifiers: Vec<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TlsSettings for OutgoingTls {
    type Side = ClientSide;

    fn files(&self) -> Vec<PathBuf> {
        let ClientTls { cert, key, ca } = &self.files;
        [cert, key, ca]
            .into_iter()
            .chain(&self.crls)
            .cloned()
            .collect()
    }

    fn read(&self, _alpn: &[Vec<u8>]) -> Result<Generation<ClientSide>, TlsError> {
        let provider = crypto_provider(self.versions, &self.suites)?;
        let ClientTls { cert, key, ca } = &self.files;
        let key = Arc::new(certificates::load_certified_key(cert, key, &provider)?);
        let certificate = OwnCertificate::of(cert, &key, &provider.cipher_suites)?;
        let mut expiries = certificates::chain_expiries(cert, &key.cert)?;

        let authorities = certificates::load_authorities(ca)?;
        let crls = crl::load(&self.crls, self.stale_crl, &authorities, &provider)?;

        let mut verifiers = Vec::with_capacity(crls.verifier_sets.len());
        for lists in crls.verifier_sets {
            let mut verifier = WebPkiServerVerifier::builder_with_provider(
                authorities.store.clone(),
                provider.clone(),
            );
            if self.stale_crl == StaleCrl::Refuse {
                verifier = verifier.enforce_revocation_expiration();
            }
            verifiers.push(verifier.with_crls(lists).build()?);
        }

        expiries.extend(authorities.expiries.into_iter().chain(crls.expiries));

        let algorithms = provider.signature_verification_algorithms;
        #[expect(clippy::disallowed_methods, reason = "net sets up TLS")]
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(self.versions.supported())?;
        Ok(Generation {
            side: ClientSide {
                builder,
                key,
                verifiers,
                algorithms,
            },
            certificate,
            expiries,
        })
    }

    fn check_renewal(old: &OwnCertificate, new: &OwnCertificate) -> Result<(), TlsError> {
        if old.may_call && !new.may_call {
            Err(missing_usage_error(new, "clientAuth"))
        } else {
            Ok(())
        }
    }
}

impl ReloadableClientTls {
    /// A configuration that follows every reload.
    pub fn config(&self) -> Arc<ClientConfig> {
        let in_use = Arc::new(InUse(self.generation.clone()));
        let builder = self.current_generation().side.builder.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "the verifier is WebPKI's, of the current generation"
        )]
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(in_use.clone());
        finish_client_config(builder.with_client_cert_resolver(in_use), &self.alpn)
    }
}

/// The server's certificate chain on one connection, kept to verify it again.
pub(crate) struct ServerProof {
    in_use: InUse,
    reloads: watch::Receiver<Arc<Generation<ClientSide>>>,
    end_entity: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    name: ServerName<'static>,
}

impl ServerProof {
    /// Waits until the server's certificate is no longer accepted, and returns the reason.
    pub(crate) async fn wait_until_untrusted(mut self) -> Error {
        loop {
            // `in_use` holds the sender, so the channel cannot close.
            let _reloaded_or_due =
                tokio::time::timeout(RECHECK_INTERVAL, self.reloads.changed()).await;
            if let Err(error) = self.verify(UnixTime::now()) {
                return error;
            }
        }
    }

    fn verify(&self, now: UnixTime) -> Result<ServerCertVerified, Error> {
        let Self {
            end_entity,
            intermediates,
            name,
            ..
        } = self;
        let generation = self.in_use.current_generation();
        let verifiers = generation.side.verifiers.iter();
        combine_results(
            verifiers.map(|verifier| {
                verifier.verify_server_cert(end_entity, intermediates, name, &[], now)
            }),
        )
    }
}

/// Serves rustls's callbacks from the current generation.
#[derive(Clone)]
struct InUse(watch::Sender<Arc<Generation<ClientSide>>>);

impl InUse {
    fn current_generation(&self) -> Arc<Generation<ClientSide>> {
        self.0.borrow().clone()
    }
}

impl fmt::Debug for InUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InUse")
    }
}

impl ResolvesClientCert for InUse {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current_generation().side.key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ServerCertVerifier for InUse {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let proof = ServerProof {
            in_use: self.clone(),
            // Subscribe before verifying, so that no later reload is missed.
            reloads: self.0.subscribe(),
            end_entity: end_entity.clone().into_owned(),
            intermediates: intermediates
                .iter()
                .map(|der| der.clone().into_owned())
                .collect(),
            name: server_name.to_owned(),
        };

        let verified = proof.verify(now)?;
        capture::put(&SERVER_PROOF, || proof);
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            cert,
            dss,
            &self.current_generation().side.algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            cert,
            dss,
            &self.current_generation().side.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current_generation()
            .side
            .algorithms
            .supported_schemes()
    }
}
