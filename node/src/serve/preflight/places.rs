//! Checks that a node can write its data directory, audit log and pid file. A volume may be mounted
//! later, so all problems found here count as transient.

use crate::config::{Config, Diagnostics};
use crate::user::{self, User};
use consigner_base::error::one_line;
use consigner_storage::{AuditOptions, DataDir, NodeIdentity, RealDisk, audit};
use rustix::fs::Access;
use std::path::Path;

/// Where systemd makes the `RuntimeDirectory=` and `StateDirectory=` of a service when it starts
/// it.
const SYSTEMD_PARENT_DIRS: [&str; 3] = ["/run", "/var/run", "/var/lib"];

/// The paths below the data directory that startup opens for writing.
const WRITTEN_PATHS: [&str; 5] = ["lock", "log", "snapshots", "state", "state/db"];

pub(super) fn check(config: &Config, user: &User, diagnostics: &mut Diagnostics<'_>) {
    let data_dir = &config.node.data_dir;
    let identity = NodeIdentity {
        node_id: config.node.id,
        cluster_id: config.cluster_id.0,
    };

    if let Some(problem) = data_dir_problem(data_dir, identity, user) {
        report_dir_problem("node.data-dir", data_dir, problem, diagnostics);
        if !diagnostics.problems.is_empty() {
            return;
        }
    }

    if is_in_memory(data_dir) {
        let warning = format!(
            "{} is on an in-memory file system (tmpfs or ramfs): after a reboot the node would \
             lose its Raft votes and signing history. Use a directory on a persistent disk",
            data_dir.display()
        );
        diagnostics.warn("node.data-dir", warning);
    }

    if let Some(dir) = config.audit.as_ref().map(|audit| &audit.dir) {
        let options = AuditOptions::new(dir.clone(), identity.node_id, identity.cluster_id);
        if let Err(error) = audit::check_owner(&RealDisk, &options) {
            diagnostics.refuse_transient("audit.dir", one_line(&error));
        } else if let Some(problem) = why_unusable(dir, user) {
            diagnostics.warn(
                "audit.dir",
                format!("{problem}; the node signs, but refuses changes of keys and policy"),
            );
        }
    }

    let Some(file) = &config.node.pid_file else {
        return;
    };
    let dir = file
        .parent()
        .filter(|dir| *dir != Path::new(""))
        .unwrap_or_else(|| Path::new("."));

    let is_created_at_startup = data_dir.starts_with(dir)
        || config
            .audit
            .as_ref()
            .is_some_and(|audit| audit.dir.starts_with(dir));

    let problem = if file.is_dir() {
        Some(format!(
            "{} is a directory: give the path of a file",
            file.display()
        ))
    } else if dir.try_exists().unwrap_or(true) {
        why_unusable(dir, user)
    } else {
        (!is_created_at_startup).then(|| {
            format!(
                "the directory of {} does not exist: create it",
                file.display()
            )
        })
    };

    if let Some(problem) = problem {
        report_dir_problem("node.pid-file", dir, problem, diagnostics);
    }
}

/// Why the node cannot use its data directory: the directory or its content is not writable, or it
/// fails the inspection for this node's identity.
fn data_dir_problem(data_dir: &Path, identity: NodeIdentity, user: &User) -> Option<String> {
    if let Some(problem) = why_unusable(data_dir, user) {
        return Some(problem);
    }
    for name in WRITTEN_PATHS {
        if let Some(problem) = why_unwritable(&data_dir.join(name), user) {
            return Some(problem);
        }
    }
    DataDir::inspect(data_dir, identity)
        .err()
        .map(|error| error.to_string())
}

/// Reports a problem with `dir`. It is only a warning if the directory may be missing just because
/// systemd has not started the service yet.
fn report_dir_problem(key: &str, dir: &Path, problem: String, diagnostics: &mut Diagnostics<'_>) {
    let ancestor = nearest_existing(dir);
    let systemd_may_create_it = ancestor != dir
        && SYSTEMD_PARENT_DIRS
            .iter()
            .any(|parent| ancestor == Path::new(parent));
    if systemd_may_create_it {
        diagnostics.warn(
            key,
            format!(
                "{problem}; ignore this if systemd creates it (RuntimeDirectory=, \
                 StateDirectory=)"
            ),
        );
    } else {
        diagnostics.refuse_transient(key, problem);
    }
}

/// Whether a path lies on tmpfs or ramfs, or would once it is made.
#[must_use]
pub fn is_in_memory(path: &Path) -> bool {
    // `TMPFS_MAGIC` and `RAMFS_MAGIC` of statfs(2).
    rustix::fs::statfs(nearest_existing(path))
        .is_ok_and(|found| matches!(i128::from(found.f_type), 0x0102_1994 | 0x8584_58f6))
}

/// The path itself or its nearest ancestor that exists.
fn nearest_existing(path: &Path) -> &Path {
    path.ancestors()
        .find(|path| path.symlink_metadata().is_ok())
        .unwrap_or_else(|| Path::new("."))
}

/// The reason, if any, why files cannot be created in `dir`. If `dir` is missing, checks that it
/// can be created.
fn why_unusable(dir: &Path, user: &User) -> Option<String> {
    let existing = nearest_existing(dir);
    let problem = if existing.is_dir() {
        why_unwritable(existing, user)?
    } else {
        format!("{} is not a directory", existing.display())
    };

    Some(if existing == dir {
        problem
    } else {
        format!("{} cannot be created: {problem}", dir.display())
    })
}

/// The reason, if any, why an existing file or directory cannot be written.
fn why_unwritable(path: &Path, user: &User) -> Option<String> {
    let required_access = if path.metadata().ok()?.is_dir() {
        user::LIST_AND_CREATE
    } else {
        user::READ_WRITE
    };
    let display_path = path.display();

    // The modes of these directories let root write, but nobody can create files there.
    if path.starts_with("/proc") || path.starts_with("/sys") {
        return Some(format!(
            "{display_path} cannot be written: it is on a virtual file system of the kernel"
        ));
    }

    if let Err(error) = rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) {
        return Some(format!(
            "{display_path} cannot be written by user {}: {error}",
            user.name()
        ));
    }

    user.why_inaccessible(path, required_access)
        .map(|reason| format!("{display_path} cannot be written {reason}"))
}
