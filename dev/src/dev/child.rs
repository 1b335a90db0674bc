//! A node as a child process.
//!
//! Only this process holds the child's stdin pipe open. If the supervisor dies for any reason, the
//! child reads EOF and stops (`consigner run --stop-with-stdin`).

use super::layout::Layout;
use crate::faults::signal_pid;
use consigner_node::config::keys::{KEYS, Key};
use rustix::process::Signal;
use std::fs::OpenOptions;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use tokio::process::{Child, ChildStdin, Command};

/// Bytes read from the end of a log to find why a node died.
const LOG_TAIL_BYTES: u64 = 4096;

/// A running node.
#[derive(Debug)]
pub struct NodeProcess {
    child: Child,
    /// Kept out of `child`, because tokio's `Child::wait` would close it, which stops the node.
    _stdin: Option<ChildStdin>,
    pub pid: u32,
}

impl NodeProcess {
    /// Starts the node's process; its output goes to its log only.
    pub fn start(program: &Path, layout: &Layout, id: u64) -> io::Result<Self> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(layout.log(id))?;

        let mut command = Command::new(program);
        command
            .arg("run")
            .arg("--config")
            .arg(layout.config(id))
            .arg("--stop-with-stdin");
        // Do not inherit configuration variables that were set for some other node.
        for variable in KEYS.iter().map(Key::variable) {
            command.env_remove(variable);
        }
        command
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log);
        // Ctrl-C in the terminal goes to the supervisor, which stops the nodes in order.
        command.process_group(0).kill_on_drop(true);

        let mut child = command.spawn()?;
        let pid = child
            .id()
            .ok_or_else(|| io::Error::other("the node exited immediately"))?;
        Ok(Self {
            _stdin: child.stdin.take(),
            child,
            pid,
        })
    }

    /// Waits for the process to exit. Cancel-safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) {
        // Until `wait` has reaped the child, its process ID cannot be reused by another process.
        if self.child.id().is_some() {
            signal_pid(self.pid, signal);
        }
    }
}

/// The last line of a node's log, to explain why it died.
#[must_use]
pub fn last_log_line(layout: &Layout, id: u64) -> Option<String> {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let mut file = std::fs::File::open(layout.log(id)).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))
        .ok()?;

    let mut tail = Vec::new();
    file.read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    tail.lines()
        .rev()
        .map(str::trim)
        .find(|line| !line.is_empty())
        .map(str::to_owned)
}
