//! Callers beyond those that `consigner init` knows, with certificates from its CAs or from others.

use super::harness::Harness;
use consigner_chaos::oracle::RequestRecorder;
use consigner_chaos::perimeter::credentials::{lay, pair};
use consigner_chaos::perimeter::{Authority, Caller, Identity, Leaf, Subject};
use consigner_net::ClientTls;
use std::net::SocketAddr;
use std::sync::Arc;

/// The value of `api.tls.crl` for the lists of [`Harness::revoke`].
pub const LISTS: &str = "[../clients.crl, ../admins.crl]";

impl Harness {
    /// The CA that `init` has made for `nodes`, `clients` or `admins`.
    pub fn authority(&self, group: &str) -> Authority {
        let name = format!(
            "Consigner {:.8} {group} CA",
            self.fleet.cluster_id().unwrap()
        );
        Authority::open(&name, &self.shelf(&format!("ca/{group}.key")))
    }

    /// Writes the [`LISTS`], which revoke the clients' certificates with these serial numbers.
    pub fn revoke(&self, serials: &[u64]) {
        self.write("admins.crl", &self.authority("admins").revoked(&[]));
        self.write("clients.crl", &self.authority("clients").revoked(serials));
    }

    /// Issues a certificate from the clients' CA.
    pub fn identity(&self, stem: &str, subject: &Subject) -> Identity {
        self.identity_of(stem, self.authority("clients").issue(subject))
    }

    /// Writes the files of a caller with this certificate.
    pub fn identity_of(&self, stem: &str, leaf: Leaf) -> Identity {
        let stem = format!("identities/{stem}");
        lay(self.fleet.dir(), &pair(&stem, leaf.clone())).unwrap();

        let files = ClientTls {
            cert: self.shelf(&format!("{stem}.pem")),
            key: self.shelf(&format!("{stem}-key.pem")),
            ..self.fleet.signer()
        };
        Identity { files, leaf }
    }

    /// A caller with the administrator's certificate.
    pub fn admin(&self) -> Caller {
        Caller::new(&self.fleet.operator()).unwrap()
    }

    /// A client of the nodes with this certificate, and a history of its own.
    pub fn recorder_for(&self, files: &ClientTls) -> Arc<RequestRecorder> {
        Arc::new(self.fleet.recorder_for(files, Vec::new()).unwrap())
    }

    /// The address of a node's API listener.
    pub fn api(&self, node: u64) -> SocketAddr {
        self.node_config(node).listener(0)
    }
}
