//! `consigner policy`: the cluster's access policy and tokens.

mod apply;
mod check;
mod edit;
mod show;
mod token;

use crate::exit::CommandResult;
use clap::{Args, Subcommand};

/// `consigner policy`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct PolicyArgs {
    #[command(subcommand)]
    command: PolicyCommand,
}

const EXAMPLES: &str = "Examples:
  consigner policy show --dir cluster > policy.yaml
  consigner policy apply --dir cluster policy.yaml --dry-run
  consigner policy apply --dir cluster policy.yaml
  consigner policy check --dir cluster --as cn:vc-1 --pubkey 0x93247f.. --operation ATTESTATION
  consigner policy token create --dir cluster --name ci --role operator --expires 30d

docs/reference/access.md#policy describes the document. Exit codes: 0 done or allowed, 1 failed or denied, 2 usage.";

#[derive(Debug, Subcommand)]
enum PolicyCommand {
    /// Print the policy that the cluster enforces
    Show(show::ShowArgs),
    /// Replace the policy of the cluster with a document, or grant or withdraw a client's access
    Apply(apply::ApplyArgs),
    /// Check whether a caller may do something, and which rule allows it
    Check(check::CheckArgs),
    /// Create, list and revoke bearer tokens
    Token(token::TokenArgs),
}

/// Runs the command.
pub async fn main(args: PolicyArgs) -> CommandResult {
    match args.command {
        PolicyCommand::Show(args) => show::main(&args).await,
        PolicyCommand::Apply(args) => apply::main(&args).await,
        PolicyCommand::Check(args) => check::main(args).await,
        PolicyCommand::Token(args) => token::main(args).await,
    }
}
