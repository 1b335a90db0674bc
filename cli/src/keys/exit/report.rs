//! What `consigner keys exit` prints, and its exit code.

use crate::access::AccessArgs;
use crate::exit::Exit;
use crate::output::{self, cell};
use consigner_node::serve::logging;
use consigner_rules::PublicKey;
use serde_json::json;
use std::path::PathBuf;

pub(super) struct Row {
    pub(super) key: PublicKey,
    pub(super) index: Option<u64>,
    pub(super) chain_status: Option<String>,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// The exit is still to be signed.
    Due,
    Published,
    Written(PathBuf),
    AlreadyExiting(String),
    AlreadyWritten(PathBuf),
    Refused(String),
    /// The cluster or the disk did not work.
    Failed(String),
    /// The beacon node gave no verdict.
    Unknown(String),
}

impl Row {
    pub(super) fn due_index(&self) -> Option<u64> {
        self.index.filter(|_| matches!(self.outcome, Outcome::Due))
    }
}

impl Outcome {
    fn status_and_message(&self) -> (&'static str, Option<String>) {
        match self {
            Self::Due => ("not_tried", None),
            Self::Published => ("published", None),
            Self::Written(file) => ("written", Some(file.display().to_string())),
            Self::AlreadyExiting(note) => ("already_exiting", Some(note.clone())),
            Self::AlreadyWritten(file) => ("already_written", Some(file.display().to_string())),
            Self::Refused(reason) => ("refused", Some(reason.clone())),
            Self::Failed(reason) => ("error", Some(reason.clone())),
            Self::Unknown(reason) => ("unknown", Some(reason.clone())),
        }
    }

    const fn is_done(&self) -> bool {
        matches!(
            self,
            Self::Published | Self::Written(_) | Self::AlreadyExiting(_) | Self::AlreadyWritten(_)
        )
    }
}

/// With `--json` this goes to stderr, because the operator must still see what to confirm.
pub(super) fn print_plan(rows: &[Row], is_json: bool) {
    let print: fn(&str) = if is_json {
        logging::plain
    } else {
        output::line
    };

    let cells = Vec::from_iter(rows.iter().map(|row| {
        vec![
            cell(row.index),
            cell(row.chain_status.as_ref()),
            row.due_index().map_or("skip", |_| "sign").to_owned(),
            row.key.to_string(),
        ]
    }));
    output::table(&["INDEX", "STATUS", "ACTION", "VALIDATOR"], &cells)
        .lines()
        .for_each(print);

    for row in rows.iter().filter(|row| row.due_index().is_none()) {
        print(&describe(row));
    }
}

pub(super) fn print_outcome(row: &Row) {
    output::line(&describe(row));
}

fn describe(row: &Row) -> String {
    let name = row
        .index
        .map_or_else(|| row.key.to_string(), |index| format!("validator {index}"));
    match row.outcome.status_and_message() {
        (status, Some(message)) => format!("{name}: {status}: {message}"),
        (status, None) => format!("{name}: {status}"),
    }
}

pub(super) fn print_end(rows: &[Row], access: &AccessArgs) {
    let data = Vec::from_iter(rows.iter().map(|row| {
        let (status, message) = row.outcome.status_and_message();
        json!({
            "pubkey": row.key, "index": row.index.map(|index| index.to_string()),
            "validator_status": row.chain_status, "status": status, "message": message,
        })
    }));
    if access.print_if_json(&json!({ "data": data })) {
        return;
    }

    if count(rows, |it| matches!(it, Outcome::Published)) > 0 {
        output::line("A validator has duties until its exit epoch, so keep it running.");
        output::line("Repeat this command in a few minutes to see that epoch.");
    }
    if let open @ 1.. = count(rows, |it| !it.is_done()) {
        output::stderr_line(&format!(
            "{open} of {} exits are not done: remove the causes above, and repeat the command",
            rows.len()
        ));
    }
}

pub(super) fn exit_code(rows: &[Row]) -> Exit {
    if count(rows, |it| matches!(it, Outcome::Unknown(_))) > 0 {
        return Exit::Partly;
    }
    Exit::from_failures(count(rows, |it| !it.is_done()), rows.len())
}

fn count(rows: &[Row], is_counted: fn(&Outcome) -> bool) -> usize {
    rows.iter().filter(|row| is_counted(&row.outcome)).count()
}
