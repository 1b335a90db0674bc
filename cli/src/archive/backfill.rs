//! `consigner archive backfill`: makes the leader refill a database that lost rows right away,
//! instead of at its next scheduled attempt.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::records::print_if_json;
use crate::{Exit, output};
use clap::Args;
use consigner_client::archive;
use consigner_wire::BackfillReport;
use serde_json::json;

#[derive(Debug, Args)]
pub(super) struct BackfillArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Record a gap without waiting for unreachable members. If the leader reports a conflict because
    /// you have restored a database backup, this also makes it export from the end of that backup
    #[arg(long)]
    accept_gap: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive backfill --dir cluster
  consigner archive backfill --dir cluster --accept-gap
  consigner archive backfill --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
    --key admin-key.pem --json

The leader automatically refills a database that lost rows, and records a gap for rows that no member has. This command
makes it try now and prints the result. Before recording a gap, the leader waits for every member; --accept-gap ends
that wait. A gap is permanent: status, verify and export report it.
List all nodes, since the leader does the work. Exit codes: 0 done, 1 failed or waiting for a member, 2 usage, 3 done, but a
gap was written.";

pub(super) async fn main(args: &BackfillArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    let client =
        client.unchecked("only the leader writes the archive, and `archive verify` checks it");
    let report = archive::backfill(&client, args.accept_gap).await?;

    if !print_if_json(
        args.access.json,
        &json!({"complete": report.gaps.is_empty(), "done": report}),
    ) {
        print_report(&report);
    }

    Ok(if report.gaps.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

fn print_report(report: &BackfillReport) {
    let describe_cursor = |cursor: Option<&consigner_wire::CursorView>| {
        cursor.map_or_else(
            || "nothing".to_owned(),
            |cursor| format!("log index {} ({} rows)", cursor.index, cursor.rows),
        )
    };

    output::line(&format!(
        "archive cursor before the backfill: {}; after it: {}. {} rows were written again, and \
         the export continues from the new cursor",
        describe_cursor(report.before.as_ref()),
        describe_cursor(report.after.as_ref()),
        report.rows
    ));

    for part in &report.given {
        let nodes: Vec<String> = part.nodes.iter().map(ToString::to_string).collect();
        let range = format!("{} to {}", part.after.saturating_add(1), part.upto);
        output::line(&format!(
            "{} rows for log indexes {range} came from node {}",
            part.rows,
            nodes.join(", ")
        ));
    }

    for (node, reason) in &report.unheard {
        output::line(&format!(
            "node {node} did not answer and may have rows that fill the gaps: {reason}"
        ));
    }

    for (after, upto) in &report.gaps {
        output::line(&format!(
            "GAP: the rows for log indexes {} to {upto} are lost. In their place, the archive \
             records the highest slots and epochs of {} validators",
            after.saturating_add(1),
            report.baseline
        ));
    }
}
