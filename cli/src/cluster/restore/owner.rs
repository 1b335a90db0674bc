//! After a restore as root, gives the files to the node's user, or warns that it could not.

use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

/// Gives the files that root restored to the owner of the data directory, or of its parent. Returns
/// what is left for the operator to do.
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
        dir.display()
    ))
}

/// Changes the contents first, so that the user owns no directory while root still works in it.
/// Does not follow links.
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
