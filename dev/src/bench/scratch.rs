//! The temporary directory of a benchmark and the processes that run in it.

use crate::dev::{Program, Supervisor};
use crate::faults::{POLL, signal_pid};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_node::serve::preflight::is_in_memory;
use rustix::process::{Signal, geteuid};
use std::fs::{File, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

/// Enough for 100,000 validators on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(900);

/// A process that takes longer to stop is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Below the ports that Linux gives to outgoing connections.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// How many lines of a process's output are quoted when it fails.
const LAST_LINES: usize = 3;

/// Owns the directory and processes of a benchmark, so that [`Scratch::close`] can clean up even
/// if a measurement is cancelled.
pub struct Scratch {
    dir: TempDir,
    processes: Vec<Process>,
    supervisors: Vec<Supervisor>,
}

/// A child in a process group of its own, which Ctrl-C does not reach.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    stop: Signal,
    /// A watchdog shell that stops the child if this program is killed. It waits for EOF on a pipe
    /// that only this process holds open.
    watchdog: Option<Child>,
}

impl Scratch {
    /// Runs `measure` with a new directory, and cleans up even after an error or a signal.
    pub async fn with<T>(
        say: fn(&str),
        measure: impl AsyncFnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let install_handler = |kind| signal(kind).context("cannot install signal handlers");
        let mut interrupt = install_handler(SignalKind::interrupt())?;
        let mut terminate = install_handler(SignalKind::terminate())?;
        let mut hangup = install_handler(SignalKind::hangup())?;

        let mut scratch = Self::create()?;
        let result = tokio::select! {
            result = measure(&mut scratch) => Some(result),
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            _ = hangup.recv() => None,
        };

        if let Err(error) = scratch.close().await {
            say(&error.to_string());
        }
        result.unwrap_or_else(|| Err(Error::new("the benchmark was interrupted")))
    }

    /// Creates the directory in `TMPDIR`, or in `/var/tmp` if that suits a database better.
    fn create() -> Result<Self> {
        let parent = std::path::absolute(std::env::temp_dir())?;
        let parent = match Path::new("/var/tmp") {
            other if parent.is_dir() && !suits_database(&parent) && suits_database(other) => {
                other.to_owned()
            }
            _ => parent,
        };

        let created = tempfile::Builder::new()
            .prefix("consigner-bench-")
            .tempdir_in(&parent);
        let dir = created.with_context(|| {
            format!(
                "cannot create a directory in {} (set TMPDIR)",
                parent.display()
            )
        })?;

        // When this program runs as root, Postgres runs as another user, who must be able to enter
        // the directory.
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o711))?;
        Ok(Self {
            dir,
            processes: Vec::new(),
            supervisors: Vec::new(),
        })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Starts a process with its output redirected to a file. `stop` is the signal that ends the
    /// process and all its children.
    pub fn spawn(&mut self, mut command: Command, stop: Signal) -> Result<&mut Process> {
        let name = Path::new(command.as_std().get_program())
            .display()
            .to_string();
        let number = self.processes.len();
        let log = self.path().join(format!("{number}.log"));
        let file =
            File::create(&log).with_context(|| format!("{} cannot be written", log.display()))?;

        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0);
        let child = command
            .spawn()
            .with_context(|| format!("{name} cannot be started"))?;

        let watchdog = child.id().and_then(|pid| spawn_watchdog(pid, stop));
        self.processes.push(Process {
            name,
            child,
            log,
            stop,
            watchdog,
        });
        Ok(&mut self.processes[number])
    }

    /// Runs a tool to its end.
    pub async fn run_tool(&mut self, tool: Command) -> Result<()> {
        let tool = self.spawn(tool, Signal::TERM)?;
        let status = tool.wait().await?;
        if status.success() {
            Ok(())
        } else {
            Err(tool.error_with_output(&format!("ended with {status}")))
        }
    }

    /// Keeps these nodes running until the end.
    pub fn adopt(&mut self, supervisor: Supervisor) {
        self.supervisors.push(supervisor);
    }

    /// Stops all processes and removes the directory.
    async fn close(mut self) -> Result<()> {
        self.processes
            .iter()
            .for_each(|process| process.signal(process.stop));
        for supervisor in self.supervisors.drain(..) {
            supervisor.stop().await;
        }
        for process in &mut self.processes {
            if tokio::time::timeout(STOP_TIMEOUT, process.wait())
                .await
                .is_err()
            {
                process.signal(Signal::KILL);
                let _reaped = process.wait().await;
            }
        }

        let path = self.path().to_owned();
        self.dir
            .close()
            .with_context(|| format!("{} cannot be removed", path.display()))
    }
}

