//! Sends signals to processes of the cluster under test, and to no others.
//!
//! A process id may have been reused, so the process must name the cluster's directory on its
//! command line.

use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Why a signal was not sent.
#[derive(Debug, thiserror::Error)]
pub enum SignalError {
    /// There is no such process of this cluster.
    #[error("process {pid} does not belong to the cluster in {dir}")]
    Foreign { pid: u32, dir: String },
    /// The system refused.
    #[error("process {pid} cannot be signalled")]
    System { pid: u32, source: std::io::Error },
}

/// Sends a signal to a process whose command line names a path in `dir`.
pub fn signal(pid: u32, dir: &Path, signal: Signal) -> Result<(), SignalError> {
    let foreign = || SignalError::Foreign {
        pid,
        dir: dir.display().to_string(),
    };
    if !is_of(pid, dir) {
        return Err(foreign());
    }

    let id = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or_else(foreign)?;
    kill_process(id, signal).map_err(|error| SignalError::System {
        pid,
        source: error.into(),
    })
}

/// Whether the process runs and names the directory on its command line.
#[must_use]
pub fn is_of(pid: u32, dir: &Path) -> bool {
    let Ok(cmdline) = std::fs::read(format!("/proc/{pid}/cmdline")) else {
        return false;
    };

    let dir = dir.as_os_str().as_bytes();
    cmdline.split(|byte| *byte == 0).any(|argument| {
        argument
            .strip_prefix(dir)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
    })
}

/// The child of a process that has exactly one, as a node has its keyholder.
pub(crate) fn only_child(pid: u32) -> Option<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    let children = threads
        .flatten()
        .flat_map(|thread| std::fs::read_to_string(thread.path().join("children")));
    children.into_iter().collect::<String>().trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_testkit::process::{Process, command};
    use consigner_testkit::wait::eventually;
    use std::process::Stdio;

    #[test]
    fn a_stranger_is_never_signalled() {
        let own = std::process::id();
        assert!(!is_of(own, Path::new("/no/such/cluster")));
        assert!(matches!(
            signal(own, Path::new("/no/such/cluster"), Signal::KILL),
            Err(SignalError::Foreign { .. })
        ));
    }

    #[test]
    fn a_process_that_names_the_directory_is_known_until_it_ends() {
        let dir = tempfile::tempdir().unwrap();
        let mut shell = command("/bin/sh");
        shell
            .args(["-c", "read line"])
            .arg(dir.path().join("file"))
            .stdin(Stdio::piped());
        let mut child = Process(shell.spawn().unwrap());
        // Between fork and exec the child still has this program's command line.
        eventually("the child's command line", || {
            is_of(child.id(), dir.path()).then_some(())
        });

        signal(child.id(), dir.path(), Signal::KILL).unwrap();
        assert_eq!(child.ended(), None);
        assert!(!is_of(child.id(), dir.path()));
    }
}
