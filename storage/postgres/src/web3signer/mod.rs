//! Web3Signer's slashing-protection database (Postgres, schema version 12), for migrating from it
//! and back to it.
//!
//! [`read()`] takes one snapshot and reduces each validator's history, low watermarks included, to
//! its maxima. Only [`moves`] writes to it. Other schema versions are refused, because they give
//! the same tables other meanings.

mod error;
pub mod moves;
pub mod protection;
mod read;

use std::time::Duration;

use consigner_rules::command::HighWatermark;
use consigner_rules::{HistoryImport, PublicKey, Root};
use tokio_postgres::error::SqlState;

use crate::connection::{self, ConnectFault, Session, Target};
use crate::database::ChannelBinding;
pub use crate::database::{PasswordSource, ServerProof};
pub use error::Web3SignerError;

/// The only supported schema version, which every current release of Web3Signer requires.
pub const SCHEMA_VERSION: i32 = 12;

/// Reading a large database may take minutes, but connecting must be quick.
const CONNECT_DEADLINE: Duration = Duration::from_secs(30);

/// Where the database is and how it is reached.
pub struct Web3SignerDb {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password, which would show in the process
    /// list.
    pub url: String,
    /// The password, if the server asks for one.
    pub password: PasswordSource,
    /// How the server is authenticated.
    pub server: ServerProof,
    /// The time limit of a whole call.
    pub deadline: Duration,
}

/// The contents of the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignerRecords {
    /// The chain; `None` only while nothing was ever signed or imported.
    pub genesis_validators_root: Option<Root>,
    /// The limit for all validators; an unset epoch or slot is `u64::MAX`.
    pub high_watermark: Option<HighWatermark>,
    /// Ordered by public key.
    pub validators: Vec<SignerValidator>,
    /// Describes each validator whose rows are not understood; these are *not* in `validators`.
    pub unreadable: Vec<String>,
    /// Whether there are attestations that belong to no validator.
    pub unowned_attestations: bool,
    /// Other sessions in this database: Web3Signer, if it still runs.
    pub other_sessions: i64,
}

/// One validator's signing history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignerValidator {
    /// The validator.
    pub public_key: PublicKey,
    /// Whether Web3Signer would still sign with it.
    pub enabled: bool,
    /// Rows in `signed_blocks`; what was pruned is covered by the low watermark.
    pub blocks: i64,
    /// Rows in `signed_attestations`, likewise.
    pub attestations: i64,
    /// The maxima over its rows and its low watermarks; `None` if it has neither.
    pub history: Option<HistoryImport>,
}

/// Reads the whole database. Rows that cannot be interpreted are not an error; they are listed in
/// [`SignerRecords::unreadable`].
pub async fn read(db: &Web3SignerDb) -> Result<SignerRecords, Web3SignerError> {
    let reading = async { read::all(&mut connect(db).await?.client, db.deadline).await };
    tokio::time::timeout(db.deadline, reading)
        .await
        .map_err(|_| Web3SignerError::deadline(db.deadline))?
}

/// Whether Web3Signer would sign with any validator. It has none before its first migration.
pub async fn has_enabled_validators(db: &Web3SignerDb) -> Result<bool, Web3SignerError> {
    let reading = async {
        let session = connect(db).await?;
        match session
            .client
            .query_opt("SELECT FROM validators WHERE enabled LIMIT 1", &[])
            .await
        {
            Ok(row) => Ok(row.is_some()),
            Err(cause) if cause.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(false),
            Err(cause) => Err(error::reading("the validators")(cause)),
        }
    };
    tokio::time::timeout(db.deadline, reading)
        .await
        .map_err(|_| Web3SignerError::deadline(db.deadline))?
}

async fn connect(db: &Web3SignerDb) -> Result<Session, Web3SignerError> {
    let target = Target {
        url: &db.url,
        password: &db.password,
        server: &db.server,
        channel_binding: ChannelBinding::Prefer,
        application: "consigner",
        deadline: db.deadline.min(CONNECT_DEADLINE),
        writable: false,
    };

    connection::connect(&target)
        .await
        .map_err(|fault| match fault {
            ConnectFault::Url(reason) => {
                Web3SignerError::permanent(format!("the database URL is not usable: {reason}"))
            }
            ConnectFault::File { path, problem } => {
                Web3SignerError::permanent(format!("{}: {problem}", path.display()))
            }
            ConnectFault::Password(reason) => {
                Web3SignerError::permanent(format!("the password cannot be used: {reason}"))
            }
            ConnectFault::Connect(cause) | ConnectFault::ReadOnly(cause) => {
                let reason = connection::certificate_problem(&cause)
                    .map(|reason| format!(": {reason}"))
                    .unwrap_or_default();
                Web3SignerError::driver(&format!("cannot connect to the database{reason}"), &cause)
            }
            ConnectFault::Lookup(reason) => {
                Web3SignerError::transient(format!("cannot connect to the database: {reason}"))
            }
            ConnectFault::Silent(limit) => Web3SignerError::deadline(limit),
        })
}
