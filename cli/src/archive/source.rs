//! Finds an archive: a database by its flags or by a node's configuration, or the data directory of
//! a node.

use crate::exit::CommandResult;
use crate::output;
use crate::run::load_config;
use clap::{Args, ValueEnum};
use consigner_base::error::one_line;
use consigner_client::job::usage;
use consigner_node::config::Config;
use consigner_postgres::database::{ArchiveDb, ChannelBinding, PasswordSource, ServerProof};
use consigner_rules::Root;
use consigner_rules::primitives::ClusterId;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Error message for builds without Postgres support.
#[cfg(not(feature = "postgres"))]
pub(super) const NOT_COMPILED: &str =
    "this program was built without Postgres (feature `postgres`)";

/// The subdirectory of a data directory that holds the segments.
const SEGMENTS: &str = "archive";

/// Whether the password exchange must be bound to the TLS channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ChannelBindingArg {
    /// Fail without channel binding.
    Require,
    /// Use channel binding if the server supports it; `PgBouncer` does not.
    Prefer,
}

/// Flags that name a database.
#[derive(Debug, Clone, Args)]
pub(super) struct DbArgs {
    /// URL of the archive's database, without a password
    #[arg(
        long,
        visible_alias = "db",
        value_name = "postgres://USER@HOST:PORT/DATABASE",
        conflicts_with = "config"
    )]
    pub(super) url: Option<String>,
    /// A node's configuration file, which names its archive
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// CA certificates that issued the database's certificate, PEM
    #[arg(long, value_name = "FILE", requires = "url")]
    db_ca: Option<PathBuf>,
    /// Client certificate for the database, PEM
    #[arg(long, value_name = "FILE", requires = "db_key", requires = "db_ca")]
    db_cert: Option<PathBuf>,
    /// Its private key, PEM
    #[arg(long, value_name = "FILE", requires = "db_cert")]
    db_key: Option<PathBuf>,
    /// File with the database's password; only its owner (and group) may read it
    #[arg(
        long,
        value_name = "FILE",
        requires = "url",
        conflicts_with = "db_password_env"
    )]
    db_password_file: Option<PathBuf>,
    /// Environment variable with the password, instead of a file
    #[arg(long, value_name = "NAME", requires = "url")]
    db_password_env: Option<String>,
    /// Bind the password exchange to the TLS channel. With TLS and a password the default is
    /// `require`; use `prefer` for PgBouncer
    #[arg(long, value_name = "HOW", requires = "url")]
    db_channel_binding: Option<ChannelBindingArg>,
    /// Connect without TLS: anyone on the network path can read and change everything
    #[arg(long, requires = "url", conflicts_with = "db_ca")]
    db_insecure_no_tls: bool,
    /// Timeout of each database call
    #[arg(long, value_name = "TIME", default_value = "5min", value_parser = crate::durations::parse_seconds)]
    db_deadline: Duration,
}

/// Flags that name an archive.
#[derive(Debug, Clone, Args)]
pub(super) struct SourceArgs {
    #[command(flatten)]
    pub(super) db: DbArgs,
    /// A node's data directory: reads its segments, and its newest rows if the node is stopped
    #[arg(long, value_name = "DIR", conflicts_with_all = ["url", "config"])]
    pub(super) data_dir: Option<PathBuf>,
    /// Only rows of this cluster. With --data-dir, it says which cluster the segments belong to, if
    /// the directory does not record that
    #[arg(long, value_name = "CLUSTER_ID")]
    pub(super) lineage: Option<ClusterId>,
}

pub(super) enum Source {
    #[cfg(feature = "postgres")]
    Database(Box<ArchiveDb>),
    Local(LocalArchive),
}

/// An archive in a node's directory.
pub(super) struct LocalArchive {
    /// The data directory, whose store has the newest rows; `None` for a copy of segments alone.
    pub(super) data_dir: Option<PathBuf>,
    /// The directory that holds the segments.
    pub(super) dir: PathBuf,
    /// The cluster that the segments must belong to.
    pub(super) cluster_id: ClusterId,
    /// The genesis validators root and the network's name, if a configuration states them.
    pub(super) genesis: Option<Root>,
    pub(super) network: Option<String>,
}

impl DbArgs {
    /// The database that the flags or the configuration name, if they name one.
    pub(super) fn database(&self) -> CommandResult<Option<ArchiveDb>> {
        // Override the node's deadline: it is sized for writes, and reading a whole archive takes
        // longer.
        let deadline = self.db_deadline;
        if let Some(config) = self.node_config()? {
            return Ok(config.archive.postgres.map(|postgres| ArchiveDb {
                deadline,
                ..postgres.database
            }));
        }

        let Some(url) = self.url.clone() else {
            return Ok(None);
        };

        let server = match (&self.db_ca, self.db_insecure_no_tls) {
            (Some(ca), _) => {
                let identity = self.db_cert.clone().zip(self.db_key.clone());
                ServerProof::Tls {
                    ca: ca.clone(),
                    identity,
                }
            }
            (None, true) => {
                output::stderr_line(
                    "WARNING: connecting to the database without TLS, as requested",
                );
                ServerProof::None
            }
            (None, false) => {
                return Err(usage(
                    "cannot authenticate the database: give --db-ca (or accept the risk with \
                     --db-insecure-no-tls)",
                ));
            }
        };

        let password = match (&self.db_password_file, &self.db_password_env) {
            (Some(file), _) => PasswordSource::File(file.clone()),
            (None, Some(name)) => PasswordSource::Env(name.clone()),
            (None, None) => PasswordSource::None,
        };

        let channel_binding = match self.db_channel_binding {
            Some(ChannelBindingArg::Require) => ChannelBinding::Require,
            Some(ChannelBindingArg::Prefer) => ChannelBinding::Prefer,
            None => ChannelBinding::strictest(&server, &password),
        };

        Ok(Some(ArchiveDb {
            url,
            password,
            server,
            channel_binding,
            deadline,
            application: ArchiveDb::APPLICATION,
        }))
    }

