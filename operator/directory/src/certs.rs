//! Issues certificates: for `consigner init`, for a development cluster, and for the first node of
//! a migration from Web3Signer.

use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, durable, pem, time};
use consigner_net::tls::CertificateInfo;
use consigner_wire::THRESHOLD_MARK;
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, date_time_ymd,
};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

/// Common name of the certificate that may sign.
pub const CLIENT_NAME: &str = "dev-client";

/// Common name of the certificate that may do everything.
pub const ADMIN_NAME: &str = "dev-admin";

/// Common name of the CA.
const AUTHORITY_NAME: &str = "Consigner development CA";

/// Common name of the administrators' CA, in a cluster with threshold keys.
const ADMIN_AUTHORITY_NAME: &str = "Consigner development admin CA";

/// The subjects of every node certificate: a development cluster runs on loopback.
const NODE_SUBJECTS: [&str; 2] = ["127.0.0.1", "localhost"];

/// From 2020 to the end of 2049: a development cluster must not stop because its certificates
/// expired.
const LONG_VALIDITY: Validity = Validity {
    from: 1_577_836_800,
    until: 2_524_521_600,
};

/// How many seconds a certificate is backdated, so that machines whose clocks are behind accept it.
const BACKDATING_SECS: u64 = 3600;

/// When a certificate is valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub from: u64,
    pub until: u64,
}

impl Validity {
    /// From now on, for this many days.
    #[must_use]
    pub fn days(days: u16) -> Self {
        let now = time::now_secs();
        Self {
            from: now.saturating_sub(BACKDATING_SECS),
            until: now + u64::from(days) * 86_400,
        }
    }
}

/// Which side of a connection a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// A listener.
    Server,
    /// A caller.
    Client,
    /// A node's peer certificate, which serves as both server and client certificate.
    Peer,
}

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The common name.
    pub name: String,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// URIs among its alternative names.
    pub uris: Vec<String>,
    /// Which side of a connection the certificate may be used for.
    pub usage: Usage,
}

impl Subject {
    /// A caller, which has a name and no host.
    #[must_use]
    pub fn client(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            hosts: Vec::new(),
            uris: Vec::new(),
            usage: Usage::Client,
        }
    }

    fn parameters(&self) -> Result<CertificateParams> {
        let mut params = named_params(&self.name, &self.hosts)?;
        for uri in &self.uris {
            params.subject_alt_names.push(SanType::URI(uri.parse()?));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match self.usage {
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Peer => vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
        };
        Ok(params)
    }
}

/// The private key of a certificate. The library frees its own copy without wiping it.
pub struct Key(KeyPair);

impl Key {
    /// A new P-256 key.
    pub fn generate() -> Result<Self> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map(Self)
            .context("cannot generate a key")
    }

    /// Reads a PEM file.
    pub fn read(file: &Path) -> Result<Self> {
        let der = Zeroizing::new(pem::private_key(file)?);
        KeyPair::try_from(&*der)
            .map(Self)
            .with_context(|| format!("the key in {} cannot be used", file.display()))
    }

    /// The key as PEM.
    #[must_use]
    pub fn pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.serialize_pem())
    }

    /// Whether the certificate holds this key's public key.
    #[must_use]
    pub fn fits(&self, certificate: &CertificateInfo) -> bool {
        holds_key(certificate, &self.0)
    }

    /// A certificate request as PEM, for another CA.
    pub fn request(&self, subject: &Subject) -> Result<String> {
        Ok(subject.parameters()?.serialize_request(&self.0)?.pem()?)
    }

    /// The key and its chain (PEM, leaf first) as PKCS#12, which browsers and most validator
    /// clients read.
    pub fn pkcs12(&self, name: &str, chain: &str, password: &str) -> Result<Vec<u8>> {
        let chain = pem::certificates_in(Path::new(name), chain.as_bytes())?;
        let chain = chain
            .iter()
            .map(|der| Ok(Certificate::from_der(der)?))
            .collect::<Result<Vec<_>>>()?;

        let entry =
            PrivateKeyChain::new(name, PrivateKey::from_der(self.0.serialized_der())?, chain);
        let mut store = KeyStore::new();
        store.add_entry(name, KeyStoreEntry::PrivateKeyChain(entry));
        Ok(store.writer(password).write()?)
    }
}

fn holds_key(certificate: &CertificateInfo, key: &KeyPair) -> bool {
    let public_key = key.public_key_raw();
    certificate
        .der
        .windows(public_key.len())
        .any(|bytes| bytes == public_key)
}

/// A CA that issues leaf certificates only, never intermediate CAs.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    key_id: KeyIdMethod,
    until: u64,
}

