//! `consigner keys` and its subcommands.

mod delete;
mod exit;
mod generate;
mod idle;
mod import;
mod list;
#[cfg(feature = "postgres")]
mod moves;
mod named;
mod old_holders;
mod rewrap;
mod send_shares;
mod tag;

pub(crate) use import::{SupplyArgs, print_report as print_import_report};

use crate::exit::CommandResult;
use crate::output;
use clap::{Args, Subcommand};

/// `consigner keys`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct KeysArgs {
    #[command(subcommand)]
    command: KeysCommand,
}

const EXAMPLES: &str = "Examples:
  consigner keys generate --count 2 --out ./new --network hoodi --password-file pw --mnemonic-out mnemonic
  consigner keys import --dir cluster --from ./new --password-file pw
  consigner keys repair --dir cluster --from ./validator_keys --password-file pw
  consigner keys list --dir cluster
  consigner keys exit --dir cluster --beacon-url http://localhost:5052 --pubkey 0x93247f..
  consigner keys delete --dir cluster --pubkey 0x93247f.. --slashing-protection-out history.json
  consigner keys rewrap --dir cluster --to vault-transit
  consigner keys take-over --help   move validators from Web3Signer (hand-back reverses it)";

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Generate validator keys as keystores with deposit data; --import also imports them
    Generate(Box<generate::GenerateArgs>),
    /// Import keys from keystores, Web3Signer configuration, AWS, Azure, GCP or Vault
    Import(Box<import::ImportArgs>),
    /// Give every holder its shares of the cluster's threshold keys, as after a change of hosts, or
    /// split whole keys into shares. This never adds a key
    Repair(Box<import::RepairArgs>),
    /// List the cluster's keys and the nodes that have unsealed them, or the keys that have not
    /// attested lately
    List(list::ListArgs),
    /// Change the tag of keys, which moves them to another pool
    Tag(tag::TagArgs),
    /// Exit validators for good: sign their voluntary exits, and publish or save them
    Exit(exit::ExitArgs),
    /// Delete keys on all nodes and write their signing history
    Delete(delete::DeleteArgs),
    /// Move all keys to another data key, master key or sealer, on the running cluster
    Rewrap(rewrap::RewrapArgs),
    /// Print this host's shares, encrypted, for a repair without keystores
    #[command(hide = true)]
    SendShares(send_shares::SendSharesArgs),
    /// Print when this host's keyholder last imported or deleted each key, for a restore
    #[command(hide = true)]
    SendStops(send_shares::SendStopsArgs),
    /// Move validators, with their signing history, from a running Web3Signer into the cluster
    #[cfg(feature = "postgres")]
    TakeOver(Box<moves::TakeOverArgs>),
    /// Move validators from the cluster back to Web3Signer
    #[cfg(feature = "postgres")]
    HandBack(Box<moves::HandBackArgs>),
}

/// Call this before the first secret or mnemonic is in memory.
pub(crate) fn harden_or_warn() {
    let hardening = consigner_keys::harden_process();
    if !hardening.is_complete() {
        output::stderr_line(&format!("warning: {hardening}"));
    }
}

/// Runs the command.
pub async fn main(args: KeysArgs) -> CommandResult {
    match args.command {
        KeysCommand::Generate(args) => generate::main(*args).await,
        KeysCommand::Import(args) => import::main(*args).await,
        KeysCommand::Repair(args) => import::repair(*args).await,
        KeysCommand::List(args) => list::main(&args).await,
        KeysCommand::Tag(args) => tag::main(&args).await,
        KeysCommand::Exit(args) => exit::main(&args).await,
        KeysCommand::Delete(args) => delete::main(&args).await,
        KeysCommand::Rewrap(args) => rewrap::main(&args).await,
        KeysCommand::SendShares(args) => send_shares::main(&args).await,
        KeysCommand::SendStops(args) => send_shares::stops(&args),
        #[cfg(feature = "postgres")]
        KeysCommand::TakeOver(args) => moves::take_over(*args).await,
        #[cfg(feature = "postgres")]
        KeysCommand::HandBack(args) => moves::hand_back(*args).await,
    }
}
