//! `archive.*`: the outbox's share of the disk, how long records are kept, and the database, if
//! there is one.

use super::resolve::Resolver;
use super::values;
use consigner_storage::database::{ArchiveDb, ChannelBinding, PasswordSource, ServerProof};
use std::time::Duration;

/// See `archive.*` in [`super::keys::KEYS`].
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

/// Keeps a transaction to about a second and some ten megabytes of parameters. `storage` may add
/// one more entry.
const BATCH_ROWS_MAX: u64 = 50_000;

/// With a shorter deadline, a TLS connection with a slow password exchange would never complete.
const DEADLINE_MIN: Duration = Duration::from_millis(500);

/// With a longer deadline, a new leader would wait too long for the database locks of an old leader
/// that hangs.
const DEADLINE_MAX: Duration = Duration::from_secs(120);

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

const URL: &str = "archive.postgres.url";
const KEEP_CONFIRMED: &str = "archive.postgres.keep-confirmed";
const RETENTION: &str = "archive.retention";

impl Resolver<'_> {
    pub(super) fn archive(&mut self) -> ArchiveConfig {
        // Require at least a day: `6m` means minutes, and an operator who meant months would
        // otherwise lose the archive.
        let retention = self.time_span(RETENTION, "days", DAY);
        self.require(
            retention.is_none_or(|age| age >= DAY),
            RETENTION,
            "must be at least 1d",
        );

        let archive = ArchiveConfig {
            outbox_share_percent: self
                .number_up_to("archive.outbox-share-percent", SHARE_PERCENT_MAX),
            retention,
            retention_bytes: self.optional("archive.retention-bytes", values::bytes),
            keep_confirmed: self
                .time_span(KEEP_CONFIRMED, "hours", HOUR)
                .unwrap_or_default(),
            postgres: self.postgres(),
        };

        for key in [
            RETENTION,
            "archive.retention-days",
            "archive.retention-bytes",
        ] {
            let message = format!(
                "cannot be set together with {URL}: with a database, {KEEP_CONFIRMED} decides how \
                 long the nodes keep their rows"
            );
            self.require(!(self.is_set(URL) && self.is_set(key)), key, message);
        }

        archive
    }

    /// Reads a time span. Earlier releases took it as a bare number under the key `{path}-{units}`,
    /// such as `archive.retention-days`; that form is still accepted.
    fn time_span(&mut self, path: &str, units: &str, unit: Duration) -> Option<Duration> {
        let legacy_key = format!("{path}-{units}");
        if !self.is_set(&legacy_key) {
            return self.optional(path, consigner_base::time::parse_duration);
        }

        self.require(
            !self.is_set(path),
            &legacy_key,
            format!("cannot be set together with {path}, which replaces it: remove it"),
        );

        let count = u32::try_from(self.number::<u64>(&legacy_key)).unwrap_or(u32::MAX);
        // A retention of zero days was already reported as invalid, so do not report it twice. Zero
        // is valid for `keep-confirmed`.
        Some(unit * count).filter(|span| path == KEEP_CONFIRMED || !span.is_zero())
    }

    fn postgres(&mut self) -> Option<PostgresConfig> {
        if !self.is_set(URL) {
            self.unused(
                |path| path.starts_with("archive.postgres."),
                URL,
                "it has no effect",
            );
            return None;
        }
        self.needs_feature(URL, "postgres", cfg!(feature = "postgres"));

        let server = self.postgres_server();
        let password = self.postgres_password();
        let strictest = ChannelBinding::strictest(&server, &password);
        let binding = |word| {
            if word == "require" {
                ChannelBinding::Require
            } else {
                ChannelBinding::Prefer
            }
        };
        let channel_binding = self
            .word("archive.postgres.channel-binding")
            .map_or(strictest, binding);

        let batch_rows = self.number_up_to("archive.postgres.batch-rows", BATCH_ROWS_MAX);
        let flush_interval = self.duration("archive.postgres.flush-interval");
        let deadline = self.duration("archive.postgres.deadline");
        let url = self.text(URL)?;

        let is_binding_possible =
            channel_binding == ChannelBinding::Prefer || strictest == ChannelBinding::Require;
        let message = "require needs TLS and a password: there is nothing to bind, so every connection \
             would fail";
        self.require(
            is_binding_possible,
            "archive.postgres.channel-binding",
            message,
        );
        let message = format!("must lie between {DEADLINE_MIN:?} and {DEADLINE_MAX:?}");
        self.require(
            (DEADLINE_MIN..=DEADLINE_MAX).contains(&deadline),
            "archive.postgres.deadline",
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
            self.complain(URL, error.to_string());
        }

        Some(PostgresConfig {
            database,
            batch_rows,
            flush_interval,
        })
    }

    fn postgres_server(&mut self) -> ServerProof {
        const CA: &str = "archive.postgres.ca";
        const CERT: &str = "archive.postgres.cert";
        const KEY: &str = "archive.postgres.key";

        if self.switch("archive.postgres.insecure-no-tls") {
            for key in [CA, CERT, KEY] {
                let message = "cannot be set together with archive.postgres.insecure-no-tls: without TLS \
                     no certificate is used";
                self.require(!self.is_set(key), key, message);
            }
            return ServerProof::None;
        }

        for (one, other) in [(CERT, KEY), (KEY, CERT)] {
            if self.is_set(one) {
                self.needs(other, &format!("{one} is set, which needs this too"));
            }
        }

        let reason = "the CAs that may issue the server's certificate (optional only with \
             archive.postgres.insecure-no-tls: true, for a database on this machine)";
        self.needs(CA, reason);

        ServerProof::Tls {
            ca: self.path(CA).unwrap_or_default(),
            identity: self.path(CERT).zip(self.path(KEY)),
        }
    }

    fn postgres_password(&mut self) -> PasswordSource {
        const FILE: &str = "archive.postgres.password-file";
        const VARIABLE: &str = "archive.postgres.password-env";

        self.excludes(VARIABLE, FILE, "choose one source for the password");
        let variable = self
            .optional(VARIABLE, values::variable)
            .map(PasswordSource::Env);
        self.path(FILE)
            .map(PasswordSource::File)
            .or(variable)
            .unwrap_or(PasswordSource::None)
    }
}

#[cfg(test)]
mod tests;
