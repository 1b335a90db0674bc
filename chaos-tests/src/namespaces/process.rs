//! Starts the programs of a run.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::iter::once;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Runs a program that must succeed, and returns its output.
pub(crate) async fn run(command: &mut Command) -> io::Result<String> {
    let output = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;

    if !output.status.success() {
        let command = command.as_std();
        let words = Vec::from_iter(
            once(command.get_program())
                .chain(command.get_args())
                .map(OsStr::to_string_lossy),
        );
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!(
            "`{}`: {}: {}",
            words.join(" "),
            output.status,
            stderr.trim()
        )));
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Starts a program whose output is appended to a log.
pub(crate) fn spawn(command: &mut Command, log: &Path) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
}
