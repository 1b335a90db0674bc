//! Puts new certificates into the directory's folders. [`renew`] issues them from the directory's own CAs,
//! and [`collect`] takes those that the operator's CA has signed.

use crate::batch::Batch;
use crate::certificates::{Issuers, install_certificate, read_certificates, replace_key};
use crate::certs::{Key, Usage};
use crate::plan::Plan;
use crate::principal::{Ca, Principal};
use crate::read::record_revision;
use crate::warning::{Warn, Warning};
use crate::{migrate, pending, replace_ca, revoke};
use consigner_base::error::{Context as _, Result, one_line};
use consigner_base::output::shell_path;
use consigner_base::{bail, pem, time};
use consigner_client::job::{JobResult, usage};
use consigner_net::PeerCertificate;
use consigner_net::tls::{CertificateInfo, Side, verify_chain};
use std::path::Path;

/// What to renew. The default reissues all certificates for their present keys.
#[derive(Debug, Default)]
pub struct Renewal {
    /// How long the new certificates are valid; `None` for the period in the plan.
    pub days: Option<u16>,
    /// The names of the principals that also get a new key.
    pub new_keys: Vec<String>,
    pub ca_step: Option<CaStep>,
}

/// The steps that replace a CA, in the sequence in which they are taken.
#[derive(Debug, Clone, Copy)]
pub enum CaStep {
    Add(Ca),
    Switch(Ca),
    Drop(Ca),
}

impl CaStep {
    /// The step as a command-line flag, which is also the text of its marker while it is pending.
    fn flag(self) -> String {
        match self {
            Self::Add(ca) => format!("--add-ca {}", ca.name()),
            Self::Switch(ca) => format!("--switch-ca {}", ca.name()),
            Self::Drop(ca) => format!("--drop-ca {}", ca.name()),
        }
    }
}

/// The result of putting certificates into the folders. Each failure was reported as a [`Warning::NoCertificate`].
pub struct Placed {
    /// The principals that were to get a certificate. `count` says how many did.
    pub principals: Vec<Principal>,
    pub count: usize,
}

pub struct Renewed {
    pub plan: Plan,
    /// The new certificates, and when the first of them expires. `None` after adding or dropping a CA,
    /// which issues no certificate.
    pub issued: Option<(Placed, String)>,
}

pub struct Collected {
    pub plan: Plan,
    pub placed: Placed,
    /// Whether every folder had a certificate before.
    pub is_renewal: bool,
}

pub fn renew(dir: &Path, renewal: &Renewal, warn: Warn<'_>) -> JobResult<Renewed> {
    let (plan, lock) = Plan::open(dir)?;
    let Some(original_days) = plan.days else {
        return Err(usage(format!(
            "your own CA signs the certificates of {}: have it sign requests/*.csr again, then run \
             `consigner init collect --dir {}`",
            dir.display(),
            shell_path(dir)
        )));
    };

    let ca_step = renewal.ca_step.map(CaStep::flag);
    if let Some(step) = &ca_step {
        pending::check_none_pending(dir, step)?;
    }
    migrate::retire_scripts(&plan, dir)?;

    let mut principals = Principal::all(&plan);
    let days = renewal.days.unwrap_or(original_days);
    let new_keys = &renewal.new_keys;
    let issued = match renewal.ca_step {
        Some(CaStep::Add(ca)) => replace_ca::add(&plan, ca, dir).map(|()| None)?,
        Some(CaStep::Drop(ca)) => replace_ca::drop_previous(&plan, ca, dir).map(|()| None)?,
        Some(CaStep::Switch(ca)) => {
            principals.retain(|principal| principal.issuer == ca);
            check_names(&principals, new_keys)?;
            replace_ca::switch(&plan, ca, dir)?;
            Some(reissue(&plan, dir, principals, days, new_keys, warn)?)
        }
        None => {
            check_names(&principals, new_keys)?;
            Some(reissue(&plan, dir, principals, days, new_keys, warn)?)
        }
    };

    // Mark new keys as pending too, so that the old keys cannot be revoked before the hosts have
    // the new ones.
    let new_key_step = (!new_keys.is_empty() && !dir.join(pending::CERTIFICATES).exists())
        .then(|| "--new-key".to_owned());
    if let Some(step) = ca_step.or(new_key_step) {
        pending::mark_pending(&plan, dir, &step)?;
    }

    drop(lock);
    record_revision(dir, warn);
    Ok(Renewed { plan, issued })
}

fn check_names(principals: &[Principal], new_keys: &[String]) -> JobResult<()> {
    if let Some(unknown) = new_keys.iter().find(|name| {
        !principals
            .iter()
            .any(|principal| principal.matches_name(name))
    }) {
        let names: Vec<&str> = principals
            .iter()
            .map(|principal| principal.subject.name.as_str())
            .collect();
        return Err(usage(format!(
            "--new-key {unknown}: there is no such certificate, only {}",
            names.join(", ")
        )));
    }
    Ok(())
}

