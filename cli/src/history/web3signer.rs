//! `consigner history import --web3signer-db`: imports signing records straight from Web3Signer's
//! database.
//!
//! The database is read once, over verified TLS, and imported like an interchange file.
//!
//! If both Web3Signer and the cluster have a high watermark, the lower one applies, so that no
//! limit is lost in the move. A cluster that already holds keys adopts Web3Signer's high watermark
//! only on request, because operators often set it just to stop Web3Signer.

use super::import_report::{exit_code, print_import_report};
use super::watermark_report::note_limit_of_high_watermark;
use crate::access::AccessArgs;
use crate::exit::{CommandResult, Exit};
use crate::{doubts, output};
use clap::Args;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_client::CheckedClient;
use consigner_client::cross_check::Checked;
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_client::job::usage;
use consigner_node::files;
use consigner_operator_keys::moves::{database_warnings, describe_validators};
use consigner_postgres::web3signer::{
    self, PasswordSource, ServerProof, SignerRecords, Web3SignerDb,
};
use consigner_rules::PublicKey;
use consigner_rules::command::HighWatermark;
use consigner_rules::interchange::Interchange;
use consigner_wire::{Data, HighMark, ImportedHistory};
use serde_json::json;
use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

/// A database whose newest record is older than this many epochs (five hours on mainnet) may be a
/// stale copy.
const AGE_EPOCHS_MAX: u64 = 50;

/// The flags that name Web3Signer's database and say how to connect to it.
#[derive(Debug, Args)]
pub(crate) struct DbArgs {
    /// Web3Signer's database (Postgres, schema version 12)
    #[arg(long, value_name = "postgres://USER@HOST:PORT/DATABASE")]
    web3signer_db: Option<String>,
    /// CA certificates that issued the database's certificate, PEM
    #[arg(long, value_name = "FILE", requires = "web3signer_db")]
    db_ca: Option<PathBuf>,
    /// Client certificate for the database, PEM
    #[arg(long, value_name = "FILE", requires = "db_key", requires = "db_ca")]
    db_cert: Option<PathBuf>,
    /// Its private key, PEM
    #[arg(long, value_name = "FILE", requires = "db_cert")]
    db_key: Option<PathBuf>,
    /// File with the database's password; only its owner may read it
    #[arg(long, value_name = "FILE", requires = "web3signer_db")]
    db_password_file: Option<PathBuf>,
    /// Connect without TLS: anyone on the network path can then remove records from the history
    #[arg(long, requires = "web3signer_db", conflicts_with = "db_ca")]
    db_insecure: bool,
    /// Time limit for reading the whole database
    #[arg(
        long,
        value_name = "TIME",
        default_value = "10min",
        requires = "web3signer_db"
    )]
    #[arg(value_parser = crate::durations::parse_seconds)]
    db_timeout: Duration,
}

impl DbArgs {
    /// Whether a database was named.
    pub(super) const fn is_specified(&self) -> bool {
        self.web3signer_db.is_some()
    }

    /// The database that the flags name.
    pub(crate) fn database(&self) -> CommandResult<Web3SignerDb> {
        let database = self.to_config().map_err(usage)?;
        if database.server == ServerProof::None {
            output::stderr_line("WARNING: connecting to the database without TLS, as requested");
        }
        Ok(database)
    }

    fn to_config(&self) -> Result<Web3SignerDb> {
        let url = self.web3signer_db.clone().unwrap_or_default();
        let server = match (&self.db_ca, self.db_insecure) {
            (Some(ca), _) => {
                let identity = self.db_cert.clone().zip(self.db_key.clone());
                ServerProof::Tls {
                    ca: ca.clone(),
                    identity,
                }
            }
            (None, true) => ServerProof::None,
            (None, false) => {
                bail!(
                    "cannot authenticate the database: give --db-ca (or accept the risk with \
                     --db-insecure)"
                )
            }
        };

        // Refuse secrets that other users can read.
        for secret in self.db_password_file.iter().chain(&self.db_key) {
            files::open_private(secret)?;
        }
        let password = self
            .db_password_file
            .clone()
            .map_or(PasswordSource::None, PasswordSource::File);

        Ok(Web3SignerDb {
            url,
            password,
            server,
            deadline: self.db_timeout,
        })
    }
}

