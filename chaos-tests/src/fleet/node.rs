//! One node process, killed on drop.
//!
//! Its standard input is a pipe that only this program holds open, so it also exits when this
//! program is killed.

use crate::cluster::process::{self, SignalError};
use consigner_testkit::process::async_command;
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
    child: Child,
    pid: u32,
    fleet: PathBuf,
    log: PathBuf,
    /// The offset in the log where this process's output starts.
    begin: usize,
    /// Closing it stops the node.
    _stdin: Option<ChildStdin>,
}

impl Node {
    /// Starts `binary run` with this configuration, which must be in the fleet's directory.
    pub(super) fn start(
        binary: &Path,
        config: &Path,
        log: &Path,
        fleet: &Path,
    ) -> io::Result<Self> {
        let output = OpenOptions::new().create(true).append(true).open(log)?;
        let begin = usize::try_from(output.metadata()?.len()).unwrap_or(usize::MAX);

        let mut command = async_command(binary);
        command
            .arg("run")
            .arg("--config")
            .arg(config)
            .arg("--stop-with-stdin");
        command
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0);

        let mut child = command.spawn()?;
        let pid = child
            .id()
            .ok_or_else(|| io::Error::other("the node exited immediately"))?;
        // `Child::wait` closes the standard input first, which would stop the node.
        let stdin = child.stdin.take();

        Ok(Self {
            child,
            pid,
            fleet: fleet.to_owned(),
            log: log.to_owned(),
            begin,
            _stdin: stdin,
        })
    }

    /// Its process id.
    #[must_use]
    pub const fn pid(&self) -> u32 {
        self.pid
    }

    /// The output of this process so far.
    #[must_use]
    pub fn said(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.begin..).unwrap_or_default()).into_owned()
    }

    /// Whether it has ended.
    pub fn is_over(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }

    /// Sends a signal; fails if the process has exited.
    pub fn signal(&mut self, signal: Signal) -> Result<(), NodeError> {
        // Not reaped before `is_over`, so the id cannot be another process's.
        if self.is_over() {
            return Err(NodeError::Gone { said: self.said() });
        }
        Ok(process::signal(self.pid, &self.fleet, signal)?)
    }

    /// Signals it and its children at once, as a service manager or a terminal does.
    pub fn signal_group(&self, signal: Signal) -> Result<(), NodeError> {
        let group = self
            .child
            .id()
            .and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        let group = group.ok_or_else(|| NodeError::Gone { said: self.said() })?;

        Ok(
            kill_process_group(group, signal).map_err(|error| SignalError::System {
                pid: self.pid,
                source: error.into(),
            })?,
        )
    }

    /// Waits for the process to exit.
    pub async fn ended(&mut self, within: Duration) -> Result<ExitStatus, NodeError> {
        match tokio::time::timeout(within, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_late) => Err(NodeError::Late {
                within,
                said: tail_of(self.said().as_bytes()),
            }),
        }
    }

    /// Sends SIGKILL and waits for the exit.
    pub async fn kill(mut self) -> Result<(), NodeError> {
        self.signal(Signal::KILL)?;
        self.ended(DEATH_MAX).await?;
        Ok(())
    }

    /// Sends SIGTERM and waits for the exit.
    pub async fn stop(mut self, within: Duration) -> Result<ExitStatus, NodeError> {
        self.signal(Signal::TERM)?;
        self.ended(within).await
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Also ends a stopped (SIGSTOP) process.
        let _gone = self.child.start_kill();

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
