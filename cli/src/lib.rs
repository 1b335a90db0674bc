//! The `consigner` command line: parses the arguments and runs the command.
#![allow(rustdoc::bare_urls, reason = "clap prints the doc comments as help")]

pub mod access;
pub mod apply;
pub mod archive;
pub mod audit;
mod beacon;
pub mod bench;
pub mod cluster;
pub mod config;
mod confirm;
pub mod connect;
mod console;
pub mod dev;
pub mod doctor;
mod doubts;
mod durations;
mod enclave;
pub mod exit;
mod from_web3signer;
pub mod health;
pub mod history;
pub mod init;
pub mod keyholder;
pub mod keys;
pub mod manual;
pub mod output;
mod overview;
mod platform;
pub mod policy;
pub mod progress;
mod records;
pub mod restore;
pub mod run;
mod sidecar_metrics;
mod stand_in;
mod tags;
#[cfg(test)]
mod tests;
mod version;
mod wrap;

pub use exit::Exit;

use clap::parser::ValueSource;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use consigner_node::config::web3signer::{self, CommandLine};
use exit::run_async;
use std::ffi::OsString;

/// A replicated remote signer for Ethereum validators.
#[derive(Debug, Parser)]
#[command(name = "consigner", version = version::VERSION, arg_required_else_help = true, after_help = EXAMPLES)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

const EXAMPLES: &str = "Examples:
  consigner dev                          a cluster of three nodes on this machine
  consigner dev --tour                   the same with a guided demonstration, then stop
  consigner init --to cluster --network hoodi --host 10.0.0.1,10.0.0.2,10.0.0.3 --fee-recipient ADDRESS \\
    --beacon-url URL
  consigner apply --dir cluster          bring the hosts in line with that directory
  consigner run --config consigner.yaml  one node
  consigner config from-web3signer --to DIR -- web3signer .. eth2 ..
  consigner cluster status --dir cluster
  consigner keys import --dir cluster --from ./validator_keys --passwords ./passwords
  consigner policy apply --dir cluster policy.yaml --dry-run
  consigner doctor --dir cluster         check a cluster against the security guidelines
  consigner history explain --dir cluster --pubkey 0x93247f.. --slot 13100007
  consigner history export --dir cluster --to history.json
  consigner archive status --dir cluster

To select a cluster, use one of these, in order of precedence: --dir, the directory that `init`
or `dev` wrote; --endpoint, --ca, --cert and --key; CONSIGNER_ENDPOINT, CONSIGNER_CA,
CONSIGNER_CERT and CONSIGNER_KEY; or a profile (--profile, CONSIGNER_PROFILE,
~/.config/consigner/profile.yaml). To select a validator, use --pubkey. Durations need a unit:
ms, s, min, h or d.

Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (each item reported).";

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write the configuration, certificates and keys for a production cluster, and renew or extend
    /// them later.
    Init(Box<init::InitArgs>),
    /// Bring the hosts in line with the directory of `init`: install, change, replace and upgrade.
    Apply(Box<apply::ApplyArgs>),
    /// Stop a lost cluster for good, and restore it from backups and old disks, as `init restore` has prepared.
    Restore(Box<restore::RestoreArgs>),
    /// Run one node.
    Run(run::RunArgs),
    /// Run a whole development cluster on loopback.
    Dev(dev::DevArgs),
    /// Form, inspect, change, back up and restore a cluster.
    Cluster(cluster::ClusterArgs),
    /// Generate, import, list, delete and rewrap keys.
    Keys(Box<keys::KeysArgs>),
    /// Hold the keys apart from the node, in a sandboxed process or an experimental enclave.
    Keyholder(Box<keyholder::KeyholderArgs>),
    /// Explain a duty; move signing histories (EIP-3076) out of and into a live cluster.
    History(history::HistoryArgs),
    /// Verify, read and export the archive of signatures, in Postgres or in a node's own files.
    Archive(Box<archive::ArchiveArgs>),
    /// Verify and read the audit log.
    Audit(audit::AuditArgs),
    /// Manage the access policy and tokens.
    Policy(Box<policy::PolicyArgs>),
    /// Run a sidecar that accepts a validator client's plain HTTP on loopback, and forwards it to
    /// the nodes over mutual TLS.
    Connect(connect::ConnectArgs),
    /// Measure a cluster on this machine under a load like that of mainnet slots.
    Bench(bench::BenchArgs),
    /// Check a configuration or a running cluster against the security guidelines.
    Doctor(doctor::command::DoctorArgs),
    /// Ask a node on this machine whether it is ready, as a container's health check.
    Health(health::HealthArgs),
    /// Check a configuration file, or write one from Web3Signer's.
    Config(config::ConfigArgs),
    /// Print a shell completion script.
    Completions(manual::CompletionsArgs),
    /// Write a man page for each command.
    Man(manual::ManArgs),
}

