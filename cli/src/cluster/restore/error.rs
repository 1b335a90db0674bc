//! Why nothing was restored. Nothing was written then.

use super::super::backup::BackupFault;
use crate::Exit;
use crate::history::HistoryFileError;
use consigner_keys::backup::ResealError;
use consigner_net::tls::TlsError;
use consigner_node::serve::network::ChainError;
use consigner_node::serve::sealers::SealersError;
use consigner_raft::restore::{FarAhead, FloorError};
use consigner_rules::interchange::InterchangeError;
use consigner_rules::network::OtherNetwork;
use consigner_rules::primitives::ClusterId;

#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreError {
    /// A source, the clock, the old cluster or the new data directory.
    #[error("{0}")]
    Failed(consigner_base::error::Error),
    /// The chain of the configuration.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The file of a backup.
    #[error(transparent)]
    Backup(#[from] BackupFault),
    /// Old members are asked with it.
    #[error("the certificate of this node (peer.tls)")]
    PeerTls(#[from] TlsError),
    /// An interchange file cannot be read.
    #[error(transparent)]
    Read(#[from] HistoryFileError),
    /// An interchange file of another chain.
    #[error("{name}")]
    Interchange {
        /// The file.
        name: String,
        /// What is wrong with it.
        source: InterchangeError,
    },
    /// The file that is to say where the archive is.
    #[error("{0} cannot be used to find the archive; why stands above")]
    ArchiveConfig(String),
    /// It names no database.
    #[error("{0} names no database (archive.postgres.url); segments of old nodes come with --survivor")]
    NoArchive(String),
    /// This binary cannot read it.
    #[cfg(not(feature = "postgres"))]
    #[error("this program was built without Postgres (feature `postgres`)")]
    NoPostgres,
    /// The archive cannot be read.
    #[cfg(feature = "postgres")]
    #[error(
        "{name}: with another source the restore goes on without --archive, and the floor stands for what the archive knew"
    )]
    Archive {
        /// Where it is.
        name: String,
        /// Why not.
        source: consigner_storage::archive::ArchiveError,
    },
    /// It is another cluster's.
    #[cfg(feature = "postgres")]
    #[error("the archive {name} holds nothing of cluster {cluster}")]
    NotInArchive {
        /// Where it is.
        name: String,
        /// The old cluster.
        cluster: ClusterId,
    },
    /// It is nobody's yet.
    #[cfg(feature = "postgres")]
    #[error("the archive {0} holds nothing of any cluster")]
    EmptyArchive(String),
    /// The configuration still names the old cluster.
    #[error(
        "cluster.id of the configuration is {0}, that of the lost cluster: a restored cluster needs a new one, so that no \
         old node can ever talk to it (16 random bytes, e.g. `openssl rand -hex 16`)"
    )]
    SameCluster(ClusterId),
    /// Another chain.
    #[error("{name} signs for the chain of another network than the configuration names")]
    OtherChain {
        /// The source.
        name: String,
        /// Both networks, and how they differ.
        source: OtherNetwork,
    },
    /// The floor.
    #[error("--resume-at-epoch")]
    Floor(#[from] FloorError),
    /// The sealers of the configuration.
    #[error(transparent)]
    Sealers(#[from] SealersError),
    /// The keys.
    #[error("the keys cannot be sealed for the new cluster")]
    Reseal(#[from] ResealError),
    /// A file that would keep a validator from signing for long.
    #[error("{name} is taken only with --allow-future, if the clock of this machine is right")]
    FarAhead {
        /// The file.
        name: String,
        /// Whose history, and how far.
        source: FarAhead,
    },
    /// The file of `--policy`.
    #[error("--policy: {0}")]
    Policy(String),
    /// Tokens do not come along.
    #[error(
        "the policy does not give admin.cluster and admin.policy-write to any client, and the old cluster's tokens are left behind: nobody \
         could resume the new cluster. Name a policy that lets somebody in with --policy FILE"
    )]
    NobodyAdministrates,
    /// Nobody said yes; it was told already.
    #[error("not confirmed")]
    NotConfirmed(Exit),
    /// The floor and the histories do not fit.
    #[error("the floor was not taken: {0}")]
    NotResumed(String),
}

impl From<consigner_base::error::Error> for RestoreError {
    fn from(error: consigner_base::error::Error) -> Self {
        Self::Failed(error)
    }
}
