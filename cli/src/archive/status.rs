//! `consigner archive status`.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::progress::format_duration;
use crate::records::{print_escaped, print_if_json};
use crate::{Exit, output};
use clap::Args;
use consigner_base::error::one_line;
use consigner_client::archive::{self, NodeReply};
use consigner_status::OutboxLevel;
use consigner_wire::{ArchiveView, ExportFailure, ExporterState};
use serde_json::json;
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    access: AccessArgs,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner archive status --dir cluster
  consigner archive status --endpoint https://node1:9000,https://node2:9000,https://node3:9000 \\
    --ca ca.pem --cert admin.pem --key admin-key.pem --json

MARK is the cursor: the log index up to which the archive is confirmed to be complete. LAG is the
number of entries after it, and how long the oldest has waited. OUTBOX is the node's backlog,
relative to its disk quota; `kept` refers to confirmed rows that the node retains in case the
database loses them. List all nodes: each reports its own status, and the leader reports gaps and
warnings.
Exit codes: 0 healthy, 1 no node answers, 2 usage, 3 degraded: a node is unreachable, the export
is paused, or an outbox is nearly full or has a hole.";

struct NodeStatus {
    cells: Vec<String>,
    notes: Vec<String>,
    is_healthy: bool,
}

pub(super) async fn main(args: &StatusArgs) -> CommandResult {
    let client = args.access.client_for_display()?;
    let replies = archive::views_of_all_nodes(&client).await;
    let exit = exit_code(&replies);

    let to_json = |reply: &NodeReply| match &reply.view {
        Ok(view) => json!({"endpoint": reply.endpoint, "archive": view}),
        Err(error) => json!({"endpoint": reply.endpoint, "error": one_line(error)}),
    };
    let nodes: Vec<_> = replies.iter().map(to_json).collect();
    if !print_if_json(
        args.access.json,
        &json!({"ok": exit == Exit::Done, "nodes": nodes}),
    ) {
        print_replies(&replies);
    }

    Ok(exit)
}

fn exit_code(replies: &[NodeReply]) -> Exit {
    let is_healthy = |reply: &NodeReply| {
        reply
            .view
            .as_ref()
            .is_ok_and(|view| summarize_node(view).is_healthy)
    };
    if replies.iter().all(|reply| reply.view.is_err()) {
        Exit::Failed
    } else if replies.iter().all(is_healthy) {
        Exit::Done
    } else {
        Exit::Partly
    }
}

fn print_replies(replies: &[NodeReply]) {
    let mut rows = Vec::new();
    let mut notes = Vec::new();

    for reply in replies {
        match &reply.view {
            Ok(view) => {
                let row = summarize_node(view);
                rows.push(row.cells);
                notes.extend(
                    row.notes
                        .into_iter()
                        .map(|note| format!("node {}: {note}", view.node)),
                );
            }
            Err(error) => notes.push(format!("{}: {}", reply.endpoint, one_line(error))),
        }
    }

    if !rows.is_empty() {
        output::line(&output::table(
            &["NODE", "ARCHIVE", "STATE", "MARK", "ROWS", "LAG", "OUTBOX"],
            &rows,
        ));
    }
    for note in notes {
        print_escaped(&note);
    }
}

fn summarize_node(view: &ArchiveView) -> NodeStatus {
    let outbox = &view.outbox;
    let mut notes = Vec::new();
    let mut is_healthy = true;
    let mut state = "keeps its own".to_owned();
    let mut lag = "-".to_owned();

    if let Some(exporter) = &view.exporter {
        state = state_text(exporter.state).to_owned();
        lag = format!("{} entries", exporter.lag_entries);
        if exporter.lag_entries > 0 {
            lag = format!(
                "{lag}, {}",
                format_duration(Duration::from_secs(exporter.lag_seconds))
            );
        }

        is_healthy &= exporter.state != ExporterState::Paused && exporter.trouble.is_none();
        notes.extend(
            exporter
                .reason
                .as_ref()
                .map(|reason| format!("{state}: {reason}")),
        );
        notes.extend(
            exporter
                .trouble
                .as_ref()
                .map(|trouble| describe_failure("now", trouble)),
        );
        notes.extend(
            exporter
                .last_trouble
                .as_ref()
                .map(|trouble| describe_failure("over", trouble)),
        );

        let describe_gap = |(after, upto): &(u64, u64)| {
            format!(
                "GAP: the rows for log indexes {} to {upto} are lost for good",
                after.saturating_add(1)
            )
        };
        notes.extend(exporter.gaps.iter().map(describe_gap));
        if exporter.insecure {
            notes.push(
                "the connection to the database is not encrypted, and the server is not \
                     authenticated"
                    .to_owned(),
            );
        }
    }

    for (after, upto) in &outbox.holes {
        is_healthy = false;
        notes.push(format!(
            "the rows for log indexes {} to {upto} are missing on this node",
            after.saturating_add(1)
        ));
    }

    if matches!(outbox.level, OutboxLevel::High | OutboxLevel::Full) {
        is_healthy = false;
        notes.push(
            "its outbox has reached 80 % of its disk quota (archive.outbox-share-percent); the \
             node keeps signing until the disk is full"
                .to_owned(),
        );
    }

    let limit_suffix = if outbox.limit_bytes == 0 {
        String::new()
    } else {
        format!(" of {}", format_bytes(outbox.limit_bytes))
    };
    let kept_suffix = if outbox.kept_rows == 0 {
        String::new()
    } else {
        format!("; {} kept", format_bytes(outbox.kept_bytes))
    };
    let leader_suffix = if view.leader { " (leads)" } else { "" };
    let mark = view.mark.as_ref();

    let cells = vec![
        format!("{}{leader_suffix}", view.node),
        view.mode.clone(),
        state,
        mark.map_or_else(|| "-".to_owned(), |mark| mark.index.to_string()),
        mark.map_or_else(|| outbox.rows.to_string(), |mark| mark.rows.to_string()),
        lag,
        format!(
            "{} rows, {}{limit_suffix}{kept_suffix}",
            outbox.rows,
            format_bytes(outbox.bytes)
        ),
    ];

    NodeStatus {
        cells,
        notes,
        is_healthy,
    }
}

