//! `consigner policy apply`.

use super::first_to_answer;
use crate::access::AccessArgs;
use crate::{Exit, fail, output};
use clap::Args;
use consigner_base::file::{read as read_file, read_stream};
use consigner_base::text;
use consigner_node::client::policy::{self, Applied};
use consigner_node::report::no_break_space_hint;
use consigner_rules::Policy;
use consigner_rules::policy::POLICY_TEXT_BYTES_MAX;
use serde::Serialize;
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

When the command returns, no node acts by the older policy any more. A policy by which you could not apply another one is
refused. It may be repeated. Exit codes: 0 it holds, 1 refused or not certain, 2 usage or a document that is not one.";

/// The report, for scripts.
#[derive(Debug, Serialize)]
struct Report<'a> {
    version: u64,
    dry_run: bool,
    changes: &'a [String],
    warnings: &'a [String],
}

/// Runs the command.
pub(super) async fn main(args: &ApplyArgs) -> Exit {
    let (text, _) = match read(&args.file) {
        Ok(text) => text,
        Err(complaint) => {
            output::complain(&complaint);
            return Exit::Usage;
        }
    };
    let client = match args.access.admin() {
        Ok(client) => client,
        Err(error) => return error.report(),
    };
    let (node, before) = match first_to_answer(&client, async |node| policy::dry_run(node, &text).await).await {
        Ok(answer) => answer,
        Err(error) => return fail(&error),
    };
    if args.dry_run {
        report(args, &before);
        return Exit::Done;
    }
    if !args.access.json {
        tell(&before);
    }
    match policy::apply(&node, &text, args.replaces.unwrap_or(before.version)).await {
        Ok(applied) => {
            // What was shown is what was changed: the version says so.
            report(args, &applied);
            Exit::Done
        }
        Err(error) => fail(&error),
    }
}

/// The document, understood here first: line and column are those of the file.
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

fn report(args: &ApplyArgs, applied: &Applied) {
    let Applied { version, changes, warnings } = applied;
    if args.access.printed_json(&Report { version: *version, dry_run: args.dry_run, changes, warnings }) {
        return;
    }
    if args.dry_run {
        tell(applied);
        output::line(&format!("nothing was applied; the policy is at version {version}"));
    } else {
        output::line(&format!("the policy is at version {version}"));
    }
}

/// Changes for whoever wants them, warnings so that nobody misses them.
fn tell(applied: &Applied) {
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
