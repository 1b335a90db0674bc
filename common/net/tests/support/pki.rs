//! A certificate authority per test, its files in a temporary directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consigner_net::tls::{ALPN_API, ALPN_PEER, client_config};
use consigner_net::{ClientTls, HttpsClient, PeerChannel, ReloadableTls, ServerTls};
pub use consigner_testkit::pki::Identity;
use consigner_testkit::pki::{Authority, Leaf, Subject};
use rcgen::CertificateParams;
use rustls::{ClientConfig, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;

pub struct Pki {
    pub dir: TempDir,
    pub ca: Authority,
    pub ca_file: PathBuf,
    /// What an identity brings beside its own certificate, PEM.
    chain: String,
}

impl Pki {
    pub fn new() -> Self {
        Self::named("test ca")
    }

    pub fn named(name: &str) -> Self {
        Self::of(Authority::new(name))
    }

    /// A CA that this one certified.
    pub fn below(&self, name: &str) -> Self {
        let mut below = Self::of(Authority::new_with(name, Some(&self.ca), |_| {}));
        below.chain = std::fs::read_to_string(&below.ca_file).unwrap();
        below
    }

    pub fn of(ca: Authority) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca_file = ca.write(dir.path(), "ca");
        Self {
            dir,
            ca,
            ca_file,
            chain: String::new(),
        }
    }

    pub fn issue(&self, name: &str) -> Identity {
        self.issue_with(name, |_| {})
    }

    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let subject = Subject::named(name)
            .dns("localhost")
            .dns("127.0.0.1")
            .uri(&format!("spiffe://test/{name}"));
        let mut leaf = self.ca.issue_with(&subject, change);
        leaf.cert.push_str(&self.chain);
        leaf.write(self.dir.path(), name)
    }

    /// Of no CA at all.
    pub fn self_signed(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        Leaf::self_signed(&Subject::named(name), change)
            .write(self.dir.path(), &format!("{name}-self"))
    }

    /// With a serial number, by which it can be revoked.
    pub fn issue_numbered(&self, name: &str, serial: u64) -> Identity {
        self.issue_with(name, |params| params.serial_number = Some(serial.into()))
    }

    pub fn expired(&self, name: &str) -> Identity {
        self.issue_with(name, |params| {
            params.not_before = rcgen::date_time_ymd(2020, 1, 1);
            params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        })
    }

    pub fn server_files(&self) -> ServerTls {
        let Identity { cert, key } = self.issue_numbered("server", SERVER_SERIAL);
        ServerTls {
            cert,
            key,
            client_ca: self.ca_file.clone(),
        }
    }

    /// Server side, HTTP/1.1 and HTTP/2.
    pub fn server(&self) -> Option<Arc<ReloadableTls>> {
        Some(ReloadableTls::load(self.server_files(), ALPN_API).unwrap())
    }

    pub fn client_tls(&self, name: &str) -> Arc<ClientConfig> {
        let Identity { cert, key } = self.issue(name);
        client_config(
            &ClientTls {
                cert,
                key,
                ca: self.ca_file.clone(),
            },
            ALPN_PEER,
        )
        .unwrap()
    }

    pub fn https(&self, name: &str) -> HttpsClient {
        HttpsClient::new(self.client_tls(name), 4)
    }

    pub fn channel(&self, name: &str, addr: &str) -> PeerChannel {
        PeerChannel::new(
            addr.to_owned(),
            "localhost".to_owned(),
            self.client_tls(name),
        )
        .unwrap()
    }

    /// A configuration that our own code would not build: chosen versions, any or no certificate,
    /// with the client's default session cache.
    pub fn raw_client(
        &self,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Arc<ClientConfig> {
        let mut roots = rustls::RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(&self.ca_file).unwrap())
            .unwrap();

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        #[expect(
            clippy::disallowed_methods,
            reason = "a client that net did not configure"
        )]
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .unwrap()
            .with_root_certificates(roots);

        Arc::new(match identity {
            None => builder.with_no_client_auth(),
            Some(Identity { cert, key }) => {
                let chain = CertificateDer::pem_file_iter(cert)
                    .unwrap()
                    .map(Result::unwrap)
                    .collect();
                builder
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key).unwrap())
                    .unwrap()
            }
        })
    }
}

/// Of every server's certificate.
pub const SERVER_SERIAL: u64 = 1_000_001;

/// Long enough never to matter.
pub const LONG: Duration = Duration::from_secs(60);
