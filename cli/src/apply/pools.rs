//! The last part of `consigner apply`: the pools that the cluster's policy lacks. It comes after the machines,
//! because a pool needs all nodes upgraded.

use super::ApplyArgs;
use super::report::{Summary, section};
use crate::confirm::require_confirmation;
use crate::exit::CommandResult;
use crate::output;
use crate::overview::join_escaped;
use consigner_directory::admin_client;
use consigner_operator_cluster::pools::Addition;
use consigner_rules::policy::Pool;

pub(super) async fn add(
    args: &ApplyArgs,
    pools: &[Pool],
    summary: &mut Summary,
) -> CommandResult<()> {
    let client = admin_client(&args.dir)?;
    let not_added = |error| format!("the policy may lack a pool: {error}");
    let addition = match Addition::plan(&client, pools).await {
        Ok(addition) => addition,
        // A cluster that a planned step forms gets its pools with its first policy.
        Err(_) if !summary.planned.is_empty() => return Ok(()),
        Err(error) => {
            summary.left.push(not_added(error));
            return Ok(());
        }
    };

    summary.notes.extend(addition.not_admitted.iter().map(|(name, role)| {
        format!(
            "the policy does not admit {name}: run `consigner policy apply --grant {name}={role}`, or else \
             `consigner init update --retire {name}`"
        )
    }));
    if addition.changes.is_empty() {
        return Ok(());
    }

    summary.policy.clone_from(&addition.changes);
    let text = join_escaped(&section(
        "The policy gets these changes:",
        &addition.changes,
    ));
    if args.json {
        text.lines().for_each(output::stderr_line);
    } else {
        output::line(&format!("{text}\n"));
    }
    if args.dry_run {
        return Ok(());
    }

    require_confirmation(args.yes, "This adds the pools.")?;
    match addition.make(&client).await {
        Ok(()) => summary.is_changed = true,
        Err(error) => summary.left.push(not_added(error)),
    }
    Ok(())
}
