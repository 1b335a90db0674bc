//! After a restore run as root, transfers ownership of the files to the node's user.

use consigner_base::output::shell_path;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

/// Transfers files restored by root to the non-root owner of the data directory or of its parent.
/// Returns instructions for the operator if that was not possible.
pub(super) fn chown_restored(dir: &Path) -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }

    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let owner = dir
        .ancestors()
        .take(2)
        .filter_map(|ancestor| ancestor.metadata().ok())
        .find(|metadata| metadata.uid() != 0);

    let reason = match owner.map(|owner| chown_recursively(&dir, owner.uid(), owner.gid())) {
        Some(Ok(())) => return None,
        Some(Err(error)) => format!(" and their owner cannot be changed ({error})"),
        None => String::new(),
    };
    Some(format!(
        "the restored files belong to root{reason}; if the node runs as another user: chown -R USER: {}",
        shell_path(&dir)
    ))
}

/// Changes the owner of a directory's contents before the directory itself, so that the user never
/// controls a directory that root is still working in. Does not follow symbolic links.
fn chown_recursively(path: &Path, user: u32, group: u32) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_name() != "lost+found" {
                chown_recursively(&entry.path(), user, group)?;
            }
        }
    }
    lchown(path, Some(user), Some(group))
}