/// Issues new certificates to these principals, with new keys for those named in `new_keys`.
fn reissue(
    plan: &Plan,
    dir: &Path,
    principals: Vec<Principal>,
    days: u16,
    new_keys: &[String],
    warn: Warn<'_>,
) -> JobResult<(Placed, String)> {
    let mut batch = Batch::new(dir);
    let issuers = Issuers::open(&principals, days, &batch, warn)?;
    issuers.warn_if_distrusted(&principals, &batch, warn);
    revoke::save_replaced(&principals, &mut batch);
    revoke::sign_crls(plan, &mut batch)?;

    let placed = certify_each(principals, warn, |principal| {
        if new_keys.iter().any(|name| principal.matches_name(name)) {
            return replace_key(principal, &issuers, &mut batch);
        }
        let key = Key::read(&batch.path(&principal.key_file))?;
        issuers.issue(principal, &key, &mut batch)
    });
    batch.write()?;
    Ok((placed, issuers.earliest_expiry()))
}

/// Copies the certificates that the operator's own CA has signed into their folders.
pub fn collect(dir: &Path, warn: Warn<'_>) -> JobResult<Collected> {
    let (plan, lock) = Plan::open(dir)?;
    if plan.days.is_some() {
        return Err(usage(format!(
            "{} uses generated CAs, not certificate requests: use `consigner init renew`",
            dir.display()
        )));
    }

    let principals = Principal::all(&plan);
    let mut batch = Batch::new(dir);

    for ca in Ca::ALL {
        let file = batch.path(&ca.cert_file());
        let advice = format!(
            "put the certificate of the CA that signs the {} there",
            ca.name()
        );
        pem::certificates(&file)
            .map_err(|error| usage(format!("{}; {advice}", one_line(&error))))?;
        check_no_private_key(&batch, &ca.cert_file()).map_err(usage)?;
    }

    let is_renewal = principals
        .iter()
        .all(|principal| batch.path(&principal.cert_file).exists());
    let placed = certify_each(principals, warn, |principal| {
        let key = Key::read(&batch.path(&principal.key_file))?;
        check_signed(principal, &key, &batch)?;
        let chain = read_certificates(&batch, &principal.signed_file())?;
        install_certificate(principal, &key, &chain, &mut batch)
    });
    batch.write()?;

    drop(lock);
    record_revision(dir, warn);
    Ok(Collected {
        plan,
        placed,
        is_renewal,
    })
}

/// Runs `certify` for each principal, and goes on after a failure.
fn certify_each(
    principals: Vec<Principal>,
    warn: Warn<'_>,
    mut certify: impl FnMut(&Principal) -> Result<()>,
) -> Placed {
    let mut count = 0;
    for principal in &principals {
        match certify(principal) {
            Ok(()) => count += 1,
            Err(error) => warn(Warning::NoCertificate {
                title: principal.title(),
                reason: error.to_string(),
            }),
        }
    }
    Placed { principals, count }
}

/// Checks that the certificate signed by the operator's CA matches the principal's request.
fn check_signed(principal: &Principal, key: &Key, batch: &Batch) -> Result<()> {
    let path = batch.path(&principal.signed_file());
    let file = path.display();
    let advice = format!("have your CA sign {} unchanged", principal.request_file());

    if !path.exists() {
        bail!("{file} is missing: {advice}");
    }
    check_no_private_key(batch, &principal.signed_file())?;

    let leaf = pem::certificates(&path)?
        .first()
        .and_then(|der| CertificateInfo::parse(der));
    let leaf = leaf.with_context(|| format!("{file} holds no X.509 certificate"))?;
    if !key.fits(&leaf) {
        bail!("the first certificate in {file} is for another key: {advice}");
    }

    if leaf.name != principal.subject.name {
        bail!(
            "{file} has the common name {:?}, not {}: {advice}",
            leaf.name,
            principal.subject.name
        );
    }
    if let Some(host) = principal
        .subject
        .hosts
        .iter()
        .find(|host| !leaf.is_valid_for_host(host))
    {
        bail!(
            "{file} is not valid for {host}: {advice}, with its extensions (openssl: -copy_extensions copy)"
        );
    }

    let has_uri = |uri| {
        PeerCertificate::parse(&leaf.der.as_slice().into())
            .is_ok_and(|certificate| certificate.uris.contains(uri))
    };
    if let Some(uri) = principal.subject.uris.iter().find(|uri| !has_uri(*uri)) {
        bail!(
            "{file} lacks the URI {uri}: {advice}, with its extensions (openssl: -copy_extensions copy)"
        );
    }

    if leaf.not_after <= time::now_secs().cast_signed() {
        bail!(
            "{file} expired at {}: {advice}",
            time::format_secs(leaf.not_after)
        );
    }

    let sides: &[Side] = match principal.subject.usage {
        Usage::Server => &[Side::Server],
        Usage::Client => &[Side::Client],
        Usage::Peer => &[Side::Server, Side::Client],
    };
    let ca = batch.path(&principal.issuer.cert_file());
    if let Err(error) = sides
        .iter()
        .try_for_each(|side| verify_chain(&path, &ca, *side))
    {
        bail!(
            "{}: {advice}, and append any intermediate CAs",
            one_line(&error)
        );
    }

    Ok(())
}

/// Fails if `file` contains a private key. The file is copied to the nodes unchanged, and a CA's
/// key must never reach a node.
fn check_no_private_key(batch: &Batch, file: &str) -> Result<()> {
    if batch.read(file)?.contains("PRIVATE KEY-----") {
        bail!(
            "{} holds a private key: leave only certificates in it",
            batch.path(file).display()
        );
    }
    Ok(())
}
