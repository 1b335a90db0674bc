//! The TLS of a node's calls to its peers, which ends when the node stops.
//!
//! A real node's calls end with its process. In a lab, a call that is waiting to reconnect outlives
//! its node, and could reach a peer that starts later. That peer would hear from a stopped node.

use consigner_net::tls::{ALPN_PEER, ClientConfig};
use consigner_net::{ClientTls, ReloadableClientTls};
use consigner_testkit::pki::Authority;
use std::sync::Arc;
use tempfile::TempDir;

pub struct Outgoing {
    tls: Arc<ReloadableClientTls>,
    /// Holds this node's own copy of the CA certificate.
    dir: TempDir,
}

impl Outgoing {
    pub fn new(files: ClientTls) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = dir.path().join("ca.pem");
        std::fs::copy(&files.ca, &ca).unwrap();

        let tls = ReloadableClientTls::load(ClientTls { ca, ..files }, ALPN_PEER).unwrap();
        Self { tls, dir }
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        self.tls.config()
    }

    /// Stops trusting the peers, which closes the open connections and fails every new one.
    pub fn cut_off(self) {
        Authority::new("nobody").write(self.dir.path(), "ca");
        self.tls.reload().unwrap();
    }
}
