//! Permissions and owners of the configuration, the secrets, the key sources and the data
//! directory.

use crate::doctor::report::CheckResult;
use crate::doctor::setup::NodeSetup;
use crate::output::shell_path;
use consigner_keys::FileUser;
use consigner_keys::source::Passwords;
use consigner_node::config::SourceConfig;
use consigner_node::files::FOREIGN_MODE_BITS;
use consigner_node::user;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Bits that let the group or anybody change a file.
const FOREIGN_WRITE_BITS: u32 = 0o022;

/// The most files to inspect: the largest allowed number of keystores, plus a password file for
/// each.
const FILES_MAX: usize = 2 * consigner_keys::source::KEYSTORES_MAX;

/// No client's layout of keystores is deeper.
const DEPTH_MAX: usize = 4;

/// The user that the node runs as. If none was specified or detected, this is assumed to be the
/// owner of the data directory.
fn node_user(node: &NodeSetup) -> FileUser {
    match node.data_dir().and_then(|dir| dir.metadata().ok()) {
        Some(dir) if node.user.found_by.is_none() && dir.uid() != node.user.reader.uid => {
            FileUser {
                uid: dir.uid(),
                groups: vec![dir.gid()],
            }
        }
        Some(_) | None => node.user.reader.clone(),
    }
}

/// Runs `check` on a file, provided that it exists and the node's user can read it. `check`
/// receives the metadata and the text "WHAT: PATH has mode MODE".
fn check_file(
    node: &NodeSetup,
    what: &str,
    path: &Path,
    check: impl FnOnce(&Metadata, String) -> CheckResult,
) -> CheckResult {
    let label = format!("{what}: {}", path.display());
    match (
        path.metadata(),
        node.user.why_inaccessible(path, user::READ),
    ) {
        (Err(error), _) if error.kind() == ErrorKind::PermissionDenied => CheckResult::skip(
            format!("{label} cannot be inspected: {error} (run doctor as the node's user)"),
        ),
        (Err(error), _) => CheckResult::fail(
            format!("{label} cannot be inspected: {error}"),
            "specify an existing file",
        ),
        (Ok(_), Some(obstacle)) => CheckResult::fail(
            format!("{label} cannot be read {obstacle}"),
            "let the node's user read it",
        ),
        (Ok(metadata), None) => check(
            &metadata,
            format!("{label} has mode {:03o}", metadata.mode() & 0o777),
        ),
    }
}

/// Checks a secret file's permissions by the same rule as at startup; see [`FileUser::loose_mode`].
fn check_secret_file(node: &NodeSetup, what: &str, path: &Path, reader: &FileUser) -> CheckResult {
    check_file(node, what, path, |metadata, mode_text| {
        match reader.loose_mode(path, metadata) {
            Some(_) => CheckResult::fail(
                format!("{mode_text}; others can read or change it"),
                format!("chmod 600 {}", shell_path(path)),
            ),
            None => CheckResult::pass(mode_text),
        }
    })
}

/// Whether others can change the configuration file.
pub fn check_config_file(node: &NodeSetup) -> CheckResult {
    let path = &node.settings.file;
    check_file(node, "configuration", path, |metadata, mode_text| {
        match metadata.mode() & FOREIGN_WRITE_BITS {
            0 => CheckResult::pass("others cannot change it"),
            _ => CheckResult::fail(
                format!("{mode_text}; others can change it"),
                format!("chmod go-w {}", shell_path(path)),
            ),
        }
    })
}

/// Private keys, key files, tokens and passwords.
pub fn check_secrets(node: &NodeSetup) -> CheckResult {
    let reader = node_user(node);
    let files = node.secrets();
    let results = files
        .iter()
        .map(|file| check_secret_file(node, &file.key, &file.path, &reader));
    CheckResult::worst_of(results, format!("{} file(s), all private", files.len()))
}