    fn node_config(&self) -> CommandResult<Option<Config>> {
        let Some(file) = &self.config else {
            return Ok(None);
        };
        Ok(Some(load_config(file)?.config))
    }
}

impl SourceArgs {
    pub(super) fn locate(&self) -> CommandResult<Source> {
        if let Some(dir) = &self.data_dir {
            return locate_in_directory(dir, self.lineage).map(Source::Local);
        }

        if let Some(config) = self.db.database()? {
            #[cfg(feature = "postgres")]
            return Ok(Source::Database(Box::new(config)));
            #[cfg(not(feature = "postgres"))]
            return Err(usage(format!("{}: {NOT_COMPILED}", config.address())));
        }

        let Some(config) = self.db.node_config()? else {
            return Err(usage(
                "no archive specified: use --url or --config for a database, --data-dir for a \
                 node's local archive",
            ));
        };

        let loaded = consigner_node::serve::network::load(&config.network);
        let (network, genesis) = loaded.map_err(|error| usage(one_line(&error)))?;
        Ok(Source::Local(LocalArchive {
            dir: config.node.data_dir.join(SEGMENTS),
            data_dir: Some(config.node.data_dir),
            cluster_id: self.lineage.unwrap_or(config.cluster_id),
            genesis: Some(genesis),
            network: Some(network.name().to_owned()),
        }))
    }
}

/// Locates the archive in `dir`. A data directory records which cluster it belongs to; for a bare
/// copy of segments, the cluster must be given as `expected`.
fn locate_in_directory(dir: &Path, expected: Option<ClusterId>) -> CommandResult<LocalArchive> {
    let segments_only = |cluster_id| LocalArchive {
        data_dir: None,
        dir: dir.to_owned(),
        cluster_id,
        genesis: None,
        network: None,
    };

    match consigner_storage::identity_of(dir).map(|identity| ClusterId(identity.cluster_id)) {
        Ok(owner) if expected.is_some_and(|expected| expected != owner) => Err(usage(format!(
            "{} belongs to cluster {owner}",
            dir.display()
        ))),
        Ok(owner) => Ok(LocalArchive {
            data_dir: Some(dir.to_owned()),
            dir: dir.join(SEGMENTS),
            ..segments_only(owner)
        }),
        Err(error) => match expected {
            Some(cluster_id) if dir.is_dir() => Ok(segments_only(cluster_id)),
            Some(_) | None => Err(usage(format!(
                "{error}; if these archive files were copied from a node, specify their cluster \
                 with --lineage CLUSTER_ID"
            ))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use clap::Parser as _;

    #[derive(Debug, clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        source: SourceArgs,
    }

    fn parsed(line: &str) -> SourceArgs {
        CommandLine::try_parse_from(line.split(' ')).unwrap().source
    }

    #[test]
    fn a_database_proves_who_it_is_unless_the_operator_insists() {
        let database_with = |more: &str| {
            parsed(&format!("x --url postgres://a@b/c{more}"))
                .db
                .database()
        };
        assert!(matches!(
            database_with("").unwrap_err(),
            consigner_client::job::JobError::Usage(_)
        ));

        let strict = database_with(" --db-ca ca.pem --db-password-file p")
            .unwrap()
            .unwrap();
        assert_eq!(strict.channel_binding, ChannelBinding::Require);
        assert_eq!(
            strict.server,
            ServerProof::Tls {
                ca: "ca.pem".into(),
                identity: None
            }
        );

        let pooled =
            database_with(" --db-ca ca.pem --db-password-env P --db-channel-binding prefer")
                .unwrap()
                .unwrap();
        assert_eq!(
            (pooled.channel_binding, pooled.password),
            (ChannelBinding::Prefer, PasswordSource::Env("P".to_owned()))
        );

        let insecure = database_with(" --db-insecure-no-tls").unwrap().unwrap();
        assert_eq!(
            (insecure.server, insecure.channel_binding),
            (ServerProof::None, ChannelBinding::Prefer)
        );
        assert_eq!(insecure.deadline, Duration::from_secs(300));
    }

    #[test]
    fn a_directory_that_does_not_say_whose_it_is_needs_to_be_told() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display();
        assert!(matches!(
            parsed(&format!("x --data-dir {path}"))
                .locate()
                .err()
                .unwrap(),
            consigner_client::job::JobError::Usage(_)
        ));
        assert!(matches!(
            parsed("x").locate().err().unwrap(),
            consigner_client::job::JobError::Usage(_)
        ));

        let id = "00112233445566778899aabbccddeeff";
        let Ok(Source::Local(found)) =
            parsed(&format!("x --data-dir {path} --lineage {id}")).locate()
        else {
            unreachable!("a copy of segments")
        };
        assert_eq!((found.data_dir, found.dir.as_path()), (None, dir.path()));
    }
}
