//! A Postgres server of this test: TLS 1.3, passwords and client certificates, in a temporary
//! directory.

use crate::need;
use crate::pki::{Authority, Subject, write_secret};
use crate::ports::reserve_port;
use crate::process::{Process, command, kill_with_children};
use crate::wait::eventually;
use rustix::process::Signal;
use std::cmp::Reverse;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// A role that reads, and the common name of its certificate.
pub const ROLE: &str = "signer";
/// The role that owns the archive. Like the next two, it gets a certificate from
/// [`Postgres::archive`].
pub const OWNER: &str = "archive_owner";
/// The role that writes the archive.
pub const WRITER: &str = "archive_writer";
/// The role that reads the archive.
pub const READER: &str = "archive_reader";
/// The password of every role.
pub const PASSWORD: &str = "a password of this test alone";

/// A server; it runs unless it was stopped or killed.
pub struct Postgres {
    child: Mutex<Option<Process>>,
    bin: PathBuf,
    /// The directory of its data, certificates and log.
    pub dir: PathBuf,
    /// Its port on 127.0.0.1 and 127.0.0.2.
    pub port: u16,
    user: Option<(u32, u32)>,
    issuer: Authority,
}

/// The kinds of server certificate that a test can choose from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerCertificate {
    /// For `localhost` and `127.0.0.1`.
    Right,
    /// For `elsewhere.example`.
    OtherName,
    /// Past its validity period.
    Expired,
    /// Not yet valid.
    NotYet,
    /// Issued by a CA that is not `ca.pem`.
    UnknownCa,
    /// With `localhost` as its common name, and no subject alternative name.
    CommonNameOnly,
}

impl Postgres {
    /// Starts a server in this directory, for a test that needs Postgres.
    pub fn start(dir: &Path) -> Self {
        need::require(
            "postgres",
            Self::start_if_installed(dir),
            "no initdb was found; .ci/install installs it",
        )
    }

