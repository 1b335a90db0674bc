//! Runs commands of the binary under test as an operator would, without a terminal.

use consigner_net::ClientTls;
use consigner_testkit::process::async_command;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Moving keys waits for every member; on a loaded machine that takes long.
const DEADLINE: Duration = Duration::from_secs(300);

/// The binary, and the cluster that its commands are for.
#[derive(Debug, Clone)]
pub struct Cli {
    binary: PathBuf,
    /// The flags that select the cluster.
    access: Vec<OsString>,
}

/// The result of a command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// The exit code, or `None` if a signal ended the process.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Cli {
    /// Commands for the cluster whose directory is `dir`.
    #[must_use]
    pub fn new(binary: &Path, dir: &Path) -> Self {
        Self {
            binary: binary.to_owned(),
            access: vec!["--dir".into(), dir.into()],
        }
    }

    /// Commands for the cluster that these nodes belong to, with an operator's certificate.
    #[must_use]
    pub fn at(binary: &Path, endpoints: &[String], operator: &ClientTls) -> Self {
        let ClientTls { cert, key, ca } = operator;
        let mut access: Vec<OsString> = vec!["--endpoint".into(), endpoints.join(",").into()];
        for (flag, file) in [("--ca", ca), ("--cert", cert), ("--key", key)] {
            access.extend([flag.into(), file.into()]);
        }
        Self {
            binary: binary.to_owned(),
            access,
        }
    }

    /// Runs `consigner ARGUMENTS`, followed by the cluster's flags and `more`.
    pub async fn run(&self, arguments: &[&str], more: &[&str]) -> std::io::Result<CommandOutput> {
        let mut command = async_command(&self.binary);
        command.args(arguments).args(&self.access).args(more);
        ended(command).await
    }

    /// Runs `consigner ARGUMENTS` without the cluster's flags.
    pub async fn plainly(&self, arguments: &[&str]) -> std::io::Result<CommandOutput> {
        let mut command = async_command(&self.binary);
        command.args(arguments);
        ended(command).await
    }
}

/// Runs a command to its end.
pub(crate) async fn ended(command: impl Into<Command>) -> std::io::Result<CommandOutput> {
    let mut command = command.into();
    command
        .kill_on_drop(true)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let output = tokio::time::timeout(DEADLINE, command.output()).await??;
    Ok(CommandOutput {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}
