//! `consigner keyholder`: the program that holds the keys apart from the node.

mod image;
mod run;
mod unlock;

use crate::exit::{CommandResult, run_async};
use clap::{Args, Subcommand};

/// `consigner keyholder`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct KeyholderArgs {
    #[command(subcommand)]
    command: KeyholderCommand,
}

const EXAMPLES: &str = "Examples:
  consigner keyholder run --listen keyholder.sock --watermarks watermarks
  consigner keyholder unlock --profile mainnet --key-file sealing.key --pcr0 \"$PCR0\"

A node uses a keyholder if keys.keyholder.address is set; see docs/internals/keyholder.md.";

#[derive(Debug, Subcommand)]
enum KeyholderCommand {
    /// Hold the keys of one node in a sandboxed process
    #[command(after_help = run::EXAMPLES)]
    Run(run::RunArgs),
    /// Make the image of an enclave (experimental), and print its measurements
    Image(image::ImageArgs),
    /// Give the key file to the keyholder of each node, encrypted so that no node sees it
    #[command(after_help = unlock::EXAMPLES)]
    Unlock(unlock::UnlockArgs),
}

/// Runs the command.
pub fn main(args: KeyholderArgs) -> CommandResult {
    match args.command {
        KeyholderCommand::Run(args) => run::main(&args),
        KeyholderCommand::Image(args) => image::main(&args),
        KeyholderCommand::Unlock(args) => run_async(unlock::main(args)),
    }
}
