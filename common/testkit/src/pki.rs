//! Test CAs and their certificates: valid, expired, not yet valid, for the wrong usage, revoked.
//! All are generated for each run.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use sha2::{Digest as _, Sha256};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Serial numbers are unique across all CAs of a run.
static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1_000);

/// The names of every node; test nodes run on loopback.
const NODE_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// A certification authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// The contents of a certificate.
#[derive(Debug, Clone, Default)]
pub struct Subject {
    name: String,
    dns: Vec<String>,
    uris: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    /// First and last year.
    years: Option<(i32, i32)>,
}

/// A certificate with its key.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// PEM.
    pub cert: String,
    /// PEM.
    pub key: String,
    /// The serial number, as listed in a CRL.
    pub serial: u64,
    /// SHA-256 of the certificate, hexadecimal.
    pub fingerprint: String,
}

/// The files of a certificate and of its key.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The certificate, PEM.
    pub cert: PathBuf,
    /// The key, PEM.
    pub key: PathBuf,
}

impl Leaf {
    /// A certificate of no CA. `change` may alter its parameters.
    pub fn self_signed(subject: &Subject, change: impl FnOnce(&mut CertificateParams)) -> Self {
        Self::new(subject, None, change)
    }

    fn new(
        subject: &Subject,
        issuer: Option<&Authority>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = subject.parameters();
        params.use_authority_key_identifier_extension = issuer.is_some();
        change(&mut params);

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let cert = certify(&params, &key, issuer);

        let serial = params
            .serial_number
            .unwrap()
            .as_ref()
            .iter()
            .fold(0, |high, byte| high << 8 | u64::from(*byte));
        let fingerprint = hex::encode(Sha256::digest(cert.der()));

        Self {
            cert: cert.pem(),
            key: key.serialize_pem(),
            serial,
            fingerprint,
        }
    }

    /// Writes `STEM.pem`, and `STEM-key.pem` for its owner only.
    pub fn write(&self, dir: &Path, stem: &str) -> Identity {
        let files = Identity {
            cert: dir.join(format!("{stem}.pem")),
            key: dir.join(format!("{stem}-key.pem")),
        };
        std::fs::write(&files.cert, &self.cert).unwrap();
        write_secret(&files.key, &self.key);
        files
    }
}

impl Subject {
    /// Valid for every usage and for no host.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn client(name: &str) -> Self {
        Self {
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
            ..Self::named(name)
        }
    }

    /// A node: a server on its listeners, and a client of the other nodes.
    #[must_use]
    pub fn node(name: &str) -> Self {
        let usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Self {
            dns: NODE_NAMES.map(str::to_owned).to_vec(),
            usages,
            ..Self::client(name)
        }
    }

    #[must_use]
    pub fn dns(mut self, name: &str) -> Self {
        self.dns.push(name.to_owned());
        self
    }

    #[must_use]
    pub fn uri(mut self, uri: &str) -> Self {
        self.uris.push(uri.to_owned());
        self
    }

    /// Valid for servers only, not as a client certificate.
    #[must_use]
    pub fn for_servers_only(mut self) -> Self {
        self.usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self
    }

    #[must_use]
    pub const fn expired(mut self) -> Self {
        self.years = Some((2020, 2021));
        self
    }

    /// Not yet valid.
    #[must_use]
    pub const fn early(mut self) -> Self {
        self.years = Some((2090, 2091));
        self
    }

    fn parameters(&self) -> CertificateParams {
        let mut params = CertificateParams::new(self.dns.clone()).unwrap();
        for uri in &self.uris {
            params
                .subject_alt_names
                .push(SanType::URI(uri.as_str().try_into().unwrap()));
        }

        params.distinguished_name = named(&self.name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.clone_from(&self.usages);
        params.serial_number = Some(NEXT_SERIAL.fetch_add(1, Ordering::Relaxed).into());

        let (first, last) = self.years.unwrap_or((2020, 4095));
        params.not_before = date_time_ymd(first, 1, 1);
        params.not_after = date_time_ymd(last, 12, 31);
        params
    }
}

impl Authority {
    /// Creates a root CA.
    pub fn new(name: &str) -> Self {
        Self::new_with(name, None, |_| {})
    }

    /// Creates a root CA, or one that `parent` certifies. `change` may alter its parameters.
    pub fn new_with(
        name: &str,
        parent: Option<&Self>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        Self::with_key(name, key, parent, change)
    }

    /// Acts as a root CA that already exists, given its common name and its key file.
    pub fn open(name: &str, key_file: &Path) -> Self {
        let key = KeyPair::from_pem(&std::fs::read_to_string(key_file).unwrap()).unwrap();
        Self::with_key(name, key, None, |_| {})
    }

    fn with_key(
        name: &str,
        key: KeyPair,
        parent: Option<&Self>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = Subject::named(name).parameters();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        change(&mut params);

        let pem = certify(&params, &key, parent).pem();
        Self {
            issuer: Issuer::new(params, key),
            pem,
        }
    }

    /// Its certificate, PEM.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Its key, PEM.
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Writes its certificate to `STEM.pem`.
    pub fn write(&self, dir: &Path, stem: &str) -> PathBuf {
        let file = dir.join(format!("{stem}.pem"));
        std::fs::write(&file, &self.pem).unwrap();
        file
    }

    /// Issues a certificate for this subject.
    pub fn issue(&self, subject: &Subject) -> Leaf {
        self.issue_with(subject, |_| {})
    }

    /// Like [`Self::issue`]; `change` may alter the certificate's parameters.
    pub fn issue_with(
        &self,
        subject: &Subject,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Leaf {
        Leaf::new(subject, Some(self), change)
    }

    /// A CRL of these serial numbers, PEM.
    pub fn revoked(&self, serials: &[u64]) -> String {
        self.revoked_with(serials, |_| {})
    }

    /// Like [`Self::revoked`]; `change` may alter the list's parameters.
    pub fn revoked_with(
        &self,
        serials: &[u64],
        change: impl FnOnce(&mut CertificateRevocationListParams),
    ) -> String {
        let issued = date_time_ymd(2020, 1, 1);
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: issued,
            reason_code: None,
            invalidity_date: None,
        };
        let mut params = CertificateRevocationListParams {
            this_update: issued,
            next_update: date_time_ymd(4095, 12, 31),
            crl_number: SerialNumber::from(1 + serials.len() as u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        change(&mut params);

        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

/// Omits the key.
impl std::fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Authority")
            .field("pem", &self.pem)
            .finish_non_exhaustive()
    }
}

fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn certify(
    params: &CertificateParams,
    key: &KeyPair,
    issuer: Option<&Authority>,
) -> rcgen::Certificate {
    match issuer {
        Some(authority) => params.signed_by(key, &authority.issuer).unwrap(),
        None => params.self_signed(key).unwrap(),
    }
}

pub(crate) fn write_secret(path: &Path, text: &str) {
    let mut file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .unwrap();
    file.write_all(text.as_bytes()).unwrap();
}
