//! `consigner keys rewrap`.

use crate::access::AccessArgs;
use crate::console::Terminal;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Busy;
use clap::Args;
use clap::builder::PossibleValuesParser;
use consigner_node::config::keys::TABLE;
use consigner_operator_keys::rewrap::{RewrapReport, RewrapTerms, rewrap};
use consigner_wire::RemovedDataKey;
use std::time::Duration;

/// `consigner keys rewrap`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RewrapArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Kind of the sealer to move to [default: keys.sealer.use of the nodes]
    #[arg(long, value_name = "KIND", value_parser = PossibleValuesParser::new(TABLE.keys.sealer.in_use.form.words()))]
    to: Option<String>,
    /// Create a new data key even if one exists under the sealer's current master key
    #[arg(long)]
    force_new_data_key: bool,
    /// How long to wait for a member that does not answer or cannot decrypt the new data key
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = crate::durations::parse_seconds)]
    patience: Duration,
}

const EXAMPLES: &str = "Examples:
  consigner keys rewrap --dir cluster                       to the sealer in keys.sealer.use
  consigner keys rewrap --dir cluster --to vault-transit
  consigner keys rewrap --dir cluster --force-new-data-key  even if nothing else changed

Signing continues during a rewrap. No key is moved until all members have the same master key and
have decrypted the new data key. At the end, each member erases the old data keys from its disk.
The command may be stopped and repeated.
Exit codes: 0 all keys are wrapped by the new data key, 1 nothing was moved, 2 usage, 3 some keys
are left, or a member failed to erase.";

pub(super) async fn main(args: &RewrapArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    if let Some(dir) = args.access.init_directory() {
        consigner_directory::check_master_key_has_arrived(&dir, &client).await?;
    }
    let mut report = RewrapReport::default();
    let terms = RewrapTerms {
        to: args.to.clone(),
        force_new_data_key: args.force_new_data_key,
        patience: args.patience,
    };
    let result = Busy::at("rewrapping the keys")
        .wait(rewrap(&Terminal::default(), &terms, &client, &mut report))
        .await;

    if !args.access.print_if_json(&report) && !report.data_key.is_empty() {
        print_report(&report);
    }

    if let Err(error) = result {
        output::stderr_line(&error.to_string());
        let has_all_keys = !report.data_key.is_empty() && report.remaining == Some(0);
        return Ok(if report.moved > 0 || has_all_keys {
            Exit::Partly
        } else {
            Exit::Failed
        });
    }
    Ok(Exit::Done)
}

fn print_report(report: &RewrapReport) {
    let RewrapReport {
        data_key,
        sealer,
        master,
        moved,
        shared,
        remaining,
        removed,
        erased_on,
    } = report;

    let left = remaining
        .map(|remaining| format!(", {remaining} left"))
        .unwrap_or_default();
    if let Some(shared) = shared {
        output::line(&format!(
            "{shared} threshold keys rewrapped on every holder"
        ));
    }
    let keys = if shared.is_some() {
        "whole keys"
    } else {
        "keys"
    };
    output::line(&format!(
        "{moved} {keys} rewrapped with data key {data_key} of sealer {sealer}{left}"
    ));
    output::line(&format!("master key: {master}"));

    for RemovedDataKey { id, status, .. } in removed {
        output::line(&format!("data key {id}: {status}"));
    }
    for node in erased_on {
        output::line(&format!("node {node}: old data keys erased from its disk"));
    }
}