/// Imports the database. `adoption_requested` is the flag `--high-watermark`.
pub(super) async fn main(
    access: &AccessArgs,
    args: &DbArgs,
    adoption_requested: bool,
    client: &CheckedClient,
) -> CommandResult {
    let records = web3signer::read(&args.database()?).await?;
    let warnings = import_warnings(&records);
    for warning in &warnings {
        output::stderr_line(&format!("WARNING: {warning}"));
    }

    let mut doubts = Vec::new();
    let report = import(client, &records).await?.take(&mut doubts);
    let adopted_limit = match records.high_watermark {
        Some(limit) => Some(adopt_high_watermark(client, limit, adoption_requested).await),
        None => None,
    };

    print_result(access, &report, adopted_limit.as_ref(), &warnings);
    Ok(
        match (
            doubts::conclude(exit_code(&report), &doubts),
            &adopted_limit,
        ) {
            (Exit::Done, Some(Err(_))) => Exit::Partly,
            (exit, _) => exit,
        },
    )
}

/// Signs that the database lacks signatures, or that its keys still sign elsewhere.
fn import_warnings(records: &SignerRecords) -> Vec<String> {
    let mut warnings = database_warnings(records, AGE_EPOCHS_MAX);
    if records.other_sessions > 0 {
        warnings.push(format!(
            "{} other sessions are connected to this database: if one is Web3Signer, stop it and import again",
            records.other_sessions
        ));
    }

    let disabled = records
        .validators
        .iter()
        .filter(|validator| !validator.enabled);
    let disabled: Vec<PublicKey> = disabled.map(|validator| validator.public_key).collect();
    if !disabled.is_empty() {
        warnings.push(format!(
            "{} are disabled in this database: their keys may have been moved to another signer that still uses them",
            describe_validators(&disabled)
        ));
    }

    let unrecorded = records
        .validators
        .iter()
        .filter(|validator| validator.history.is_none())
        .count();
    if unrecorded > 0 {
        warnings.push(format!(
            "{unrecorded} validators have no record at all: nothing is known of what they signed"
        ));
    }

    warnings
}

/// Imports the histories, and returns a result for each validator in the database.
///
/// Uses the same API call as a file import, so that authorization, auditing and the check of the
/// genesis validators root are the same.
async fn import(
    client: &CheckedClient,
    records: &SignerRecords,
) -> Result<Checked<Data<ImportedHistory>>> {
    let checked = match &records.genesis_validators_root {
        Some(root) => {
            let histories = records
                .validators
                .iter()
                .filter_map(|validator| validator.history.clone());
            let text = Interchange::minimal(*root, histories).to_json();
            history::import(client, text.into(), false).await?
        }
        None => Checked::sure(Data::default()),
    };
    Ok(checked.map(|mut report| {
        // The node saw only each validator's maxima, so report the database's record counts instead.
        // Errors and warnings about two signers are kept.
        let record_counts: HashMap<String, (i64, i64)> = records
            .validators
            .iter()
            .map(|validator| {
                (
                    validator.public_key.to_string(),
                    (validator.blocks, validator.attestations),
                )
            })
            .collect();
        for imported in report
            .data
            .iter_mut()
            .filter(|imported| imported.status != "error" && !imported.two_signers)
        {
            let (blocks, attestations) = record_counts
                .get(&imported.pubkey)
                .copied()
                .unwrap_or_default();
            imported.message =
                format!("blocks {blocks}, attestations {attestations}, and low watermarks");
        }

        for validator in &records.validators {
            if validator.history.is_none() {
                let pubkey = validator.public_key.to_string();
                report
                    .data
                    .push(not_imported(&pubkey, "unchanged", "no records"));
            }
        }
        for reason in &records.unreadable {
            report.data.push(not_imported("-", "error", reason));
        }

        report
    }))
}

