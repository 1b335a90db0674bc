//! `consigner init renew` and `init collect`: new certificates for the folders of the directory.

use super::certificates::{Issuers, install_certificate, read_certificates, replace_key};
use super::holder::{Ca, Holder};
use super::plan::Plan;
use super::steps::Steps;
use super::{migrate, pending, replace_ca, revoke};
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_base::{bail, pem, time};
use consigner_net::PeerCertificate;
use consigner_net::tls::{CertificateInfo, Side, verify_chain};
use consigner_node::batch::Batch;
use consigner_node::certs::{Key, Usage};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init renew --dir cluster
  consigner init renew --dir cluster --new-key node2,teku
  consigner init renew --dir cluster --add-ca nodes

The old certificates stay valid until they expire; `init update --revoke` revokes those of a
replaced key. Running nodes load the new files without a restart. To replace a CA, run --add-ca,
--switch-ca and --drop-ca in this order, and run `consigner apply` after each step.
Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (a key is missing).")]
pub(super) struct RenewArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// How long the certificates are valid [default: the same as originally]
    #[arg(long = "valid-for", visible_alias = "days", value_name = "TIME", value_parser = crate::durations::parse_days)]
    days: Option<u16>,
    /// Also replace the keys of these nodes, clients and administrators, or of the balancer;
    /// comma-separated
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with_all = ["add_ca", "drop_ca"])]
    new_key: Vec<String>,
    /// Trust a second CA for this group: a new one, or yours in ca/GROUP-next.pem and
    /// ca/GROUP-next.key
    #[arg(long, value_name = "GROUP", group = "ca_step", conflicts_with = "days")]
    add_ca: Option<Ca>,
    /// Issue the group's certificates from the CA added with --add-ca
    #[arg(long, value_name = "GROUP", group = "ca_step")]
    switch_ca: Option<Ca>,
    /// Stop trusting the group's old CA, and delete it
    #[arg(long, value_name = "GROUP", group = "ca_step", conflicts_with = "days")]
    drop_ca: Option<Ca>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  consigner init collect --dir cluster

It takes requests/NAME.pem for each requests/NAME.csr, and the CAs from ca/nodes.pem, ca/clients.pem and ca/admins.pem.
Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (each missing or wrong certificate is named).")]
pub(super) struct CollectArgs {
    /// Directory that `consigner init --requests` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
}

pub(super) fn renew(args: &RenewArgs) -> CommandResult {
    let dir = &args.dir;
    let (plan, _lock) = Plan::open(dir)?;
    let steps = Steps { plan: &plan, dir };
    let Some(original_days) = plan.days else {
        return Err(usage(format!(
            "your own CA signs the certificates of {}: have it sign requests/*.csr again, then run `{}`",
            dir.display(),
            steps.collect_command()
        )));
    };

    let ca_step = args.ca_step();
    if let Some(step) = &ca_step {
        pending::check_none_pending(dir, step)?;
    }
    migrate::retire_scripts(&plan, dir)?;

    let exit = if let Some(ca) = args.add_ca {
        replace_ca::add(&plan, ca, dir)?;
        steps.print_added_ca(ca);
        Exit::Done
    } else if let Some(ca) = args.drop_ca {
        replace_ca::drop_previous(&plan, ca, dir)?;
        steps.print_dropped_ca(ca);
        Exit::Done
    } else {
        renew_certificates(args, &steps, args.days.unwrap_or(original_days))?
    };

    // Mark new keys as pending too, so that the old keys cannot be revoked before the hosts have
    // the new ones.
    let new_key_step = (!args.new_key.is_empty() && !dir.join(pending::CERTIFICATES).exists())
        .then(|| "--new-key".to_owned());
    if let Some(step) = ca_step.or(new_key_step) {
        pending::mark_pending(&plan, dir, &step)?;
    }
    Ok(exit)
}

impl RenewArgs {
    /// The CA replacement step that was requested, as typed on the command line.
    fn ca_step(&self) -> Option<String> {
        let steps = [
            ("--add-ca", self.add_ca),
            ("--switch-ca", self.switch_ca),
            ("--drop-ca", self.drop_ca),
        ];
        steps
            .into_iter()
            .find_map(|(flag, ca)| Some(format!("{flag} {}", ca?.name())))
    }
}

fn renew_certificates(args: &RenewArgs, steps: &Steps<'_>, days: u16) -> CommandResult {
    let mut holders = Holder::all(steps.plan);
    holders.retain(|holder| args.switch_ca.is_none_or(|ca| holder.issuer == ca));
    check_names(&holders, &args.new_key)?;
    if let Some(ca) = args.switch_ca {
        replace_ca::switch(steps.plan, ca, steps.dir)?;
    }

    let failures = reissue(steps, &holders, days, &args.new_key)?;
    if let Some(ca) = args.switch_ca.filter(|_| failures == 0) {
        steps.print_switched_ca(ca);
    }
    Ok(Exit::from_failures(failures, holders.len()))
}

