//! `consigner audit show`.

use super::source::SourceArgs;
use crate::exit::CommandResult;
use crate::output::escaped;
use crate::progress::Busy;
use crate::records::{escaped_json, parse_time_or_age};
use crate::{Exit, output};
use clap::Args;
use consigner_client::job::{failed, usage};
use consigner_storage::audit::{AuditError, search_backwards};
use serde::Deserialize;
use serde_json::Value;
use std::ops::ControlFlow;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Directory of `consigner dev`: the lines of all its nodes
    #[arg(long, value_name = "DIR", conflicts_with_all = ["data_dir", "config"])]
    dir: Option<PathBuf>,
    /// Lines about this validator
    #[arg(long = "pubkey", value_name = "PUBKEY", value_parser = parse_pubkey)]
    key: Option<String>,
    /// Start time: a date (2026-01-31T12:00:00Z, 2026-01-31) or an age (90s, 15min, 2h, 7d)
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<u64>,
    /// End time, in the format of --since
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    until: Option<u64>,
    /// Lines with this operation, e.g. BLOCK_V2, key_delete; key_* matches a prefix
    #[arg(long, value_name = "NAME")]
    operation: Option<String>,
    /// Lines with this outcome: begun, done, unchanged, refused, failed
    #[arg(long, value_name = "NAME")]
    outcome: Option<String>,
    /// Lines of callers whose identity contains this
    #[arg(long, value_name = "TEXT")]
    identity: Option<String>,
    /// Include checkpoints and the audit log's internal records
    #[arg(long)]
    all: bool,
    /// Show at most this many lines, the newest; 0 for all
    #[arg(long, value_name = "N", default_value_t = 1000)]
    last: usize,
    /// Print one JSON object per line, with invisible characters escaped as \uXXXX
    #[arg(long)]
    json: bool,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner audit show --data-dir /var/lib/consigner --pubkey 0x8f31.. --since 1h     why was this refused?
  consigner audit show --dir ./consigner-dev --outcome refused
  consigner audit show --config consigner.yaml --operation 'key_*' --since 2026-01-31 --json

Lines are sorted by time. Use `consigner audit verify` to check that none is missing.
Exit codes: 0 done (even if nothing matches), 1 some lines cannot be read, 2 usage.";

/// The fields of an audit line that the filter flags are matched against.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FilterFields {
    time_ms: u64,
    kind: String,
    key: Option<String>,
    operation: String,
    outcome: String,
    identity: String,
}

impl ShowArgs {
    fn selects(&self, line: &FilterFields) -> bool {
        (line.kind == "event" || self.all)
            && self.since.is_none_or(|since| line.time_ms >= since)
            && self.until.is_none_or(|until| line.time_ms <= until)
            && (self.key.is_none() || self.key == line.key)
            && self
                .operation
                .as_ref()
                .is_none_or(|pattern| matches_pattern(pattern, &line.operation))
            && self
                .outcome
                .as_ref()
                .is_none_or(|pattern| matches_pattern(pattern, &line.outcome))
            && self
                .identity
                .as_ref()
                .is_none_or(|part| line.identity.to_lowercase().contains(&part.to_lowercase()))
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => text
            .get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix)),
        None => pattern.eq_ignore_ascii_case(text),
    }
}

pub(super) fn main(args: &ShowArgs) -> CommandResult {
    let mut exit = Exit::Done;
    let mut lines = Vec::new();

    for source in args.source.locate(args.dir.as_deref())? {
        let mut newest = Vec::new();
        let keep = |line: FilterFields, text: &str| {
            if args.selects(&line) {
                newest.push((line.time_ms, text.to_owned()));
            }
            // One line more than is shown proves that there are older ones.
            if args.last > 0 && newest.len() > args.last {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        let key = args.key.as_deref().unwrap_or_default();
        let result =
            Busy::at("searching").run(|| search_backwards(&source.dir, args.since, key, keep));

        let damaged_lines = result.map_err(|error| {
            if matches!(error, AuditError::Nothing(_)) {
                usage(error)
            } else {
                failed(error)
            }
        })?;

        if damaged_lines > 0 {
            output::stderr_line(&format!(
                "{}: {damaged_lines} lines are not shown: they cannot be read, or do not match their own hash; see \
                 `consigner audit verify`",
                source.dir.display()
            ));
            exit = Exit::Failed;
        }
        lines.extend(newest.into_iter().rev());
    }

    // The sort is stable: lines of one log with the same time keep their order.
    lines.sort_by_key(|(time, _)| *time);
    let has_older = args.last > 0 && lines.len() > args.last;
    if has_older {
        lines.drain(..lines.len() - args.last);
    }

    for (_, text) in &lines {
        output::line(&if args.json {
            escaped_json(text)
        } else {
            format_line(text)
        });
    }

    if has_older {
        output::stderr_line("older lines match too; --last 0 shows all");
    }

    Ok(exit)
}

/// Formats a JSON audit line as human-readable text.
pub(super) fn format_line(text: &str) -> String {
    let Ok(line) = serde_json::from_str::<Value>(text) else {
        return escaped(text);
    };

    let head = format!(
        "{} node {} seq {}",
        text_field(&line, "time"),
        json_field(&line, "node"),
        json_field(&line, "seq")
    );

    let kind = text_field(&line, "kind");
    if kind != "event" {
        let mut details = Vec::new();
        for name in ["why", "reason", "count", "file", "upto", "bytes", "kept"] {
            if !line[name].is_null() && line[name] != "" {
                details.push(format!("{name}={}", json_field(&line, name)));
            }
        }
        return format!("{head} [{kind}] {}", details.join(" "));
    }

    let mut parts = vec![
        head,
        text_field(&line, "operation"),
        text_field(&line, "outcome").to_uppercase(),
    ];
    let mut caller = format!(
        "by {} ({})",
        text_field(&line, "identity"),
        text_field(&line, "proof")
    );
    if let Some(address) = line["address"].as_str() {
        caller.push_str(&format!(" from {}", escaped(address)));
    }
    if let Some(listener) = line["door"].as_str() {
        caller.push_str(&format!(" at {}", escaped(listener)));
    }
    parts.push(caller);

    parts.extend(
        line["key"]
            .as_str()
            .map(|key| format!("key {}", escaped(key))),
    );
    parts.extend(
        ["slot", "epoch"]
            .iter()
            .filter_map(|name| Some(format!("{name} {}", line[name].as_u64()?))),
    );
    parts.extend(
        line["log_index"]
            .as_u64()
            .map(|index| format!("log {index}")),
    );

    let reason = text_field(&line, "reason");
    let reason = if reason.is_empty() {
        reason
    } else {
        format!(": {reason}")
    };
    format!("{}{reason}", parts.join(" "))
}

/// A string field, escaped for the terminal. Empty if the field is missing or not a string.
fn text_field(line: &Value, name: &str) -> String {
    escaped(line[name].as_str().unwrap_or_default())
}

/// A field of any type as JSON, escaped for the terminal.
fn json_field(line: &Value, name: &str) -> String {
    escaped_json(&line[name].to_string())
}

/// Normalises a public key to the form used in audit lines: `0x` and lowercase hex.
pub(super) fn parse_pubkey(text: &str) -> Result<String, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text).to_ascii_lowercase();
    let is_valid = digits.len() == 96 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_valid {
        Ok(format!("0x{digits}"))
    } else {
        Err("96 hexadecimal digits are expected".to_owned())
    }
}