    /// Starts a server in this directory, or returns `None` if Postgres is not installed.
    pub fn start_if_installed(dir: &Path) -> Option<Self> {
        let bin = installed()?;

        // The server's user must be able to reach its own files.
        std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755)).unwrap();
        let (user, data) = (user(), dir.join("data"));
        let issuer = Authority::new("CA of the database");
        issuer.write(dir, "ca");

        std::fs::create_dir(&data).unwrap();
        give(&data, user);
        std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o700)).unwrap();

        let mut initdb = as_user(&bin.join("initdb"), user);
        // Ignore the locale of whoever runs the tests: it may not exist here, and it would change
        // the language of messages.
        initdb
            .args([
                "-U",
                "postgres",
                "-A",
                "trust",
                "-E",
                "UTF8",
                "--locale=C",
                "--no-sync",
                "-D",
            ])
            .arg(&data);
        let output = initdb.output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let postgres = Self {
            child: Mutex::new(None),
            bin,
            dir: dir.to_owned(),
            port: reserve_port(),
            user,
            issuer,
        };
        postgres.certificates();
        configure(dir, postgres.port, user);
        postgres.go();

        Some(postgres)
    }

    /// Starts an asynchronous standby of this server on a port of its own, with the same
    /// certificates.
    pub fn standby(&self) -> Self {
        let dir = self.path("standby");
        let data = dir.join("data");
        std::fs::create_dir_all(&data).unwrap();
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755)).unwrap();
        give(&data, self.user);
        std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o700)).unwrap();

        let mut basebackup = as_user(&self.bin.join("pg_basebackup"), self.user);
        basebackup.args([
            "-U",
            "postgres",
            "-p",
            &self.port.to_string(),
            "-R",
            "--checkpoint=fast",
            "--no-sync",
        ]);
        let output = basebackup
            .arg("-h")
            .arg(self.path("data"))
            .arg("-D")
            .arg(&data)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let issuer = Authority::new("issues nothing");
        let bin = self.bin.clone();
        let standby = Self {
            child: Mutex::new(None),
            bin,
            dir,
            port: reserve_port(),
            user: self.user,
            issuer,
        };

        // Read after the primary's `test.conf`.
        let standby_config = data.join("conf.d/the-standby.conf");
        std::fs::write(
            &standby_config,
            format!(
                "port = {}\nunix_socket_directories = '{}'\n",
                standby.port,
                data.display()
            ),
        )
        .unwrap();
        give(&standby_config, self.user);

        standby.go();
        standby
    }

    /// Makes a standby the primary.
    pub fn promote(&self) {
        assert_eq!(self.sql("postgres", "SELECT pg_promote()").trim(), "t");
    }

    /// Starts it again on the same port, after [`Postgres::stop`] or [`Postgres::kill`].
    pub fn go(&self) {
        // The shared memory of a killed server takes a moment to be released.
        eventually("Postgres to start", || self.try_go().then_some(()));
    }

    fn try_go(&self) -> bool {
        let log = std::fs::File::create(self.dir.join("postgres.log")).unwrap();
        let mut server = as_user(&self.bin.join("postgres"), self.user);
        let child = server
            .arg("-D")
            .arg(self.dir.join("data"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        *self.child.lock().unwrap() = Some(Process(child));

        eventually("the start of Postgres", || {
            let has_exited = self
                .child
                .lock()
                .unwrap()
                .as_mut()
                .unwrap()
                .try_wait()
                .unwrap()
                .is_some();
            // The socket is in this server's own directory, so no other server can answer.
            (has_exited || self.try_sql("postgres", "SELECT 1").is_ok()).then_some(!has_exited)
        })
    }

    /// A fast stop: sessions are ended, everything is written.
    pub fn stop(&self) {
        let Some(mut child) = self.child.lock().unwrap().take() else {
            return;
        };
        if child.try_wait().unwrap().is_none() {
            child.signal(Signal::INT);
            child.ended();
        }
    }

    /// Kills all of its processes with SIGKILL. A surviving backend could otherwise answer one more
    /// query.
    pub fn kill(&self) {
        let Some(mut child) = self.child.lock().unwrap().take() else {
            return;
        };
        kill_with_children(&mut child);
    }

    /// A fast stop, and a start.
    pub fn restart(&self) {
        self.stop();
        self.go();
    }

    /// Restarts the server so that it also serves this address and its network.
    pub fn serve_on(&self, address: &str) {
        self.issuer
            .issue(&Subject::node("localhost").dns(address).for_servers_only())
            .write(&self.dir, "server");
        give(&self.path("server-key.pem"), self.user);
        self.sql(
            "postgres",
            &format!("ALTER SYSTEM SET listen_addresses = '127.0.0.1,{address}'"),
        );

        let hba_file = self.path("data/pg_hba.conf");
        std::fs::write(
            &hba_file,
            std::fs::read_to_string(&hba_file)
                .unwrap()
                .replace("127.0.0.0/8", "samenet"),
        )
        .unwrap();
        self.restart();
    }

    /// Turns read-only mode on or off for a database, and ends all sessions so that it takes
    /// effect.
    pub fn read_only(&self, database: &str, on: bool) {
        // The superuser's own session is spared, else it could not be turned off again.
        let statement = format!(
            "ALTER DATABASE {database} SET default_transaction_read_only = {}",
            if on { "on" } else { "off" }
        );
        self.sql("postgres", &statement);
        self.end_sessions();
    }

    /// Ends all sessions of roles that are not superuser.
    pub fn end_sessions(&self) {
        self.sql(
            "postgres",
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
             WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
        );
    }

    /// Presents this certificate to all new connections.
    pub fn show(&self, certificate: ServerCertificate) {
        self.issue_server("server", certificate);
        give(&self.path("server-key.pem"), self.user);

        let reloads = || {
            self.log()
                .matches("received SIGHUP, reloading configuration files")
                .count()
        };
        let before = reloads();
        self.sql("postgres", "SELECT pg_reload_conf()");
        eventually("the reload", || (reloads() > before).then_some(()));
        // A process that is forked after the line in the log has the new certificate.
    }

    /// Creates a database with the roles that `archive migrate` expects (owner, writer, reader),
    /// and returns its name.
    pub fn archive(&self, database: &'static str) -> &'static str {
        for role in [OWNER, WRITER, READER] {
            let existing = self.sql(
                "postgres",
                &format!("SELECT 1 FROM pg_roles WHERE rolname = '{role}'"),
            );
            if existing.trim().is_empty() {
                self.sql(
                    "postgres",
                    &format!("CREATE ROLE {role} LOGIN PASSWORD '{PASSWORD}'"),
                );
                self.issue(role, role);
            }
        }

        self.sql(
            "postgres",
            &format!("CREATE DATABASE {database} OWNER {OWNER}"),
        );
        database
    }

    /// `postgres://ROLE@localhost:PORT/DATABASE`.
    pub fn url(&self, role: &str, database: &str) -> String {
        format!("postgres://{role}@localhost:{}/{database}", self.port)
    }

    /// A file of its directory: `ca.pem`, `password`, `wrong-password`, `NAME.pem` and
    /// `NAME-key.pem`.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    /// What the server wrote to its log since its last start.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("postgres.log")).unwrap_or_default()
    }

    /// Runs SQL as the superuser over the local socket, and returns the rows with comma-separated
    /// columns.
    pub fn sql(&self, database: &str, text: &str) -> String {
        self.try_sql(database, text)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like [`Postgres::sql`], but returns psql's error output instead of panicking.
    pub fn try_sql(&self, database: &str, text: &str) -> Result<String, String> {
        let mut psql = command(self.bin.join("psql"));
        // Not bound by what `read_only` set.
        psql.env("PGOPTIONS", "-c default_transaction_read_only=off");
        psql.args([
            "-X",
            "-q",
            "-A",
            "-t",
            "-F",
            ",",
            "-v",
            "ON_ERROR_STOP=1",
            "-U",
            "postgres",
        ]);
        psql.arg("-h").arg(self.dir.join("data")).args([
            "-p",
            &self.port.to_string(),
            "-d",
            database,
            "-c",
            text,
        ]);

        let output = psql.stdin(Stdio::null()).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    }

    /// Writes `FILE.pem` and `FILE-key.pem`: a client certificate with this common name, issued by
    /// the trusted CA.
    pub fn issue(&self, file: &str, common_name: &str) {
        self.issuer
            .issue(&Subject::client(common_name))
            .write(&self.dir, file);
    }

    /// A client certificate of a CA that the server does not know.
    pub fn issue_foreign(&self, file: &str, common_name: &str) {
        self.other_authority()
            .issue(&Subject::client(common_name))
            .write(&self.dir, file);
    }

    /// An expired client certificate.
    pub fn issue_expired(&self, file: &str, common_name: &str) {
        self.issuer
            .issue(&Subject::client(common_name).expired())
            .write(&self.dir, file);
    }

    /// Writes `FILE.pem` and `FILE-key.pem`: a server certificate of the given kind.
    pub fn issue_server(&self, file: &str, certificate: ServerCertificate) {
        let localhost = Subject::node("localhost");
        let subject = match certificate {
            ServerCertificate::Right | ServerCertificate::UnknownCa => localhost,
            ServerCertificate::Expired => localhost.expired(),
            ServerCertificate::NotYet => localhost.early(),
            ServerCertificate::OtherName => {
                Subject::named("elsewhere.example").dns("elsewhere.example")
            }
            ServerCertificate::CommonNameOnly => Subject::named("localhost"),
        };

        let issuer = if certificate == ServerCertificate::UnknownCa {
            &self.other_authority()
        } else {
            &self.issuer
        };
        issuer
            .issue(&subject.for_servers_only())
            .write(&self.dir, file);
    }

    fn other_authority(&self) -> Authority {
        let other = Authority::new("another CA");
        other.write(&self.dir, "other-ca");
        other
    }

    fn certificates(&self) {
        self.issue_server("server", ServerCertificate::Right);
        give(&self.path("server-key.pem"), self.user);
        self.issue(ROLE, ROLE);
        self.issue("other", "mallory");
        write_secret(&self.path("password"), PASSWORD);
        write_secret(&self.path("wrong-password"), "another one");
    }

    /// The server's uid and gid, so that a pooler can run as the same user.
    pub(super) const fn user(&self) -> Option<(u32, u32)> {
        self.user
    }
}

impl Drop for Postgres {
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the log of Postgres:\n{}", self.log());
        }
        self.stop();
    }
}

