//! A certificate authority per test, its files in a temporary directory. Other crates' tests
//! include this file, as the test kit cannot depend on `net`.

#![allow(dead_code, reason = "each crate uses a part")]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consigner_net::tls::{ALPN_API, ALPN_PEER, ClientConfig, client_config};
use consigner_net::{ClientTls, HttpsClient, PeerChannel, ReloadableTls, ServerTls};
pub use consigner_testkit::pki::Identity;
use consigner_testkit::pki::{Authority, Leaf, Subject};
use rcgen::CertificateParams;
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
        self.as_server(self.issue_numbered("server", SERVER_SERIAL))
    }

    pub fn as_server(&self, Identity { cert, key }: Identity) -> ServerTls {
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

    pub fn client_files(&self, name: &str) -> ClientTls {
        let Identity { cert, key } = self.issue(name);
        let ca = self.ca_file.clone();
        ClientTls { cert, key, ca }
    }

    pub fn client_tls(&self, name: &str) -> Arc<ClientConfig> {
        client_config(&self.client_files(name), ALPN_PEER).unwrap()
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
}

/// Of every server's certificate.
pub const SERVER_SERIAL: u64 = 1_000_001;

/// Long enough never to matter.
pub const LONG: Duration = Duration::from_secs(60);
