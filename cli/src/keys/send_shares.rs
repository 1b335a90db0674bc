//! `consigner keys send-shares` and `send-stops`, which `apply` and `restore` run as root on each host.

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_client::job::usage;
use consigner_keys::keyholder::Recipient;
use consigner_node::config;
use consigner_operator_keys::gather::{send_shares, send_stops};
use consigner_rules::Root;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Example:
  sudo consigner keys send-shares --config /etc/consigner/consigner.yaml --to 0x5f1c.. keyholder-watermarks")]
pub(super) struct SendSharesArgs {
    /// The node's configuration, for its master key
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The X25519 key to which the shares are encrypted
    #[arg(long, value_name = "KEY")]
    to: Root,
    /// The keyholder's files; one that does not exist is skipped
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

pub(super) async fn main(args: &SendSharesArgs) -> CommandResult {
    super::harden_or_warn();
    let loaded = config::load(&args.config, config::environment(), &[]).map_err(usage)?;
    let sealer = &loaded.config.keys.sealer;
    output::line(&send_shares(&args.files, sealer, &Recipient(args.to)).await?);
    Ok(Exit::Done)
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  sudo consigner keys send-stops keyholder-watermarks")]
pub(super) struct SendStopsArgs {
    /// The keyholder's files; one that does not exist is skipped
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

pub(super) fn stops(args: &SendStopsArgs) -> CommandResult {
    output::line(&send_stops(&args.files)?);
    Ok(Exit::Done)
}
