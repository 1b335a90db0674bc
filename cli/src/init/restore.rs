//! `consigner init restore`.

use super::protection::ProtectionArgs;
use super::steps::Steps;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use clap::Args;
use consigner_directory::host::Host;
use consigner_directory::restore::{Successor, write_successor};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init restore --dir cluster --to restored
  consigner init restore --dir cluster --to restored --host 10.0.0.1,10.0.0.4,10.0.0.5

It contacts no host and overwrites nothing. `consigner restore` then restores the cluster.
See docs/runbooks/restore.md.")]
pub(super) struct RestoreArgs {
    /// Directory that `consigner init` wrote for the lost cluster
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Output directory; it must be new or empty
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// All hosts of the new cluster, as for `init --host` [default: those of the lost one]
    #[arg(long = "host", value_name = "HOST[:PORT][=IP]", num_args = 1..)]
    #[arg(value_delimiter = ',', value_parser = Host::parse_node)]
    hosts: Vec<Host>,
    #[command(flatten)]
    protection: ProtectionArgs,
}

pub(super) fn main(
    RestoreArgs {
        dir,
        to,
        hosts,
        protection,
    }: &RestoreArgs,
) -> CommandResult {
    let Successor { plan, added } = write_successor(dir, to, hosts, &protection.choice(), &warn)?;

    let steps = Steps {
        plan: &plan,
        dir: to,
    };
    if plan.days.is_none() && !added.is_empty() {
        steps.print_sign_requests(&added);
    }
    steps.print_restore();
    Ok(Exit::Done)
}
