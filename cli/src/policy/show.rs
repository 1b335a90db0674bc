//! `consigner policy show`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_wire::{CurrentPolicy, path};

/// `consigner policy show`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ShowArgs {
    #[command(flatten)]
    access: AccessArgs,
}

const EXAMPLES: &str = "Examples:
  consigner policy show --dir cluster > policy.yaml
  consigner policy show --endpoint https://node2:9000 --ca ca.pem --cert admin.pem --key admin-key.pem --json

Prints the policy from the first node that answers, in canonical form: the original's comments are lost.";

pub(super) async fn main(args: &ShowArgs) -> CommandResult {
    let current = args.access.client_for_display()?.get(path::POLICY).await?;
    if !args.access.print_if_json(&current) {
        print_policy(&current);
    }
    Ok(Exit::Done)
}

/// Prints the version as a YAML comment, so that the output is a document that can be applied
/// again.
fn print_policy(
    CurrentPolicy {
        version,
        since,
        policy,
    }: &CurrentPolicy,
) {
    match policy {
        Some(text) => {
            let since = since
                .filter(|since| since != version)
                .map(|since| format!(", document unchanged since version {since}"));
            output::line(&format!(
                "# policy version {version}{}",
                since.unwrap_or_default()
            ));
            output::line(text.trim_end());
        }
        None => output::line(&format!(
            "# policy version {version}: no document was applied; on each node, the callers in \
             api.admins may do everything, and those in api.clients may sign"
        )),
    }
}