impl Authority {
    /// A new CA, and its certificate as PEM.
    pub fn create(name: &str, key: Key, validity: Validity) -> Result<(Self, String)> {
        let params = with_validity_and_serial(Self::parameters(name)?, validity)?;
        let certificate = params
            .self_signed(&key.0)
            .with_context(|| format!("cannot create the certificate for {name}"))?
            .pem();
        let key_id = params.key_identifier_method.clone();

        Ok((
            Self {
                issuer: Issuer::new(params, key.0),
                key_id,
                until: validity.until,
            },
            certificate,
        ))
    }

    /// Opens an existing CA, which need not have been created by Consigner. The certificate file
    /// may hold other certificates too, such as those of the CA's own issuers.
    pub fn open(cert_file: &Path, key_file: &Path) -> Result<Self> {
        let key = Key::read(key_file)?;
        let mut certificates = pem::certificates(cert_file)?
            .into_iter()
            .filter_map(|der| CertificateInfo::parse(&der));
        let Some(ca_certificate) = certificates.find(|certificate| key.fits(certificate)) else {
            bail!(
                "{} is not the key of {}",
                key_file.display(),
                cert_file.display()
            );
        };

        let issuer = Issuer::from_ca_cert_der(&ca_certificate.der.as_slice().into(), key.0);
        let authority = Self {
            issuer: issuer
                .with_context(|| format!("{} cannot be used as a CA", cert_file.display()))?,
            key_id: ca_certificate
                .key_id
                .clone()
                .map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
            until: ca_certificate.not_after.try_into().unwrap_or(0),
        };
        authority
            .check_issues_for(&ca_certificate)
            .with_context(|| format!("{} cannot be used as a CA", cert_file.display()))?;

        Ok(authority)
    }

    /// Checks that the certificates issued by this CA will verify against `ca_certificate`.
    fn check_issues_for(&self, ca_certificate: &CertificateInfo) -> Result<()> {
        if !ca_certificate.may_issue {
            bail!(
                "its certificate needs basicConstraints CA:TRUE, and keyCertSign among its key usages"
            );
        }

        // rcgen cannot reproduce every distinguished name that it can parse, and verifiers compare
        // issuer names byte by byte. So issue a sample certificate and compare its issuer.
        let sample = Subject::client("sample")
            .parameters()?
            .signed_by(&Key::generate()?.0, &self.issuer)?;
        if CertificateInfo::parse(sample.der())
            .is_none_or(|sample| sample.issuer != ca_certificate.subject)
        {
            bail!(
                "its subject name repeats an attribute, such as DC or OU; create a CA whose name \
                 has each attribute only once"
            );
        }

        Ok(())
    }

    /// Whether this CA's key is in one of the certificates of a PEM file.
    pub fn is_in(&self, file: &Path) -> Result<bool> {
        let mut certificates = pem::certificates(file)?
            .into_iter()
            .filter_map(|der| CertificateInfo::parse(&der));
        Ok(certificates.any(|certificate| holds_key(&certificate, self.issuer.key())))
    }

    /// When the CA expires, in seconds since 1970.
    #[must_use]
    pub const fn until(&self) -> u64 {
        self.until
    }

    /// Issues a certificate as PEM. It expires no later than the CA.
    pub fn issue(&self, subject: &Subject, key: &Key, validity: Validity) -> Result<String> {
        let mut params = with_validity_and_serial(
            subject.parameters()?,
            Validity {
                until: validity.until.min(self.until),
                ..validity
            },
        )?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;

        Ok(params
            .signed_by(&key.0, &self.issuer)
            .with_context(|| format!("cannot issue the certificate for {}", subject.name))?
            .pem())
    }

    /// A revocation list as PEM. It is valid until the CA expires, because no service exists that
    /// would reissue it periodically.
    pub fn revocation_list(&self, revoked: &[CertificateInfo]) -> Result<String> {
        let date = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        let issued_at = date(time::now_secs().saturating_sub(BACKDATING_SECS));
        let revoked_certs = revoked
            .iter()
            .map(|certificate| RevokedCertParams {
                serial_number: certificate.serial.clone().into(),
                revocation_time: issued_at,
                reason_code: None,
                invalidity_date: None,
            })
            .collect();

        let params = CertificateRevocationListParams {
            this_update: issued_at,
            next_update: date(self.until),
            crl_number: time::now_ms().into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: self.key_id.clone(),
        };

        Ok(params
            .signed_by(&self.issuer)
            .context("its certificate needs cRLSign among its key usages")?
            .pem()?)
    }

