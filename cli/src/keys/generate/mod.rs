//! `consigner keys generate`: derives validator keys from a mnemonic, and writes keystores and
//! deposit data.
//!
//! ```text
//! mnemonic (new or given) -> keys -> keystores, deposit data in --out -> with --import: into the cluster
//! ```
//! New files have mode 600 and are durable before anything is printed. Nothing is ever overwritten.

mod flags;
mod passphrase;
mod words;

use super::harden_or_warn;
use crate::console::Terminal;
use crate::enclave::describe_encryption;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Progress;
use consigner_base::durable;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_base::time::now_secs;
use consigner_client::job::{failed, usage};
use consigner_keys::generate::{
    ValidatorKeys, deposit_data_file_name, deposit_data_json, keystore_file_name, write_private,
};
use consigner_keys::keystore::{Kdf, Password};
use consigner_operator_cluster::beacons::Beacons;
use consigner_operator_keys::import::{BATCH, Importer, SendError};
use consigner_operator_keys::trust::Encryption;
use consigner_rules::PublicKey;
pub(super) use flags::GenerateArgs;
use flags::Plan;
use futures::StreamExt as _;
use passphrase::EarlierKeys;
use serde::Serialize;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// One new key.
#[derive(Debug, Serialize)]
struct GeneratedKey {
    index: u32,
    pubkey: PublicKey,
    keystore: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

/// The result of the command.
#[derive(Debug, Serialize)]
struct GenerateReport {
    data: Vec<GeneratedKey>,
    deposit_data: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    mnemonic_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<Encryption>,
}

pub(super) async fn main(args: GenerateArgs) -> CommandResult {
    harden_or_warn();
    let plan = args.plan().map_err(usage)?;

    // Checked first, so that a typo in the access flags does not leave keys generated but not
    // imported.
    let importer = if args.import {
        Some(prepare_importer(&args).await?)
    } else {
        None
    };

    let (keys, mut report, mnemonic) = generate_and_write(&args, &plan).await?;
    let mut exit = Exit::Done;
    if let Some(importer) = importer {
        exit = import(&importer, &keys, &mut report.data, &args.out).await;
        report.encryption = importer.weakest_encryption();
    }

    if args.access.json {
        print_json(&report, mnemonic.as_ref());
    } else {
        report.print();
    }
    Ok(exit)
}

/// Creates the importer and checks the nodes. Fails if the nodes are not trusted with secrets, but
/// not if they are merely unavailable: the keys can be imported later.
async fn prepare_importer(args: &GenerateArgs) -> CommandResult<Importer> {
    let client = args.access.admin_client()?;
    let mut importer = Importer::new(
        &client,
        args.enclave.trust(&args.access)?,
        args.justified.justification(),
        Beacons::connect(&client, &[]).await?,
    );

    match importer.check_and_rank_nodes(&Terminal::default()).await {
        Err(error @ SendError::Refused { .. }) => {
            Err(failed(format!("nothing was generated or sent: {error}")))
        }
        Ok(()) | Err(SendError::Call(_) | SendError::Down(_)) => Ok(importer),
    }
}

/// Imports the new keys. The files stay, so that a failed import can be repeated.
async fn import(
    importer: &Importer,
    keys: &[Arc<ValidatorKeys>],
    entries: &mut [GeneratedKey],
    out: &Path,
) -> Exit {
    let mut exit = Exit::Done;
    for (keys, entries) in keys.chunks(BATCH).zip(entries.chunks_mut(BATCH)) {
        let secrets: Vec<_> = keys.iter().map(|keys| keys.signing_key()).collect();
        let failure = match importer.send(&secrets, None, &[]).await {
            Ok(statuses) => {
                for (entry, result) in entries.iter_mut().zip(&statuses) {
                    entry.status = Some(result.status.clone());
                }
                statuses
                    .into_iter()
                    .find(|result| result.status == "error")
                    .map(|result| result.message.unwrap_or_default())
            }
            Err(error) => Some(one_line(&error)),
        };

        if let Some(failure) = failure {
            let out = output::shell_path(out);
            output::stderr_line(&format!(
                "not all keys are imported: {failure}. To retry, run: consigner keys import \
                 --from {out}"
            ));
            output::stderr_line(&format!("warning: {}", crate::console::MAY_SIGN_HERE));
            exit = Exit::Partly;
        }
    }

    exit
}

/// The mnemonic is kept out of the report's type, so that it cannot be printed by mistake.
fn print_json(report: &GenerateReport, mnemonic: Option<&Zeroizing<String>>) {
    let mut value = serde_json::to_value(report).unwrap_or_default();
    if let (Some(object), Some(words)) = (value.as_object_mut(), mnemonic) {
        object.insert("mnemonic".to_owned(), words.as_str().into());
    }
    output::json(&value);
}

/// The keys, the report, and a new mnemonic if it is to be printed.
type GenerateOutput = (
    Vec<Arc<ValidatorKeys>>,
    GenerateReport,
    Option<Zeroizing<String>>,
);

/// Generates the keys and writes all files.
async fn generate_and_write(args: &GenerateArgs, plan: &Plan) -> Result<GenerateOutput> {
    let mnemonic = words::read_or_generate(args)?;

    // Look for earlier keys only with an existing mnemonic; a new one cannot have any that would
    // show how the passphrase file was read.
    let earlier = args.mnemonic_file.is_some().then(|| EarlierKeys {
        out: &args.out,
        cluster: (args.import || args.access.flags_specify_cluster()).then_some(&args.access),
    });
    let seed = plan
        .passphrase
        .seed(&mnemonic.words, plan.indexes.start, earlier)
        .await?;

    let mut keys = Vec::new();
    let mut deposits = Vec::new();
    for index in plan.indexes.clone() {
        let validator = seed.validator(index)?;
        deposits.push(validator.deposit(&plan.terms)?);
        keys.push(Arc::new(validator));
    }

    create_private_dir(&args.out).with_context(|| args.out.display().to_string())?;
    let mut timestamp = now_secs();
    // Every file name contains the timestamp, so skip one that a run in the same second has used.
    while args.out.join(deposit_data_file_name(timestamp)).exists() {
        timestamp += 1;
    }

    let data = write_keystores(&keys, plan, &args.out, timestamp).await?;
    let deposit_data = args.out.join(deposit_data_file_name(timestamp));
    write_private(&deposit_data, deposit_data_json(&deposits).as_bytes())?;

    Ok((
        keys,
        GenerateReport {
            data,
            deposit_data,
            mnemonic_file: mnemonic.file,
            encryption: None,
        },
        mnemonic.shown,
    ))
}

/// Creates a directory that only its owner can access, and syncs its name to disk.
fn create_private_dir(path: &Path) -> std::io::Result<()> {
    if !path.is_dir() {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        durable::sync_parent(path)?;
    }
    Ok(())
}

async fn write_keystores(
    keys: &[Arc<ValidatorKeys>],
    plan: &Plan,
    out: &Path,
    time: u64,
) -> Result<Vec<GeneratedKey>> {
    let mut progress = Progress::new("written", "keystores", keys.len() as u64);
    let writes = keys.iter().map(|keys| {
        write_keystore(
            keys.clone(),
            plan.password.clone(),
            plan.kdf,
            out.join(keystore_file_name(keys, time)),
        )
    });

    let mut results = futures::stream::iter(writes).buffered(plan.threads.get());
    let mut entries = Vec::with_capacity(keys.len());
    while let Some(entry) = results.next().await {
        entries.push(entry?);
        progress.update(entries.len() as u64);
    }

    Ok(entries)
}

/// Encryption takes most of a second, so it runs on a blocking thread.
async fn write_keystore(
    keys: Arc<ValidatorKeys>,
    password: Password,
    kdf: Kdf,
    file: PathBuf,
) -> Result<GeneratedKey> {
    let write = move || {
        let keystore = keys.keystore(&password, kdf)?;
        write_private(&file, keystore.to_json().as_bytes())?;
        Ok(GeneratedKey {
            index: keys.index(),
            pubkey: keys.public_key(),
            keystore: file,
            status: None,
        })
    };

    tokio::task::spawn_blocking(write).await?
}

impl GenerateReport {
    fn print(&self) {
        let row = |entry: &GeneratedKey| {
            let keystore = entry.keystore.display().to_string();
            vec![
                entry.index.to_string(),
                entry.pubkey.to_string(),
                output::cell(entry.status.as_ref()),
                keystore,
            ]
        };

        output::print_table(
            &["INDEX", "VALIDATOR", "IMPORT", "KEYSTORE"],
            self.data.iter().map(row),
        );
        output::line(&format!(
            "{}: deposit data of {} validators",
            self.deposit_data.display(),
            self.data.len()
        ));

        self.encryption
            .map(describe_encryption)
            .into_iter()
            .for_each(output::line);
        if let Some(file) = &self.mnemonic_file {
            output::line(&format!(
                "{}: the mnemonic; move it to a safe place",
                file.display()
            ));
        }
    }
}
