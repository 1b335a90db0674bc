//! `consigner init`: writes all files of a production cluster into one directory, and keeps them up
//! to date.
//!
//! ```text
//! flags -> plan -> texts, certificates -> batch -> directory
//!           ^------- plan.json, shared.yaml ---------'   for the subcommands
//! ```

mod backups;
mod certificates;
mod create;
mod derive;
mod exits;
mod extend;
mod fee_recipients;
mod goal;
mod holder;
mod host;
mod in_place;
mod lockout;
mod master_key;
mod migrate;
pub(crate) mod pending;
mod plan;
mod protection;
mod renew;
mod replace_ca;
mod restore;
mod revoke;
mod shared;
mod sidecar;
mod steps;
pub(crate) mod take_exits;
mod texts;
mod threshold;
mod update;

pub(crate) use fee_recipients::FeeRecipient;
pub(crate) use goal::Directory;
pub(crate) use in_place::{ContainerHost, place_first_node};
pub(crate) use texts::first_roles;

use crate::exit::{CommandResult, run_async};
use crate::output;
use clap::{Args, Subcommand};
use consigner_hosts::formation::{self, Formation};
use consigner_wire::DataKeys;
use plan::{PLAN_FILE, Plan};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// `consigner init`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub struct InitArgs {
    #[command(subcommand)]
    command: Option<InitCommand>,
    #[command(flatten)]
    create: create::CreateArgs,
}

const EXAMPLES: &str = "Examples:
  consigner init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --client validator=10.0.0.8 \\
    --fee-recipient ADDRESS --beacon-url http://10.0.0.8:5052
  consigner init --to cluster --network mainnet --host a.example,b.example,c.example --balancer signer.example \\
    --client lighthouse-1,teku-1 --allow 10.1.0.0/16 --aws-kms alias/consigner --aws-region eu-central-1 \\
    --fee-recipient ADDRESS,ADDRESS --beacon-url http://d.example:5052,http://e.example:5052
  consigner init --to cluster --network hoodi --threshold --host 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4 \\
    --fee-recipient ADDRESS --beacon-url http://10.0.0.8:5052
  consigner init --to trial --network hoodi --host localhost:9100,localhost:9110,localhost:9120 --fee-recipient any \\
    --no-doppelganger-protection

It contacts no host and overwrites nothing. `consigner apply` then installs the cluster.";

#[derive(Debug, Subcommand)]
enum InitCommand {
    /// Reissue all certificates, or replace keys or a CA
    Renew(renew::RenewArgs),
    /// Copy the certificates that your own CA has signed into the folders that need them
    Collect(renew::CollectArgs),
    /// Write the folder of an additional validator client
    Client(extend::ClientArgs),
    /// Write the folder of an additional administrator
    Admin(extend::AdminArgs),
    /// Write the folder of an additional node, or of one that replaces another
    Node(extend::NodeArgs),
    /// Regenerate the folders from shared.yaml; remove nodes or callers, revoke certificates,
    /// change the master key
    Update(update::UpdateArgs),
    /// Write the directory of a cluster that is restored from a backup of this one
    Restore(restore::RestoreArgs),
}

/// Whether `consigner init` wrote this directory.
pub(crate) fn is_init_directory(dir: &Path) -> bool {
    dir.join(PLAN_FILE).exists()
}

/// The profile of the directory's first operator that is not retired.
pub(crate) fn admin_profile(dir: &Path) -> CommandResult<PathBuf> {
    let plan = Plan::read(dir)?;
    Ok(dir.join(texts::profile_file(&plan, plan.first_admin())))
}

/// The names that `init update --retire` has removed from the directory.
pub(crate) fn retired_names(dir: &Path) -> CommandResult<BTreeSet<String>> {
    Ok(Plan::read(dir)?.retired)
}

/// Fails if a rewrap would leave the keys under a master key that the directory is replacing.
pub(crate) fn check_master_key_has_arrived(dir: &Path, data_keys: &DataKeys) -> CommandResult<()> {
    master_key::check_nodes_have_new_key(&Plan::read(dir)?, dir, data_keys)
}

/// The directory in which an administrator's certificate lies.
pub(crate) fn directory_of(certificate: &Path) -> Option<PathBuf> {
    let certificate = std::path::absolute(certificate).ok()?;
    let mut dirs = certificate.ancestors().take(4);
    dirs.find(|dir| Plan::read(dir).is_ok()).map(Path::to_owned)
}

/// Tells a directory that this cluster exists, if it is the directory's own.
pub(crate) fn note_formed(dir: &Path, cluster: &str) {
    if Plan::read(dir).is_ok_and(|plan| plan.cluster_id == cluster && !plan.is_trial()) {
        // Compose mounts it read-only, and `apply` forms no nodes that it has not installed.
        let _read_only = formation::advance(dir, Formation::Formed);
    }
}

/// Whether `init --no-policy` has written the directory.
pub(crate) fn has_declined_policy(dir: &Path) -> bool {
    Plan::read(dir).is_ok_and(|plan| !plan.has_policy)
}

/// Runs the command.
pub fn main(args: &InitArgs) -> CommandResult {
    // Keys must not end up in a core dump. If hardening fails, carry on: they are written to files
    // anyway.
    let _hardening = consigner_keys::harden_process();
    let (exit, dir) = match &args.command {
        None => (create::main(&args.create)?, args.create.to.as_ref()),
        Some(InitCommand::Renew(args)) => (renew::renew(args)?, Some(&args.dir)),
        Some(InitCommand::Collect(args)) => (renew::collect(args)?, Some(&args.dir)),
        Some(InitCommand::Client(args)) => (extend::add_client(args)?, Some(&args.dir)),
        Some(InitCommand::Admin(args)) => (extend::add_admin(args)?, Some(&args.dir)),
        Some(InitCommand::Node(args)) => (extend::add_node(args)?, Some(&args.dir)),
        Some(InitCommand::Update(args)) => (run_async(update::main(args))?, Some(&args.dir)),
        Some(InitCommand::Restore(args)) => (restore::main(args)?, Some(&args.to)),
    };

    // The change is made by now, and `apply` records it too.
    if let Some(dir) = dir
        && let Err(error) = Directory::open(dir).and_then(|it| Ok(it.record_revision()?))
    {
        output::stderr_line(&format!("warning: {error}"));
    }
    Ok(exit)
}
