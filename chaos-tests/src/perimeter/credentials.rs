//! Certificates that a test issues itself, and their files.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use consigner_net::ClientTls;
use consigner_testkit::pki::{Authority, Leaf};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Common name of the validator client of a cluster under test.
pub const CLIENT: &str = "main-client";

/// Common name of its administrator.
pub const ADMIN: &str = "main-admin";

/// Why a credential file could not be made.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file could not be written.
    #[error("{}", .path.display())]
    File { path: PathBuf, source: io::Error },
}

/// One generation of authorities. Each kind of holder has its own, so that none can pass for
/// another.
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
}

/// A caller's certificate.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The files.
    pub files: ClientTls,
    /// Their contents.
    pub leaf: Leaf,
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
