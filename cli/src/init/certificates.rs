//! Makes keys, certificates and requests, and puts them into the folders.

use super::batch::Batch;
use super::holder::{Bundle, Ca, Holder};
use super::plan::Plan;
use crate::output;
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, pem, time};
use consigner_node::certs::{Authority, Key, Validity};
use consigner_node::files::{PUBLIC, SECRET};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Ten years.
const CA_DAYS: u16 = 3653;

/// The directory's own CAs.
pub(super) struct Issuers {
    authorities: BTreeMap<Ca, Authority>,
    validity: Validity,
}

impl Issuers {
    pub fn create(plan: &Plan, days: u16, batch: &mut Batch) -> Result<Self> {
        let mut authorities = BTreeMap::new();
        for ca in Ca::ALL {
            let key = Key::generate()?;
            batch.create(&ca.key_file(), key.pem(), SECRET);
            // Browsers tell the CAs of several clusters apart by name.
            let name = format!("Consigner {:.8} {} CA", plan.cluster_id, ca.name());
            let (authority, certificate) = Authority::create(&name, key, Validity::days(CA_DAYS))?;
            batch.create(&ca.cert_file(), certificate, PUBLIC);
            authorities.insert(ca, authority);
        }
        Ok(Self { authorities, validity: Validity::days(days) })
    }

    /// Opens the CAs of these holders, and warns of each that ends before a new certificate would.
    pub fn open(holders: &[Holder], days: u16, batch: &Batch) -> Result<Self> {
        let validity = Validity::days(days);
        let mut authorities = BTreeMap::new();
        for ca in Ca::ALL.into_iter().filter(|ca| holders.iter().any(|holder| holder.issuer == *ca)) {
            let name = ca.name();
            let authority = Authority::open(&batch.path(&ca.cert_file()), &batch.path(&ca.key_file()))
                .with_context(|| format!("the {name}' CA cannot sign; bring back the folder ca as `init` wrote it"))?;
            let end = time::format_secs(authority.until());
            let cure = "replace it as docs/ACCESS.md says under \"Replace certificates\"";
            if authority.until() <= time::now_secs() {
                bail!("the {name}' CA ended at {end}: {cure}");
            }
            if authority.until() < validity.until {
                output::complain(&format!("warning: the {name}' CA ends at {end}, and its certificates too: {cure}"));
            }
            authorities.insert(ca, authority);
        }
        Ok(Self { authorities, validity })
    }

    /// When the first of the new certificates ends.
    pub fn until(&self) -> String {
        time::format_secs(self.authorities.values().map(Authority::until).fold(self.validity.until, u64::min))
    }

    pub fn issue(&self, holder: &Holder, key: &Key, batch: &mut Batch) -> Result<()> {
        let authority = self.authorities.get(&holder.issuer).context("its CA is not open")?;
        place(holder, key, &authority.issue(&holder.subject, key, self.validity)?, batch)
    }
}

/// Gives each holder a new key, and a certificate or, without issuers, a request.
pub(super) fn enroll(holders: &[Holder], issuers: Option<&Issuers>, batch: &mut Batch) -> Result<()> {
    for holder in holders {
        let key = Key::generate()?;
        batch.create(&holder.key_file, key.pem(), SECRET);
        if let Some(Bundle::Pkcs12 { password_file, .. }) = &holder.bundle {
            // No line end: some clients would take it as part of the password.
            batch.create(password_file, random_hex::<16>()?, SECRET);
        }
        match issuers {
            Some(issuers) => issuers.issue(holder, &key, batch)?,
            None => batch.create(&holder.request_file(), key.request(&holder.subject)?, PUBLIC),
        }
    }
    Ok(())
}

/// Puts a certificate chain into the holder's folder, in each form, with the CAs that it trusts.
pub(super) fn place(holder: &Holder, key: &Key, chain: &str, batch: &mut Batch) -> Result<()> {
    let trusted = holder.trusts.iter().map(|(ca, copy)| Ok((copy, read_certificates(batch, &ca.cert_file())?)));
    let trusted = trusted.collect::<Result<Vec<_>>>()?;
    match &holder.bundle {
        Some(Bundle::Pem { file }) => {
            batch.replace(file, Zeroizing::new([chain.trim_end(), "\n", &key.pem()].concat()), SECRET);
        }
        Some(Bundle::Pkcs12 { file, password_file }) => {
            let password = batch.read(password_file)?;
            batch.replace(file, key.pkcs12(&holder.subject.name, chain, password.trim_end())?, SECRET);
        }
        None => {}
    }
    for (copy, certificates) in trusted {
        batch.replace(copy, certificates, PUBLIC);
    }
    batch.replace(&holder.cert_file, chain, PUBLIC);
    Ok(())
}

/// Certificates that the operator has supplied, in a form that curl and HAProxy read too.
pub(super) fn read_certificates(batch: &Batch, file: &str) -> Result<String> {
    Ok(pem::normalize_certificates(&batch.path(file), batch.read(file)?.as_bytes())?)
}

/// `N` random bytes in hexadecimal.
pub(super) fn random_hex<const N: usize>() -> Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(&mut *bytes).ok().context("the system has no randomness")?;
    Ok(Zeroizing::new(hex::encode(bytes.as_slice())))
}
