//! `consigner keys tag`.

use super::named::{ChosenKeys, NAMED};
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Busy;
use crate::tags::{parse_tag, some_keys_of};
use clap::Args;
use consigner_client::cross_check::tags;
use consigner_wire::KeyStatus;
use serde_json::json;

/// `consigner keys tag`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("pubkey", |arg| arg.required_unless_present("untagged")))]
pub(super) struct TagArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    keys: ChosenKeys,
    /// All keys that belong to no tag
    #[arg(long, conflicts_with_all = NAMED, conflicts_with = "tag")]
    untagged: bool,
    /// The keys' new tag, which replaces their present one; the policy must define it
    #[arg(long, value_name = "TAG", value_parser = parse_tag, required_unless_present = "remove")]
    to: Option<String>,
    /// Remove the keys' tags. A key that the policy itself lists under a tag stays in that tag
    #[arg(long, conflicts_with = "to")]
    remove: bool,
}

const EXAMPLES: &str = "Examples:
  consigner keys tag --dir cluster --pubkey-file lido.txt --to lido
  consigner keys tag --dir cluster --tag lido --remove

The keys pass at once from the callers of their former tag to those of the new one. A deleted key can be tagged too,
which decides who may read its history and import it again. The command may be repeated.
Exit codes: 0 done, 1 failed or no key is known, 2 usage, 3 some keys are not known.";

pub(super) async fn main(args: &TagArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    let keys = if args.untagged {
        some_keys_of(&client, None).await?
    } else {
        args.keys.all(&client).await?
    };
    let results = tags::set(&client, args.to.as_deref(), &keys);
    let results = Busy::at("tagging the keys").wait(results).await?;

    let with_status = |status| results.iter().filter(move |result| result.status == status);
    let unknown = with_status("not_found").count();
    if !args.access.print_if_json(&json!({"data": results})) {
        for KeyStatus { pubkey, .. } in with_status("not_found") {
            let key = output::escaped(pubkey.as_deref().unwrap_or_default());
            output::line(&format!("{key}: the cluster has never had this key"));
        }
        output::line(&format!(
            "{} changed, {} unchanged, {unknown} not found",
            with_status("tagged").count(),
            with_status("unchanged").count()
        ));
    }
    Ok(Exit::from_failures(unknown, results.len()))
}
