//! The flags of `consigner cluster restore`.

use clap::Args;
use consigner_raft::restore::ResumeAt;
use consigner_rules::PublicKey;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::cluster) struct RestoreArgs {
    /// Configuration of the first node of the new cluster: a new cluster.id, an empty node.data-dir
    #[arg(long, value_name = "FILE")]
    pub(super) config: PathBuf,
    /// A file written by `cluster backup`; may be repeated
    #[arg(long = "backup", value_name = "FILE", requires = "passphrase_files")]
    pub(super) backups: Vec<PathBuf>,
    /// The backup's passphrase: one file for all backups, or one for each in their order
    #[arg(long = "passphrase-file", value_name = "FILE")]
    pub(super) passphrase_files: Vec<PathBuf>,
    /// Data directory of a node of the old cluster, stopped for good; may be repeated. It is only
    /// read
    #[arg(long = "survivor", value_name = "DATA_DIR")]
    pub(super) survivors: Vec<PathBuf>,
    /// Accept a --survivor whose log has a digest that does not match its entries. Its histories
    /// count; its keys and policy are used only if no other source has any
    #[arg(long, value_name = "DATA_DIR", requires = "survivors")]
    pub(super) accept_digest_of: Vec<PathBuf>,
    /// An interchange file (EIP-3076), or a directory of them, with what was signed elsewhere since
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
    /// Trust the clock: accept an --interchange far ahead of it, and resume although most
    /// validators are slightly ahead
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

List every remaining source: the most advanced one provides keys and policy, and any can raise a history but none lowers
one. Without a backup or a survivor no key is restored. A key that was deleted after the backup was made signs elsewhere by
now: name it with --deleted. docs/runbooks/restore.md goes through a whole restore.
Exit codes: 0 restored, 1 refused and nothing written, 2 usage.";
