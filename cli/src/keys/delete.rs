//! `consigner keys delete`.

use super::named::ChosenKeys;
use super::old_holders::OldHoldersArgs;
use crate::access::AccessArgs;
use crate::confirm::confirm_risk;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Busy;
use clap::Args;
use consigner_client::cross_check::history::KeySelection;
use consigner_operator_keys::delete::delete;
use consigner_rules::PublicKey;
use consigner_wire::{Deletion, KeyStatus};
use serde_json::json;
use std::path::PathBuf;

/// `consigner keys delete`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    keys: ChosenKeys,
    /// New file for the keys' signing history (EIP-3076); the next signer must import it
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "without_slashing_protection"
    )]
    slashing_protection_out: Option<PathBuf>,
    /// Do not write that file; a second delete returns the same history again
    #[arg(long, conflicts_with = "slashing_protection_out")]
    without_slashing_protection: bool,
    #[command(flatten)]
    old_holders: OldHoldersArgs,
    /// Do not ask for confirmation, as --tag otherwise does
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "Examples:
  consigner keys delete --dir cluster --pubkey 0x93247f.. --slashing-protection-out history.json
  consigner keys delete --dir cluster --pubkey-file leaving.txt --slashing-protection-out history.json
  consigner keys delete --dir cluster --tag lido --slashing-protection-out history.json

A key that is reported as deleted, not_active or not_found no longer signs here; any other still may. The command may be
repeated: the cluster keeps the history.
Exit codes: 0 every key is gone, 1 all keys failed or are not known, 2 usage, 3 some keys failed or are not known.";

const ANY_HOST_CAN_TAG: &str =
    " Any one host can change tags, so start a key elsewhere only if this command lists it.";

pub(super) async fn main(args: &DeleteArgs) -> CommandResult {
    let client = args.old_holders.apply_to(args.access.admin_client()?);
    let public_keys = args.keys.all(&client).await?;
    if let Some(tag) = &args.keys.tag {
        let count = public_keys.len();
        let doubt = if client.has_threshold_keys() {
            ANY_HOST_CAN_TAG
        } else {
            ""
        };
        confirm_risk(
            args.yes,
            &format!(
                "This deletes all keys of the tag {tag}, which are {count} with those that are gone already.{doubt}"
            ),
        )?;
    }
    let deletion = delete(
        &client,
        &public_keys,
        args.slashing_protection_out.as_deref(),
    );
    let deletion = Busy::at("deleting the keys").wait(deletion).await?;

    print_deletion(args, &public_keys, &deletion);
    // Holders record the deletion of any key, but the log only that of a key which it holds.
    let was_absent =
        |result: &KeyStatus| matches!(result.status.as_str(), "not_active" | "not_found");
    if !client.has_threshold_keys() && deletion.data.iter().any(was_absent) {
        output::stderr_line(
            "note: if an import of these keys was cut off in the last ten minutes, a slow network can \
             still deliver it. Then repeat this command after that time, before they sign elsewhere",
        );
    }
    if args.slashing_protection_out.is_some() {
        crate::history::report_floors(&client, &KeySelection::These(public_keys)).await;
    }
    Ok(exit_code(&deletion))
}

fn print_deletion(args: &DeleteArgs, public_keys: &[PublicKey], deletion: &Deletion) {
    let keys = public_keys.iter().zip(&deletion.data);
    let entry = |(key, result): (_, &KeyStatus)| json!({"pubkey": key, "status": result.status, "message": result.message});
    let data: Vec<_> = keys.clone().map(entry).collect();
    if args
        .access
        .print_if_json(&json!({"data": data, "slashing_protection": args.slashing_protection_out}))
    {
        return;
    }

    let rows = keys.map(|(key, result)| {
        vec![
            key.to_string(),
            result.status.clone(),
            result.message.clone().unwrap_or_default(),
        ]
    });
    output::print_table(&["VALIDATOR", "STATUS", "MESSAGE"], rows);
    if let Some(file) = &args.slashing_protection_out {
        output::line(&format!(
            "{}: signing history of these keys",
            file.display()
        ));
    }
}

/// A key that was deleted earlier counts as success; an unknown key is probably a typo.
fn exit_code(deletion: &Deletion) -> Exit {
    let failed = deletion
        .data
        .iter()
        .filter(|result| !matches!(result.status.as_str(), "deleted" | "not_active"));
    Exit::from_failures(failed.count(), deletion.data.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let status = |status: &&str| KeyStatus {
            pubkey: None,
            status: (*status).into(),
            message: None,
        };
        let exit_code_for = |statuses: &[&str]| {
            let data = statuses.iter().map(status).collect();
            exit_code(&Deletion {
                data,
                slashing_protection: String::new(),
            })
        };

        assert_eq!(exit_code_for(&["deleted", "not_active"]), Exit::Done);
        assert_eq!(exit_code_for(&["deleted", "not_found"]), Exit::Partly);
        assert_eq!(exit_code_for(&["error"]), Exit::Failed);
    }
}