/// The program directory of the newest installed version, for a test that starts the server in its
/// own way.
pub fn programs() -> PathBuf {
    need::require(
        "postgres",
        installed(),
        "no initdb was found; .ci/install installs it",
    )
}

fn installed() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    let found = newest_first(versions.map(|version| version.path()).collect());

    let path = std::env::var_os("PATH").unwrap_or_default();
    let places = found
        .into_iter()
        .map(|dir| dir.join("bin"))
        .chain(std::env::split_paths(&path));
    let mut places = places.filter(|bin| {
        ["initdb", "postgres", "psql"]
            .iter()
            .all(|tool| bin.join(tool).is_file())
    });
    places.next()
}

/// Sorts directories that are named after a version, such as `9.6` and `15`.
fn newest_first(mut dirs: Vec<PathBuf>) -> Vec<PathBuf> {
    dirs.sort_by_key(|dir| {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let version: Vec<u32> = name
            .split('.')
            .map_while(|part| part.parse().ok())
            .collect();
        Reverse(version)
    });
    dirs
}

/// Postgres refuses to run as root, so root runs it as `postgres` or, failing that, as `nobody`.
fn user() -> Option<(u32, u32)> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }

    let users = std::fs::read_to_string("/etc/passwd").unwrap();
    let ids_of = |name: &str| {
        let line = users
            .lines()
            .find(|line| line.split(':').next() == Some(name))?;
        let mut numbers = line
            .split(':')
            .skip(2)
            .map(|number| number.parse().unwrap());
        Some((numbers.next()?, numbers.next()?))
    };

    Some(
        ids_of("postgres")
            .or_else(|| ids_of("nobody"))
            .expect("a user without rights"),
    )
}

