//! `archive.*`: the outbox's share of the disk, how long records are kept, and the database, if
//! there is one.

use super::keys::{Key, Rows as _, TABLE};
use super::resolve::Resolver;
use consigner_postgres::database::{ArchiveDb, ChannelBinding, PasswordSource, ServerProof};
use std::time::Duration;

/// See `archive.*` in [`TABLE`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// The outbox's largest share of the data directory's file system, in percent.
    pub outbox_share_percent: u8,
    /// How long rows are kept if there is no database; `None` is for ever.
    pub retention: Option<Duration>,
    /// How many bytes of them are kept; `None` is no limit.
    pub retention_bytes: Option<u64>,
    /// How long rows stay after the database has confirmed them.
    pub keep_confirmed: Duration,
    pub postgres: Option<PostgresConfig>,
}

/// See `archive.postgres.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresConfig {
    /// The connection.
    pub database: ArchiveDb,
    /// Rows after which a batch is written.
    pub batch_rows: usize,
    /// Time after which a smaller batch is written.
    pub flush_interval: Duration,
}

/// A larger share would leave no room for the log and the snapshots.
const SHARE_PERCENT_MAX: u64 = 80;

/// Keeps a transaction to about a second and some ten megabytes of parameters. The writer may add
/// one more entry.
const BATCH_ROWS_MAX: u64 = 50_000;

/// With a shorter deadline, a TLS connection with a slow password exchange would never complete.
const DEADLINE_MIN: Duration = Duration::from_millis(500);

/// With a longer deadline, a new leader would wait too long for the database locks of an old leader
/// that hangs.
const DEADLINE_MAX: Duration = Duration::from_secs(120);

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl Resolver<'_> {
    pub(super) fn archive(&mut self) -> ArchiveConfig {
        let section = &TABLE.archive;
        // Require at least a day: `6m` means minutes, and an operator who meant months would
        // otherwise lose the archive.
        let retention = self.retention();
        self.require(
            retention.is_none_or(|age| age >= DAY),
            &section.retention,
            "must be at least 1d",
        );

        let archive = ArchiveConfig {
            outbox_share_percent: self
                .value_at_most(&section.outbox_share_percent, SHARE_PERCENT_MAX),
            retention,
            retention_bytes: self.get(&section.retention_bytes),
            keep_confirmed: self.keep_confirmed().unwrap_or_default(),
            postgres: self.postgres(),
        };

        let reason = format!(
            "with a database, {} decides how long the nodes keep their rows",
            section.postgres.keep_confirmed.path
        );
        let retention_keys: [&Key; 3] = [
            &section.retention,
            &section.retention_days,
            &section.retention_bytes,
        ];
        for key in retention_keys {
            self.forbid_together(key, &section.postgres.url, &reason);
        }

        archive
    }

    fn postgres(&mut self) -> Option<PostgresConfig> {
        let section = &TABLE.archive.postgres;
        if !self.is_set(&section.url) {
            self.report_ineffective(&section.keys(), &section.url, "it has no effect");
            return None;
        }
        self.require_feature(&section.url, "postgres", cfg!(feature = "postgres"));

        let server = self.postgres_server();
        let password = self.postgres_password();
        let strictest_binding = ChannelBinding::strictest(&server, &password);
        let channel_binding = self
            .get(&section.channel_binding)
            .unwrap_or(strictest_binding);

        let batch_rows = self.value_at_most(&section.batch_rows, BATCH_ROWS_MAX);
        let flush_interval = self.get_or_default(&section.flush_interval);
        let deadline = self.get_or_default(&section.deadline);
        let url = self.get(&section.url)?;

        let is_binding_possible = channel_binding == ChannelBinding::Prefer
            || strictest_binding == ChannelBinding::Require;
        let message = "`require` needs TLS and a password: without both, channel binding is impossible and \
             every connection would fail";
        self.require(is_binding_possible, &section.channel_binding, message);
        let message = format!("must lie between {DEADLINE_MIN:?} and {DEADLINE_MAX:?}");
        self.require(
            (DEADLINE_MIN..=DEADLINE_MAX).contains(&deadline),
            &section.deadline,
            message,
        );

        let database = ArchiveDb {
            url,
            password,
            server,
            channel_binding,
            deadline,
            application: ArchiveDb::APPLICATION,
        };
        #[cfg(feature = "postgres")]
        if let Err(error) = database.check_url() {
            self.report_problem(section.url.path, error.to_string());
        }

        Some(PostgresConfig {
            database,
            batch_rows,
            flush_interval,
        })
    }

    fn postgres_server(&mut self) -> ServerProof {
        let section = &TABLE.archive.postgres;
        if self.get_or_default(&section.insecure_no_tls) {
            for key in [&section.ca, &section.cert, &section.key] {
                self.forbid_together(
                    key,
                    &section.insecure_no_tls,
                    "without TLS no certificate is used",
                );
            }
            return ServerProof::None;
        }

        for (one, other) in [(&section.cert, &section.key), (&section.key, &section.cert)] {
            if self.is_set(one) {
                self.require_set(
                    other,
                    &format!("{} is set, so this must be set too", one.path),
                );
            }
        }

        let reason = "the CAs that may issue the server's certificate (optional only with \
             archive.postgres.insecure-no-tls: true, for a database on this machine)";
        self.require_set(&section.ca, reason);

        ServerProof::Tls {
            ca: self.get(&section.ca).unwrap_or_default(),
            identity: self.get(&section.cert).zip(self.get(&section.key)),
        }
    }

    fn postgres_password(&mut self) -> PasswordSource {
        let section = &TABLE.archive.postgres;
        self.forbid_together(
            &section.password_env,
            &section.password_file,
            "choose one source for the password",
        );
        let variable = self.get(&section.password_env).map(PasswordSource::Env);
        let file = self.get(&section.password_file).map(PasswordSource::File);
        file.or(variable).unwrap_or(PasswordSource::None)
    }
}

#[cfg(test)]
mod tests;
