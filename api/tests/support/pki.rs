//! A certificate authority per test, its files in a temporary directory.

use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{ClientTls, HttpsClient, ReloadableTls, ServerTls};
use consigner_testkit::pki::{Authority, Identity, Subject};
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

pub struct Pki {
    dir: TempDir,
    ca: Authority,
    ca_file: PathBuf,
}

impl Pki {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::new("test ca");
        let ca_file = ca.write(dir.path(), "ca");
        Self { dir, ca, ca_file }
    }

    pub fn server(&self, name: &str, alpn: &[&[u8]]) -> Arc<ReloadableTls> {
        ReloadableTls::load(self.server_files(name), alpn).unwrap()
    }

    pub fn server_files(&self, name: &str) -> ServerTls {
        let Identity { cert, key } = self.issue(name);
        ServerTls {
            cert,
            key,
            client_ca: self.ca_file.clone(),
        }
    }

    pub fn https(&self, name: &str) -> HttpsClient {
        HttpsClient::new(client_config(&self.client(name), ALPN_API).unwrap(), 4)
    }

    pub fn client(&self, name: &str) -> ClientTls {
        let Identity { cert, key } = self.issue(name);
        ClientTls {
            cert,
            key,
            ca: self.ca_file.clone(),
        }
    }

    fn issue(&self, name: &str) -> Identity {
        self.ca
            .issue(&Subject::node(name))
            .write(self.dir.path(), name)
    }
}