/// Makes `user` the owner of `path`.
pub(super) fn give(path: &Path, user: Option<(u32, u32)>) {
    if let Some((uid, gid)) = user {
        chown(path, Some(uid), Some(gid)).unwrap();
    }
}

pub(super) fn as_user(program: &Path, user: Option<(u32, u32)>) -> Command {
    let mut command = command(program);
    command.stdin(Stdio::null()).current_dir("/");
    if let Some((uid, gid)) = user {
        command.uid(uid).gid(gid);
    }
    command
}

fn configure(dir: &Path, port: u16, user: Option<(u32, u32)>) {
    let data = dir.join("data");
    let settings = format!(
        "listen_addresses = '127.0.0.1,127.0.0.2'\nport = {port}\nunix_socket_directories = '{data}'\nfsync = off\n\
         ssl = on\nssl_min_protocol_version = 'TLSv1.3'\nssl_ca_file = '{dir}/ca.pem'\n\
         ssl_cert_file = '{dir}/server.pem'\nssl_key_file = '{dir}/server-key.pem'\n",
        data = data.display(),
        dir = dir.display()
    );

    // Read after postgresql.conf, so initdb's other defaults stay in effect.
    let file = data.join("conf.d");
    std::fs::create_dir_all(&file).unwrap();
    give(&file, user);
    let file = file.join("test.conf");
    std::fs::write(&file, settings).unwrap();
    give(&file, user);

    let main = data.join("postgresql.conf");
    let text = std::fs::read_to_string(&main).unwrap();
    if !text.contains("\ninclude_dir = 'conf.d'") {
        std::fs::write(&main, text + "\ninclude_dir = 'conf.d'\n").unwrap();
    }

    // No connection without TLS, the password and a certificate of that name.
    let access = "local all postgres trust\nlocal replication postgres trust\n\
                 hostssl all all 127.0.0.0/8 scram-sha-256 clientcert=verify-full\n";
    let file = data.join("pg_hba.conf");
    std::fs::write(&file, access).unwrap();
    give(&file, user);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        let dirs = |names: [&str; 5]| names.map(|name| Path::new("/lib").join(name)).to_vec();

        assert_eq!(
            newest_first(dirs(["9.6", "other", "15", "9.5", "17"])),
            dirs(["17", "15", "9.6", "9.5", "other"])
        );
    }
}
