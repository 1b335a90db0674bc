//! `consigner cluster` and its subcommands.

mod accept_restart;
pub(crate) mod backup;
mod backup_contents;
mod backup_dir;
mod backup_fetched;
mod backup_keys;
mod backup_newer;
pub(crate) mod init;
pub(crate) mod join_token;
pub(crate) mod members;
pub(crate) mod notices;
mod restore;
pub(crate) mod restore_report;
pub(crate) mod resume;
pub(crate) mod status;

use crate::exit::CommandResult;
use clap::{Args, Subcommand};

/// `consigner cluster`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

const EXAMPLES: &str = "Examples:
  consigner cluster status --dir cluster --watch
  consigner cluster init --profile cluster/admin/profile.yaml --wait 2m
  consigner cluster init --profile operator --policy policy.yaml --member 1,node1,node1:9001,https://node1:9000
  consigner cluster join-token --dir cluster --id 4 --to cluster/node4/join-token
  consigner cluster add --dir cluster --id 4 --peer-addr 10.0.0.4:9001
  consigner cluster remove --dir cluster --id 4";

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Form a cluster from running nodes; run once, against one of them
    Init(init::InitArgs),
    /// Show every member: role, term, indexes, digest, readiness
    Status(status::StatusArgs),
    /// Add a node as a learner, and make it a voter once it has caught up
    Add(members::AddArgs),
    /// Remove a node; its id is never used again
    Remove(members::RemoveArgs),
    /// Replace a node, which may be dead, with a new one
    Replace(members::ReplaceArgs),
    /// Record a member's new address or name
    Move(members::MoveArgs),
    /// Promote learners to voters
    Promote(members::PromoteArgs),
    /// Transfer leadership to another node
    TransferLeader(members::TransferArgs),
    /// Create, list or revoke single-use tokens with which nodes join
    JoinToken(join_token::JoinTokenArgs),
    /// Let a restarted node rejoin when no peers are left to confirm that its disk is current
    AcceptRestart(accept_restart::AcceptRestartArgs),
    /// Write the cluster's state to one encrypted file, or verify such a file
    Backup(Box<backup::BackupArgs>),
    /// Build a new one-node cluster from backups and the remains of a lost cluster
    Restore(restore::RestoreArgs),
    /// Let a cluster sign again after a restore or a long outage, or correct a floor
    Resume(resume::ResumeArgs),
}

/// Runs the command.
pub async fn main(args: ClusterArgs) -> CommandResult {
    match args.command {
        ClusterCommand::Init(args) => init::main(&args).await,
        ClusterCommand::Status(args) => status::main(&args).await,
        ClusterCommand::Add(args) => members::add(&args).await,
        ClusterCommand::Remove(args) => members::remove(&args).await,
        ClusterCommand::Replace(args) => members::replace(&args).await,
        ClusterCommand::Move(args) => members::move_to(&args).await,
        ClusterCommand::Promote(args) => members::promote(&args).await,
        ClusterCommand::TransferLeader(args) => members::transfer_leader(&args).await,
        ClusterCommand::JoinToken(args) => join_token::main(&args).await,
        ClusterCommand::AcceptRestart(args) => accept_restart::main(&args).await,
        ClusterCommand::Backup(args) => backup::main(&args).await,
        ClusterCommand::Restore(args) => restore::main(&args).await,
        ClusterCommand::Resume(args) => resume::main(&args).await,
    }
}
