//! `consigner audit verify|show`: verifies and reads the audit log of a node.

pub(crate) mod anchors;
mod show;
mod source;
#[cfg(test)]
mod tests;
mod verify;

use crate::exit::CommandResult;
use clap::{Args, Subcommand};

/// `consigner audit`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct AuditArgs {
    #[command(subcommand)]
    command: AuditCommand,
}

const EXAMPLES: &str = "Examples:
  consigner audit show --data-dir /var/lib/consigner --outcome refused --since 2h
  consigner audit verify --data-dir /var/lib/consigner
  consigner audit verify --dir ./consigner-dev

See docs/reference/access.md#audit-log for what is recorded, and what verifying proves.
Exit codes: 0 done, the hash chain is intact; 1 it is broken (the location is reported) or cannot be read; 2 usage.";

#[derive(Debug, Subcommand)]
enum AuditCommand {
    /// Verify that no line was removed, altered, moved or added, and locate any that was
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::VerifyArgs),
    /// Find lines: who did what, and why something was refused
    #[command(after_help = show::EXAMPLES)]
    Show(show::ShowArgs),
}

/// Runs the command.
pub async fn main(args: AuditArgs) -> CommandResult {
    match args.command {
        AuditCommand::Verify(args) => verify::main(&args).await,
        AuditCommand::Show(args) => show::main(&args),
    }
}
