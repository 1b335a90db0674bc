//! What `consigner keys exit` prints, and its exit code.

use crate::access::AccessArgs;
use crate::beacon::exits::{Exitability, Validator};
use crate::exit::Exit;
use crate::output::{self, cell};
use consigner_rules::PublicKey;
use serde_json::json;
use std::path::PathBuf;

const GWEI_PER_ETH: u64 = 1_000_000_000;

const IN_POOL: &str = "its exit is in the beacon node's pool, but no block has included it. If this \
     lasts, name another beacon node with --beacon-url";

pub(super) struct Row {
    pub(super) key: PublicKey,
    pub(super) validator: Option<Validator>,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// The exit is still to be signed.
    Due,
    Published,
    Written(PathBuf),
    /// The beacon nodes have the exit, but may never have passed it on.
    InPool,
    AlreadyExiting(String),
    AlreadyWritten(PathBuf),
    Refused(String),
    /// The cluster or the disk did not work.
    Failed(String),
    /// The beacon node gave no verdict.
    Unknown(String),
}

impl Row {
    fn index(&self) -> Option<u64> {
        self.validator.as_ref().map(|validator| validator.index)
    }

    pub(super) fn due_index(&self) -> Option<u64> {
        self.index()
            .filter(|_| matches!(self.outcome, Outcome::Due))
    }
}

impl Outcome {
    fn status_and_message(&self) -> (&'static str, Option<String>) {
        match self {
            Self::Due => ("not_tried", None),
            Self::Published => ("published", None),
            Self::Written(file) => ("written", Some(file.display().to_string())),
            Self::InPool => ("in_pool", Some(IN_POOL.to_owned())),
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
        output::plain_stderr_line
    } else {
        output::line
    };

    let cells: Vec<_> = rows
        .iter()
        .map(|row| {
            let validator = row.validator.as_ref();
            vec![
                cell(row.index()),
                cell(validator.map(|validator| &validator.status)),
                row.due_index().map_or("skip", |_| "sign").to_owned(),
                cell(
                    validator
                        .and_then(|validator| validator.balance_gwei)
                        .map(in_eth),
                ),
                cell(validator.and_then(Validator::withdrawal_address)),
                row.key.to_string(),
            ]
        })
        .collect();
    let head = [
        "INDEX",
        "STATUS",
        "ACTION",
        "BALANCE",
        "WITHDRAWAL ADDRESS",
        "VALIDATOR",
    ];
    output::table(&head, &cells).lines().for_each(print);

    for row in rows {
        if row.due_index().is_none() {
            print(&describe(row));
        }
        if let Some(validator) = &row.validator
            && !matches!(row.outcome, Outcome::Refused(_))
        {
            for warning in warnings(validator) {
                print(&format!(
                    "validator {}: warning: {warning}",
                    validator.index
                ));
            }
        }
    }
}

fn in_eth(gwei: u64) -> String {
    let thousandths = gwei % GWEI_PER_ETH / (GWEI_PER_ETH / 1_000);
    format!("{}.{thousandths:03} ETH", gwei / GWEI_PER_ETH)
}

/// Where an exit does more, or less, than the table suggests.
fn warnings(validator: &Validator) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(sources @ [_, ..]) = validator.consolidation_sources.as_deref() {
        warnings.push(format!(
            "the validators {sources:?} are being consolidated into it, so their stake leaves too"
        ));
    }
    if validator.withdrawal_credentials.is_some() && validator.withdrawal_address().is_none() {
        warnings.push(
            "it has BLS credentials, so nothing is paid until you set a withdrawal address"
                .to_owned(),
        );
    }
    if let Exitability::NotYet(reason) = &validator.exitability {
        warnings.push(format!(
            "its file becomes valid only later, because {reason}"
        ));
    }
    warnings
}

pub(super) fn print_outcome(row: &Row) {
    output::line(&describe(row));
}

fn describe(row: &Row) -> String {
    let name = row
        .index()
        .map_or_else(|| row.key.to_string(), |index| format!("validator {index}"));
    match row.outcome.status_and_message() {
        (status, Some(message)) => format!("{name}: {status}: {message}"),
        (status, None) => format!("{name}: {status}"),
    }
}

pub(super) fn print_end(rows: &[Row], access: &AccessArgs) {
    let data: Vec<_> = rows.iter().map(|row| {
        let (status, message) = row.outcome.status_and_message();
        let validator = row.validator.as_ref();
        let sources = validator.and_then(|validator| validator.consolidation_sources.as_ref());
        json!({
            "pubkey": row.key, "index": row.index().map(|index| index.to_string()),
            "validator_status": validator.map(|validator| &validator.status), "status": status, "message": message,
            "balance": validator.and_then(|validator| validator.balance_gwei).map(|gwei| gwei.to_string()),
            "withdrawal_address": validator.and_then(Validator::withdrawal_address),
            "consolidation_sources": sources.map(|indices| indices.iter().map(u64::to_string).collect::<Vec<_>>()),
        })
    }).collect();
    if access.print_if_json(&json!({ "data": data })) {
        return;
    }

    if count(rows, |outcome| matches!(outcome, Outcome::Published)) > 0 {
        output::line("A validator has duties until its exit epoch, so keep it running.");
        output::line("Repeat this command in a few minutes to see that epoch.");
    }
    if let open @ 1.. = count(rows, |outcome| !outcome.is_done()) {
        output::stderr_line(&format!(
            "{open} of {} exits are not done: remove the causes above, and repeat the command",
            rows.len()
        ));
    }
}

pub(super) fn exit_code(rows: &[Row]) -> Exit {
    if count(rows, |outcome| {
        matches!(outcome, Outcome::Unknown(_) | Outcome::InPool)
    }) > 0
    {
        return Exit::Partly;
    }
    Exit::from_failures(count(rows, |outcome| !outcome.is_done()), rows.len())
}

fn count(rows: &[Row], is_counted: fn(&Outcome) -> bool) -> usize {
    rows.iter().filter(|row| is_counted(&row.outcome)).count()
}
