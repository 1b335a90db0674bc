//! `consigner archive`: the record of everything the cluster signed, in a database or in a node's
//! segments.
//!
//! Only `migrate` and `backfill` change anything. A database needs the feature `postgres`; segments
//! do not.

mod backfill;
#[cfg(feature = "postgres")]
mod database;
mod export;
mod filter;
mod live;
mod local;
mod migrate;
#[cfg(feature = "postgres")]
mod origin;
mod row;
mod show;
mod source;
mod status;
mod verify;

use crate::exit::CommandResult;
use clap::{Args, Subcommand};

/// `consigner archive`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ArchiveArgs {
    #[command(subcommand)]
    command: ArchiveCommand,
}

const EXAMPLES: &str = "Examples:
  consigner archive status --dir cluster
  consigner archive migrate --url postgres://archive_owner@db.example/consigner --db-ca ca.pem \\
    --db-password-file owner.password --writer archive_writer --reader archive_reader
  consigner archive verify --config /etc/consigner/consigner.yaml
  consigner archive show --config /etc/consigner/consigner.yaml --pubkey 0x93247f.. --epoch 211704
  consigner archive export --data-dir /var/lib/consigner --to everything.json

See docs/runbooks/postgres.md for setting up and troubleshooting an archive.
Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (what is missing is named).";

#[derive(Debug, Subcommand)]
enum ArchiveCommand {
    /// Show the archive's progress, backlog and last error
    #[command(after_help = status::EXAMPLES)]
    Status(status::StatusArgs),
    /// Verify that no row is missing, altered or duplicated, and locate any that is
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::VerifyArgs),
    /// Show agreed and refused messages by validator, epoch, slot, client, node or time
    #[command(after_help = show::EXAMPLES)]
    Show(show::ShowArgs),
    /// Export the complete interchange (EIP-3076) from the archive; needs no cluster
    #[command(after_help = export::EXAMPLES)]
    Export(export::ExportArgs),
    /// Refill a database that lost confirmed rows
    #[command(after_help = backfill::EXAMPLES)]
    Backfill(backfill::BackfillArgs),
    /// Create or upgrade the tables, and grant roles their rights
    #[command(after_help = migrate::EXAMPLES)]
    Migrate(migrate::MigrateArgs),
}

/// Runs the command.
pub async fn main(args: ArchiveArgs) -> CommandResult {
    match args.command {
        ArchiveCommand::Status(args) => status::main(&args).await,
        ArchiveCommand::Verify(args) => verify::main(&args).await,
        ArchiveCommand::Show(args) => show::main(&args).await,
        ArchiveCommand::Export(args) => export::main(&args).await,
        ArchiveCommand::Backfill(args) => backfill::main(&args).await,
        ArchiveCommand::Migrate(args) => migrate::main(&args).await,
    }
}
