//! `consigner history import`: interchange files, or the database of Web3Signer.

use super::import_report::{count_without_records, exit_code, print_import_report};
#[cfg(feature = "postgres")]
use super::web3signer;
use crate::access::AccessArgs;
use crate::console::warn_of_database;
use crate::exit::CommandResult;
use crate::{doubts, output};
use clap::Args;
use consigner_client::cross_check::{Checked, history};
use consigner_client::{CallError, CheckedClient};
use consigner_operator_keys::history::read_histories;
use consigner_rules::interchange::{Interchange, ValidatorReport, Warning};
use consigner_wire::{Data, ImportedHistory};
use http::StatusCode;
use std::path::PathBuf;

const EXAMPLES: &str = "Examples:
  consigner history import --dir cluster --from history.json
  consigner history import --dir cluster --from ./one-file-per-key
  consigner history import --dir cluster --web3signer-db postgres://signer@db.example:5432/web3signer \\
      --db-ca ca.pem --db-cert signer.pem --db-key signer-key.pem --db-password-file password

Stop the old signer first: the cluster will not know what that signer signs after its history was
read. `consigner keys take-over` moves validators out of a Web3Signer that keeps running.

Exit codes: 0 all validators merged, 1 nothing merged, 2 usage, 3 done in part (each item
reported), no record was found, a key was used by two signers, or too few holders of threshold keys
have taken the history.";

/// The largest file that is sent unreduced; a node accepts 256 MiB.
const SENT_BYTES_MAX: usize = 200 << 20;

/// `consigner history import`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Interchange files (EIP-3076), or a directory of them
    #[arg(long, value_name = "FILE|DIR", num_args = 1..)]
    #[cfg_attr(
        feature = "postgres",
        arg(
            required_unless_present = "web3signer_db",
            conflicts_with = "web3signer_db"
        )
    )]
    #[cfg_attr(not(feature = "postgres"), arg(required = true))]
    from: Vec<PathBuf>,
    /// Accept a history that ends far ahead of the clock: its validators sign nothing until then
    #[arg(long, requires = "from")]
    allow_future: bool,
    #[cfg(feature = "postgres")]
    #[command(flatten)]
    db: web3signer::DbArgs,
    /// Adopt Web3Signer's high watermark even if the cluster holds keys; it then applies to those
    /// keys too
    #[cfg(feature = "postgres")]
    #[arg(long, requires = "web3signer_db")]
    high_watermark: bool,
}

pub(super) async fn main(args: ImportArgs) -> CommandResult {
    let client = args.access.admin_client()?;
    #[cfg(feature = "postgres")]
    if args.db.is_specified() {
        return web3signer::main(&args.access, &args.db, args.high_watermark, &client).await;
    }

    let file = read_histories(&args.from, &warn_of_database)?;
    let mut doubts = Vec::new();
    let mut report = upload(&client, &file, args.allow_future)
        .await?
        .take(&mut doubts);
    add_unusable_root_warnings(&mut report, &file);

    if !args.access.print_if_json(&report) {
        print_import_report(&report);
    }

    if report.data.is_empty() {
        output::stderr_line(
            "WARNING: the file names no validator, so it provides no signing history",
        );
    }
    if let unrecorded @ 1.. = count_without_records(&report) {
        output::stderr_line(&format!(
            "WARNING: the file has no record at all of {unrecorded} validators: nothing is known \
             of what they signed. Web3Signer exports such a file after `watermark-repair`. In \
             that case, import from its database instead, with --web3signer-db"
        ));
    }

    Ok(doubts::conclude(exit_code(&report), &doubts))
}

/// Sends the file, or its reduced form if it is too large for the node.
async fn upload(
    client: &CheckedClient,
    file: &Interchange,
    allow_future: bool,
) -> Result<Checked<Data<ImportedHistory>>, CallError> {
    let text = file.to_json();
    if text.len() <= SENT_BYTES_MAX {
        match history::import(client, text.into(), allow_future).await {
            Err(CallError::Status {
                status: StatusCode::PAYLOAD_TOO_LARGE,
                ..
            }) => {}
            result => return result,
        }
    }

    history::import(client, reduced_text(file).into(), allow_future).await
}

/// The records that a node would keep.
fn reduced_text(file: &Interchange) -> String {
    output::stderr_line(
        "the file is large: only the newest records of each validator are sent, since only those \
         are kept",
    );
    let mut reduced = Interchange::minimal(*file.genesis_validators_root(), file.reduce());
    // The node must still see validators without records, and any proof of two signers.
    let needs_all_records =
        |report: &ValidatorReport| report.two_signers || report.blocks + report.attestations == 0;
    for (report, (key, records)) in file.report().iter().zip(file.validators()) {
        if needs_all_records(report) {
            reduced.records_mut(*key).clone_from(records);
        }
    }

    reduced.to_json()
}

/// Adds warnings about unusable signing roots. The node cannot warn about them, because it receives
/// those records with the root already removed.
fn add_unusable_root_warnings(report: &mut Data<ImportedHistory>, file: &Interchange) {
    for validator in &mut report.data {
        let records = validator
            .pubkey
            .parse()
            .ok()
            .and_then(|key| file.validators().get(&key));
        if let Some(count @ 1..) = records.map(|records| records.unusable_roots) {
            validator
                .message
                .push_str(&format!("; warning: {}", Warning::UnusableRoots { count }));
        }
    }
}
