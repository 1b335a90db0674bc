//! TLS 1.3 between node and keyholder, with a bare Ed25519 key on each side (RFC 7250).
//!
//! The handshake proves only that each side owns the key that it presented. Whether that is the
//! expected key is checked right afterwards, before anything else is sent: the node compares it
//! with the attested key, and the keyholder with the key of the first node that connected.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::Ed25519KeyPair;
use consigner_base::error::{Context as _, Result};
use consigner_rules::Root;
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::{default_provider, sign::any_eddsa_type};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use zeroize::Zeroizing;

/// The key of one side.
pub struct TlsKey {
    key: Arc<CertifiedKey>,
    fingerprint: Root,
}

impl TlsKey {
    /// A random key, as [`Self::from_pkcs8`] reads it.
    pub fn generate_pkcs8() -> Result<Zeroizing<Vec<u8>>> {
        Ok(Zeroizing::new(
            Ed25519KeyPair::generate()?.to_pkcs8()?.as_ref().to_vec(),
        ))
    }

    /// Reads an Ed25519 key.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self> {
        let private = any_eddsa_type(&PrivatePkcs8KeyDer::from(der))?;
        let public = private
            .public_key()
            .context("the key has no public part")?
            .to_vec();
        let fingerprint = sha256(&public);
        Ok(Self {
            key: Arc::new(CertifiedKey::new(vec![public.into()], private)),
            fingerprint,
        })
    }

    /// SHA-256 of the public key.
    #[must_use]
    pub const fn fingerprint(&self) -> Root {
        self.fingerprint
    }

    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the keyholder sets up its own TLS"
        )]
        let builder = ServerConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])?;
        let key = AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&self.key));
        let mut config = builder
            .with_client_cert_verifier(AnyKeyVerifier::new())
            .with_cert_resolver(Arc::new(key));
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config).into())
    }

    /// The node's side of the handshake.
    pub fn connector(&self) -> Result<TlsConnector> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the keyholder sets up its own TLS"
        )]
        let builder = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])?;
        let key = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&self.key));
        #[expect(
            clippy::disallowed_methods,
            reason = "the key is checked right after the handshake"
        )]
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(AnyKeyVerifier::new());
        Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(key))).into())
    }
}

/// The [fingerprint](TlsKey::fingerprint) of the key that the peer authenticated with.
pub(crate) fn peer_fingerprint(connection: &CommonState) -> Option<Root> {
    Some(sha256(connection.peer_certificates()?.first()?))
}

pub(crate) fn sha256(bytes: &[u8]) -> Root {
    let mut hash = Root([0; Root::LENGTH]);
    hash.0.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// A verifier that accepts any key, provided that the handshake is signed with it.
#[derive(Debug)]
struct AnyKeyVerifier(WebPkiSupportedAlgorithms);

type VerifyResult = std::result::Result<HandshakeSignatureValid, rustls::Error>;

impl AnyKeyVerifier {
    fn new() -> Arc<Self> {
        Arc::new(Self(default_provider().signature_verification_algorithms))
    }

    fn verify(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> VerifyResult {
        verify_tls13_signature_with_raw_key(
            message,
            &SubjectPublicKeyInfoDer::from(key.as_ref()),
            signature,
            &self.0,
        )
    }
}

/// What the two verifier traits have in common.
macro_rules! signature_verification_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> VerifyResult {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> VerifyResult {
            self.verify(message, key, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKeyVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_verification_methods!();
}

impl ClientCertVerifier for AnyKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> std::result::Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_verification_methods!();
}
