//! Starts the programs of a run.

use consigner_testkit::need::find_program;
use consigner_testkit::process::async_command;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::iter::once;
use std::path::{Path, PathBuf};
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
        let words: Vec<_> = once(command.get_program())
            .chain(command.get_args())
            .map(OsStr::to_string_lossy)
            .collect();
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

/// Like [`run`], for one of the operator's steps.
pub(crate) async fn run_step(step: std::process::Command) -> io::Result<()> {
    run(&mut step.into()).await.map(drop)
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

/// The command that runs HAProxy with the folder that `init` has written, installed as the manual
/// says. Only this run sees the mount.
pub(crate) async fn installed_haproxy(program: &Path, cluster_dir: &Path) -> io::Result<Command> {
    run(async_command("mount")
        .arg("--bind")
        .arg(cluster_dir.join("haproxy"))
        .arg("/etc/haproxy"))
    .await?;

    let mut command = async_command(program);
    command.args(["-f", "/etc/haproxy/haproxy.cfg"]);
    Ok(command)
}

pub(crate) fn find_haproxy() -> Result<PathBuf, String> {
    find_program("haproxy").ok_or_else(|| "`haproxy` is not in PATH; install haproxy".to_owned())
}
