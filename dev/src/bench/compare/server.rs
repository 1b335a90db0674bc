//! Starts Postgres servers with default settings, so with fsync, on loopback.

use crate::bench::scratch::{Process, Scratch, free_ports};
use consigner_base::durable;
use consigner_base::error::{Context as _, Result};
use consigner_node::user::User;
use consigner_postgres::web3signer::protection::has_synchronous_standby;
use consigner_postgres::web3signer::{PasswordSource, ServerProof, Web3SignerDb};
use consigner_rules::Root;
use rustix::process::{Signal, geteuid};
use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

/// The programs that are used.
const PROGRAMS: [&str; 3] = ["initdb", "postgres", "pg_basebackup"];

const ROLE: &str = "bench";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Postgres as it is installed on this machine.
#[derive(Debug)]
pub struct Installation {
    bin: PathBuf,
    /// User and group for the servers, if we are root: Postgres refuses to run as root.
    owner: Option<(u32, u32)>,
}

/// A running primary.
pub struct Primary {
    /// How it is reached.
    pub db: Web3SignerDb,
    /// Its postmaster.
    pub pid: u32,
    dir: PathBuf,
    port: u16,
    /// The role's password. Without one, every local user could run programs as the server's user.
    password: String,
}

impl Installation {
    /// Looks in `PATH`, then for the newest version where Debian and Red Hat put them.
    pub fn find() -> Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut search_dirs = std::env::split_paths(&path)
            .chain(versioned_bin_dirs("/usr/lib/postgresql", ""))
            .chain(versioned_bin_dirs("/usr", "pgsql-"));
        let bin = search_dirs.find(|bin| PROGRAMS.iter().all(|program| bin.join(program).is_file())).context(
            "--compare-postgres needs initdb, postgres and pg_basebackup: install the Postgres server (Debian: \
             postgresql), or add their directory to PATH",
        )?;

        Ok(Self {
            bin: std::path::absolute(bin)?,
            owner: geteuid().is_root().then(unprivileged_user).transpose()?,
        })
    }

    /// Such as `15.8`.
    pub async fn version(&self) -> Result<String> {
        let stdout = Command::new(self.bin.join("postgres"))
            .arg("--version")
            .output()
            .await?
            .stdout;
        Ok(String::from_utf8_lossy(&stdout)
            .split_whitespace()
            .nth(2)
            .unwrap_or_default()
            .to_owned())
    }

    /// Creates and starts a server. If it is `synchronous`, commits wait for
    /// [`Self::start_standby`].
    pub async fn start(&self, scratch: &mut Scratch, synchronous: bool) -> Result<Primary> {
        let dir = scratch.path().join(if synchronous {
            "postgres-with-standby"
        } else {
            "postgres"
        });

        let mut random = Root([0; 32]);
        getrandom::fill(&mut random.0).map_err(std::io::Error::from)?;
        let password = random.to_string();
        let password_file = dir.join("password");
        // Keep a separate copy for this process, so that root never reads a path that the server's
        // user can replace.
        let our_password_file = dir.with_extension("password");

        DirBuilder::new().mode(0o700).create(&dir)?;
        for file in [&password_file, &our_password_file] {
            durable::replace(file, password.as_bytes(), durable::SECRET)?;
        }
        if let Some((user, group)) = self.owner {
            [&password_file, &dir]
                .into_iter()
                .try_for_each(|path| chown(path, Some(user), Some(group)))?;
        }

        let data = dir.join("primary");
        let mut initdb = self.command("initdb", &data);
        initdb.args([
            "-U",
            ROLE,
            "-A",
            "scram-sha-256",
            "-E",
            "UTF8",
            "--locale=C",
            "--no-sync",
            "--pwfile",
        ]);
        initdb.arg(&password_file);
        scratch.run_tool(initdb).await?;

        let port = free_ports(1)?;
        let server = self.spawn_server(scratch, &data, port, if synchronous { "*" } else { "" })?;
        let db = Web3SignerDb {
            url: format!("postgres://{ROLE}@127.0.0.1:{port}/postgres"),
            password: PasswordSource::File(our_password_file),
            server: ServerProof::None,
            deadline: CONNECT_TIMEOUT,
        };

        // Judge readiness by its own log: if another process took the port in the meantime, we must
        // not connect to it.
        server
            .wait_until_ready(async |server| {
                server.output().contains("ready to accept connections")
            })
            .await?;

        Ok(Primary {
            db,
            pid: server.pid().context("Postgres ended")?,
            dir,
            port,
            password,
        })
    }

    /// Copies a synchronous primary, starts the copy, and returns its process id once commits wait
    /// for it.
    pub async fn start_standby(&self, scratch: &mut Scratch, primary: &Primary) -> Result<u32> {
        let data = primary.dir.join("standby");
        let mut basebackup = self.command("pg_basebackup", &data);
        basebackup
            .args([
                "-h",
                "127.0.0.1",
                "-p",
                &primary.port.to_string(),
                "-U",
                ROLE,
            ])
            .env("PGPASSWORD", &primary.password);
        basebackup.args(["--write-recovery-conf", "--checkpoint=fast"]);
        scratch.run_tool(basebackup).await?;

        let standby = self.spawn_server(scratch, &data, free_ports(1)?, "")?;
        standby
            .wait_until_ready(async |_| has_synchronous_standby(&primary.db).await.unwrap_or(false))
            .await?;
        standby.pid().context("the Postgres standby exited")
    }

    fn spawn_server<'s>(
        &self,
        scratch: &'s mut Scratch,
        data: &Path,
        port: u16,
        standbys: &str,
    ) -> Result<&'s mut Process> {
        let mut postgres = self.command("postgres", data);
        postgres.args([
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
            "--unix_socket_directories=",
        ]);
        // Some distributions send the log to files.
        postgres
            .arg("--logging_collector=off")
            .arg(format!("--synchronous_standby_names={standbys}"));
        // An immediate shutdown: the data is thrown away.
        scratch.spawn(postgres, Signal::QUIT)
    }

    fn command(&self, program: &str, data: &Path) -> Command {
        let mut command = Command::new(self.bin.join(program));
        command.arg("-D").arg(data).current_dir("/");

        // The PG* variables are meant for the user's own databases.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG"))
        {
            command.env_remove(name);
        }
        if let Some((user, group)) = self.owner {
            command.uid(user).gid(group);
        }
        command
    }
}

/// `PARENT/PREFIX<version>/bin`, newest first.
fn versioned_bin_dirs(parent: &str, prefix: &str) -> Vec<PathBuf> {
    let versioned = |entry: std::fs::DirEntry| {
        let version: u32 = entry
            .file_name()
            .to_str()?
            .strip_prefix(prefix)?
            .parse()
            .ok()?;
        Some((version, entry.path().join("bin")))
    };

    let mut found: Vec<_> = std::fs::read_dir(parent)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(versioned)
        .collect();
    found.sort();
    found.into_iter().rev().map(|(_, bin)| bin).collect()
}

fn unprivileged_user() -> Result<(u32, u32)> {
    let user = ["postgres", "nobody"]
        .into_iter()
        .find_map(|name| User::parse(name).ok());
    let ids = user.and_then(|user| Some((user.reader.uid, *user.reader.groups.first()?)));
    ids.context(
        "Postgres cannot run as root, and neither the user `postgres` nor `nobody` exists: run \
         this command as another user",
    )
}
