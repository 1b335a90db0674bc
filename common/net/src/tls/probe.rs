//! A TLS handshake without a client certificate, for `doctor`. The connection is never used or
//! handed out.

use super::info::CertificateInfo;
use super::protocol::TlsVersion;
use consigner_base::dial;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_rustls::TlsConnector;

/// How far a handshake got.
#[derive(Debug)]
pub struct Handshake {
    /// The server's certificate, if the server supports the offered TLS version.
    pub certificate: Option<CertificateInfo>,
    /// Whether the server finished the handshake. In TLS 1.3 the server does so before it has seen
    /// the client's certificate.
    pub completed: bool,
}

/// Offers one version of TLS.
pub async fn anonymous(
    address: &str,
    host: &str,
    version: TlsVersion,
    deadline: Duration,
) -> Handshake {
    let version = if version == TlsVersion::Tls12 {
        &TLS12
    } else {
        &TLS13
    };

    let recorder = Arc::new(Recorder::default());
    let handshake = async {
        #[expect(clippy::disallowed_methods, reason = "net sets up TLS")]
        let builder = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[version]);
        #[expect(clippy::disallowed_methods, reason = "the probe sends no data")]
        let config = builder
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(recorder.clone())
            .with_no_client_auth();

        let stream = dial::tcp(address).await.ok()?;
        let name =
            ServerName::try_from(host.to_owned()).unwrap_or(stream.peer_addr().ok()?.ip().into());
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .ok()
    };

    match tokio::time::timeout(deadline, handshake).await {
        Ok(stream) => Handshake {
            certificate: recorder.0.get().cloned(),
            completed: stream.is_some(),
        },
        // A timeout does not mean that the version was refused.
        Err(_) => Handshake {
            certificate: None,
            completed: false,
        },
    }
}

/// Records the server's certificate and accepts it without verification. The probe does not know
/// the peers' CA, and never sends any data over the connection.
#[derive(Debug, Default)]
struct Recorder(OnceLock<CertificateInfo>);

type Signature = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0
            .get_or_init(|| CertificateInfo::parse(leaf).unwrap_or_default());
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signature {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signature {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
