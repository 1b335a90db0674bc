//! The archive database of a run: a real Postgres with TLS and client certificates, optionally
//! behind `PgBouncer`.
//!
//! Its calls block on other processes; async callers use [`Database::aside`].

use super::rows::{REFUSED, Row, SIGNED, rows};
use crate::oracle::Exchange;
use consigner_testkit::need::find_program;
use consigner_testkit::pgbouncer::PgBouncer;
use consigner_testkit::postgres::{OWNER, Postgres, READER, ServerCertificate, WRITER};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The database of a run.
const NAME: &str = "consigner";

const EXPORT_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(1);

/// How the nodes connect to the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionMode {
    /// Directly, with channel binding.
    Direct,
    /// Through `PgBouncer` in transaction mode, without channel binding.
    Pgbouncer,
}

/// A running database.
pub struct Database {
    postgres: Arc<Postgres>,
    pooler: Option<PgBouncer>,
    way: ConnectionMode,
    /// Where the nodes reach Postgres itself.
    host: String,
    _home: TempDir,
}

impl Database {
    /// Starts the database, or returns `None` if a program is missing.
    pub fn start(mode: ConnectionMode) -> std::io::Result<Option<Self>> {
        let home = tempfile::Builder::new()
            .prefix("consigner-archive-")
            .tempdir()?;
        let Some(postgres) = Postgres::start_if_installed(home.path()) else {
            return Ok(None);
        };

        postgres.archive(NAME);
        let pooler = match mode {
            ConnectionMode::Direct => None,
            ConnectionMode::Pgbouncer => match find_program("pgbouncer") {
                Some(program) => Some(PgBouncer::start_program(&program, &postgres, WRITER)),
                None => return Ok(None),
            },
        };

        Ok(Some(Self {
            postgres: Arc::new(postgres),
            pooler,
            way: mode,
            host: "localhost".to_owned(),
            _home: home,
        }))
    }

    /// Also serves on this address, for nodes in other network namespaces.
    pub fn serve_on(&mut self, address: &str) {
        self.postgres.serve_on(address);
        address.clone_into(&mut self.host);
    }

    /// YAML for every node: archive often, so that a run has many batches.
    #[must_use]
    pub fn overlay(&self) -> String {
        self.settings() + "    flush-interval: 250ms\n    deadline: 10s\n"
    }

    /// YAML for every node that only names the database.
    #[must_use]
    pub fn settings(&self) -> String {
        let url = match &self.pooler {
            Some(pooler) => pooler.url(NAME),
            None => format!(
                "postgres://{WRITER}@{}:{}/{NAME}",
                self.host, self.postgres.port
            ),
        };
        let binding = match self.way {
            ConnectionMode::Direct => "require",
            ConnectionMode::Pgbouncer => "prefer",
        };

        let ca = self.file("ca.pem");
        let password = self.file("password");
        let cert = self.file(&format!("{WRITER}.pem"));
        let key = self.file(&format!("{WRITER}-key.pem"));

        format!(
            "archive:\n  postgres:\n    url: {url}\n    ca: {ca}\n    cert: {cert}\n    key: {key}\n    \
             password-file: {password}\n    channel-binding: {binding}\n",
            ca = ca.display(),
            cert = cert.display(),
            key = key.display(),
            password = password.display()
        )
    }

    /// Flags of `consigner archive migrate`, as the owner, directly.
    #[must_use]
    pub fn migrating(&self) -> Vec<String> {
        let mut flags = self.flags(OWNER);
        flags.extend(["--writer", WRITER, "--reader", READER].map(str::to_owned));
        flags
    }

    /// Flags of commands that only read, directly.
    #[must_use]
    pub fn reading(&self) -> Vec<String> {
        self.flags(READER)
    }

    fn flags(&self, role: &str) -> Vec<String> {
        let file = |name: &str| self.file(name).display().to_string();
        let cert = file(&format!("{role}.pem"));
        let key = file(&format!("{role}-key.pem"));
        let pairs = [
            ("--url", self.postgres.url(role, NAME)),
            ("--db-ca", file("ca.pem")),
            ("--db-cert", cert),
            ("--db-key", key),
            ("--db-password-file", file("password")),
        ];

        pairs
            .into_iter()
            .flat_map(|(flag, value)| [flag.to_owned(), value])
            .collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.postgres.path(name)
    }

