//! `consigner policy apply`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_api::client::QUICK_TIMEOUT;
use consigner_api::wire::{ApplyPolicy, PolicyApplied, path};
use consigner_base::file::{read as read_file, read_stream};
use consigner_base::text;
use consigner_node::report::no_break_space_hint;
use consigner_rules::Policy;
use consigner_rules::policy::POLICY_TEXT_BYTES_MAX;
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};

/// `consigner policy apply`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The document, YAML; - reads it from standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Apply only if the policy is still at this version (default: the version that the changes are shown against)
    #[arg(long, value_name = "VERSION")]
    replaces: Option<u64>,
}

const EXAMPLES: &str = "Examples:
  consigner policy apply --dir ./consigner-dev policy.yaml --dry-run
  consigner policy apply --dir ./consigner-dev policy.yaml
  consigner policy apply --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem policy.yaml --replaces 7

When the command returns, no node uses the old policy any more. A policy that would lock you out is refused. The command
is safe to repeat. Exit codes: 0 applied, 1 refused or outcome unknown, 2 usage or an invalid document.";

pub(super) async fn main(args: &ApplyArgs) -> CommandResult {
    let (policy, _) = read(&args.file).map_err(usage)?;
    let client = args.access.admin()?;
    let dry_run = ApplyPolicy { policy, dry_run: true, replaces: None };
    // Both requests go to one node: after a lost answer, a retry on another would mistake this change for somebody
    // else's.
    let (node, planned) = client
        .first_to_answer(async |node| node.post_within(path::POLICY_APPLY, &dry_run, QUICK_TIMEOUT).await)
        .await?;
    if !args.access.json {
        print_changes(&planned);
    }
    let PolicyApplied { version, changes, warnings } = if args.dry_run {
        planned
    } else {
        // The version guarantees that the changes shown are the changes made.
        let replaces = Some(args.replaces.unwrap_or(planned.version));
        node.post(path::POLICY_APPLY, &ApplyPolicy { dry_run: false, replaces, ..dry_run }).await?
    };
    let report = json!({"version": version, "dry_run": args.dry_run, "changes": changes, "warnings": warnings});
    if !args.access.printed_json(&report) {
        let note = if args.dry_run { "nothing was applied; " } else { "" };
        output::line(&format!("{note}the policy is at version {version}"));
    }
    Ok(Exit::Done)
}

/// Reads and parses the document locally, so that an error names the file's line and column.
pub fn read(file: &Path) -> Result<(String, Policy), String> {
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    // UTF-16 takes twice the room.
    let bytes_max = 2 * POLICY_TEXT_BYTES_MAX as u64;
    let read = if file == Path::new("-") { read_stream(io::stdin(), bytes_max) } else { read_file(file, bytes_max) };
    let bytes = read.map_err(|error| format!("{name} cannot be read: {error}"))?;
    let text = text::decode(&bytes).map_err(|error| format!("{name}: {error}"))?;
    match Policy::parse(&text) {
        Ok(policy) => Ok((text.to_string(), policy)),
        Err(error) => {
            Err(format!("{name}:{}:{}: {}{}", error.line, error.column, error.what, no_break_space_hint(&text)))
        }
    }
}

/// Warnings go to stderr, so that a redirect does not hide them.
fn print_changes(applied: &PolicyApplied) {
    for change in &applied.changes {
        output::line(change);
    }
    if applied.changes.is_empty() {
        output::line("no change");
    }
    for warning in &applied.warnings {
        output::complain(&format!("warning: {warning}"));
    }
}
