//! Throw-away certificates: a CA, a node, a validator client and an administrator.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::path::{Path, PathBuf};

pub struct CertificateDir(PathBuf);

impl CertificateDir {
    pub fn create(dir: &Path) -> Self {
        let certs = Self(dir.to_owned());
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        std::fs::write(certs.cert("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
        let ca = Issuer::new(params, key);
        for name in ["node1", "client", "admin"] {
            let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(str::to_owned)).unwrap();
            params.distinguished_name.push(DnType::CommonName, format!("dev-{name}"));
            let key = KeyPair::generate().unwrap();
            std::fs::write(certs.cert(name), params.signed_by(&key, &ca).unwrap().pem()).unwrap();
            std::fs::write(certs.key(name), key.serialize_pem()).unwrap();
        }
        certs
    }

    pub fn cert(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.pem"))
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}-key.pem"))
    }
}
