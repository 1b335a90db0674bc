//! The flags of `consigner cluster restore`.

use clap::Args;
use consigner_rules::PublicKey;
use consigner_status::ResumeAt;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::cluster) struct RestoreArgs {
    /// Configuration of the new cluster's first node, with a new cluster.id and an empty
    /// node.data-dir
    #[arg(long, value_name = "FILE")]
    pub(super) config: PathBuf,
    /// A file written by `cluster backup`; may be repeated
    #[arg(long = "backup", value_name = "FILE", requires = "passphrase_files")]
    pub(super) backups: Vec<PathBuf>,
    /// The backup's passphrase: one file for all backups, or one per backup in the same order
    #[arg(long = "passphrase-file", value_name = "FILE")]
    pub(super) passphrase_files: Vec<PathBuf>,
    /// Data directory of a permanently stopped node of the old cluster; may be repeated. It is not
    /// modified
    #[arg(long = "survivor", value_name = "DATA_DIR")]
    pub(super) survivors: Vec<PathBuf>,
    /// Accept a --survivor whose log has a digest that does not match its entries. Its histories
    /// are used; its keys and policy are used only if no other source has any
    #[arg(long, value_name = "DATA_DIR", requires = "survivors")]
    pub(super) accept_digest_of: Vec<PathBuf>,
    /// An interchange file (EIP-3076), or a directory of them, with what has been signed elsewhere
    /// in the meantime
    #[arg(long = "interchange", value_name = "FILE|DIR")]
    pub(super) interchanges: Vec<PathBuf>,
    /// A configuration file whose archive.postgres holds the old cluster's records; may be the file
    /// of --config
    #[arg(long, value_name = "FILE")]
    pub(super) archive: Option<PathBuf>,
    /// Sign from this epoch on; `now` is the current epoch plus two. Without it, run
    /// `cluster resume` later
    #[arg(long, value_name = "EPOCH")]
    pub(super) resume_at_epoch: Option<ResumeAt>,
    /// Trust the clock: accept an --interchange that is far ahead of it, and resume even if most
    /// validators have records slightly ahead of it
    #[arg(long)]
    pub(super) allow_future: bool,
    /// Keys deleted after the backup (comma-separated): they sign elsewhere and are not restored
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    pub(super) deleted: Vec<PublicKey>,
    /// A policy to replace the old cluster's, whose clients, hosts and addresses may belong to a
    /// site that is gone
    #[arg(long, value_name = "FILE")]
    pub(super) policy: Option<PathBuf>,
    /// Restore keys from a backup or an old disk without asking; confirms that only the keys in
    /// --deleted were deleted since
    #[arg(long)]
    pub(super) yes: bool,
    /// Print JSON for scripts
    #[arg(long)]
    pub(super) json: bool,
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
