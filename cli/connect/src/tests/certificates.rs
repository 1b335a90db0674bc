//! Throw-away certificates: a CA, a node, a validator client and an administrator.

use consigner_testkit::pki::{Authority, Subject};
use std::path::{Path, PathBuf};

pub struct CertificateDir(PathBuf);

impl CertificateDir {
    pub fn create(dir: &Path) -> Self {
        let ca = Authority::new("test ca");
        ca.write(dir, "ca");

        for name in ["node1", "client", "admin"] {
            ca.issue(&Subject::node(&format!("dev-{name}")))
                .write(dir, name);
        }

        Self(dir.to_owned())
    }

    pub fn cert(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.pem"))
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}-key.pem"))
    }
}
