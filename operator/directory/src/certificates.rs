//! Generates keys, certificates and certificate requests, and places them in the principals' folders. The
//! directory's own CAs issue the certificates; if the operator's CA is used instead, only requests are written.

use crate::batch::Batch;
use crate::certs::{Authority, Key, Validity};
use crate::plan::Plan;
use crate::principal::{Bundle, Ca, Principal};
use crate::warning::{Warn, Warning};
use consigner_base::durable::{PUBLIC, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, pem, time};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// How long a generated CA is valid: ten years.
const CA_DAYS: u16 = 3653;

/// The directory's own CAs.
pub struct Issuers {
    authorities: BTreeMap<Ca, Authority>,
    validity: Validity,
}

impl Issuers {
    pub fn create(plan: &Plan, days: u16, batch: &mut Batch) -> Result<Self> {
        let mut authorities = BTreeMap::new();
        for ca in Ca::ALL {
            authorities.insert(
                ca,
                create_authority(&ca_name(plan, ca), &[ca.cert_file(), ca.key_file()], batch)?,
            );
        }
        Ok(Self {
            authorities,
            validity: Validity::days(days),
        })
    }

    /// Loads the CAs that issue these principals' certificates, and warns about each CA that expires
    /// before a new certificate would.
    pub fn open(
        principals: &[Principal],
        days: u16,
        batch: &Batch,
        warn: Warn<'_>,
    ) -> Result<Self> {
        let validity = Validity::days(days);
        let mut authorities = BTreeMap::new();

        for ca in Ca::ALL
            .into_iter()
            .filter(|ca| principals.iter().any(|principal| principal.issuer == *ca))
        {
            let name = ca.name();
            let authority = Authority::open(
                &batch.path(&ca.cert_file()),
                &batch.path(&ca.key_file()),
            )
            .with_context(|| {
                format!(
                    "the {name}' CA cannot sign; restore the ca folder to the state in which \
                     `init` wrote it"
                )
            })?;

            let expiry = time::format_secs(authority.until());
            let advice =
                format!("replace it, starting with `consigner init renew --add-ca {name}`");
            if authority.until() <= time::now_secs() {
                bail!("the {name}' CA expired at {expiry}: {advice}");
            }
            if authority.until() < validity.until {
                warn(Warning::CaExpires {
                    ca,
                    at: authority.until(),
                });
            }

            authorities.insert(ca, authority);
        }

        Ok(Self {
            authorities,
            validity,
        })
    }

    /// Warns about each CA that the principals do not trust yet. That happens if its files were
    /// swapped by hand, skipping the rotation steps that keep a running cluster signing.
    pub fn warn_if_distrusted(&self, principals: &[Principal], batch: &Batch, warn: Warn<'_>) {
        for (ca, authority) in &self.authorities {
            if find_principal_not_trusting(principals, *ca, authority, batch).is_some() {
                warn(Warning::CaNotTrusted(*ca));
            }
        }
    }

    /// The earliest expiry of the certificates that these CAs will issue.
    pub fn earliest_expiry(&self) -> String {
        time::format_secs(
            self.authorities
                .values()
                .map(Authority::until)
                .fold(self.validity.until, u64::min),
        )
    }

    pub fn issue(&self, principal: &Principal, key: &Key, batch: &mut Batch) -> Result<()> {
        let authority = self
            .authorities
            .get(&principal.issuer)
            .context("its CA is not loaded")?;
        install_certificate(
            principal,
            key,
            &authority.issue(&principal.subject, key, self.validity)?,
            batch,
        )
    }
}

/// The CA's name. It includes the cluster ID, because browsers distinguish the CAs of different
/// clusters by name.
pub fn ca_name(plan: &Plan, ca: Ca) -> String {
    format!("Consigner {:.8} {} CA", plan.cluster_id, ca.name())
}

/// Creates a CA, and adds its certificate and key to the batch as new files.
pub fn create_authority(
    name: &str,
    [cert_file, key_file]: &[String; 2],
    batch: &mut Batch,
) -> Result<Authority> {
    let key = Key::generate()?;
    batch.create(key_file, key.pem(), SECRET);

    let (authority, certificate) = Authority::create(name, key, Validity::days(CA_DAYS))?;
    batch.create(cert_file, certificate, PUBLIC);
    Ok(authority)
}

