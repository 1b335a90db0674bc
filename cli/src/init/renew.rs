//! `consigner init renew` and `init collect`.

use super::steps::Steps;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use consigner_directory::principal::Ca;
use consigner_directory::renew::{self, CaStep, Collected, Placed, Renewal, Renewed};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init renew --dir cluster
  consigner init renew --dir cluster --new-key node2,teku
  consigner init renew --dir cluster --add-ca nodes

The old certificates stay valid until they expire; `init update --revoke` revokes those of a
replaced key. Running nodes load the new files without a restart. To replace a CA, run --add-ca,
--switch-ca and --drop-ca in this order, and run `consigner apply` after each step.
Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (a key is missing).")]
pub(super) struct RenewArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// How long the certificates are valid [default: the same as originally]
    #[arg(long = "valid-for", visible_alias = "days", value_name = "TIME", value_parser = crate::durations::parse_days)]
    days: Option<u16>,
    /// Also replace the keys of these nodes, clients and administrators, or of the balancer;
    /// comma-separated
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with_all = ["add_ca", "drop_ca"])]
    new_key: Vec<String>,
    /// Trust a second CA for this group: a new one, or yours in ca/GROUP-next.pem and
    /// ca/GROUP-next.key
    #[arg(long, value_name = "GROUP", value_parser = ca_parser(), group = "ca_step", conflicts_with = "days")]
    add_ca: Option<Ca>,
    /// Issue the group's certificates from the CA added with --add-ca
    #[arg(long, value_name = "GROUP", value_parser = ca_parser(), group = "ca_step")]
    switch_ca: Option<Ca>,
    /// Stop trusting the group's old CA, and delete it
    #[arg(long, value_name = "GROUP", value_parser = ca_parser(), group = "ca_step", conflicts_with = "days")]
    drop_ca: Option<Ca>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  consigner init collect --dir cluster

It takes requests/NAME.pem for each requests/NAME.csr, and the CAs from ca/nodes.pem, ca/clients.pem and ca/admins.pem.
Exit codes: 0 done, 1 failed, 2 usage, 3 done in part (each missing or wrong certificate is named).")]
pub(super) struct CollectArgs {
    /// Directory that `consigner init --requests` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

fn ca_parser() -> impl TypedValueParser<Value = Ca> {
    PossibleValuesParser::new(Ca::ALL.map(Ca::name)).try_map(|name| {
        Ca::ALL
            .into_iter()
            .find(|ca| ca.name() == name)
            .ok_or("no such group")
    })
}

pub(super) fn renew(args: RenewArgs) -> CommandResult {
    let dir = &args.dir;
    let renewal = Renewal {
        days: args.days,
        new_keys: args.new_key,
        ca_step: (args.add_ca.map(CaStep::Add))
            .or(args.switch_ca.map(CaStep::Switch))
            .or(args.drop_ca.map(CaStep::Drop)),
    };
    let Renewed { plan, issued } = renew::renew(dir, &renewal, &warn)?;

    let steps = Steps { plan: &plan, dir };
    let mut exit = Exit::Done;
    if let Some((placed, expiry)) = issued {
        let Placed { principals, count } = &placed;
        if *count > 0 {
            output::line(&format!(
                "Renewed {count} of {} certificates, until {expiry}.",
                principals.len()
            ));
            steps.print_hand_out(principals);
        }
        exit = exit_code(&placed);
    }
    if !renewal.new_keys.is_empty() {
        output::stderr_line(
            "warning: the certificates of the old keys stay valid until they expire or are \
             revoked. If a key has leaked, follow \
             docs/runbooks/certificates.md#a-key-has-leaked",
        );
    }

    match renewal.ca_step {
        Some(CaStep::Add(ca)) => steps.print_added_ca(ca),
        Some(CaStep::Switch(ca)) if exit == Exit::Done => steps.print_switched_ca(ca),
        Some(CaStep::Drop(ca)) => steps.print_dropped_ca(ca),
        Some(CaStep::Switch(_)) | None => {}
    }
    Ok(exit)
}

pub(super) fn collect(CollectArgs { dir }: &CollectArgs) -> CommandResult {
    let Collected {
        plan,
        placed,
        is_renewal,
    } = renew::collect(dir, &warn)?;
    let Placed { principals, count } = &placed;

    output::line(&format!(
        "Put {count} of {} certificates into their folders.",
        principals.len()
    ));
    if *count == principals.len() {
        let steps = Steps { plan: &plan, dir };
        if !is_renewal && plan.nodes.iter().all(|node| !node.joins) && plan.restores.is_none() {
            steps.print_start_cluster();
        } else {
            steps.print_hand_out(principals);
        }
    }
    Ok(exit_code(&placed))
}

const fn exit_code(Placed { principals, count }: &Placed) -> Exit {
    Exit::from_failures(principals.len() - *count, principals.len())
}
