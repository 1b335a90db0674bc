//! Namespaces around a whole run: its links, mounts and processes are invisible to the host and end
//! with it.

pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod switches;

use crate::perimeter::outside::find;
use process::run;
use std::ffi::OsStr;
use std::io;
use std::process::Stdio;
use tokio::process::Command;

/// The programs that every run calls, with their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("mount", "mount"),
    ("ip", "iproute2"),
];

/// Starts this program again in new namespaces, with `--inside DIR` added, and returns its exit
/// code.
pub async fn enter() -> io::Result<Option<i32>> {
    let mut dir = tempfile::Builder::new()
        .prefix("consigner-chaos-")
        .tempdir()?;
    let mut inner = isolated(std::env::current_exe()?);
    inner
        .args(std::env::args_os().skip(1))
        .arg("--inside")
        .arg(dir.path().canonicalize()?);

    let code = inner
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await?
        .code();

    // The logs of a run that found something are kept.
    dir.disable_cleanup(code == Some(1));
    Ok(code)
}

/// Fails unless [`enter`] has started this process. Outside, a run would change the host's own
/// links and mounts.
pub(crate) fn check_inside() -> Result<(), String> {
    if std::process::id() == 1 {
        Ok(())
    } else {
        Err("--inside is set by this program itself; leave it out".to_owned())
    }
}

/// Names what this machine lacks for a run. `tools` are further programs, with their Debian
/// packages.
pub(crate) async fn check_host(tools: &[(&str, &str)]) -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("network namespaces need root".to_owned());
    }
    if let Some((tool, package)) = TOOLS
        .iter()
        .chain(tools)
        .find(|(tool, _)| find(tool).is_none())
    {
        return Err(format!("`{tool}` is not in PATH; install {package}"));
    }

    let device = run(isolated("ip").args(["tuntap", "add", "mode", "tun"])).await;
    device.map(drop).map_err(|error| {
        format!("cannot create namespaces with a TUN device on this machine: {error}")
    })
}

/// A command that runs in new namespaces.
pub(crate) fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command
        .args([
            "--pdeathsig",
            "KILL",
            "unshare",
            "--net",
            "--pid",
            "--mount-proc",
            "--kill-child",
        ])
        .arg(program);
    command
}
