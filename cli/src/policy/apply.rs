//! `consigner policy apply`.

use super::edit::Edits;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::{ArgGroup, Args};
use consigner_client::job::{failed, usage};
use consigner_client::{CheckedClient, QUICK_TIMEOUT};
use consigner_directory::retired::Retired;
use consigner_operator_cluster::policy::{current, read};
use consigner_rules::Policy;
use consigner_wire::{ApplyPolicy, PolicyApplied, path};
use serde_json::json;
use std::path::{Path, PathBuf};

/// `consigner policy apply`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("change").multiple(true).conflicts_with_all(["file", "replaces"]))]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The document, YAML; - reads it from standard input
    #[arg(value_name = "FILE", required_unless_present = "change")]
    file: Option<PathBuf>,
    #[command(flatten)]
    edits: Edits,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Apply only if the policy is still at this version (default: the version that the changes are
    /// shown against)
    #[arg(long, value_name = "VERSION")]
    replaces: Option<u64>,
}

const EXAMPLES: &str = "Examples:
  consigner policy apply --profile cluster/admin/profile.yaml --grant teku-2=validator
  consigner policy apply --profile cluster/admin/profile.yaml --withdraw teku-1
  consigner policy apply --profile cluster/admin/profile.yaml policy.yaml --dry-run
  consigner policy apply --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem policy.yaml --replaces 7

When the command returns, no node uses the old policy any more. A policy that would lock you out is refused. The command
is safe to repeat, but --withdraw fails for a name that the policy lacks, since the name may be misspelled.
Exit codes: 0 applied, 1 refused or outcome unknown, 2 usage or an invalid document.";

pub(super) async fn main(args: &ApplyArgs) -> CommandResult {
    let document = args.file.as_deref().map(read).transpose().map_err(usage)?;
    let client = args.access.admin_client()?;
    if let Some(dir) = args.access.init_directory() {
        check_admits_no_retired(
            &dir,
            document.as_ref().map(|(_, policy)| policy),
            &args.edits,
        )?;
    }

    let (dry_run_request, known_warnings) = match document {
        Some((policy, _)) => (
            ApplyPolicy {
                policy,
                dry_run: true,
                replaces: None,
            },
            Vec::new(),
        ),
        None => request_for_edits(&client, &args.edits).await?,
    };

    // Send the dry run and the real request to the same node. If a response is lost, a retry on
    // another node would mistake this change for somebody else's.
    let (node, planned) = client
        .first_to_answer(async |node| {
            let node = node.unchecked("the changes are only shown, and the result is confirmed");
            node.post_within(path::POLICY_APPLY, &dry_run_request, QUICK_TIMEOUT)
                .await
        })
        .await?;
    if !args.access.json {
        print_changes(&planned, &known_warnings);
    }

    let PolicyApplied {
        version,
        changes,
        warnings,
    } = if args.dry_run {
        planned
    } else {
        // The version guarantees that the changes shown are the changes made.
        let request = ApplyPolicy {
            dry_run: false,
            replaces: Some(args.replaces.unwrap_or(planned.version)),
            ..dry_run_request
        };
        consigner_operator_cluster::policy::apply(&node, &request).await?
    };

    let report = json!({"version": version, "dry_run": args.dry_run, "changes": changes, "warnings": warnings});
    if !args.access.print_if_json(&report) {
        let note = if args.dry_run {
            "nothing was applied; "
        } else {
            ""
        };
        output::line(&format!("{note}the policy is at version {version}"));
    }
    Ok(Exit::Done)
}

/// The policy admits by name, and a retired certificate may be in a thief's hands.
fn check_admits_no_retired(
    dir: &Path,
    document: Option<&Policy>,
    edits: &Edits,
) -> CommandResult<()> {
    let names = consigner_directory::retired_names(dir)?;
    let granted = edits.granted_names().filter(|name| names.contains(*name));
    let mut named: Vec<_> = granted.cloned().collect();

    let retired = Retired(names.into_iter().map(|name| (name, [].into())).collect());
    named.extend(retired.withdraw_from(&mut document.cloned().unwrap_or_default()));
    if named.is_empty() {
        return Ok(());
    }
    Err(usage(format!(
        "this would admit the retired certificate of {}: leave it out, and add that caller under another name",
        named.join(", ")
    )))
}

/// Applies `edits` to the cluster's current policy. Returns a dry-run request for the result, and
/// the warnings that the policy already had before the edits.
async fn request_for_edits(
    client: &CheckedClient,
    edits: &Edits,
) -> CommandResult<(ApplyPolicy, Vec<String>)> {
    let (version, mut policy) = current(client).await?;
    let known_warnings = policy.warnings();
    edits.apply_to(&mut policy).map_err(failed)?;

    // Pass the version that was read, so that a concurrent change makes this one fail instead of
    // being overwritten.
    Ok((
        ApplyPolicy {
            policy: policy.to_yaml(),
            dry_run: true,
            replaces: Some(version),
        },
        known_warnings,
    ))
}

/// Warnings go to stderr, so that a redirect does not hide them.
fn print_changes(applied: &PolicyApplied, known_warnings: &[String]) {
    for change in &applied.changes {
        output::line(change);
    }
    if applied.changes.is_empty() {
        output::line("no change");
    }
    for warning in applied
        .warnings
        .iter()
        .filter(|warning| !known_warnings.contains(warning))
    {
        output::stderr_line(&format!("warning: {warning}"));
    }
}
