//! What a run needs of the machine that plays it.

use super::{Error, Kind, Options};
use crate::namespaces::{self, isolated, process::run};
use tokio::process::Command;

/// The programs that a run calls, with their Debian packages.
const TOOLS: [(&str, &str); 2] = [("setsid", "util-linux"), ("cc", "gcc")];

/// Why machines cannot be reverted with their memory.
pub(super) const NO_CRIU: &str =
    "`revert` needs a `criu` of version 4 or later in PATH that passes `criu check`";

/// Fails if this machine cannot play the run.
pub async fn check_host(options: &Options) -> Result<(), Error> {
    namespaces::check_host(&TOOLS)
        .await
        .map_err(Error::Skipped)?;

    if options
        .faults
        .iter()
        .any(|episode| episode.0.contains(&Kind::Revert))
        && !has_criu().await
    {
        return Err(Error::Skipped(NO_CRIU.to_owned()));
    }
    Ok(())
}

pub(super) async fn has_criu() -> bool {
    let version = run(Command::new("criu").arg("--version"))
        .await
        .unwrap_or_default();
    let major = version
        .split([' ', '.'])
        .nth(1)
        .and_then(|major| major.parse().ok());

    major >= Some(4_u32)
        && run(isolated("sh").args(["-c", "ip link set lo up && criu check"]))
            .await
            .is_ok()
}
