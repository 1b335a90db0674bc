//! The user that a node runs as, and which files that user may read and write. This lets root check
//! a configuration on that user's behalf.

use consigner_base::output::shell_path;
use consigner_keys::FileUser;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Permission to read a file.
pub const READ: u32 = 0o4;

/// Permission to read and write a file.
pub const READ_WRITE: u32 = 0o6;

/// Permission to list a directory and open what is in it.
pub const LIST: u32 = 0o5;

/// Permission to list a directory and create files in it.
pub const LIST_AND_CREATE: u32 = 0o7;

/// Permission to pass through a directory.
const ENTER: u32 = 0o1;

/// The user of a node.
#[derive(Debug, Clone)]
pub struct User {
    /// Its id and groups.
    pub reader: FileUser,
    /// How this user was determined, for messages; `None` for the user of this process.
    pub found_by: Option<String>,
}

impl User {
    /// The user of this process.
    #[must_use]
    pub fn this_process() -> Self {
        Self {
            reader: FileUser::this_process(),
            found_by: None,
        }
    }

    /// Parses `--user`: a name, `UID` or `UID:GID`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (user, group) = match text.split_once(':') {
            Some((user, group)) => (user, Some(group)),
            None => (text, None),
        };

        let mut reader = login_user(parse_uid(user)?);
        if let Some(group) = group {
            reader.groups.push(parse_gid(group)?);
        }

        Ok(Self {
            reader,
            found_by: Some("named by --user".to_owned()),
        })
    }

    /// The user for whom a configuration is checked. When run as root, that is the user of the
    /// running node, or else the owner of the data directory. Otherwise it is the user of this
    /// process.
    pub(crate) fn of_node(data_dir: Option<&Path>, pid_file: Option<&Path>) -> Self {
        let this_process = Self::this_process();
        if this_process.reader.uid != 0 {
            return this_process;
        }

        let lock_holder_user = || {
            let pid = lock_holder(&data_dir?.join("lock"))?;
            Self::of_process(pid)
        };
        pid_file
            .and_then(Self::from_pid_file)
            .or_else(lock_holder_user)
            .or_else(|| Self::owner_of(data_dir?))
            .filter(|user| user.reader.uid != 0)
            .unwrap_or(this_process)
    }

    fn from_pid_file(path: &Path) -> Option<Self> {
        let text = fs::read_to_string(path).ok()?;
        Self::of_process(text.trim().parse().ok()?)
    }

    /// The user of a process, if that process is a node. A stale pid may belong to anything.
    fn of_process(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field_values = |field: &str| {
            status
                .lines()
                .find_map(|line| line.strip_prefix(field))
                .map(str::split_whitespace)
        };

        if !field_values("Name:")?.next()?.starts_with("consigner") {
            return None;
        }

        // The second value on the `Uid:` and `Gid:` lines is the effective id.
        let uid = field_values("Uid:")?.nth(1)?.parse().ok()?;
        let gid = field_values("Gid:")?.nth(1);
        let groups = gid
            .into_iter()
            .chain(field_values("Groups:")?)
            .filter_map(|id| id.parse().ok())
            .collect();

        Some(Self {
            reader: FileUser { uid, groups },
            found_by: Some(format!("who runs process {pid}")),
        })
    }

    fn owner_of(dir: &Path) -> Option<Self> {
        let metadata = fs::metadata(dir).ok()?;
        let mut reader = login_user(metadata.uid());
        // A user without an account, as in a container, is assumed to be in the directory's group.
        if reader.groups.is_empty() {
            reader.groups.push(metadata.gid());
        }

        Some(Self {
            reader,
            found_by: Some(format!("the owner of {}", dir.display())),
        })
    }

    /// Its name, or its number.
    #[must_use]
    pub fn name(&self) -> String {
        user_name(self.reader.uid)
    }

    /// Explains why this user cannot access a file, in a form that continues "cannot be read ...".
    /// Returns `None` if access is allowed, if the file does not exist, or for the user of this
    /// process, which can simply try to open it.
    #[must_use]
    pub fn why_inaccessible(&self, path: &Path, required_access: u32) -> Option<String> {
        let found_by = self.found_by.as_ref()?;
        if self.reader.uid == 0 {
            return None;
        }

        // If the path is a symbolic link, the parent directories of both the link and its target
        // must be accessible.
        let absolute = std::path::absolute(path).ok()?;
        let target = fs::canonicalize(path).ok()?;
        let mut parents = absolute
            .ancestors()
            .skip(1)
            .chain(target.ancestors().skip(1));

        let reason = parents
            .find_map(|dir| self.explain_denial(dir, ENTER))
            .or_else(|| self.explain_denial(&target, required_access))?;
        Some(format!("by user {} ({found_by}): {reason}", self.name()))
    }

    /// If the owner and mode of `path` deny this access, describes them and advises a fix.
    fn explain_denial(&self, path: &Path, required_access: u32) -> Option<String> {
        let metadata = fs::metadata(path).ok()?;
        if self.reader.may(path, &metadata, required_access) {
            return None;
        }

        let name = self.name();
        let advice = if required_access == ENTER {
            format!("give {name} execute permission on that directory")
        } else {
            format!("chown {name} {}", shell_path(path))
        };

        let path = path.display();
        let owner = user_name(metadata.uid());
        let group = group_name(metadata.gid());
        let mode = metadata.mode() & 0o777;
        Some(format!(
            "{path} belongs to {owner}:{group} and has mode {mode:03o}; {advice}"
        ))
    }
}

