//! `consigner history import`: interchange files, or the database of Web3Signer.

use super::files::{HistoryFileError, read_histories};
#[cfg(feature = "postgres")]
use super::web3signer;
use crate::access::AccessArgs;
use crate::{Exit, fail, output};
use clap::Args;
use consigner_api::client::ClusterClient;
use consigner_api::client::admin;
use consigner_api::wire::{Data, ImportLine};
use consigner_base::error::one_line;
use consigner_rules::interchange::{Interchange, ValidatorReport, Warning};
use std::path::PathBuf;

const EXAMPLES: &str = "Examples:
  consigner history import --dir ./consigner-dev --from history.json
  consigner history import --dir ./consigner-dev --from ./one-file-per-key
  consigner history import --dir ./consigner-dev --web3signer-db postgres://signer@db.example:5432/web3signer \\
      --db-ca ca.pem --db-cert signer.pem --db-key signer-key.pem --db-password-file password

Stop the old signer first: what it signs after it was read is not known here. `consigner keys take-over` moves
validators out of a Web3Signer that goes on running.

Exit codes: 0 all validators merged, 1 nothing merged, 2 usage, 3 done in part (each item reported), no record found,
or two signers ran with a key.";

/// The file as it is sent: below what a node takes (256 MiB).
const SENT_BYTES_MAX: usize = 200 << 20;

/// `consigner history import`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Interchange files (EIP-3076), or a directory of them
    #[arg(long, value_name = "FILE|DIR", num_args = 1..)]
    #[cfg_attr(feature = "postgres", arg(required_unless_present = "web3signer_db", conflicts_with = "web3signer_db"))]
    #[cfg_attr(not(feature = "postgres"), arg(required = true))]
    from: Vec<PathBuf>,
    /// Take a history that ends far ahead of the clock: its validators sign nothing until then
    #[arg(long, requires = "from")]
    allow_future: bool,
    #[cfg(feature = "postgres")]
    #[command(flatten)]
    db: web3signer::DbArgs,
    /// Take Web3Signer's high watermark over although the cluster holds keys: it stops them, too
    #[cfg(feature = "postgres")]
    #[arg(long, requires = "web3signer_db")]
    high_watermark: bool,
}

/// Runs the command.
pub(super) async fn main(args: ImportArgs) -> Exit {
    let client = match args.access.admin() {
        Ok(client) => client,
        Err(error) => return error.report(),
    };
    #[cfg(feature = "postgres")]
    if args.db.given() {
        return web3signer::main(&args.access, &args.db, args.high_watermark, &client).await;
    }
    from_files(&args.access, &args.from, args.allow_future, &client).await
}

async fn from_files(access: &AccessArgs, paths: &[PathBuf], allow_future: bool, client: &ClusterClient) -> Exit {
    let file = match read_histories(paths) {
        Ok(file) => file,
        Err(error @ (HistoryFileError::Content { .. } | HistoryFileError::MixedChains { .. })) => return fail(&error),
        Err(error @ (HistoryFileError::Read { .. } | HistoryFileError::NoFile { .. })) => {
            output::complain(&one_line(&error));
            return Exit::Usage;
        }
    };
    match admin::import(client, to_send(&file).into_bytes().into(), allow_future).await {
        Ok(mut report) => {
            warn_of_unusable_roots(&mut report, &file);
            if !access.printed_json(&report) {
                print(&report);
            }
            let unrecorded = unrecorded(&report);
            if report.data.is_empty() {
                output::complain("WARNING: the file names no validator: nothing is known of what any has signed");
            }
            if unrecorded > 0 {
                output::complain(&format!(
                    "WARNING: the file has no record at all of {unrecorded} validators: nothing is known of what they \
                     signed. An export of Web3Signer is like that after `watermark-repair`; its database has what the \
                     export lacks (--web3signer-db)"
                ));
            }
            judge(&report)
        }
        Err(error) => fail(&error),
    }
}

/// The text to send. What is too large for a node is reduced here to what the node would keep of it.
fn to_send(file: &Interchange) -> String {
    let text = file.to_json();
    if text.len() <= SENT_BYTES_MAX {
        return text;
    }
    output::complain("the file is large: only the newest records of each validator are sent, which is what is kept");
    let mut reduced = Interchange::minimal(*file.genesis_validators_root(), file.reduce());
    // The node must still see who has no record, and the proof of two signers.
    let is_doubtful = |report: &ValidatorReport| report.two_signers || report.blocks + report.attestations == 0;
    for (report, (key, records)) in file.report().iter().zip(file.validators()) {
        if is_doubtful(report) {
            reduced.records_mut(*key).clone_from(records);
        }
    }
    reduced.to_json()
}

/// The node cannot tell of these: it gets their records without a root.
fn warn_of_unusable_roots(report: &mut Data<ImportLine>, file: &Interchange) {
    for line in &mut report.data {
        let records = line.pubkey.parse().ok().and_then(|key| file.validators().get(&key));
        if let Some(count @ 1..) = records.map(|records| records.unusable_roots) {
            line.message.push_str(&format!("; warning: {}", Warning::UnusableRoots { count }));
        }
    }
}

/// A table for people.
pub(super) fn print(report: &Data<ImportLine>) {
    let mark = |mark: &Option<String>| mark.clone().unwrap_or_else(|| "-".to_owned());
    let rows: Vec<Vec<String>> = report
        .data
        .iter()
        .map(|line| {
            let marks = [mark(&line.slot), mark(&line.source_epoch), mark(&line.target_epoch)];
            let ends = [line.pubkey.clone(), line.status.clone()].into_iter().chain(marks);
            ends.chain([line.message.clone()]).collect()
        })
        .collect();
    output::line(&output::table(&["VALIDATOR", "STATUS", "SLOT", "SOURCE", "TARGET", "MESSAGE"], &rows));
    let failed = report.data.iter().filter(|line| line.status == "error").count();
    output::line(&format!("{} validators, {failed} failed", report.data.len()));
}

/// Validators of which no record came along.
fn unrecorded(report: &Data<ImportLine>) -> usize {
    let is_bare = |line: &&ImportLine| {
        line.status == "unchanged" && line.slot.is_none() && line.source_epoch.is_none() && line.target_epoch.is_none()
    };
    report.data.iter().filter(is_bare).count()
}

/// 0, 1 or 3, by how many validators failed. What says nothing of anybody must not pass for a history, nor what proves two
/// signers for a sound one.
pub(super) fn judge(report: &Data<ImportLine>) -> Exit {
    let failed = report.data.iter().filter(|line| line.status == "error").count();
    match failed {
        0 if unrecorded(report) == report.data.len() => Exit::Partly,
        0 if report.data.iter().any(|line| line.two_signers) => Exit::Partly,
        0 => Exit::Done,
        _ if failed == report.data.len() => Exit::Failed,
        _ => Exit::Partly,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let line = |status: &&str| ImportLine { status: (*status).to_owned(), ..ImportLine::default() };
        let report = |statuses: &[&str]| Data { data: statuses.iter().map(line).collect() };
        assert_eq!(judge(&report(&[])), Exit::Partly, "no validator");
        assert_eq!(judge(&report(&["merged", "unchanged"])), Exit::Done);
        assert_eq!(judge(&report(&["unchanged", "unchanged"])), Exit::Partly, "no record of anybody");
        assert_eq!(judge(&report(&["merged", "error"])), Exit::Partly);
        assert_eq!(judge(&report(&["error", "error"])), Exit::Failed);
    }
}