    /// Runs a blocking Postgres operation off the runtime.
    pub async fn aside<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Postgres) -> T + Send + 'static,
    ) -> Option<T> {
        let postgres = self.postgres.clone();
        tokio::task::spawn_blocking(move || act(&postgres))
            .await
            .ok()
    }

    /// Returns all signature rows and all refusal rows.
    pub async fn rows(&self) -> Result<(Vec<Row>, Vec<Row>), String> {
        let read = |postgres: &Postgres| {
            let signed = postgres
                .try_sql(NAME, SIGNED)
                .and_then(|text| rows(&text))?;
            let refused = postgres
                .try_sql(NAME, REFUSED)
                .and_then(|text| rows(&text))?;
            Ok((signed, refused))
        };

        self.aside(read)
            .await
            .unwrap_or_else(|| Err("the query for the archive's rows was aborted".to_owned()))
    }

    /// Like [`Self::rows`], but waits until every answered block and attestation has a row. After a
    /// minute it returns what is there, so that a judge can name the rest.
    pub async fn rows_after(&self, exchanges: &[Exchange]) -> Result<(Vec<Row>, Vec<Row>), String> {
        let decided = exchanges.iter().filter(|exchange| {
            matches!(exchange.status(), Some(200 | 412)) && exchange.message.content.is_slashable()
        });
        let messages = decided.map(|exchange| &exchange.message);
        let claims: BTreeSet<_> = messages
            .map(|message| (message.validator, message.content, message.root))
            .collect();

        let deadline = Instant::now() + EXPORT_MAX;
        loop {
            let rows = self.rows().await;
            let has_all = rows.as_ref().is_ok_and(|(signed, refused)| {
                let archived = signed.iter().chain(refused).map(|row| row.claim);
                claims.is_subset(&archived.collect())
            });
            if has_all || Instant::now() > deadline {
                return rows;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The number of batches so far.
    pub async fn batches(&self) -> Result<u64, String> {
        self.number("SELECT count(*) FROM consigner.batches").await
    }

    /// The size of its tables and indexes.
    pub async fn bytes(&self) -> Result<u64, String> {
        self.number("SELECT pg_database_size(current_database())")
            .await
    }

    async fn number(&self, query: &'static str) -> Result<u64, String> {
        let read = move |postgres: &Postgres| postgres.try_sql(NAME, query);
        let text = self
            .aside(read)
            .await
            .unwrap_or_else(|| Err("the database query was aborted".to_owned()))?;
        text.trim()
            .parse()
            .map_err(|error| format!("{text:?}: {error}"))
    }

    /// CPU time of all its processes so far, in microseconds.
    #[must_use]
    pub fn cpu_us(&self) -> Option<u64> {
        let pid_file = self.postgres.dir.join("data/postmaster.pid");
        let postmaster: u32 = std::fs::read_to_string(pid_file)
            .ok()?
            .lines()
            .next()?
            .trim()
            .parse()
            .ok()?;
        super::cpu::family_us(postmaster)
    }
}

/// Injects a fault; [`end`] removes it.
pub(super) fn begin(postgres: &Postgres, fault: DatabaseFault) {
    match fault {
        DatabaseFault::Kill | DatabaseFault::KillWithLeader => postgres.kill(),
        DatabaseFault::Stop => postgres.stop(),
        DatabaseFault::ReadOnly => postgres.read_only(NAME, true),
        DatabaseFault::Untrusted => {
            postgres.show(ServerCertificate::UnknownCa);
            postgres.end_sessions();
        }
        DatabaseFault::RotateServer => {
            postgres.show(ServerCertificate::Right);
            postgres.end_sessions();
        }
        DatabaseFault::RotateClient => {
            postgres.issue(WRITER, WRITER);
            postgres.end_sessions();
        }
        DatabaseFault::EndSessions => postgres.end_sessions(),
    }
}

/// Removes a fault.
pub(super) fn end(postgres: &Postgres, fault: DatabaseFault) {
    match fault {
        DatabaseFault::Kill | DatabaseFault::KillWithLeader | DatabaseFault::Stop => postgres.go(),
        DatabaseFault::ReadOnly => postgres.read_only(NAME, false),
        DatabaseFault::Untrusted => {
            postgres.show(ServerCertificate::Right);
            postgres.end_sessions();
        }
        DatabaseFault::RotateServer | DatabaseFault::RotateClient | DatabaseFault::EndSessions => {}
    }
}

/// A database fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DatabaseFault {
    /// `kill -9` of Postgres.
    Kill,
    /// The same, and the leader is killed during the outage, so its successor finds no database.
    KillWithLeader,
    /// An orderly stop, and a start.
    Stop,
    /// Nothing can be written.
    ReadOnly,
    /// It presents a certificate from a CA that the nodes do not trust.
    Untrusted,
    /// It gets a new certificate.
    RotateServer,
    /// The nodes get a new certificate.
    RotateClient,
    /// All its sessions are ended.
    EndSessions,
}

/// As on the command line.
impl std::fmt::Display for DatabaseFault {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use clap::ValueEnum as _;
        self.to_possible_value()
            .map_or(Ok(()), |value| formatter.write_str(value.get_name()))
    }
}

impl DatabaseFault {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::Kill,
        Self::ReadOnly,
        Self::RotateServer,
        Self::KillWithLeader,
        Self::EndSessions,
        Self::Stop,
        Self::Untrusted,
        Self::RotateClient,
    ];

    /// The name in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kill => "postgres killed",
            Self::KillWithLeader => "postgres and the leader killed",
            Self::Stop => "postgres restarted",
            Self::ReadOnly => "postgres read-only",
            Self::Untrusted => "postgres with another CA's certificate",
            Self::RotateServer => "certificate of postgres rotated",
            Self::RotateClient => "certificate of the nodes rotated",
            Self::EndSessions => "sessions ended",
        }
    }

    /// Whether the fault blocks archiving until it is removed; otherwise it is momentary.
    #[must_use]
    pub const fn lasts(self) -> bool {
        match self {
            Self::Kill | Self::KillWithLeader | Self::Stop | Self::ReadOnly | Self::Untrusted => {
                true
            }
            Self::RotateServer | Self::RotateClient | Self::EndSessions => false,
        }
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Database")
            .field("way", &self.way)
            .finish_non_exhaustive()
    }
}