    fn parameters(name: &str) -> Result<CertificateParams> {
        let mut params = named_params(name, &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }
}

fn named_params(name: &str, hosts: &[String]) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)
        .with_context(|| format!("cannot create the certificate for {name}"))?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn with_validity_and_serial(
    mut params: CertificateParams,
    validity: Validity,
) -> Result<CertificateParams> {
    let date = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    params.not_before = date(validity.from);
    params.not_after = date(validity.until);

    // Use a random serial number. The default is derived from the key, which a renewal keeps, and
    // Firefox rejects a serial number that it has seen before.
    let mut serial = [0; 16];
    getrandom::fill(&mut serial)
        .ok()
        .context("cannot get random bytes from the system")?;
    params.serial_number = Some(serial.to_vec().into());
    Ok(params)
}

/// The names in the certificates of a [`CertificateDir`].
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

/// A directory of PEM files that persists across restarts: one CA and the long-lived certificates
/// that it issued.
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
            &Names {
                authority: AUTHORITY_NAME,
                client: CLIENT_NAME,
                admin: ADMIN_NAME,
                hosts: &[],
            },
            nodes,
        )
    }

    /// Creates `admin-ca`, and from it an `admin` that may order the holders of threshold keys,
    /// unless they exist. Call it before [`Self::ensure`], which would create an ordinary `admin`.
    pub fn ensure_threshold_admin(&self) -> Result<()> {
        let authority = self.open_or_create_authority("admin-ca", ADMIN_AUTHORITY_NAME)?;
        let admin = Subject {
            uris: vec![THRESHOLD_MARK.to_owned()],
            ..Subject::client(ADMIN_NAME)
        };
        self.ensure_leaf(&authority, "admin", &admin)
    }

    /// Like [`Self::ensure`], with the given names.
    pub fn ensure_named<'n>(
        &self,
        names: &Names<'_>,
        nodes: impl Iterator<Item = &'n str>,
    ) -> Result<()> {
        let extra_hosts = names
            .hosts
            .iter()
            .map(|host| consigner_base::host::unbracketed(host));
        let non_loopback_hosts = extra_hosts.filter(|host| !NODE_SUBJECTS.contains(host));
        let hosts: Vec<String> = NODE_SUBJECTS
            .into_iter()
            .chain(non_loopback_hosts)
            .map(str::to_owned)
            .collect();

        let authority = self.open_or_create_authority("ca", names.authority)?;
        self.ensure_leaf(&authority, "client", &Subject::client(names.client))?;
        self.ensure_leaf(&authority, "admin", &Subject::client(names.admin))?;

        for node in nodes {
            self.ensure_leaf(
                &authority,
                node,
                &Subject {
                    name: node.to_owned(),
                    hosts: hosts.clone(),
                    uris: Vec::new(),
                    usage: Usage::Peer,
                },
            )?;
        }

        Ok(())
    }

    /// Opens a CA, or creates it on first use.
    fn open_or_create_authority(&self, stem: &str, name: &str) -> Result<Authority> {
        if self.has_key_pair(stem) {
            return Authority::open(&self.cert(stem), &self.key(stem));
        }

        std::fs::create_dir_all(&self.dir)
            .with_context(|| format!("{} cannot be created", self.dir.display()))?;
        let key = Key::generate()?;
        let key_pem = key.pem();
        let (authority, certificate) = Authority::create(name, key, LONG_VALIDITY)?;
        self.save(stem, &key_pem, &certificate)?;
        Ok(authority)
    }

    fn ensure_leaf(&self, authority: &Authority, stem: &str, subject: &Subject) -> Result<()> {
        if self.has_key_pair(stem) {
            return Ok(());
        }

        let key = Key::generate()?;
        self.save(
            stem,
            &key.pem(),
            &authority.issue(subject, &key, LONG_VALIDITY)?,
        )
    }

    fn has_key_pair(&self, stem: &str) -> bool {
        self.cert(stem).exists() && self.key(stem).exists()
    }

    /// The certificate is written last, so that a crash in between leaves no mismatched pair.
    fn save(&self, stem: &str, key: &str, certificate: &str) -> Result<()> {
        for (path, pem, mode) in [
            (self.key(stem), key, durable::SECRET),
            (self.cert(stem), certificate, durable::PUBLIC),
        ] {
            durable::replace(&path, pem.as_bytes(), mode)
                .with_context(|| format!("{} cannot be written", path.display()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// rcgen has changed its default before. The curve decides what each handshake costs.
    #[test]
    fn new_keys_are_p256() {
        let Key(key) = Key::generate().unwrap();
        assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
