//! Revokes certificates, and signs the revocation lists for the nodes.
//!
//! A renewal leaves the old certificate valid, so each replaced certificate is kept in [`REPLACED`]
//! until it expires. Serial numbers are random, so every CA can list all revoked certificates,
//! regardless of which CA issued them.

use super::holder::{API_CRL, Ca, Holder, PEER_CRL};
use super::plan::Plan;
use crate::exit::{CommandResult, usage};
use consigner_base::durable::PUBLIC;
use consigner_base::error::{Context as _, Result};
use consigner_base::{pem, time};
use consigner_net::tls::CertificateInfo;
use consigner_node::batch::Batch;
use consigner_node::certs::{Authority, Key};
use std::path::Path;

/// Folders with one file for each certificate, in DER.
pub(super) const REPLACED: &str = "ca/replaced";
pub(super) const REVOKED: &str = "ca/revoked";

/// Keeps the certificates that these holders have in their folders, so that they can still be
/// revoked later.
pub(super) fn remember(holders: &[Holder], batch: &mut Batch) {
    for holder in holders {
        // Tolerate a missing or damaged certificate, since that is one reason to renew.
        let chain = pem::certificates(&batch.path(&holder.cert_file)).unwrap_or_default();
        if let Some(certificate) = chain.first().and_then(|der| CertificateInfo::parse(der)) {
            keep(REPLACED, &certificate, batch);
        }
    }
}

fn keep(folder: &str, certificate: &CertificateInfo, batch: &mut Batch) {
    batch.replace(
        &format!("{folder}/{}.der", hex::encode(&certificate.serial)),
        &certificate.der,
        PUBLIC,
    );
}

/// The unexpired certificates in `folder`, which is [`REPLACED`] or [`REVOKED`].
fn kept_in(folder: &str, batch: &Batch) -> Result<Vec<CertificateInfo>> {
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

/// Revokes every certificate with this name, except those issued for the holder's current key.
pub(super) fn revoke(plan: &Plan, name: &str, batch: &mut Batch) -> CommandResult<()> {
    let holders = Holder::all(plan);
    let present = holders.iter().filter(|holder| holder.is_called(name));
    let keys = present
        .map(|holder| Key::read(&batch.path(&holder.key_file)))
        .collect::<Result<Vec<_>>>()?;

    let mut certificates = kept_in(REPLACED, batch)?;
    let is_node = name
        .strip_prefix("node")
        .is_some_and(|id| id.parse::<u64>().is_ok());
    certificates.retain(|certificate| {
        certificate.name == name || (is_node && certificate.name == format!("{name}-api"))
    });
    certificates.retain(|certificate| !keys.iter().any(|key| key.fits(certificate)));

    if certificates.is_empty() {
        return Err(usage(format!(
            "--revoke {name}: there is no replaced or retired certificate of that name. Replace \
             its key first, with `consigner init renew --new-key {name}`, or take it out with \
             --retire or --remove"
        )));
    }

    certificates
        .iter()
        .for_each(|certificate| keep(REVOKED, certificate, batch));
    Ok(())
}

/// Has every trusted CA sign a new revocation list, because a node rejects all certificates of a CA
/// that has no list.
pub(super) fn sign_lists(plan: &Plan, batch: &mut Batch) -> Result<()> {
    if !plan.has_revocation_lists {
        return Ok(());
    }

    let revoked = kept_in(REVOKED, batch)?;
    for (name, groups) in [
        (API_CRL, &[Ca::Clients, Ca::Admins][..]),
        (PEER_CRL, &[Ca::Nodes]),
    ] {
        let file = format!("ca/{name}");
        let mut lists = String::new();
        let mut lacks_a_key = false;

        let all_files = groups.iter().flat_map(|ca| {
            [
                [ca.cert_file(), ca.key_file()],
                ca.next_files(),
                ca.previous_files(),
            ]
        });
        for [cert_file, key_file] in all_files.map(|files| files.map(|file| batch.path(&file))) {
            if cert_file.exists() && key_file.exists() {
                lists += &sign_list(&cert_file, &key_file, &revoked)?;
            } else {
                lacks_a_key |= cert_file.exists();
            }
        }

        // A CA whose key is lost keeps its last list while it is being replaced. Nodes use the
        // newest list of each CA.
        if lacks_a_key {
            lists += &batch
                .read(&file)
                .context("the key of a CA is missing in the folder ca")?;
        }
        batch.replace(&file, lists, PUBLIC);
    }

    copy_lists(plan, batch)
}

fn sign_list(cert_file: &Path, key_file: &Path, revoked: &[CertificateInfo]) -> Result<String> {
    let authority = Authority::open(cert_file, key_file)?;
    if authority.until() <= time::now_secs() {
        return Ok(String::new());
    }

    authority
        .revocation_list(revoked)
        .with_context(|| format!("{} cannot sign a revocation list", cert_file.display()))
}

/// Puts the lists into each node's folder.
pub(super) fn copy_lists(plan: &Plan, batch: &mut Batch) -> Result<()> {
    for name in [API_CRL, PEER_CRL]
        .into_iter()
        .filter(|_| plan.has_revocation_lists)
    {
        let lists = batch.read(&format!("ca/{name}"))?;
        for node in &plan.nodes {
            batch.replace(&format!("{}/tls/{name}", node.name()), &lists, PUBLIC);
        }
    }
    Ok(())
}