const fn state_text(state: ExporterState) -> &'static str {
    match state {
        ExporterState::Following => "following",
        ExporterState::Exporting => "exporting",
        ExporterState::Waiting => "waiting",
        ExporterState::Paused => "PAUSED",
    }
}

fn describe_failure(label: &str, failure: &ExportFailure) -> String {
    let ExportFailure {
        class,
        reason,
        since_ms,
        last_ms,
        times,
    } = failure;
    let format_time = consigner_base::time::format_with_millis;
    format!(
        "{label} [{class}] {reason} ({times} times, {} to {})",
        format_time(*since_ms),
        format_time(*last_ms)
    )
}

/// Formats a byte count, e.g. `17 KiB`.
fn format_bytes(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..1_048_576 => format!("{} KiB", bytes >> 10),
        1_048_576..10_737_418_240 => format!("{} MiB", bytes >> 20),
        _ => format!("{} GiB", bytes >> 30),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_client::CallError;
    use consigner_status::OutboxStatus;
    use consigner_wire::{CursorView, ExporterStatus};

    fn view(state: ExporterState) -> ArchiveView {
        let exporter = ExporterStatus {
            state,
            reason: (state == ExporterState::Paused).then(|| "the disk is full".to_owned()),
            database: "db:5432/consigner".to_owned(),
            insecure: false,
            head: None,
            lag_entries: 3,
            lag_seconds: 61,
            trouble: None,
            last_trouble: None,
            gaps: Vec::new(),
        };
        ArchiveView {
            node: 2,
            cluster_id: None,
            leader: true,
            mode: "postgres".to_owned(),
            mark: Some(CursorView {
                index: 7,
                rows: 5,
                chain: "0x00".to_owned(),
            }),
            applied_index: 10,
            outbox: OutboxStatus {
                rows: 3,
                bytes: 2048,
                limit_bytes: 3 << 30,
                ..OutboxStatus::default()
            },
            exporter: Some(exporter),
        }
    }

    fn look(view: Option<ArchiveView>) -> NodeReply {
        NodeReply {
            endpoint: "https://a".to_owned(),
            view: view.ok_or(CallError::NoEndpoint),
        }
    }

    #[test]
    fn a_line_says_how_far_and_how_full() {
        let row = summarize_node(&view(ExporterState::Exporting));
        let expected = [
            "2 (leads)",
            "postgres",
            "exporting",
            "7",
            "5",
            "3 entries, 1 min 1 s",
            "3 rows, 2 KiB of 3072 MiB",
        ];
        assert_eq!(row.cells, expected);
        assert!(row.notes.is_empty() && row.is_healthy);
    }

    #[test]
    fn what_is_wrong_is_said_and_counts() {
        let fine = || look(Some(view(ExporterState::Exporting)));
        let paused = look(Some(view(ExporterState::Paused)));
        assert_eq!(
            summarize_node(paused.view.as_ref().unwrap()).notes,
            ["PAUSED: the disk is full"]
        );

        assert_eq!(exit_code(&[fine(), fine()]), Exit::Done);
        assert_eq!(exit_code(&[fine(), paused]), Exit::Partly);
        assert_eq!(exit_code(&[fine(), look(None)]), Exit::Partly);
        assert_eq!(exit_code(&[look(None)]), Exit::Failed);

        let mut holed = view(ExporterState::Following);
        holed.outbox.holes = vec![(3, 5)];
        assert!(summarize_node(&holed).notes[0].contains("4 to 5"));
        assert_eq!(exit_code(&[fine(), look(Some(holed))]), Exit::Partly);
    }
}
