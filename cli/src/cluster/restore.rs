//! `consigner cluster restore`. The work is in [`consigner_restore::first_node`].

use super::notices::notify_of_restore;
use super::restore_report::{describe, describe_blocks, describe_doubts, next_steps};
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::run::load_config;
use clap::Args;
use consigner_base::time::now_ms;
use consigner_client::job::usage;
use consigner_raft::restore::Combined;
use consigner_restore::first_node::{Request, restore};
use consigner_rules::PublicKey;
use consigner_status::ResumeAt;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreArgs {
    /// Configuration of the new cluster's first node, with a new cluster.id and an empty
    /// node.data-dir
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file written by `cluster backup`; may be repeated
    #[arg(long = "backup", value_name = "FILE", requires = "passphrase_files")]
    backups: Vec<PathBuf>,
    /// The backup's passphrase: one file for all backups, or one per backup in the same order
    #[arg(long = "passphrase-file", value_name = "FILE")]
    passphrase_files: Vec<PathBuf>,
    /// Data directory of a permanently stopped node of the old cluster; may be repeated. It is not
    /// modified
    #[arg(long = "survivor", value_name = "DATA_DIR")]
    survivors: Vec<PathBuf>,
    /// Accept a --survivor whose log has a digest that does not match its entries. Its histories
    /// are used; its keys and policy are used only if no other source has any
    #[arg(long, value_name = "DATA_DIR", requires = "survivors")]
    accept_digest_of: Vec<PathBuf>,
    /// An interchange file (EIP-3076), or a directory of them, with what has been signed elsewhere
    /// in the meantime
    #[arg(long = "interchange", value_name = "FILE|DIR")]
    interchanges: Vec<PathBuf>,
    /// A configuration file whose archive.postgres holds the old cluster's records; may be the file
    /// of --config
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
    /// Sign from this epoch on; `now` is the current epoch plus two. Without it, run
    /// `cluster resume` later
    #[arg(long, value_name = "EPOCH")]
    resume_at_epoch: Option<ResumeAt>,
    /// Trust the clock: accept an --interchange that is far ahead of it, and resume even if most
    /// validators have records slightly ahead of it
    #[arg(long)]
    allow_future: bool,
    /// Keys deleted after the backup (comma-separated): they sign elsewhere and are not restored
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    deleted: Vec<PublicKey>,
    /// A policy to replace the old cluster's, whose clients, hosts and addresses may belong to a
    /// site that is gone
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Restore keys from a backup or an old disk without asking; confirms that only the keys in
    /// --deleted were deleted since
    #[arg(long)]
    yes: bool,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster restore --config new/consigner.yaml --backup backup.consigner --passphrase-file backup.pass
  consigner cluster restore --config new/consigner.yaml --survivor /mnt/node3/data --resume-at-epoch now
  consigner cluster restore --config new/consigner.yaml --survivor /mnt/node2/data --survivor /mnt/node3/data \\
    --backup monday.consigner --backup tuesday.consigner --passphrase-file backup.pass --interchange since.json
  consigner cluster restore --config new/consigner.yaml --backup backup.consigner --passphrase-file backup.pass \\
    --archive new/consigner.yaml
  consigner cluster restore --config new/consigner.yaml --archive new/consigner.yaml

List every source that you still have. The most up-to-date one provides the keys and the policy.
Any source can raise a validator's watermarks, and none can lower them. Without --backup or
--survivor, no keys are restored. Use --deleted for keys that were deleted after the backup was
made, because they are signing elsewhere by now. docs/runbooks/restore.md describes the whole
procedure.
Exit codes: 0 restored, 1 refused and nothing written, 2 usage.";

pub(super) async fn main(args: &RestoreArgs) -> CommandResult {
    let passphrases = args.passphrase_files.len();
    if !args.backups.is_empty() && passphrases != 1 && passphrases != args.backups.len() {
        return Err(usage(
            "give one --passphrase-file for all backups, or one per backup in the same order",
        ));
    }

    if let Some(dir) = args
        .accept_digest_of
        .iter()
        .find(|dir| !args.survivors.contains(dir))
    {
        return Err(usage(format!(
            "--accept-digest-of {0}: also pass this directory as --survivor {0}",
            dir.display()
        )));
    }

    let loaded = load_config(&args.config)?;
    for remark in &loaded.remarks {
        output::stderr_line(remark);
    }

    crate::keys::harden_or_warn();
    let approve = |combined: &Combined| {
        if let Some(blocks) = describe_blocks(combined) {
            output::stderr_line(&format!("warning: {blocks}"));
        }
        match describe_doubts(combined, now_ms()) {
            Some(doubts) => require_confirmation(args.yes, &format!("{doubts}. Restore these?")),
            None => Ok(()),
        }
    };
    let report = restore(&args.request(), &loaded.config, approve, &notify_of_restore).await?;
    if args.json {
        output::json(&report);
    } else {
        output::line(&describe(&report));
        for (number, step) in (1..).zip(next_steps(&report)) {
            output::line(&format!("{number}. {step}"));
        }
    }
    Ok(Exit::Done)
}

impl RestoreArgs {
    fn request(&self) -> Request {
        Request {
            config: self.config.clone(),
            // A single passphrase is for all backups.
            backups: self
                .backups
                .iter()
                .cloned()
                .zip(self.passphrase_files.iter().cloned().cycle())
                .collect(),
            survivors: self.survivors.clone(),
            accept_digest_of: self.accept_digest_of.clone(),
            interchanges: self.interchanges.clone(),
            archive: self.archive.clone(),
            resume_at_epoch: self.resume_at_epoch,
            allow_future: self.allow_future,
            deleted: self.deleted.clone(),
            policy: self.policy.clone(),
        }
    }
}
