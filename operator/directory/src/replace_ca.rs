//! Replaces a CA in three steps, so that at every moment each side trusts the certificate that the
//! other shows.
//!
//! ```text
//!          signs   trusted     files in ca/
//! add      old     old, new    NAME, NAME-next
//! switch   new     old, new    NAME, NAME-previous
//! drop     new     new         NAME
//! ```
//!
//! The files are the only state, and each step can be repeated.

use crate::batch::Batch;
use crate::certificates::{
    ca_name, create_authority, find_principal_not_trusting, random_hex, trusted_certificates,
};
use crate::certs::{Authority, Usage};
use crate::plan::Plan;
use crate::principal::{Ca, Principal};
use crate::revoke;
use consigner_base::durable::{PUBLIC, sync_parent};
use consigner_base::error::{Context as _, Result, one_line};
use consigner_base::time;
use consigner_client::job::{JobError, JobResult, usage};
use consigner_net::tls::{Side, verify_chain};
use std::io::ErrorKind;
use std::path::Path;

/// Makes the next CA, unless the operator has supplied one, and has the folders trust it too.
pub fn add(plan: &Plan, ca: Ca, dir: &Path) -> JobResult<()> {
    if any_exists(dir, &ca.previous_files()) {
        return Err(unfinished_replacement_error(ca));
    }

    if !any_exists(dir, &ca.next_files()) {
        // Give the new CA a distinct name, so that no TLS library confuses it with the one it
        // replaces.
        let name = format!("{} {}", ca_name(plan, ca), *random_hex::<2>()?);
        let mut batch = Batch::new(dir);
        create_authority(&name, &ca.next_files(), &mut batch)?;
        batch.write()?;
    }

    open_next(ca, dir)?;
    Ok(write_trust_files(plan, ca, dir)?)
}

/// Makes the next CA the one that signs. The caller then renews the group's certificates.
pub fn switch(plan: &Plan, ca: Ca, dir: &Path) -> JobResult<()> {
    let name = ca.name();

    if !any_exists(dir, &ca.previous_files()) {
        let not_added_error = || {
            usage(format!(
                "the folders trust no other {name}' CA yet: run --add-ca {name} first"
            ))
        };
        if !any_exists(dir, &ca.next_files()) {
            return Err(not_added_error());
        }
        let principals = Principal::all(plan);
        let next_ca = open_next(ca, dir)?;
        if find_principal_not_trusting(&principals, ca, &next_ca, &Batch::new(dir)).is_some() {
            return Err(not_added_error());
        }
    }

    let current_files = [ca.cert_file(), ca.key_file()];
    for ((next, current), previous) in ca
        .next_files()
        .into_iter()
        .zip(current_files)
        .zip(ca.previous_files())
    {
        let [next, current, previous] = [next, current, previous].map(|file| dir.join(file));
        if !next.exists() {
            continue;
        }

        // The old key may be lost, which is one reason to replace a CA.
        if current.exists() {
            if previous.exists() {
                return Err(unfinished_replacement_error(ca));
            }
            rename(&current, &previous)?;
        }
        rename(&next, &current)?;
    }

    // Sync the renames. Otherwise a power cut could bring the old CA back after the new CA's
    // certificates have been written.
    let synced = sync_parent(&dir.join(ca.cert_file()));
    Ok(synced.with_context(|| format!("{} cannot be written", dir.join("ca").display()))?)
}

/// Deletes the previous CA, and has the folders trust only the current one.
pub fn drop_previous(plan: &Plan, ca: Ca, dir: &Path) -> JobResult<()> {
    let name = ca.name();
    if any_exists(dir, &ca.next_files()) && !any_exists(dir, &ca.previous_files()) {
        return Err(usage(format!(
            "the old {name}' CA still issues the certificates: run --switch-ca {name} first"
        )));
    }

    let ca_file = dir.join(ca.cert_file());
    for principal in Principal::all(plan)
        .iter()
        .filter(|principal| principal.issuer == ca)
    {
        let cert_file = dir.join(&principal.cert_file);
        let side = if principal.subject.usage == Usage::Client {
            Side::Client
        } else {
            Side::Server
        };

        if cert_file.exists()
            && let Err(error) = verify_chain(&cert_file, &ca_file, side)
        {
            let title = principal.title();
            let error = one_line(&error);
            return Err(usage(format!(
                "{title} would be locked out: {error}. Run --switch-ca {name} again"
            )));
        }
    }

    for file in ca.previous_files().map(|file| dir.join(file)) {
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("{} cannot be removed", file.display()))?,
        }
    }

    Ok(write_trust_files(plan, ca, dir)?)
}

fn open_next(ca: Ca, dir: &Path) -> JobResult<Authority> {
    let [cert_file, key_file] = ca.next_files().map(|file| dir.join(file));
    let advice = format!(
        "Correct {} and {}, or delete both to generate a new CA",
        cert_file.display(),
        key_file.display()
    );

    let authority = Authority::open(&cert_file, &key_file)
        .map_err(|error| usage(format!("{error}. {advice}")))?;
    if authority.until() <= time::now_secs() {
        return Err(usage(format!(
            "the new CA expired at {}. {advice}",
            time::format_secs(authority.until())
        )));
    }
    Ok(authority)
}

fn write_trust_files(plan: &Plan, ca: Ca, dir: &Path) -> Result<()> {
    let mut batch = Batch::new(dir);
    let certificates = trusted_certificates(ca, &batch)?;

    for trust_file in Principal::all(plan)
        .iter()
        .filter_map(|principal| principal.trust_file_for(ca))
    {
        batch.replace(trust_file, &certificates, PUBLIC);
    }
    revoke::sign_crls(plan, &mut batch)?;
    batch.write()
}

fn unfinished_replacement_error(ca: Ca) -> JobError {
    usage(format!(
        "the {0}' CA is still being replaced: finish that with --drop-ca {0} first",
        ca.name()
    ))
}

fn any_exists(dir: &Path, files: &[String]) -> bool {
    files.iter().any(|file| dir.join(file).exists())
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    std::fs::rename(from, to)
        .with_context(|| format!("{} cannot be renamed to {}", from.display(), to.display()))
}
