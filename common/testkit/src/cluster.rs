//! A cluster of real processes, run by `consigner dev`.

use crate::process::{Process, kill_with_children};
use crate::settings::with_test_defaults;
use crate::wait::Deadline;
use rustix::process::Signal;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

/// Whether the cargo command that built this test has also built `consigner`.
pub const PROGRAM_IS_BUILT: bool = cfg!(feature = "program");

/// A cluster starts in a second or two, but takes much longer on a busy machine.
const START: Duration = Duration::from_secs(120);

/// A running `consigner dev`. It is killed with its nodes on drop, and prints their logs if the
/// test has failed.
#[derive(Debug)]
pub struct Dev {
    supervisor: Process,
    /// The mutex only makes this type `Sync`.
    lines: Mutex<Receiver<String>>,
    /// The lines of its standard output that have been read so far.
    pub printed: Vec<String>,
    dir: PathBuf,
    _overlay: NamedTempFile,
}

impl Dev {
    /// Runs `consigner dev --dir DIR ARGUMENTS`, with [the tests' defaults](with_test_defaults)
    /// added to the overlay.
    pub fn spawn(mut consigner: Command, dir: &Path, arguments: &[&str]) -> std::io::Result<Self> {
        let mut arguments = arguments.to_vec();
        let mut settings = String::new();
        if let Some(flag) = arguments
            .iter()
            .position(|argument| *argument == "--config-overlay")
        {
            settings = std::fs::read_to_string(arguments[flag + 1])?;
            arguments.drain(flag..flag + 2);
        }

        let overlay = NamedTempFile::new()?;
        std::fs::write(&overlay, with_test_defaults(&settings))?;

        consigner
            .arg("dev")
            .arg("--dir")
            .arg(dir)
            .args(arguments)
            .arg("--config-overlay")
            .arg(overlay.path());
        let mut supervisor = Process(
            consigner
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .spawn()?,
        );

        let stdout = BufReader::new(supervisor.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });

        Ok(Self {
            supervisor,
            lines: Mutex::new(lines),
            printed: Vec::new(),
            dir: dir.to_owned(),
            _overlay: overlay,
        })
    }

    /// Waits for the line that begins with `ready`. Returns `false` if the cluster ends or takes
    /// too long.
    #[must_use]
    pub fn becomes_ready(&mut self) -> bool {
        let deadline = Instant::now() + START;
        let lines = self.lines.get_mut().unwrap();
        while let Ok(line) = lines.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            let is_ready = line.starts_with("ready");
            self.printed.push(line);
            if is_ready {
                return true;
            }
        }
        false
    }

    /// Waits until the cluster is ready.
    #[track_caller]
    pub fn until_ready(&mut self) {
        assert!(self.becomes_ready(), "the cluster did not become ready");
    }

    /// Sends a signal to the supervisor.
    pub fn signal(&self, signal: Signal) {
        self.supervisor.signal(signal);
    }

    /// Whether the supervisor has ended.
    pub fn is_over(&mut self) -> bool {
        self.supervisor.try_wait().unwrap().is_some()
    }

    /// Waits for the supervisor to end.
    #[track_caller]
    pub fn ended(&mut self, limit: Duration) -> ExitStatus {
        let status = Deadline::after(limit)
            .eventually("the end of dev", || self.supervisor.try_wait().unwrap());
        self.printed.extend(self.lines.get_mut().unwrap().iter());
        status
    }

    /// Its output and its nodes' logs, to explain a failure.
    pub fn diagnostics(&mut self) -> String {
        self.printed
            .extend(self.lines.get_mut().unwrap().try_iter());
        let mut text = format!("--- output of dev\n{}\n", self.printed.join("\n"));

        for node in 1..=7 {
            let Ok(log) = std::fs::read_to_string(self.dir.join(format!("node{node}/log"))) else {
                continue;
            };
            // openraft repeats itself while nodes are slow.
            let lines: Vec<&str> = log
                .lines()
                .filter(|line| !line.contains(" openraft::"))
                .collect();
            let tail = &lines[lines.len().saturating_sub(100)..];
            writeln!(
                text,
                "--- end of the log of node {node}, without openraft\n{}",
                tail.join("\n")
            )
            .unwrap();
        }

        text
    }
}

impl Drop for Dev {
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.diagnostics());
        }
        kill_with_children(&mut self.supervisor);
    }
}
