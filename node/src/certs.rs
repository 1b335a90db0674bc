//! Certificates of a development cluster or a first node: one CA, one per node, one for clients, one for administrators.
//!
//! They are PEM files in one directory, kept over restarts. Certificates that need renewal or revocation
//! come from the operator's own CA.

use crate::files;
use consigner_base::error::{Context as _, Result};
use consigner_base::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Common name of the certificate that may sign.
pub const CLIENT_NAME: &str = "dev-client";

/// Common name of the certificate that may do everything.
pub const ADMIN_NAME: &str = "dev-admin";

/// Common name of the CA.
const AUTHORITY_NAME: &str = "Consigner development CA";

/// The subjects of every node certificate: a development cluster runs on loopback.
const NODE_SUBJECTS: [&str; 2] = ["127.0.0.1", "localhost"];

/// The names in the certificates.
#[derive(Debug, Clone, Copy)]
pub struct Names<'n> {
    /// Common name of the CA.
    pub authority: &'n str,
    /// Common name of the client certificate.
    pub client: &'n str,
    /// Common name of the administrator's certificate.
    pub admin: &'n str,
    /// The nodes' names and addresses, in addition to loopback.
    pub hosts: &'n [String],
}

/// The files of a development cluster's certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateDir {
    dir: PathBuf,
}

impl CertificateDir {
    /// Creates no files; see [`Self::ensure`].
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// The certificate file of this stem: `ca`, `client`, `admin`, `node1`.
    #[must_use]
    pub fn cert(&self, stem: &str) -> PathBuf {
        self.dir.join(format!("{stem}.pem"))
    }

    /// The key file of this stem, mode 0600.
    #[must_use]
    pub fn key(&self, stem: &str) -> PathBuf {
        self.dir.join(format!("{stem}-key.pem"))
    }

    /// Creates the CA, `client`, `admin` and one certificate per node name, unless they exist.
    pub fn ensure<'n>(&self, nodes: impl Iterator<Item = &'n str>) -> Result<()> {
        self.ensure_named(
            &Names { authority: AUTHORITY_NAME, client: CLIENT_NAME, admin: ADMIN_NAME, hosts: &[] },
            nodes,
        )
    }

    /// Like [`Self::ensure`], with the given names.
    pub fn ensure_named<'n>(&self, names: &Names<'_>, nodes: impl Iterator<Item = &'n str>) -> Result<()> {
        let hosts = names.hosts.iter().map(|host| host.trim_matches(['[', ']']));
        let mut subjects = NODE_SUBJECTS.to_vec();
        subjects.extend(hosts.filter(|host| !NODE_SUBJECTS.contains(host)));
        std::fs::create_dir_all(&self.dir).with_context(|| format!("{} cannot be made", self.dir.display()))?;
        let authority = self.authority(names.authority)?;
        self.leaf(&authority, "client", names.client, &[], &[ExtendedKeyUsagePurpose::ClientAuth])?;
        self.leaf(&authority, "admin", names.admin, &[], &[ExtendedKeyUsagePurpose::ClientAuth])?;
        for node in nodes {
            // A node is a server on both of its listeners, and a client of the other nodes.
            let usages = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            self.leaf(&authority, node, node, &subjects, &usages)?;
        }
        Ok(())
    }

    /// The CA, created at the first start. Its parameters are fixed, so the stored key is enough to rebuild the issuer.
    fn authority(&self, name: &str) -> Result<Issuer<'static, KeyPair>> {
        let made = || format!("certificate for {name}");
        let mut params = parameters(name, &[]).with_context(made)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert_file = self.cert("ca");
        let key_file = self.key("ca");
        if cert_file.exists() && key_file.exists() {
            let key = Zeroizing::new(pem::private_key(&key_file)?);
            return Ok(Issuer::new(params, KeyPair::try_from(&*key).with_context(made)?));
        }
        let key = KeyPair::generate().with_context(made)?;
        let cert = params.self_signed(&key).with_context(made)?;
        save(&key_file, &key.serialize_pem(), files::SECRET)?;
        save(&cert_file, &cert.pem(), files::PUBLIC)?;
        Ok(Issuer::new(params, key))
    }

    fn leaf(
        &self,
        authority: &Issuer<'_, KeyPair>,
        stem: &str,
        name: &str,
        subjects: &[&str],
        usages: &[ExtendedKeyUsagePurpose],
    ) -> Result<()> {
        let made = || format!("certificate for {name}");
        let cert_file = self.cert(stem);
        let key_file = self.key(stem);
        if cert_file.exists() && key_file.exists() {
            return Ok(());
        }
        let mut params = parameters(name, subjects).with_context(made)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages.to_vec();
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().with_context(made)?;
        let cert = params.signed_by(&key, authority).with_context(made)?;
        // The certificate is written last, so that a crash in between leaves no mismatched pair.
        save(&key_file, &key.serialize_pem(), files::SECRET)?;
        save(&cert_file, &cert.pem(), files::PUBLIC)
    }
}

fn parameters(name: &str, subjects: &[&str]) -> Result<CertificateParams> {
    let subjects: Vec<String> = subjects.iter().map(|subject| (*subject).to_owned()).collect();
    let mut params = CertificateParams::new(subjects)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // A development cluster must not stop because its certificates expired.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2049, 12, 31);
    Ok(params)
}

fn save(path: &Path, pem: &str, mode: u32) -> Result<()> {
    files::replace(path, pem.as_bytes(), mode).with_context(|| format!("{} cannot be written", path.display()))
}
