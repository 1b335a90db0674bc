//! `consigner history explain`.

use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::records::{print_escaped, print_if_json};
use clap::Args;
use consigner_base::error::one_line;
use consigner_base::time::format_with_millis;
use consigner_client::job::{JobError, failed};
use consigner_client::{Answer, CallError, ClusterClient};
use consigner_rules::PublicKey;
use consigner_wire::{DutyReport, path};
use http::StatusCode;
use std::time::Duration;

/// Longer than the nodes' own time limit for the search.
const TIMEOUT: Duration = Duration::from_secs(60);

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ExplainArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// The validator
    #[arg(long, value_name = "PUBKEY")]
    pubkey: PublicKey,
    /// The slot: explains its block, and the attestation of its epoch
    #[arg(long, value_name = "SLOT")]
    slot: Option<u64>,
    /// The epoch: explains its attestation and its blocks [default: the last one that has ended]
    #[arg(long, value_name = "EPOCH", conflicts_with = "slot")]
    epoch: Option<u64>,
}

const EXAMPLES: &str = "Examples:
  consigner history explain --dir cluster --pubkey 0x93247f.. --slot 13100007
  consigner history explain --profile mainnet --pubkey 0x93247f.. --epoch 409375 --json

It reads the archive and the audit log of every member. See docs/runbooks/troubleshooting.md#a-missed-duty.
Exit codes: 0 answered, regardless of the duty's outcome; 1 no answer; 2 usage.";

pub(super) async fn main(args: &ExplainArgs) -> CommandResult {
    let slot = args.slot.map(|slot| format!("&slot={slot}"));
    let time_query = slot
        .or(args.epoch.map(|epoch| format!("&epoch={epoch}")))
        .unwrap_or_default();
    let path = format!(
        "{}?pubkey={}{time_query}",
        path::HISTORY_EXPLAIN,
        args.pubkey
    );

    let report: DutyReport = query_responsive_node(&args.access.client_for_display()?, &path)
        .await
        .map_err(with_advice)?
        .json()?;

    if !print_if_json(args.access.json, &report) {
        print_report(&report);
    }
    Ok(Exit::Done)
}

/// Sends the query to nodes that answer a probe, ready nodes first. Querying a frozen node directly
/// would block for the full [`TIMEOUT`].
async fn query_responsive_node(client: &ClusterClient, path: &str) -> Result<Answer, CallError> {
    let mut nodes = client
        .ask_each(async |node| node.probe("/ready", PROBE_TIMEOUT).await)
        .await;
    nodes.retain(|(_, status)| status.is_some());
    nodes.sort_by_key(|(_, status)| *status != Some(StatusCode::OK));

    match nodes.first() {
        Some((url, _)) => client.only(url).get_json(path, TIMEOUT).await,
        // Ask anyway, so that the error says why each node is unreachable.
        None => client.get_json(path, PROBE_TIMEOUT).await,
    }
}

fn with_advice(error: CallError) -> JobError {
    if !error.is_transient() {
        return error.into();
    }

    let advice = "a cluster without a quorum can neither sign nor explain duties; `consigner cluster \
        status` says what is wrong";
    failed(format!("{}\n{advice}", one_line(&error)))
}

fn print_report(report: &DutyReport) {
    print_escaped(&format!("Validator {}", report.pubkey));
    print_escaped(&report.title());

    for verdict in &report.duties {
        print_escaped("");
        print_escaped(&verdict.headline());
        print_escaped(&format!("  {}", verdict.summary));
    }

    let events = report
        .events
        .iter()
        .map(|event| format!("{}  {}", format_with_millis(event.time_ms), event.text));
    print_list("What happened", &events.into_iter().collect::<Vec<_>>());
    print_list("What the cluster cannot know", &report.unknown);
}

fn print_list(title: &str, items: &[String]) {
    if !items.is_empty() {
        print_escaped("");
        print_escaped(title);
        items
            .iter()
            .for_each(|item| print_escaped(&format!("  {item}")));
    }
}