impl Process {
    /// Its process id, until it has ended.
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// What it has printed so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits for the process to exit.
    pub async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait().await;
        // Stop the watchdog, because the process ID may now be reused by another process.
        if let Some(mut watchdog) = self.watchdog.take() {
            watchdog.kill().await?;
        }
        status
    }

    /// Waits until a server is ready. Fails if it ends first.
    pub async fn wait_until_ready(&mut self, is_ready: impl AsyncFn(&Self) -> bool) -> Result<()> {
        let started = Instant::now();
        while !is_ready(self).await {
            if self.child.try_wait()?.is_some() {
                let status = self.wait().await?;
                return Err(self.error_with_output(&format!("ended with {status}")));
            }
            if started.elapsed() > START_TIMEOUT {
                return Err(self.error_with_output(&format!(
                    "was not ready within {} s",
                    START_TIMEOUT.as_secs()
                )));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// An error that quotes the last lines of the process's output.
    pub fn error_with_output(&self, what: &str) -> Error {
        let output = self.output();
        let lines: Vec<&str> = output
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .collect();

        match &lines[lines.len().saturating_sub(LAST_LINES)..] {
            [] => Error::new(format!("{} {what}, and printed nothing", self.name)),
            last => Error::new(format!(
                "{} {what}: {}",
                self.name,
                last.join("; ").replace(char::is_control, " ")
            )),
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            signal_pid(pid, signal);
        }
    }
}

/// Starts the watchdog shell that sends `stop` to `pid` when this process exits. `None` on a
/// machine without a shell.
fn spawn_watchdog(pid: u32, stop: Signal) -> Option<Child> {
    let mut shell = Command::new("/bin/sh");
    shell
        .arg("-c")
        .arg(format!("read -r _; kill -{} {pid}", stop.as_raw()));
    shell
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .ok()
}

/// Whether a directory is on a disk, and the user of Postgres can reach it.
fn suits_database(dir: &Path) -> bool {
    let others_can_enter = |dir: &Path| {
        dir.metadata()
            .is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0)
    };
    let is_reachable = dir
        .canonicalize()
        .is_ok_and(|dir| !geteuid().is_root() || dir.ancestors().all(others_can_enter));

    is_reachable
        && !is_in_memory(dir)
        && rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok()
}

/// The first of `count` consecutive ports that are free on loopback now.
pub fn free_ports(count: u16) -> Result<u16> {
    for _ in 0..100 {
        let random = getrandom::u32().map_err(std::io::Error::from)? as u16;
        let first = PORTS.start + random % (PORTS.end - PORTS.start);
        if (first..first + count).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
        {
            return Ok(first);
        }
    }
    bail!(
        "cannot find {count} consecutive free ports on 127.0.0.1 between {} and {}",
        PORTS.start,
        PORTS.end
    );
}

/// A command of `program` that sees none of the user's settings.
pub fn command(program: &Program, subcommand: &str) -> Command {
    let mut command = Command::new(program.path());
    command.arg(subcommand);

    // Variables such as CONSIGNER_ENDPOINT are meant for the user's own cluster.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"CONSIGNER_") {
            command.env_remove(name);
        }
    }
    command
}