impl Cli {
    /// Parses the program's arguments. A Web3Signer command line is treated as `run`. Web3Signer's
    /// options are split off before `clap` runs, because `clap` does not know their syntax and
    /// would quote their values in errors.
    fn read(mut words: Vec<OsString>) -> Result<Self, clap::Error> {
        if web3signer::begins_command_line(words.get(1..).unwrap_or_default()) {
            words.insert(1, "run".into());
        }

        let command = Self::command();
        let Some(run) = command
            .find_subcommand("run")
            .filter(|_| words.get(1).is_some_and(|word| word == "run"))
        else {
            return Self::try_parse_from(words);
        };

        // For one of our own `run` options, returns whether it takes a value; `None` for any other
        // option.
        let own_option_takes_value = |name: &str| {
            let arg = run.get_arguments().find(|arg| arg.get_long() == Some(name));
            arg.map(|arg| arg.get_action().takes_values())
                .or_else(|| matches!(name, "help" | "h").then_some(false))
        };
        let (web3signer_line, own_args) =
            CommandLine::split(&words.split_off(2), own_option_takes_value);
        words.extend(own_args);

        let needs_file = !web3signer_line.replaces_config();
        let command = command.mut_subcommand("run", |run| {
            run.mut_arg("config", |arg| arg.required(needs_file))
        });

        let matches = command.try_get_matches_from(words)?;
        let config_source = matches
            .subcommand_matches("run")
            .and_then(|run| run.value_source("config"));

        let mut cli = Self::from_arg_matches(&matches)?;
        if let Command::Run(args) = &mut cli.command {
            args.web3signer = web3signer_line;
            args.is_config_flag = config_source == Some(ValueSource::CommandLine);
        }
        Ok(cli)
    }
}

/// Runs the command line, and ends the process with its exit code.
pub fn main() -> ! {
    let _flush_log_on_panic = FinishLog;
    let cli = Cli::read(std::env::args_os().collect()).unwrap_or_else(|error| error.exit());

    let result = match cli.command {
        Command::Init(args) => init::main(*args),
        Command::Apply(args) => run_async(apply::main(*args)),
        Command::Restore(args) => run_async(restore::main(*args)),
        Command::Run(args) => match stand_in::Mode::read() {
            Ok(Some(mode)) => stand_in::main(&mode, &args),
            Ok(None) => run::main(&args),
            Err(error) => Err(error),
        },
        Command::Dev(args) => run_async(dev::main(args)),
        Command::Cluster(args) => run_async(cluster::main(args)),
        Command::Keys(args) => run_async(keys::main(*args)),
        Command::Keyholder(args) => keyholder::main(*args),
        Command::History(args) => run_async(history::main(args)),
        Command::Archive(args) => run_async(archive::main(*args)),
        Command::Audit(args) => run_async(audit::main(args)),
        Command::Policy(args) => run_async(policy::main(*args)),
        Command::Connect(args) => run_async(connect::main(args)),
        Command::Bench(args) => bench::main(args),
        Command::Doctor(args) => run_async(doctor::command::main(args)),
        Command::Health(args) => run_async(health::main(args)),
        Command::Config(args) => config::main(&args),
        Command::Completions(args) => Ok(manual::completions(&args, Cli::command())),
        Command::Man(args) => manual::man(&args, Cli::command()),
    };
    let exit = result.unwrap_or_else(|error| exit::report(&error));

    // Standard output is not flushed here, because that would hang if nobody reads it. Code that
    // writes to it flushes it itself.
    consigner_node::serve::exit_process(exit as u8)
}

/// Flushes the log after a panic.
struct FinishLog;

impl Drop for FinishLog {
    fn drop(&mut self) {
        consigner_node::serve::logging::finish();
    }
}