fn check_names(holders: &[Holder], new_keys: &[String]) -> CommandResult<()> {
    if let Some(unknown) = new_keys
        .iter()
        .find(|name| !holders.iter().any(|holder| holder.matches_name(name)))
    {
        let names: Vec<&str> = holders
            .iter()
            .map(|holder| holder.subject.name.as_str())
            .collect();
        return Err(usage(format!(
            "--new-key {unknown}: there is no such certificate, only {}",
            names.join(", ")
        )));
    }
    Ok(())
}

/// Issues new certificates to these holders, with new keys for those named in `new_keys`. Returns
/// the number of holders for which that failed.
fn reissue(
    steps: &Steps<'_>,
    holders: &[Holder],
    days: u16,
    new_keys: &[String],
) -> CommandResult<usize> {
    let mut batch = Batch::new(steps.dir);
    let issuers = Issuers::open(holders, days, &batch)?;
    issuers.warn_if_distrusted(holders, &batch);
    revoke::save_replaced(holders, &mut batch);
    revoke::sign_crls(steps.plan, &mut batch)?;

    let renewed = certify_each(holders, |holder| {
        if new_keys.iter().any(|name| holder.matches_name(name)) {
            return replace_key(holder, &issuers, &mut batch);
        }
        let key = Key::read(&batch.path(&holder.key_file))?;
        issuers.issue(holder, &key, &mut batch)
    });
    batch.write()?;

    if renewed > 0 {
        output::line(&format!(
            "Renewed {renewed} of {} certificates, until {}.",
            holders.len(),
            issuers.earliest_expiry()
        ));
        steps.print_hand_out(holders);
    }
    if !new_keys.is_empty() {
        output::stderr_line(
            "warning: the certificates of the old keys stay valid until they expire or are \
             revoked. If a key has leaked, follow \
             docs/runbooks/certificates.md#a-key-has-leaked",
        );
    }

    Ok(holders.len() - renewed)
}

pub(super) fn collect(CollectArgs { dir }: &CollectArgs) -> CommandResult {
    let (plan, _lock) = Plan::open(dir)?;
    if plan.days.is_some() {
        return Err(usage(format!(
            "{} uses generated CAs, not certificate requests: use `consigner init renew`",
            dir.display()
        )));
    }

    let holders = Holder::all(&plan);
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

    let is_renewal = holders
        .iter()
        .all(|holder| batch.path(&holder.cert_file).exists());
    let placed = certify_each(&holders, |holder| {
        let key = Key::read(&batch.path(&holder.key_file))?;
        check_signed(holder, &key, &batch)?;
        let chain = read_certificates(&batch, &holder.signed_file())?;
        install_certificate(holder, &key, &chain, &mut batch)
    });
    batch.write()?;

    output::line(&format!(
        "Put {placed} of {} certificates into their folders.",
        holders.len()
    ));
    if placed == holders.len() {
        let steps = Steps { plan: &plan, dir };
        if !is_renewal && plan.nodes.iter().all(|node| !node.joins) && plan.restores.is_none() {
            steps.print_start_cluster();
        } else {
            steps.print_hand_out(&holders);
        }
    }

    Ok(Exit::from_failures(holders.len() - placed, holders.len()))
}

/// Runs `certify` for each holder, reports each failure, and returns the number of successes.
fn certify_each(holders: &[Holder], mut certify: impl FnMut(&Holder) -> Result<()>) -> usize {
    let mut succeeded = 0;
    for holder in holders {
        match certify(holder) {
            Ok(()) => succeeded += 1,
            Err(error) => output::stderr_line(&format!(
                "could not install a certificate for {}: {error}",
                holder.title()
            )),
        }
    }
    succeeded
}

/// Checks that the certificate signed by the operator's CA matches the holder's request.
fn check_signed(holder: &Holder, key: &Key, batch: &Batch) -> Result<()> {
    let path = batch.path(&holder.signed_file());
    let file = path.display();
    let advice = format!("have your CA sign {} unchanged", holder.request_file());

    if !path.exists() {
        bail!("{file} is missing: {advice}");
    }
    check_no_private_key(batch, &holder.signed_file())?;

    let leaf = pem::certificates(&path)?
        .first()
        .and_then(|der| CertificateInfo::parse(der));
    let leaf = leaf.with_context(|| format!("{file} holds no X.509 certificate"))?;
    if !key.fits(&leaf) {
        bail!("the first certificate in {file} is for another key: {advice}");
    }

    if leaf.name != holder.subject.name {
        bail!(
            "{file} has the common name {:?}, not {}: {advice}",
            leaf.name,
            holder.subject.name
        );
    }
    if let Some(host) = holder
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
        PeerCertificate::parse(&leaf.der.as_slice().into()).is_ok_and(|it| it.uris.contains(uri))
    };
    if let Some(uri) = holder.subject.uris.iter().find(|uri| !has_uri(*uri)) {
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

    let sides: &[Side] = match holder.subject.usage {
        Usage::Server => &[Side::Server],
        Usage::Client => &[Side::Client],
        Usage::Peer => &[Side::Server, Side::Client],
    };
    let ca = batch.path(&holder.issuer.cert_file());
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
