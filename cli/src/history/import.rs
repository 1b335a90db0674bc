//! `consigner history import`: interchange files, or the database of Web3Signer.

use super::import_report::{count_without_records, exit_code, print_import_report};
#[cfg(feature = "postgres")]
use super::web3signer;
use crate::access::AccessArgs;
use crate::console::warn_of_database;
use crate::exit::CommandResult;
use crate::progress::Busy;
use crate::{doubts, output};
use clap::Args;
use consigner_client::cross_check::{Checked, history};
use consigner_client::{CallError, CheckedClient};
use consigner_operator_keys::history::read_histories;
use consigner_rules::interchange::{Interchange, Warning};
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

/// Of more records than these, about 36 MB, only the newest are sent. A node needs several times that memory for them.
const SENT_RECORDS_MAX: usize = 250_000;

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

    let mut file =
        Busy::at("reading the history").run(|| read_histories(&args.from, &warn_of_database))?;
    let mut doubts = Vec::new();
    let upload = upload(&client, &mut file, args.allow_future);
    let mut report = Busy::at("merging the history")
        .wait(upload)
        .await?
        .take(&mut doubts);
    add_own_findings(&mut report, &file);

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

/// Sends the file in one request, so that the node takes or refuses it as a whole. It is condensed if it is large,
/// and down to its maxima if the node has too little memory for more.
async fn upload(
    client: &CheckedClient,
    file: &mut Interchange,
    allow_future: bool,
) -> Result<Checked<Data<ImportedHistory>>, CallError> {
    file.condense(SENT_RECORDS_MAX);
    let mut result = history::import(client, file.to_json().into(), allow_future).await;
    if let Err(CallError::Status {
        status: StatusCode::PAYLOAD_TOO_LARGE,
        ..
    }) = result
    {
        file.condense(0);
        result = history::import(client, file.to_json().into(), allow_future).await;
    }

    if file
        .validators()
        .values()
        .any(|records| records.omitted.records > 0)
    {
        output::stderr_line(
            "the file is large: only the newest records of each validator are sent, since only those \
             are kept",
        );
    }
    result
}

/// Adds what the node cannot know, because it has received neither the unusable roots nor the omitted records.
fn add_own_findings(report: &mut Data<ImportedHistory>, file: &Interchange) {
    for validator in &mut report.data {
        let key = validator.pubkey.parse().ok();
        let Some(records) = key.and_then(|key| file.validators().get(&key)) else {
            continue;
        };

        let count = records.unusable_roots;
        let unusable = (count > 0).then_some(Warning::UnusableRoots { count });
        for warning in records.omitted.warnings.iter().chain(&unusable) {
            validator.message.push_str(&format!("; warning: {warning}"));
        }
        if records.omitted.two_signers && !validator.two_signers {
            validator.two_signers = true;
            validator
                .message
                .push_str("; two signers ran with this key: stop one of them");
        }
    }
}