/// The result for a validator that was not sent to the cluster.
fn not_imported(pubkey: &str, status: &str, message: &str) -> ImportedHistory {
    ImportedHistory {
        pubkey: pubkey.to_owned(),
        status: status.to_owned(),
        message: message.to_owned(),
        ..ImportedHistory::default()
    }
}

/// Adopts Web3Signer's high watermark. For epoch and slot separately, the lower of Web3Signer's and
/// the cluster's value is used.
async fn adopt_high_watermark(
    client: &CheckedClient,
    mut limit: HighWatermark,
    adoption_requested: bool,
) -> Result<HighMark> {
    let watermarks = history::watermarks(client, &KeySelection::All)
        .await?
        .certain()?;
    let current = watermarks.high_watermark;

    if let Some(current) = &current {
        limit.epoch = limit.epoch.min(current.epoch.parse().unwrap_or(u64::MAX));
        limit.slot = limit.slot.min(current.slot.parse().unwrap_or(u64::MAX));
    }
    let wanted = HighMark {
        epoch: limit.epoch.to_string(),
        slot: limit.slot.to_string(),
    };

    if current.as_ref() == Some(&wanted) {
        return Ok(wanted);
    }
    if !adoption_requested && watermarks.data.iter().any(|validator| validator.held) {
        bail!(
            "the cluster holds keys, and this high watermark would stop them from signing at \
             epoch {} and slot {}; to adopt the high watermark anyway, repeat the command with \
             --high-watermark",
            wanted.epoch,
            wanted.slot
        );
    }

    note_limit_of_high_watermark(client);
    history::set_high_watermark(client, Some(&wanted), false)
        .await?
        .certain()?;
    Ok(wanted)
}

fn print_result(
    access: &AccessArgs,
    report: &Data<ImportedHistory>,
    adopted_limit: Option<&Result<HighMark>>,
    warnings: &[String],
) {
    let high_json = match adopted_limit {
        Some(Ok(limit)) => json!({"status": "set", "epoch": limit.epoch, "slot": limit.slot}),
        Some(Err(error)) => json!({"status": "error", "message": error.to_string()}),
        None => serde_json::Value::Null,
    };

    let result = json!({"data": report.data, "high_watermark": high_json, "warnings": warnings});
    if access.print_if_json(&result) {
        return;
    }

    print_import_report(report);
    match adopted_limit {
        Some(Ok(limit)) => {
            output::line(&format!(
                "high watermark: epoch {}, slot {}: nothing at or above it is signed",
                limit.epoch, limit.slot
            ));
        }
        Some(Err(error)) => output::stderr_line(&format!(
            "Web3Signer's high watermark was not adopted: {error}"
        )),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::os::unix::fs::PermissionsExt as _;

    fn args(ca: Option<&str>, insecure: bool) -> DbArgs {
        DbArgs {
            web3signer_db: Some("postgres://signer@db/web3signer".to_owned()),
            db_ca: ca.map(PathBuf::from),
            db_cert: None,
            db_key: None,
            db_password_file: None,
            db_insecure: insecure,
            db_timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn a_database_proves_who_it_is_unless_the_operator_insists() {
        assert!(
            args(None, false)
                .to_config()
                .err()
                .unwrap()
                .to_string()
                .contains("--db-insecure")
        );
        assert_eq!(
            args(None, true).to_config().ok().unwrap().server,
            ServerProof::None
        );
        let strict = ServerProof::Tls {
            ca: "ca.pem".into(),
            identity: None,
        };
        assert_eq!(
            args(Some("ca.pem"), false).to_config().ok().unwrap().server,
            strict
        );
    }

    #[test]
    fn a_password_that_others_can_read_is_not_taken() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "hunter2\n").unwrap();
        let mode =
            |mode| std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        let parse = || {
            DbArgs {
                db_password_file: Some(file.clone()),
                ..args(None, true)
            }
            .to_config()
        };

        mode(0o644);
        assert!(parse().err().unwrap().to_string().contains("chmod 600"));
        mode(0o600);
        assert_eq!(
            parse().ok().unwrap().password,
            PasswordSource::File(file.clone())
        );
    }
}
