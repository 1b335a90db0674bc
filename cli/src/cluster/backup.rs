//! `consigner cluster backup` and `consigner cluster backup verify`.
//!
//! The backup is encrypted locally, so the nodes never learn the passphrase. The written file is
//! read back and compared before success is reported.

use super::backup_contents::Contents;
use super::backup_dir;
use super::backup_fetched::{Fetched, Reading};
use super::backup_keys::{MasterKeyArgs, NeededKey, needed_keys};
use crate::access::AccessArgs;
use crate::cluster::notices::notify_of_restore;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::progress::Busy;
use bytes::Bytes;
use clap::{Args, Subcommand};
use consigner_base::error::{Context as _, Result};
use consigner_base::time::{format_ms, now_ms};
use consigner_base::{bail, durable};
use consigner_client::cross_check::backup;
use consigner_client::job::{failed, usage};
use consigner_keys::backup::{BackupPassphrase, decrypt, encrypt};
use consigner_raft::{BackupSummary, Maxima, read_backup};
use consigner_restore::backup::{read_and_decrypt, read_passphrase};
use consigner_rules::State;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    #[command(flatten)]
    access: AccessArgs,
    /// File to write, which must not exist yet; or a directory, in which the file is named after
    /// the current time
    #[arg(long, value_name = "FILE|DIR", required = true)]
    to: Option<PathBuf>,
    /// After a fully checked backup into a directory, keep only this many of the automatically named
    /// backups there. An older backup is kept too if it has a key or a history that the newer ones
    /// lack
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// File with the passphrase, 16 bytes or more, readable only by its owner (chmod 600)
    #[arg(long, value_name = "FILE", required = true)]
    passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Decrypt a backup, check all of it, and report or test its master key
    #[command(after_help = EXAMPLES)]
    Verify(VerifyArgs),
}

#[derive(Debug, Args)]
struct VerifyArgs {
    /// The backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// File with its passphrase
    #[arg(long, value_name = "FILE")]
    passphrase_file: PathBuf,
    #[command(flatten)]
    master_key: MasterKeyArgs,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster backup --dir cluster --to backup.consigner --passphrase-file backup.pass
  consigner cluster backup --profile backup --to /var/backups/consigner --keep 30 --passphrase-file backup.pass
  consigner cluster backup verify backup.consigner --passphrase-file backup.pass --key-file cluster/sealing.key

The file holds sealed keys, histories and the policy, but no plaintext keys. Signing with its
keys requires both the passphrase and the cluster's master key (key file, KMS or Vault), so keep
those apart from the backup. The cluster keeps signing during a backup.
The backup of a newer cluster is saved with a warning that says what could not be checked, and
--keep then deletes nothing. Only a newer program can verify it.
Exit codes: 0 the backup is good, or saved with that warning, 1 it is not, 2 usage, 3 it is saved, but the
cluster has threshold keys and no second node confirms it.";

pub(super) async fn main(args: &BackupArgs) -> CommandResult {
    if let Some(BackupCommand::Verify(args)) = &args.command {
        return verify(args).await;
    }

    let (Some(to), Some(passphrase_file)) = (&args.to, &args.passphrase_file) else {
        return Ok(Exit::Usage);
    };
    if args.keep.is_some() && !to.is_dir() {
        return Err(usage(format!(
            "--keep requires --to to be an existing directory, but {} is not one: create it first",
            to.display()
        )));
    }

    let file = if to.is_dir() {
        backup_dir::new_backup_path(to, now_ms())
    } else {
        to.clone()
    };
    let client = args.access.admin_client()?;
    let passphrase = Arc::new(read_new_passphrase(passphrase_file)?);
    if file.exists() {
        return Err(failed(format!(
            "{} exists; a backup never overwrites a file",
            file.display()
        )));
    }

    let mut doubts = Vec::new();
    let fetched = Busy::at("fetching the backup").wait(backup::fetch(&client));
    let Fetched { content, reading } = fetched.await?.take(&mut doubts);
    write_backup(&file, &passphrase, content).await?;
    if !doubts.is_empty() {
        report_unconfirmed(&file, &doubts, args.access.json);
        return Ok(Exit::Partly);
    }

    let (summary, state) = match reading {
        Reading::Complete(summary, state) => (summary, state),
        Reading::Newer(newer) => {
            newer.report(&file, args.access.json);
            if args.keep.is_some() {
                output::stderr_line(&format!(
                    "warning: --keep deletes no older backup until this program is upgraded, so {} \
                     keeps growing",
                    to.display()
                ));
            }
            return Ok(Exit::Done);
        }
    };
    print_summary(&file, &summary, &state, false, args.access.json);

    // Do not prune after a backup without keys: deleting all of them may have been a mistake.
    if let Some(keep) = args.keep.filter(|_| summary.keys > 0) {
        backup_dir::prune(to, (&file, Contents::of(&state)), keep, |old| {
            let (content, _) = decrypt(&passphrase, &read_file(old)?)?;
            Ok(Contents::of(&read_backup(&content)?.1))
        })?;
    }
    Ok(Exit::Done)
}

fn report_unconfirmed(file: &Path, doubts: &[String], json: bool) {
    if json {
        output::json(&serde_json::json!({"file": file, "doubts": doubts}));
    }
    output::stderr_line(&format!(
        "{} is saved, but it is only one node's word, so no older backup is deleted: {}",
        file.display(),
        doubts.join("; ")
    ));
}

fn read_new_passphrase(passphrase_file: &Path) -> Result<BackupPassphrase> {
    let passphrase = read_passphrase(passphrase_file)?;
    // Only a warning: a nightly backup must not fail over this.
    if !passphrase.uses_single_line() {
        output::stderr_line(&format!(
            "warning: {} is not a single line of at least 16 characters, so its raw bytes are \
             used as the passphrase. Keep this exact file to decrypt the backup",
            passphrase_file.display()
        ));
    }
    Ok(passphrase)
}

async fn write_backup(
    file: &Path,
    passphrase: &Arc<BackupPassphrase>,
    content: Bytes,
) -> Result<()> {
    let passphrase = Arc::clone(passphrase);
    let encrypted = tokio::task::spawn_blocking(move || encrypt(&passphrase, &content)).await;
    let Ok(encrypted) = encrypted else {
        bail!("the encryption of the backup panicked")
    };
    let ciphertext = encrypted.with_context(|| file.display().to_string())?;

    durable::create(file, &ciphertext, durable::SECRET)
        .with_context(|| format!("{} cannot be written", file.display()))?;

    if read_file(file)? != ciphertext {
        bail!(
            "{} does not match what was written to it and is not a valid backup",
            file.display()
        );
    }
    Ok(())
}

async fn verify(args: &VerifyArgs) -> CommandResult {
    let content = read_and_decrypt(
        &args.file,
        &read_passphrase(&args.passphrase_file)?,
        &notify_of_restore,
    )?;
    let (summary, state) =
        read_backup(&content).with_context(|| args.file.display().to_string())?;
    let keys_opened = args
        .master_key
        .check_can_unseal(&state, summary.identity.cluster_id)
        .await?;

    print_summary(&args.file, &summary, &state, keys_opened, args.json);
    Ok(Exit::Done)
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("{} cannot be read", path.display()))
}

