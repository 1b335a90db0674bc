//! `consigner config check`: does what `run` does at startup, short of opening sockets and locking
//! the data directory.

use crate::exit::{CommandResult, Exit};
use crate::init::take_exits;
use crate::{from_web3signer, output};
use clap::{Args, Subcommand};
use consigner_base::error::Result;
use consigner_base::{file, tpm};
use consigner_node::config::web3signer::{self, CommandLine};
use consigner_node::config::{self, Settings};
use consigner_node::serve::preflight;
use consigner_node::user::User;
use std::io::Write as _;
use std::path::PathBuf;

/// `consigner config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

const EXAMPLES: &str = "Examples:
  consigner config check --config /etc/consigner/consigner.yaml
  consigner config check --config consigner.yaml --user consigner --strict --json

Exit codes: 0 the node would start (warnings are on stderr), 2 it would not (each problem is
reported with its file, line, setting and allowed values).";

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Load a configuration and all its files as `run` does, and start nothing
    #[command(after_help = EXAMPLES)]
    Check {
        /// Configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The node's user: name, UID or UID:GID [default: you; for root, the user that runs the
        /// node or owns its data]
        #[arg(long, value_name = "USER", value_parser = User::parse)]
        user: Option<User>,
        /// Warnings count as problems
        #[arg(long)]
        strict: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Write the configuration of a first node from Web3Signer's, and list what has no counterpart
    #[command(name = "from-web3signer")]
    FromWeb3signer(from_web3signer::FromArgs),
    /// Copy the setting keys.threshold.exits from a configuration on standard input into this host's configuration file
    TakeExits(take_exits::TakeExitsArgs),
    /// For `consigner apply`: print the key on standard input, sealed with this host's TPM
    #[command(
        hide = true,
        after_help = "Example:
  echo test | sudo consigner config seal-key"
    )]
    SealKey,
}

/// Runs the command.
pub fn main(args: &ConfigArgs) -> CommandResult {
    match &args.command {
        ConfigCommand::Check {
            config,
            user,
            strict,
            json,
        } => {
            let environment: Vec<_> = config::environment().collect();
            let settings = web3signer::gather(
                Some(config),
                true,
                &environment,
                &[],
                &CommandLine::default(),
            );
            Ok(check(
                &settings,
                &user.clone().unwrap_or_else(|| settings.node_user()),
                *strict,
                *json,
            ))
        }
        ConfigCommand::FromWeb3signer(args) => from_web3signer::main(args),
        ConfigCommand::TakeExits(args) => take_exits::main(args),
        ConfigCommand::SealKey => Ok(seal_key().map(|()| Exit::Done)?),
    }
}

fn seal_key() -> Result<()> {
    let key = file::read_stream(std::io::stdin(), tpm::KEY_BYTES_MAX)?;
    let mut stdout = std::io::stdout();
    stdout.write_all(&tpm::seal(&key)?)?;
    Ok(stdout.flush()?)
}

/// Reports the problems and warnings that `consigner run` would report at startup.
pub(super) fn check(settings: &Settings, user: &User, strict: bool, json: bool) -> Exit {
    let (problems, warnings): (Vec<String>, _) = match preflight::check(settings, user) {
        Ok(warnings) => (Vec::new(), warnings),
        Err(error) => (
            error.0.iter().map(ToString::to_string).collect(),
            Vec::new(),
        ),
    };

    let file = settings.origin("").to_string();
    let would_start = problems.is_empty();

    // Remarks do not count as warnings, because they can be about `CONSIGNER_` variables that other
    // commands or Kubernetes set for their own use.
    settings
        .remarks
        .iter()
        .filter(|_| would_start)
        .for_each(|remark| output::stderr_line(remark));

    if json {
        let report = serde_json::json!({
            "file": file, "user": user.name(), "starts": would_start, "problems": problems, "warnings": warnings,
        });
        output::line(&format!("{report:#}"));
    } else {
        problems
            .iter()
            .for_each(|problem| output::stderr_line(problem));
        warnings
            .iter()
            .for_each(|warning| output::stderr_line(&format!("warning: {warning}")));
        match warnings.len() {
            0 if would_start => output::line(&format!("{file}: no problem found")),
            0 => {}
            count => output::line(&format!(
                "{file}: the node would start, with {count} warning(s)"
            )),
        }
    }

    let is_clean = warnings
        .iter()
        .all(|warning| warning.ends_with(config::Diagnostics::NOT_STRICT));
    if would_start && (is_clean || !strict) {
        Exit::Done
    } else {
        Exit::Usage
    }
}
