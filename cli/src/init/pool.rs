//! `consigner init pool`.

use super::extend::begin_steps;
use super::steps::print_step;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_directory::fee_recipients::FeeRecipient;
use consigner_directory::plan::parse_principal_name;
use consigner_directory::pool::{NewPool, add_pool};
use consigner_directory::shared;
use consigner_directory::sidecar::Client;
use consigner_keys::generate::Address;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init pool --dir cluster lido=10.0.0.7 --fee-recipient ADDRESS
  consigner init pool --dir cluster vault --fee-recipient ADDRESS --tool stakewise --withdrawal-address ADDRESS

It changes no running cluster. `consigner apply` then adds the pool to the policy.")]
pub(super) struct PoolArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// NAME names the pool, its tag and its validator client. HOST is that client's machine, as for
    /// `init --client`
    #[arg(value_name = "NAME[=HOST]", value_parser = Client::parse)]
    client: Client,
    /// The only addresses to which the pool's client may direct builders' payments,
    /// comma-separated, or `any`. A public network needs this flag
    #[arg(long = "fee-recipient", value_name = "ADDRESS|any")]
    #[arg(value_delimiter = ',', value_parser = FeeRecipient::parse)]
    fee_recipients: Vec<FeeRecipient>,
    /// Also write a certificate with this name for a key manager tool, which may import, delete and
    /// exit the pool's keys
    #[arg(long, value_name = "NAME", value_parser = parse_principal_name)]
    tool: Option<String>,
    /// Let the tool sign deposits that withdraw to these addresses, comma-separated
    #[arg(
        long = "withdrawal-address",
        value_name = "ADDRESS",
        value_delimiter = ',',
        requires = "tool"
    )]
    withdrawal_addresses: Vec<Address>,
}

pub(super) fn main(args: PoolArgs) -> CommandResult {
    let new = NewPool {
        client: args.client,
        fee_recipients: args.fee_recipients,
        tool: args.tool,
        withdrawal_addresses: args.withdrawal_addresses,
    };
    let (extended, pool) = add_pool(&args.dir, &new, &warn)?;
    let steps = begin_steps(&extended, &args.dir);
    let plan = &extended.plan;

    let tool_folder = pool.tool.as_ref().map(|tool| plan.admin_folder(tool));
    for folder in [format!("clients/{}", pool.client)]
        .iter()
        .chain(&tool_folder)
    {
        output::line(&format!("Wrote {}.", steps.quoted_path(folder)));
    }
    if pool.tool.is_some() && plan.has_threshold_keys {
        output::line(
            "With threshold keys, the tool can neither import nor delete a key. It can have exits signed, for the \
             validators in keys.threshold.exits.",
        );
    } else if pool.tool.is_some() && !shared::sets_any(plan, &["keymanager.enabled"])? {
        print_step(
            &format!(
                "The tool needs the key manager API. Add `keymanager: {{enabled: true}}` to {}, and run:",
                steps.quoted_path(shared::SETTINGS_FILE)
            ),
            [format!(
                "consigner init update --dir {}",
                steps.quoted_dir()
            )],
        );
    }
    print_step(
        "Add the pool to the cluster's policy:",
        [steps.apply_command()],
    );
    if plan.is_trial() || new.client.host.is_none() {
        steps.print_start_sidecar(&pool.client);
    }
    print_step(
        &format!(
            "Keys join the pool with `consigner keys import --set-tag {0}`, or `consigner keys tag --to {0}`.",
            pool.tag
        ),
        [],
    );
    Ok(Exit::Done)
}