/// Gives each principal a new key, and a certificate or, without issuers, a request.
pub fn enroll(
    principals: &[Principal],
    issuers: Option<&Issuers>,
    batch: &mut Batch,
) -> Result<()> {
    for principal in principals {
        let key = Key::generate()?;
        batch.create(&principal.key_file, key.pem(), SECRET);
        add_password(principal, batch)?;

        match issuers {
            Some(issuers) => issuers.issue(principal, &key, batch)?,
            None => batch.create(
                &principal.request_file(),
                key.request(&principal.subject)?,
                PUBLIC,
            ),
        }
    }
    Ok(())
}

/// Generates a new key for a principal, and issues a certificate for it.
pub fn replace_key(principal: &Principal, issuers: &Issuers, batch: &mut Batch) -> Result<()> {
    let key = Key::generate()?;
    add_password(principal, batch)?;
    issuers.issue(principal, &key, batch)?;
    batch.replace(&principal.key_file, key.pem(), SECRET);
    Ok(())
}

/// Generates the principal's PKCS#12 password. An existing one is kept, because clients have it in
/// their configuration.
fn add_password(principal: &Principal, batch: &mut Batch) -> Result<()> {
    if let Some(Bundle::Pkcs12 { password_file, .. }) = &principal.bundle
        && !batch.path(password_file).exists()
    {
        // No line end: some clients would take it as part of the password.
        batch.create(password_file, random_hex::<16>()?, SECRET);
    }
    Ok(())
}

/// Writes a certificate chain into the principal's folder in every format that the principal uses, along
/// with the CA certificates that the principal trusts.
pub fn install_certificate(
    principal: &Principal,
    key: &Key,
    chain: &str,
    batch: &mut Batch,
) -> Result<()> {
    let trusted = principal
        .trusts
        .iter()
        .map(|(ca, trust_file)| Ok((trust_file, trusted_certificates(*ca, batch)?)));
    let trusted = trusted.collect::<Result<Vec<_>>>()?;

    match &principal.bundle {
        Some(Bundle::Pem { file }) => {
            batch.replace(
                file,
                Zeroizing::new([chain.trim_end(), "\n", &key.pem()].concat()),
                SECRET,
            );
        }
        Some(Bundle::Pkcs12 {
            file,
            password_file,
        }) => {
            let password = batch.read(password_file)?;
            batch.replace(
                file,
                key.pkcs12(&principal.subject.name, chain, password.trim_end())?,
                SECRET,
            );
        }
        None => {}
    }

    for (trust_file, certificates) in trusted {
        batch.replace(trust_file, certificates, PUBLIC);
    }
    batch.replace(&principal.cert_file, chain, PUBLIC);
    Ok(())
}

/// The CA certificates to trust for a group: its current CA and, during a CA replacement, the next
/// or previous one too.
pub fn trusted_certificates(ca: Ca, batch: &Batch) -> Result<String> {
    let mut certificates = read_certificates(batch, &ca.cert_file())?;
    for [cert_file, _] in [ca.next_files(), ca.previous_files()] {
        if batch.path(&cert_file).exists() {
            certificates += &read_certificates(batch, &cert_file)?;
        }
    }
    Ok(certificates)
}

/// The first principal whose trust file for the group `ca` does not contain `authority`.
pub fn find_principal_not_trusting<'a>(
    principals: &'a [Principal],
    ca: Ca,
    authority: &Authority,
    batch: &Batch,
) -> Option<&'a Principal> {
    let lacks_authority = |trust_file: &str| {
        authority
            .is_in(&batch.path(trust_file))
            .is_ok_and(|is_in| !is_in)
    };
    principals
        .iter()
        .find(|principal| principal.trust_file_for(ca).is_some_and(lacks_authority))
}

/// Reads certificates that the operator supplied, normalised so that curl and HAProxy can read them
/// too.
pub fn read_certificates(batch: &Batch, file: &str) -> Result<String> {
    Ok(pem::normalize_certificates(
        &batch.path(file),
        batch.read(file)?.as_bytes(),
    )?)
}

/// `N` random bytes in hexadecimal.
pub fn random_hex<const N: usize>() -> Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(&mut *bytes)
        .ok()
        .context("cannot generate random bytes")?;
    Ok(Zeroizing::new(hex::encode(bytes.as_slice())))
}