fn print_summary(
    file: &Path,
    summary: &BackupSummary,
    state: &State,
    keys_opened: bool,
    json: bool,
) {
    let master_keys = needed_keys(state);
    if json {
        return output::json(&serde_json::json!({
            "file": file, "backup": summary, "master_keys": master_keys, "keys_opened": keys_opened,
        }));
    }

    let BackupSummary {
        identity,
        position,
        keys,
        records,
        digest,
        members,
        taken_at_ms,
        node,
        version,
        ..
    } = summary;

    let position_text = position.map_or_else(
        || "nothing".to_owned(),
        |position| format!("index {} of term {}", position.index, position.term),
    );

    output::line(&format!("{}: the backup is good", file.display()));
    output::line(&format!(
        "  cluster   {} of {} members, network {}",
        identity.cluster_id,
        members.len(),
        identity.network
    ));
    output::line(&format!("  chain     {}", identity.genesis_validators_root));
    output::line(&format!(
        "  up to     {position_text}, {records} records, digest {digest}"
    ));
    output::line(&format!(
        "  made      {} by node {node}, version {version}",
        format_ms(*taken_at_ms)
    ));
    let shared = state.shared_key_count();
    output::line(&format!(
        "  keys      {} sealed",
        keys.saturating_sub(shared)
    ));
    if shared > 0 {
        output::line(&format!(
            "  shares    {shared} threshold keys are NOT in this backup: keep their keystores"
        ));
    }

    if master_keys.is_empty() {
        output::line("  master    none is needed: this backup has no whole keys");
    }
    for NeededKey { sealer, name } in master_keys {
        let name = name.unwrap_or_else(|| "unknown to this build".to_owned());
        let test_result = if keys_opened {
            "opens them"
        } else {
            "not tried: use `verify` with --key-file or --config"
        };
        output::line(&format!("  master    {name} ({sealer}), {test_result}"));
    }
    output::line(&format!("  signed    {}", describe_maxima(&summary.maxima)));
}

/// Describes the highest slot and epochs.
pub(super) fn describe_maxima(maxima: &Maxima) -> String {
    let mark = |mark: Option<u64>| mark.map_or_else(|| "none".to_owned(), |mark| mark.to_string());
    let Maxima {
        validators,
        slot,
        source,
        target,
    } = maxima;
    format!(
        "{validators} histories; greatest slot {}, source epoch {}, target epoch {}",
        mark(*slot),
        mark(*source),
        mark(*target)
    )
}
