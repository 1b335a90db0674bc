//! The flags of `consigner init`, and the steps that it prints. The work is in [`consigner_directory`].

mod create;
mod exits;
mod extend;
mod pool;
mod protection;
mod renew;
mod restore;
mod steps;
pub(crate) mod take_exits;
mod update;
mod warnings;

pub(crate) use warnings::warn;

use crate::exit::{CommandResult, run_async};
use clap::{Args, Subcommand};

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
    /// Write the folders of a pool: a validator client and a key manager tool that may use only the pool's keys
    Pool(pool::PoolArgs),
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

/// Runs the command.
pub fn main(args: InitArgs) -> CommandResult {
    // Keys must not end up in a core dump. If hardening fails, carry on: they are written to files
    // anyway.
    let _hardening = consigner_keys::harden_process();
    match args.command {
        None => create::main(args.create),
        Some(InitCommand::Renew(args)) => renew::renew(args),
        Some(InitCommand::Collect(args)) => renew::collect(&args),
        Some(InitCommand::Client(args)) => extend::add_client(&args),
        Some(InitCommand::Pool(args)) => pool::main(args),
        Some(InitCommand::Admin(args)) => extend::add_admin(&args),
        Some(InitCommand::Node(args)) => extend::add_node(args),
        Some(InitCommand::Update(args)) => run_async(update::main(args)),
        Some(InitCommand::Restore(args)) => restore::main(&args),
    }
}
