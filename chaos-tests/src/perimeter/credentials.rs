//! The certificates of a cluster under test, written to its directory before it starts and replaced
//! while it runs.
//!
//! Servers, clients and peers each have their own CA, so that none can pass for another. These
//! files preempt the development CA of `consigner dev`.
//!
//! ```text
//! certs/ca.pem                        the CA that clients trust   (with ca-key.pem, so that dev keeps it)
//! certs/{client,admin}{,-key}.pem     the two that dev and its commands use
//! certs/clients-ca.pem, clients.crl   the CA and CRL that the API checks clients against
//! certs/peers-ca.pem                  the CA that nodes trust for peers
//! nodeN/{api,peer}{,-key}.pem         the certificates of node N
//! identities/NAME{,-key}.pem          all other callers
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_net::ClientTls;
use consigner_testkit::pki::{Authority, Leaf, Subject};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Common name of the certificate that signs, as `consigner dev` lists it.
pub const CLIENT: &str = "dev-client";

/// Common name of the certificate that administrates, as `consigner dev` lists it.
pub const ADMIN: &str = "dev-admin";

/// Value of `api.tls` that makes a node read these files.
pub const API_TLS: &str = "{cert: api.pem, key: api-key.pem, client-ca: ../certs/clients-ca.pem, crl: [../certs/clients.crl]}";

/// Value of `peer.tls`.
pub const PEER_TLS: &str = "{cert: peer.pem, key: peer-key.pem, ca: ../certs/peers-ca.pem}";

/// The default nodes of a cluster under test.
const NODES: [u64; 3] = [1, 2, 3];

/// Why a credential file could not be made.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file could not be written.
    #[error("{}", .path.display())]
    File { path: PathBuf, source: io::Error },
}

/// One generation of authorities.
#[derive(Debug)]
pub struct Credentials {
    /// Issues the certificates of the client-facing listeners.
    pub servers: Authority,
    /// Issues the certificates of clients and operators.
    pub clients: Authority,
    /// Issues the peer certificates.
    pub peers: Authority,
}

impl Credentials {
    /// Creates new authorities.
    pub fn new(generation: &str) -> Self {
        Self {
            servers: Authority::new(&format!("servers {generation}")),
            clients: Authority::new(&format!("clients {generation}")),
            peers: Authority::new(&format!("peers {generation}")),
        }
    }

    /// Every file that a cluster needs at its start, by its path below the cluster's directory.
    pub fn files(&self) -> Vec<(String, String)> {
        self.files_of(&NODES)
    }

    /// The same for a cluster of these nodes.
    pub fn files_of(&self, nodes: &[u64]) -> Vec<(String, String)> {
        let mut files = vec![
            ("certs/ca.pem".to_owned(), self.servers.pem().to_owned()),
            ("certs/ca-key.pem".to_owned(), self.servers.key_pem()),
            (
                "certs/clients-ca.pem".to_owned(),
                self.clients.pem().to_owned(),
            ),
            ("certs/clients.crl".to_owned(), self.clients.revoked(&[])),
            ("certs/peers-ca.pem".to_owned(), self.peers.pem().to_owned()),
        ];
        files.extend(pair(
            "certs/client",
            self.clients.issue(&Subject::client(CLIENT)),
        ));
        files.extend(pair(
            "certs/admin",
            self.clients.issue(&Subject::client(ADMIN)),
        ));
        files.extend(self.files_of_nodes(nodes));
        files
    }

    /// The nodes' API and peer certificates.
    pub fn node_files(&self) -> Vec<(String, String)> {
        self.files_of_nodes(&NODES)
    }

    fn files_of_nodes(&self, nodes: &[u64]) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for node in nodes {
            let subject = Subject::node(&format!("node{node}"));
            files.extend(pair(
                &format!("node{node}/api"),
                self.servers.issue(&subject),
            ));
            files.extend(pair(
                &format!("node{node}/peer"),
                self.peers.issue(&subject),
            ));
        }
        files
    }

    /// Issues a client certificate and writes it to the cluster's directory.
    pub fn client(
        &self,
        dir: &Path,
        stem: &str,
        subject: &Subject,
    ) -> Result<Identity, CredentialsError> {
        identity(dir, stem, self.clients.issue(subject))
    }
}

/// A caller's certificate.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The files.
    pub files: ClientTls,
    /// Their contents.
    pub leaf: Leaf,
}

/// Writes a certificate to the callers' directory.
pub fn identity(dir: &Path, stem: &str, leaf: Leaf) -> Result<Identity, CredentialsError> {
    lay(dir, &pair(&format!("identities/{stem}"), leaf.clone()))?;
    let file = |name: String| dir.join("identities").join(name);
    let files = ClientTls {
        cert: file(format!("{stem}.pem")),
        key: file(format!("{stem}-key.pem")),
        ca: dir.join("certs/ca.pem"),
    };
    Ok(Identity { files, leaf })
}

/// Writes files, each atomically.
pub fn lay(dir: &Path, files: &[(String, String)]) -> Result<(), CredentialsError> {
    for (name, content) in files {
        let path = dir.join(name);
        replace(&path, content).map_err(|source| CredentialsError::File { path, source })?;
    }
    Ok(())
}

/// Certificate and key under a stem.
#[must_use]
pub fn pair(stem: &str, leaf: Leaf) -> [(String, String); 2] {
    // The key goes first: a node that reads in between sees a mismatched pair and keeps the old
    // one.
    [
        (format!("{stem}-key.pem"), leaf.key),
        (format!("{stem}.pem"), leaf.cert),
    ]
}

/// The value of `Authorization` for a name and a password.
#[must_use]
pub fn basic(name: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
}

fn replace(path: &Path, content: &str) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }

    let temporary = path.with_extension("new");
    let mut file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(content.as_bytes())?;
    drop(file);

    std::fs::rename(&temporary, path)
}
