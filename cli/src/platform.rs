//! Restricts commands that run nodes to Linux. Commands that only manage a cluster also run on
//! macOS.

use crate::exit::CommandResult;
use consigner_client::job::usage;

/// Refuses a command that starts or measures nodes, unless this is Linux.
///
/// Elsewhere a node could not keep debuggers away from its keys, sandbox its keyholder, or notice
/// that its data directory is in memory and will lose the signing history.
pub(crate) fn require_linux(command: &str) -> CommandResult<()> {
    if cfg!(target_os = "linux") {
        return Ok(());
    }

    Err(usage(format!(
        "`consigner {command}` needs Linux, because nodes rely on it to protect their keys and signing history; use a \
         Linux host, virtual machine or container (see docs/reference/packages.md)"
    )))
}
