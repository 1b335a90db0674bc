//! `consigner history export`.

use super::chosen::KeysArgs;
use super::complete::{self, ExportSummary};
use super::exporter::WEB3SIGNER_NOTE;
use super::sink::{CANNOT_WRITE, Sink};
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::progress::Busy;
use crate::tags::{parse_tag, some_keys_of};
use crate::{doubts, output};
use clap::Args;
use consigner_base::error::{Context as _, Result};
use consigner_client::CheckedClient;
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_client::job::usage;
use serde_json::json;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "Examples:
  consigner history export --dir cluster --to history.json
  consigner history export --dir cluster --pubkey 0x93247f..,0xb89beb.. --to two.json
  consigner history export --dir cluster --complete --to everything.json

The minimal file has the newest block and attestation of each validator. Every signer refuses
messages at or below them, so that file is all that another signer needs. --complete adds every
record that the queried node has, or can read from the archive.

Exit codes: 0 done, 1 failed, 2 usage, 3 with --complete: the node lacks records from before the
reported log index (the file has their highest slots and epochs); another node may have them.
With threshold keys also 3 if the holders, which answer only an operator, do not confirm the file.";

/// `consigner history export`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// File to write; stdout without it
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Every block and attestation that was recorded, not only the newest of each validator
    #[arg(long)]
    complete: bool,
    #[command(flatten)]
    keys: KeysArgs,
    /// Only the validators of this tag, including those whose keys were deleted
    #[arg(long, value_name = "TAG", value_parser = parse_tag, conflicts_with_all = ["keys", "keys_file"])]
    tag: Option<String>,
}

pub(super) async fn main(args: &ExportArgs) -> CommandResult {
    let mut selection = args.keys.selection().map_err(usage)?;
    let client = args.access.admin_client()?;
    if let Some(tag) = &args.tag {
        selection = KeySelection::These(some_keys_of(&client, Some(tag)).await?);
    }
    let to = args.to.as_deref();

    let exported = if args.complete {
        complete::export(&client, &selection, to).await
    } else {
        export_minimal(&client, &selection, to).await
    };

    let exported = exported?;
    let exit = print_summary(args, &exported);
    super::report_floors(&client, &selection).await;
    Ok(doubts::conclude(exit, &exported.doubts))
}

async fn export_minimal(
    client: &CheckedClient,
    selection: &KeySelection,
    to: Option<&Path>,
) -> Result<ExportSummary> {
    let mut doubts = Vec::new();
    let file = Busy::at("reading the history").wait(history::export(client, selection));
    let file = file.await?.take(&mut doubts);

    let mut sink = Sink::new(to, &file.metadata).context(CANNOT_WRITE)?;
    for validator in &file.data {
        sink.add(validator).context(CANNOT_WRITE)?;
    }
    sink.finish().context(CANNOT_WRITE)?;

    Ok(ExportSummary {
        validators: file.data.len(),
        doubts,
        ..ExportSummary::default()
    })
}

fn print_summary(args: &ExportArgs, exported: &ExportSummary) -> Exit {
    let gap = exported.describe_gap();
    if let Some(gap) = &gap {
        output::stderr_line(gap);
    }
    if args.complete {
        output::stderr_line(WEB3SIGNER_NOTE);
    }

    if let Some(file) = &args.to {
        let mut report = json!({ "file": file, "validators": exported.validators });
        if let Some(from) = &exported.complete_from {
            report["complete_from_log_index"] = json!(from);
            report["complete"] = json!(gap.is_none());
            report["records"] = json!(exported.records);
            report["node"] = json!(exported.node);
        }

        if !args.access.print_if_json(&report) {
            let what = if args.complete {
                "everything recorded"
            } else {
                "history"
            };
            output::line(&format!(
                "{}: {what} of {} validators",
                file.display(),
                exported.validators
            ));
        }
    }

    if gap.is_some() {
        Exit::Partly
    } else {
        Exit::Done
    }
}
