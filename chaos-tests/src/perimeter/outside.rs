//! Runs third-party programs from `PATH` as clients. A missing one is reported in a line that starts with `SKIPPED`.

use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

/// Java compiles its file first; on a loaded machine that takes long.
const DEADLINE: Duration = Duration::from_secs(180);

/// A third-party program.
#[derive(Debug, Clone)]
pub struct Tool {
    file: PathBuf,
}

/// The result of running it.
#[derive(Debug, Clone)]
pub struct ToolOutput {
    /// Exit code; `None`: a signal.
    pub code: Option<i32>,
    /// Standard output and then standard error.
    pub text: String,
}

impl Tool {
    /// Searches `PATH`; if the program is missing, prints which test is skipped.
    #[must_use]
    #[expect(clippy::print_stderr, reason = "whoever runs the tests must see what was not tested")]
    pub fn find(name: &str, test: &str) -> Option<Self> {
        let found = find(name);
        if found.is_none() {
            eprintln!("SKIPPED: {test}: {name} is not in PATH");
        }
        found.map(|file| Self { file })
    }

    /// Runs the program with `input` on its standard input.
    pub async fn run<A: AsRef<OsStr>>(&self, arguments: &[A], input: &str) -> io::Result<ToolOutput> {
        let mut command = Command::new(&self.file);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = process.stdin.take() {
            // A program that has already failed reads nothing.
            let _not_read = stdin.write_all(input.as_bytes()).await;
        }
        let output = timeout(DEADLINE, process.wait_with_output()).await??;
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.push_str(&String::from_utf8_lossy(&output.stderr));
        Ok(ToolOutput { code: output.status.code(), text })
    }
}

/// Where in `PATH` a program is.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(name)).find(|file| file.is_file())
}
