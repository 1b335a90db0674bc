//! Revokes certificates, and signs the revocation lists for the nodes.
//!
//! A renewal overwrites a certificate's file, but the old certificate stays valid. Revoking it
//! later takes its serial number, so a copy is saved in [`REPLACED`]. To revoke it is to copy it to
//! [`REVOKED`], from which the lists are built.
//!
//! Every CA lists all revoked certificates, including those of other CAs. That is harmless, because
//! serial numbers are random and do not collide.

use crate::batch::Batch;
use crate::certs::{Authority, Key};
use crate::checksum;
use crate::plan::Plan;
use crate::principal::{API_CRL, Ca, PEER_CRL, Principal};
use crate::retired::Retired;
use consigner_base::durable::PUBLIC;
use consigner_base::error::{Context as _, Result};
use consigner_base::{pem, time};
use consigner_client::job::{JobResult, usage};
use consigner_net::tls::CertificateInfo;
use std::path::Path;

/// The folder of certificates that were renewed, or whose principal was retired or removed. Each is a
/// file `SERIAL.der`.
pub const REPLACED: &str = "ca/replaced";

/// The folder of revoked certificates, in the same form.
pub const REVOKED: &str = "ca/revoked";

/// Saves the current certificates of these principals in [`REPLACED`], so that they can still be
/// revoked later.
pub fn save_replaced(principals: &[Principal], batch: &mut Batch) {
    let dir = batch.dir().to_owned();
    save_replaced_from(&dir, principals, batch);
}

/// Like [`save_replaced`], for the principals of another directory.
pub fn save_replaced_from(dir: &Path, principals: &[Principal], batch: &mut Batch) {
    for principal in principals {
        // Tolerate a missing or damaged certificate, since that is one reason to renew.
        let chain = pem::certificates(&dir.join(&principal.cert_file)).unwrap_or_default();
        if let Some(certificate) = chain.first().and_then(|der| CertificateInfo::parse(der)) {
            save(REPLACED, &certificate, batch);
        }
    }
}

fn save(folder: &str, certificate: &CertificateInfo, batch: &mut Batch) {
    batch.replace(
        &format!("{folder}/{}.der", hex::encode(&certificate.serial)),
        &certificate.der,
        PUBLIC,
    );
}

/// The unexpired certificates in `folder`, which is [`REPLACED`] or [`REVOKED`].
fn load_unexpired(folder: &str, batch: &Batch) -> Result<Vec<CertificateInfo>> {
    let mut certificates = Vec::new();
    for (path, der) in batch.files_in(folder)? {
        certificates.push(
            CertificateInfo::parse(&der)
                .with_context(|| format!("{} is not a certificate", path.display()))?,
        );
    }

    certificates.retain(|certificate| certificate.not_after > time::now_secs().cast_signed());
    Ok(certificates)
}

/// Revokes the replaced certificates with this name. Those for a key that is still in use stay
/// valid, because a running host may still present them.
pub fn revoke(plan: &Plan, name: &str, batch: &mut Batch) -> JobResult<()> {
    let current_keys = Principal::all(plan)
        .iter()
        .filter(|principal| principal.matches_name(name))
        .map(|principal| Key::read(&batch.path(&principal.key_file)))
        .collect::<Result<Vec<_>>>()?;

    // A node has two certificates. It may have been removed from the plan, so only its name shows
    // that it is a node.
    let is_node = name
        .strip_prefix("node")
        .is_some_and(|id| id.parse::<u64>().is_ok());
    let mut certificates = load_unexpired(REPLACED, batch)?;
    certificates.retain(|certificate| {
        certificate.name == name || (is_node && certificate.name == format!("{name}-api"))
    });
    certificates.retain(|certificate| !current_keys.iter().any(|key| key.fits(certificate)));

    if certificates.is_empty() {
        return Err(usage(format!(
            "--revoke {name}: there is no replaced or retired certificate of that name. Replace \
             its key first, with `consigner init renew --new-key {name}`, or remove it with \
             --retire or --remove"
        )));
    }

    for certificate in &certificates {
        save(REVOKED, certificate, batch);
    }
    Ok(())
}

