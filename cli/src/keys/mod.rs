//! `consigner keys`: keys into the cluster, out of it, between it and Web3Signer, and from one sealer to another.

mod delete;
mod generate;
mod idle;
mod import;
mod list;
#[cfg(feature = "postgres")]
mod moves;
mod named;
mod rewrap;

use super::{Exit, output};
use clap::{Args, Subcommand};
use std::time::{Duration, Instant};

/// `consigner keys`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct KeysArgs {
    #[command(subcommand)]
    command: KeysCommand,
}

const EXAMPLES: &str = "Examples:
  consigner keys generate --count 2 --out ./new --network hoodi --password-file pw --mnemonic-out mnemonic
  consigner keys import --dir ./consigner-dev --from ./new --password-file pw
  consigner keys list --dir ./consigner-dev
  consigner keys delete --dir ./consigner-dev 0x93247f.. --slashing-protection-out history.json
  consigner keys rewrap --dir ./consigner-dev --to vault-transit
  consigner keys take-over --help   validators from a running Web3Signer, and back: hand-back";

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Make new validator keys: keystores and deposit data, and with --import straight into the cluster
    Generate(generate::GenerateArgs),
    /// Import keys from keystores, Web3Signer configuration, AWS, Azure, GCP or Vault
    Import(Box<import::ImportArgs>),
    /// Show the keys of the cluster and where they are open, or those that have not attested lately
    List(list::ListArgs),
    /// Delete keys on all nodes and write what they have signed
    Delete(delete::DeleteArgs),
    /// Move all keys to another data key, master key or sealer, on the running cluster
    Rewrap(rewrap::RewrapArgs),
    /// Move validators from a running Web3Signer into the cluster, each with what it has signed
    #[cfg(feature = "postgres")]
    TakeOver(Box<moves::TakeOverArgs>),
    /// Move validators from the cluster back to Web3Signer
    #[cfg(feature = "postgres")]
    HandBack(Box<moves::HandBackArgs>),
}

/// How long a cluster may be without a leader, or unreachable, before a command gives up.
const PATIENCE: Duration = Duration::from_secs(60);

/// Between two tries.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Repeats a call while its error may pass: an election, a failover and the restart of a node take some seconds.
async fn patiently<T, E, F: Future<Output = Result<T, E>>>(
    patience: Duration,
    may_pass: impl Fn(&E) -> bool,
    call: impl Fn() -> F,
) -> Result<T, E> {
    let begun = Instant::now();
    loop {
        match call().await {
            Err(error) if may_pass(&error) && begun.elapsed() < patience => tokio::time::sleep(RETRY_PAUSE).await,
            ended => return ended,
        }
    }
}

/// Before the first secret or mnemonic is in memory.
fn harden() {
    let hardening = consigner_keys::harden_process();
    if !hardening.complete() {
        output::complain(&format!("warning: {hardening}"));
    }
}

/// Runs the command.
pub async fn main(args: KeysArgs) -> Exit {
    match args.command {
        KeysCommand::Generate(args) => generate::main(args).await,
        KeysCommand::Import(args) => import::main(*args).await,
        KeysCommand::List(args) => list::main(&args).await,
        KeysCommand::Delete(args) => delete::main(&args).await,
        KeysCommand::Rewrap(args) => rewrap::main(&args).await,
        #[cfg(feature = "postgres")]
        KeysCommand::TakeOver(args) => moves::take_over(*args).await,
        #[cfg(feature = "postgres")]
        KeysCommand::HandBack(args) => moves::hand_back(*args).await,
    }
}
