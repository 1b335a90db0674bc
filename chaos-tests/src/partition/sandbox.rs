//! Namespaces around a whole run: its links, mounts and processes are invisible to the host and end with it.

use super::{Error, Kind, Options};
use crate::perimeter::outside::find;
use std::ffi::OsStr;
use std::process::Stdio;
use tokio::process::Command;

/// The programs that a run calls, with their Debian packages.
const TOOLS: [(&str, &str); 7] = [
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("setsid", "util-linux"),
    ("mount", "mount"),
    ("ip", "iproute2"),
    ("cc", "gcc"),
];

/// Why machines cannot be reverted with their memory.
pub(super) const NO_CRIU: &str = "`revert` needs a `criu` of version 4 or later in PATH that passes `criu check`";

/// Starts this program again in new namespaces, with `--inside DIR` added, and returns its exit code.
pub async fn enter(options: &Options) -> Result<Option<i32>, Error> {
    check_host(options).await?;
    let mut dir = tempfile::Builder::new().prefix("consigner-partition-").tempdir()?;
    let mut inner = isolated(std::env::current_exe()?);
    inner.args(std::env::args_os().skip(1)).arg("--inside").arg(dir.path().canonicalize()?);
    let code = inner.stdin(Stdio::null()).kill_on_drop(true).status().await?.code();
    // The logs of a run that found something are kept.
    dir.disable_cleanup(code == Some(1));
    Ok(code)
}

fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]).arg(program);
    command
}

async fn check_host(options: &Options) -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::Skipped("network namespaces need root".to_owned()));
    }
    if let Some((tool, package)) = TOOLS.iter().find(|(tool, _)| find(tool).is_none()) {
        return Err(Error::Skipped(format!("`{tool}` is not in PATH; install {package}")));
    }
    if let Err(error) = run(isolated("ip").args(["tuntap", "add", "mode", "tun"])).await {
        return Err(Error::Skipped(format!("this machine gives no namespaces with a TUN device: {error}")));
    }
    if options.faults.iter().any(|episode| episode.0.contains(&Kind::Revert)) && !has_criu().await {
        return Err(Error::Skipped(NO_CRIU.to_owned()));
    }
    Ok(())
}

pub(super) async fn has_criu() -> bool {
    let version = run(Command::new("criu").arg("--version")).await.unwrap_or_default();
    let major = version.split([' ', '.']).nth(1).and_then(|major| major.parse().ok());
    major >= Some(4_u32) && run(isolated("sh").args(["-c", "ip link set lo up && criu check"])).await.is_ok()
}

/// Runs a program that must succeed, and returns its output.
pub(super) async fn run(command: &mut Command) -> std::io::Result<String> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(std::io::Error::other(format!("{:?}: {}: {}", command.as_std(), output.status, said.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
