//! Runs third-party programs from `PATH` as clients.

use consigner_testkit::need;
use consigner_testkit::process::async_command;
use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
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
    /// The exit code, or `None` if a signal ended the process.
    pub code: Option<i32>,
    /// Standard output and then standard error.
    pub text: String,
}

impl Tool {
    /// Requires the program for the calling test.
    #[must_use]
    pub fn need(name: &str) -> Self {
        Self {
            file: need::program(name),
        }
    }

    /// Runs the program with `input` on its standard input.
    pub async fn run<A: AsRef<OsStr>>(
        &self,
        arguments: &[A],
        input: &str,
    ) -> io::Result<ToolOutput> {
        let mut command = async_command(&self.file);
        command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut process = command.spawn()?;
        if let Some(mut stdin) = process.stdin.take() {
            // A program that has already failed reads nothing.
            let _not_read = stdin.write_all(input.as_bytes()).await;
        }

        let output = timeout(DEADLINE, process.wait_with_output()).await??;
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.push_str(&String::from_utf8_lossy(&output.stderr));
        Ok(ToolOutput {
            code: output.status.code(),
            text,
        })
    }
}

/// Where in `PATH` a program is.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|dir| dir.join(name))
        .find(|file| file.is_file())
}