fn user_name(uid: u32) -> String {
    uzers::get_user_by_uid(uid).map_or(uid.to_string(), |user| user.name().display().to_string())
}

fn group_name(gid: u32) -> String {
    uzers::get_group_by_gid(gid).map_or(gid.to_string(), |group| group.name().display().to_string())
}

fn parse_uid(text: &str) -> Result<u32, String> {
    let by_name = || Some(uzers::get_user_by_name(text)?.uid());
    let uid = text.parse().ok().or_else(by_name);
    uid.ok_or_else(|| format!("this machine has no user {text:?}: give a name, or a numeric id"))
}

fn parse_gid(text: &str) -> Result<u32, String> {
    let by_name = || Some(uzers::get_group_by_name(text)?.gid());
    let gid = text.parse().ok().or_else(by_name);
    gid.ok_or_else(|| format!("this machine has no group {text:?}: give a name, or a numeric id"))
}

/// A user with the groups that a login would give it.
fn login_user(uid: u32) -> FileUser {
    let mut groups = Vec::new();
    if let Some(user) = uzers::get_user_by_uid(uid) {
        // `groups()` leaves out a group without a name, which the primary group may be.
        groups.push(user.primary_group_id());
        groups.extend(user.groups().iter().flatten().map(uzers::Group::gid));
    }

    FileUser { uid, groups }
}

/// The process that holds the lock on a file, from lines like
/// `1: FLOCK ADVISORY WRITE 812 fd:01:1311 0 EOF`.
fn lock_holder(file: &Path) -> Option<u32> {
    let stat = rustix::fs::stat(file).ok()?;
    let major = rustix::fs::major(stat.st_dev);
    let minor = rustix::fs::minor(stat.st_dev);
    let file_id = format!("{major:02x}:{minor:02x}:{}", stat.st_ino);

    fs::read_to_string("/proc/locks")
        .ok()?
        .lines()
        .find_map(|line| {
            let mut fields = line.split_whitespace().skip(4);
            let pid = fields.next()?.parse().ok()?;
            (fields.next()? == file_id).then_some(pid)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_named_or_numbered() {
        assert_eq!(User::parse("root").unwrap().reader.uid, 0);
        assert_eq!(
            User::parse("54321:54322").unwrap().reader,
            FileUser {
                uid: 54321,
                groups: vec![54322]
            }
        );
        assert!(
            User::parse("no-such-user")
                .unwrap_err()
                .contains("has no user \"no-such-user\"")
        );
    }
}
