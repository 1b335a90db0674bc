//! `consigner init client`, `init admin` and `init node`.

use super::steps::Steps;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use clap::Args;
use consigner_directory::extend::{self, Extended, NewNode};
use consigner_directory::host::Host;
use consigner_directory::plan::{OPERATOR, parse_principal_name};
use consigner_directory::sidecar::Client;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  consigner init client --dir cluster teku-2=10.0.0.7")]
pub(super) struct ClientArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// NAME is the common name of the client's certificate. HOST is the client's machine, as for `init --client`
    #[arg(value_name = "NAME[=HOST]", value_parser = Client::parse)]
    client: Client,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init admin --dir cluster admin-2
  consigner init admin --dir cluster wall-screen --role viewer")]
pub(super) struct AdminArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the administrator, the common name of the certificate
    #[arg(value_name = "NAME", value_parser = parse_principal_name)]
    name: String,
    /// The role that you will grant it, such as viewer or backup. Commands that are run with --dir
    /// use only an administrator with the operator role
    #[arg(long, value_name = "ROLE", default_value = OPERATOR, value_parser = parse_principal_name)]
    role: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init node --dir cluster 10.0.0.4
  consigner init node --dir cluster 10.0.0.2 --replaces 2

It changes no running cluster. `consigner apply` then does. Until then, `consigner init update --cancel ID`
takes this command back.")]
pub(super) struct NodeArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The new node's host, as for `init --host`
    #[arg(value_name = "HOST[:PORT][=IP]", value_parser = Host::parse_node)]
    host: Host,
    /// Id of the node whose place it takes
    #[arg(long, value_name = "ID")]
    replaces: Option<u64>,
    /// Its id, which must never have been used [default: the next one]
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
}

pub(super) fn add_client(ClientArgs { dir, client }: &ClientArgs) -> CommandResult {
    let extended = extend::add_client(dir, client, &warn)?;
    begin_steps(&extended, dir).print_admit_client(&client.name);
    Ok(Exit::Done)
}

pub(super) fn add_admin(AdminArgs { dir, name, role }: &AdminArgs) -> CommandResult {
    let extended = extend::add_admin(dir, name, role, &warn)?;
    let steps = begin_steps(&extended, dir);
    steps.print_admit_admin(name);
    if extended.has_new_threshold_admin {
        steps.print_threshold_admins();
        steps.print_restart_nodes();
    }
    Ok(Exit::Done)
}

pub(super) fn add_node(
    NodeArgs {
        dir,
        host,
        replaces,
        id,
    }: NodeArgs,
) -> CommandResult {
    let added = extend::add_node(&dir, &NewNode { host, replaces, id }, &warn)?;
    begin_steps(&added.extended, &dir).print_join(&added.node, replaces, added.unlisted_address);
    Ok(Exit::Done)
}

/// Prints the requests to sign, if the operator's own CA signs.
pub(super) fn begin_steps<'a>(
    Extended {
        plan, principals, ..
    }: &'a Extended,
    dir: &'a Path,
) -> Steps<'a> {
    let steps = Steps { plan, dir };
    if plan.days.is_none() {
        steps.print_sign_requests(principals);
    }
    steps
}
