//! `consigner audit verify`.

use super::anchors::{self, Anchors};
use super::source::{Source, SourceArgs};
use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::output::escaped;
use crate::records::{print_escaped, print_if_json, verify_progress};
use crate::{Exit, output};
use clap::Args;
use consigner_base::error::one_line;
use consigner_base::time::format_with_millis;
use consigner_client::job::failed;
use consigner_storage::audit::{AuditError, Expect, VerifyReport, verify};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    access: AccessArgs,
    /// Do not ask the cluster of --dir or --profile for its anchors
    #[arg(long)]
    offline: bool,
    /// The key that must have signed the checkpoints: the 64 digits of `key.pub`, from a copy that
    /// you keep elsewhere
    #[arg(long, value_name = "HEX", value_parser = parse_public_key)]
    public_key: Option<[u8; 32]>,
    /// Start at the first checkpoint at or after this line, to skip known damage
    #[arg(long, value_name = "SEQ")]
    from: Option<u64>,
}

pub(super) const EXAMPLES: &str = "Examples:
  consigner audit verify --data-dir /var/lib/consigner
  consigner audit verify --config /etc/consigner/consigner.yaml \\
    --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem --key admin-key.pem
  consigner audit verify --dir ./consigner-dev          every node, compared with the cluster's anchors
  consigner audit verify --data-dir ./copy --public-key \"$(cat node1-key.pub)\" --json

If --endpoint, --profile or --dir names a cluster, its anchors are fetched: the lines that the
anchors cover cannot be truncated or rewritten unnoticed, not even by the owner of the node's
disk. Fetch the anchors from nodes other than the one that is being verified.
Exit codes: 0 every log is intact, 1 a log is damaged (the file, line and sequence number are
reported) or cannot be read, 2 usage.";

type VerifiedLog = (Source, Result<VerifyReport, AuditError>);

pub(super) async fn main(args: &VerifyArgs) -> CommandResult {
    let sources = args.source.locate(args.access.dir.as_deref())?;
    let (anchors, unreachable) = match fetch_cluster_anchors(args).await? {
        Some(fetched) => (Some(fetched.anchors), fetched.unreachable),
        None => (None, Vec::new()),
    };

    let mut logs = Vec::new();
    for source in sources {
        let expect = Expect {
            anchors: anchors.clone(),
            public_key: args.public_key,
            from: args.from,
            ..source.expect
        };
        let result = verify(&source.dir, &expect, &mut verify_progress("KiB", 1024));
        logs.push((source, result));
    }

    let exit = exit_code(&logs);
    let objects: Vec<Value> = logs.iter().map(to_json).collect();
    if !print_if_json(
        args.access.json,
        &json!({"ok": exit == Exit::Done, "silent": unreachable, "logs": objects}),
    ) {
        for endpoint in &unreachable {
            output::stderr_line(&escaped(&format!(
                "could not fetch anchors from {endpoint}"
            )));
        }
        logs.iter().for_each(print_log);
    }

    Ok(exit)
}

/// A broken log takes precedence over a usage error.
fn exit_code(logs: &[VerifiedLog]) -> Exit {
    let errors = || logs.iter().filter_map(|(_, result)| result.as_ref().err());
    if errors().any(|error| !matches!(error, AuditError::Nothing(_) | AuditError::Options(_))) {
        return Exit::Failed;
    }

    if errors().next().is_some() {
        Exit::Usage
    } else {
        Exit::Done
    }
}

/// Asks the cluster for its anchors, if the flags name one.
async fn fetch_cluster_anchors(args: &VerifyArgs) -> CommandResult<Option<Anchors>> {
    let has_no_endpoint_flag = args.access.endpoint.is_empty();
    if has_no_endpoint_flag && (args.offline || !args.access.flags_specify_cluster()) {
        return Ok(None);
    }

    let client = args.access.client_for_display()?;
    let hint = if has_no_endpoint_flag {
        "; use --offline to verify the logs without anchors"
    } else {
        ""
    };

    let to_error = |error| {
        failed(format!(
            "could not fetch the audit anchors from the cluster: {}{hint}",
            one_line(&error)
        ))
    };
    anchors::fetch_anchors(&client)
        .await
        .map(Some)
        .map_err(to_error)
}

fn to_json((source, result): &VerifiedLog) -> Value {
    let mut object = json!({"dir": source.dir.to_string_lossy(), "ok": result.is_ok()});
    if let Some(name) = &source.name {
        object["name"] = json!(name);
    }
    match result {
        Ok(report) => object["report"] = serde_json::to_value(report).unwrap_or_default(),
        Err(AuditError::Broken(fault)) => object["failure"] = fault.to_json("fault"),
        Err(error) => object["error"] = json!(error.to_string()),
    }
    object
}

fn print_log((source, result): &VerifiedLog) {
    let name = source
        .name
        .as_ref()
        .map(|name| format!("{name}: "))
        .unwrap_or_default();

    match result {
        Ok(report) => {
            print_escaped(&format!("{name}{}", format_summary(report)));
            report
                .notices
                .iter()
                .for_each(|notice| print_escaped(&format!("  note: {notice}")));
        }
        Err(AuditError::Broken(fault)) => print_escaped(&format!("{name}BROKEN: {fault}")),
        Err(error) => output::stderr_line(&escaped(&format!("{name}{error}"))),
    }
}

fn format_summary(report: &VerifyReport) -> String {
    let VerifyReport {
        node,
        files,
        lines,
        checkpoints,
        first_seq,
        last_seq,
        unsigned,
        ..
    } = report;
    let from = format_with_millis(report.first_time_ms);
    let to = format_with_millis(report.last_time_ms);
    let anchor = match report.anchor {
        Some(anchor) => format!("; line {anchor} matches the cluster's anchor"),
        None => "; not compared with the cluster's anchors".to_owned(),
    };
    let unsigned = if *unsigned > 0 {
        format!("; {unsigned} lines after the last checkpoint")
    } else {
        String::new()
    };

    format!(
        "the hash chain is intact: node {node}, lines {first_seq} to {last_seq} ({lines} lines, \
         {checkpoints} checkpoints, {files} files), {from} to {to}{unsigned}{anchor}; key {}",
        report.public_key
    )
}

fn parse_public_key(text: &str) -> Result<[u8; 32], String> {
    let bytes = hex::decode(text.trim()).map_err(|error| error.to_string())?;
    bytes
        .try_into()
        .map_err(|_| "64 hexadecimal digits are expected, as in key.pub".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_log_counts_more_than_one_that_is_not_there() {
        let good = || (Source::default(), Ok(VerifyReport::default()));
        let absent = || (Source::default(), Err(AuditError::Nothing("a".into())));
        let fault = consigner_storage::records::Finding {
            location: Default::default(),
            what: String::new(),
        };

        assert_eq!(exit_code(&[good(), good()]), Exit::Done);
        assert_eq!(exit_code(&[good(), absent()]), Exit::Usage);
        assert_eq!(
            exit_code(&[
                absent(),
                (Source::default(), Err(AuditError::Broken(fault)))
            ]),
            Exit::Failed
        );
    }
}