/// Keystores, their passwords and key configuration files.
pub fn check_key_sources(node: &NodeSetup, sources: &SourceFiles) -> CheckResult {
    let reader = node_user(node);
    let results = sources
        .files
        .iter()
        .map(|path| check_secret_file(node, "key source", path, &reader));
    let pass_reason = match sources.files.len() {
        0 => "no key source has any files".to_owned(),
        count => format!("{count} file(s), all private"),
    };
    CheckResult::worst_of(
        results.chain(sources.unread.iter().map(CheckResult::skip)),
        pass_reason,
    )
}

/// Whether other users can read or change the data directory.
pub fn check_data_dir(node: &NodeSetup) -> CheckResult {
    let Some(dir) = node.data_dir() else {
        return CheckResult::skip("node.data-dir is not set");
    };
    if !dir.exists() {
        return CheckResult::skip(format!("{} does not exist yet", dir.display()));
    }

    let fix = format!("chmod 700 {}", shell_path(dir));
    check_file(node, "node.data-dir", dir, |metadata, mode_text| {
        match metadata.mode() & FOREIGN_MODE_BITS {
            0 => CheckResult::pass(mode_text),
            bits if bits & FOREIGN_WRITE_BITS != 0 => {
                CheckResult::fail(format!("{mode_text}; others can replace files in it"), fix)
            }
            _ => CheckResult::warn(
                format!(
                    "{mode_text}; others may be able to read histories, public keys and addresses"
                ),
                fix,
            ),
        }
    })
}

/// Whether all files belong to the node's user or to root: any other owner could replace them.
pub fn check_owners(node: &NodeSetup, sources: &SourceFiles) -> CheckResult {
    let uid = node_user(node).uid;
    let secrets = node.secrets();
    let mut paths: Vec<&Path> = secrets.iter().map(|file| file.path.as_path()).collect();
    paths.extend(
        sources
            .files
            .iter()
            .map(PathBuf::as_path)
            .chain(node.data_dir())
            .chain([&*node.settings.file]),
    );

    let foreign = paths.into_iter().filter_map(|path| {
        let owner = path.metadata().ok()?.uid();
        if owner == 0 || owner == uid {
            return None;
        }
        let path = path.display();
        let reason = format!(
            "{path} belongs to user {owner}, who can replace it, but the node runs as user {uid}"
        );
        Some(CheckResult::fail(
            reason,
            format!("chown root or {uid}: {path}"),
        ))
    });
    CheckResult::worst_of(foreign, format!("all belong to root or to user {uid}"))
}

/// Files of the key sources.
#[derive(Debug, Default)]
pub struct SourceFiles {
    /// Keystores, passwords, key configuration.
    files: Vec<PathBuf>,
    /// Directories that cannot be read, and why.
    unread: Vec<String>,
}

impl SourceFiles {
    /// Every keystore, password and key configuration file below the sources.
    pub fn scan(source: &SourceConfig) -> Self {
        let mut found = Self::default();
        if let Some(directory) = &source.key_config {
            found.add_recursively(directory, 0, &|path| {
                matches!(
                    path.extension().and_then(OsStr::to_str),
                    Some("yaml" | "yml" | "json" | "txt" | "password")
                )
            });
        }

        if let Some(keystores) = &source.keystores {
            found.add_recursively(&keystores.keystores, 0, &|_| true);
            if let Passwords::Directory(directory) = &keystores.passwords {
                found.add_recursively(directory, 0, &|_| true);
            }
        }

        found
    }

    fn add_recursively(&mut self, path: &Path, depth: usize, is_wanted: &dyn Fn(&Path) -> bool) {
        if path.is_file() {
            self.files.push(path.to_owned());
            return;
        }

        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) => {
                return self
                    .unread
                    .push(format!("{} cannot be listed: {error}", path.display()));
            }
        };

        for entry in entries.flatten().map(|entry| entry.path()) {
            let hidden = entry
                .file_name()
                .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            if hidden || self.files.len() >= FILES_MAX {
                continue;
            }
            if entry.is_dir() && depth < DEPTH_MAX {
                self.add_recursively(&entry, depth + 1, is_wanted);
            } else if entry.is_file() && is_wanted(&entry) {
                self.files.push(entry);
            }
        }
    }
}