/// Has every trusted CA sign a new revocation list, because a node rejects all certificates of a CA
/// that has no list.
pub fn sign_crls(plan: &Plan, batch: &mut Batch) -> Result<()> {
    if !plan.has_revocation_lists {
        return Ok(());
    }

    let revoked = load_unexpired(REVOKED, batch)?;
    build_crl_file(API_CRL, &[Ca::Clients, Ca::Admins], &revoked, batch)?;
    build_crl_file(PEER_CRL, &[Ca::Nodes], &revoked, batch)?;
    copy_crls(plan, batch)
}

/// Builds `ca/NAME`, with one list from each current, next and previous CA of these groups.
fn build_crl_file(
    name: &str,
    groups: &[Ca],
    revoked: &[CertificateInfo],
    batch: &mut Batch,
) -> Result<()> {
    let mut lists = String::new();
    let mut is_key_missing = false;
    for ca in groups {
        let current_files = [ca.cert_file(), ca.key_file()];
        for files in [current_files, ca.next_files(), ca.previous_files()] {
            let [cert_file, key_file] = files.map(|file| batch.path(&file));
            if !cert_file.exists() {
                continue;
            }

            if key_file.exists() {
                lists += &sign_crl(&cert_file, &key_file, revoked)?;
            } else {
                is_key_missing = true;
            }
        }
    }

    // A CA whose key is lost cannot sign, but needs a list until it has been replaced. So append
    // the old lists. Those of the other CAs do no harm, because nodes use each CA's newest list.
    let file = format!("ca/{name}");
    if is_key_missing {
        lists += &batch
            .read(&file)
            .context("the key of a CA is missing in the folder ca")?;
    }

    batch.replace(&file, lists, PUBLIC);
    Ok(())
}

/// One CA's revocation list in PEM, or nothing if the CA has expired.
fn sign_crl(cert_file: &Path, key_file: &Path, revoked: &[CertificateInfo]) -> Result<String> {
    let authority = Authority::open(cert_file, key_file)?;
    if authority.until() <= time::now_secs() {
        return Ok(String::new());
    }

    authority
        .revocation_list(revoked)
        .with_context(|| format!("{} cannot sign a revocation list", cert_file.display()))
}

/// Lists the retired callers in each node's folder. Unlike a revocation list, this needs no CA's key
/// and no restart.
pub fn list_retired(plan: &Plan, batch: &mut Batch) -> Result<()> {
    if plan.retired.is_empty() {
        return Ok(());
    }

    let replaced = batch.files_in(REPLACED)?;
    let certificates: Vec<_> = replaced
        .values()
        .filter_map(|der| CertificateInfo::parse(der))
        .collect();
    let with_fingerprints = |name: &String| {
        let own = certificates
            .iter()
            .filter(|certificate| certificate.name == *name);
        (
            name.clone(),
            own.map(|certificate| checksum(&certificate.der)).collect(),
        )
    };
    let retired = Retired(plan.retired.iter().map(with_fingerprints).collect());

    let text = serde_json::to_string_pretty(&retired)? + "\n";
    for node in &plan.nodes {
        batch.replace(&format!("{}/{}", node.name(), Retired::FILE), &text, PUBLIC);
    }
    Ok(())
}

/// Puts the lists into each node's folder.
pub fn copy_crls(plan: &Plan, batch: &mut Batch) -> Result<()> {
    if !plan.has_revocation_lists {
        return Ok(());
    }

    for name in [API_CRL, PEER_CRL] {
        let lists = batch.read(&format!("ca/{name}"))?;
        for node in &plan.nodes {
            batch.replace(&format!("{}/tls/{name}", node.name()), &lists, PUBLIC);
        }
    }
    Ok(())
}
