//! One node process, killed on drop.
//!
//! Its standard input is a pipe that only this program holds open, so it also exits when this
//! program is killed.

use super::NodeConfig;
use super::process::{self, SignalError};
use consigner_testkit::process::async_command;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::process::{Child, ChildStdin};

/// How much of a log is kept as a hint.
const TAIL_BYTES: usize = 3_000;

/// SIGKILL takes effect at once; the rest is scheduling.
const DEATH_MAX: Duration = Duration::from_secs(30);

/// How often a process is asked whether it has ended.
const POLL: Duration = Duration::from_millis(5);

/// Why an operation on a node failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// It is gone already.
    #[error("the process had already exited; its output:\n{said}")]
    Gone {
        /// Its last output.
        said: String,
    },
    /// A signal could not be sent.
    #[error(transparent)]
    Signal(#[from] SignalError),
    /// Waiting for the process failed.
    #[error("the process cannot be waited for")]
    Wait(#[from] io::Error),
    /// It did not stop cleanly.
    #[error("the process ended with {status} on SIGTERM; its output:\n{said}")]
    Unclean { status: ExitStatus, said: String },
    /// It did not exit in time.
    #[error("the process did not end within {} s; its output:\n{said}", .within.as_secs())]
    Late {
        /// How long it was waited for.
        within: Duration,
        /// Its output.
        said: String,
    },
}

/// A process of a node.
#[derive(Debug)]
pub struct Node {
    child: Mutex<Child>,
    pid: u32,
    config: NodeConfig,
    fleet: PathBuf,
    /// The offset in the log where this process's output starts.
    begin: usize,
    /// Closing it stops the node.
    _stdin: Option<ChildStdin>,
}

impl Node {
    /// Starts `binary run` with this configuration, which must be in the fleet's directory.
    pub(super) fn start(
        binary: &Path,
        config: &NodeConfig,
        environment: &[(String, String)],
        fleet: &Path,
    ) -> io::Result<Self> {
        let log = config.log_file();
        let output = OpenOptions::new().create(true).append(true).open(log)?;
        let begin = usize::try_from(output.metadata()?.len()).unwrap_or(usize::MAX);

        let launcher = config.launcher.iter().map(Path::new);
        let words: Vec<_> = launcher.chain([binary]).collect();
        let mut command = async_command(words[0]);
        command
            .args(&words[1..])
            .arg("run")
            .arg("--config")
            .arg(&config.file)
            .args(&config.flags)
            .arg("--stop-with-stdin")
            .envs(environment.iter().cloned());
        command
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0);

        let mut child = command.spawn()?;
        let pid = child
            .id()
            .ok_or_else(|| io::Error::other("the node exited immediately"))?;
        let stdin = child.stdin.take();

        Ok(Self {
            child: Mutex::new(child),
            pid,
            config: config.clone(),
            fleet: fleet.to_owned(),
            begin,
            _stdin: stdin,
        })
    }

    /// How it was started.
    #[must_use]
    pub const fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Its process id.
    #[must_use]
    pub const fn pid(&self) -> u32 {
        self.pid
    }

    /// The output of this process so far.
    #[must_use]
    pub fn said(&self) -> String {
        let log = std::fs::read(self.config.log_file()).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.begin..).unwrap_or_default()).into_owned()
    }

    /// Whether it has ended.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self.child.lock().try_wait(), Ok(Some(_)))
    }

    /// Sends a signal; fails if the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<(), NodeError> {
        // Not reaped before `is_over`, so the id cannot be another process's.
        if self.is_over() {
            return Err(NodeError::Gone { said: self.tail() });
        }
        Ok(process::signal(self.pid, &self.fleet, signal)?)
    }

    /// Signals it and its keyholder at once, as a service manager or a terminal does.
    pub fn signal_group(&self, signal: Signal) -> Result<(), NodeError> {
        let pid = self.child.lock().id();
        let group = pid.and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        let group = group.ok_or_else(|| NodeError::Gone { said: self.tail() })?;

        Ok(
            kill_process_group(group, signal).map_err(|error| SignalError::System {
                pid: self.pid,
                source: error.into(),
            })?,
        )
    }

    /// Waits for the process to exit.
    pub async fn ended(&self, within: Duration) -> Result<ExitStatus, NodeError> {
        let deadline = Instant::now() + within;
        loop {
            if let Some(status) = self.child.lock().try_wait()? {
                return Ok(status);
            }
            if Instant::now() > deadline {
                let said = self.tail();
                return Err(NodeError::Late { within, said });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGKILL and waits for the exit.
    pub async fn kill(&self) -> Result<(), NodeError> {
        self.signal(Signal::KILL)?;
        self.ended(DEATH_MAX).await?;
        Ok(())
    }

    /// Sends SIGTERM; the process must exit successfully.
    pub async fn stop(&self, within: Duration) -> Result<(), NodeError> {
        self.signal(Signal::TERM)?;
        let status = self.ended(within).await?;
        if !status.success() {
            let said = self.tail();
            return Err(NodeError::Unclean { status, said });
        }
        Ok(())
    }

    fn tail(&self) -> String {
        tail_of(self.said().as_bytes())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Also ends stopped (SIGSTOP) processes.
        let _gone = self.signal_group(Signal::KILL);

        // A dying process may still create a file in the directory that is about to be removed. A
        // destructor cannot await, so this polls the process table.
        let deadline = Instant::now() + DEATH_MAX;
        while !self.is_over() && process::is_of(self.pid, &self.fleet) && Instant::now() < deadline
        {
            std::thread::yield_now();
        }
    }
}

/// The end of a log.
pub(crate) fn tail(log: &Path) -> String {
    format!(
        "--- end of {}\n{}",
        log.display(),
        tail_of(&std::fs::read(log).unwrap_or_default())
    )
}

fn tail_of(log: &[u8]) -> String {
    String::from_utf8_lossy(
        log.get(log.len().saturating_sub(TAIL_BYTES)..)
            .unwrap_or_default(),
    )
    .into_owned()
}
