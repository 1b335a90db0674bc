//! The user that a node runs as, and which files that user may read and write. This lets root check
//! a configuration on that user's behalf.

use crate::config::settings::Settings;
use consigner_keys::FileUser;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Permission to read a file.
pub const READ: u32 = 0o4;

/// Permission to read and write a file.
pub const CHANGE: u32 = 0o6;

/// Permission to list a directory and open what is in it.
pub const LIST: u32 = 0o5;

/// Permission to make files in a directory, too.
pub const FILL: u32 = 0o7;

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

    /// Reads `--user`: a name, `UID` or `UID:GID`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (user, group) = text
            .split_once(':')
            .map_or((text, None), |(user, group)| (user, Some(group)));

        let id = |file: &str, name: &str| {
            let known = || {
                entries(file).into_iter().find(|entry| entry[0] == name)?[2]
                    .parse()
                    .ok()
            };
            let unknown = || {
                format!("{file} has no {name:?}: give a name from there, or a number (id {user})")
            };
            name.parse().ok().or_else(known).ok_or_else(unknown)
        };

        let mut reader = account(id(USERS, user)?);
        reader
            .groups
            .extend(group.map(|group| id(GROUPS, group)).transpose()?);

        Ok(Self {
            reader,
            found_by: Some("named by --user".to_owned()),
        })
    }

    /// The user for whom a configuration is checked. When run as root, that is the user of the
    /// running node, or else the owner of the data directory. Otherwise it is the user of this
    /// process.
    #[must_use]
    pub fn of_node(settings: &Settings) -> Self {
        let own = Self::this_process();
        if own.reader.uid != 0 {
            return own;
        }

        let data_dir = settings.path("node.data-dir");
        let pid_from_file = || {
            fs::read_to_string(settings.path("node.pid-file")?)
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        let pid_from_lock = || lock_holder(&data_dir.as_ref()?.join("lock"));
        let owner = || {
            let dir = data_dir.as_ref()?;
            let metadata = fs::metadata(dir).ok()?;
            let mut reader = account(metadata.uid());
            if reader.groups.is_empty() {
                reader.groups.push(metadata.gid());
            }
            Some(Self {
                reader,
                found_by: Some(format!("the owner of {}", dir.display())),
            })
        };

        let found = pid_from_file()
            .and_then(running)
            .or_else(|| pid_from_lock().and_then(running))
            .or_else(owner);
        found.filter(|user| user.reader.uid != 0).unwrap_or(own)
    }

    /// Its name, or its number.
    #[must_use]
    pub fn name(&self) -> String {
        name_in(USERS, self.reader.uid)
    }

    /// Explains why this user cannot access a file, in a form that continues "cannot be read ...".
    /// Returns `None` if access is allowed, if the file does not exist, or for the user of this
    /// process, which can simply try to open it.
    #[must_use]
    pub fn obstacle(&self, path: &Path, required_access: u32) -> Option<String> {
        let found_by = self.found_by.as_ref().filter(|_| self.reader.uid != 0)?;

        // If the path is a symbolic link, the parent directories of both the link and its target
        // must be accessible.
        let absolute = std::path::absolute(path).ok()?;
        let real = fs::canonicalize(path).ok()?;
        let ancestors = absolute
            .ancestors()
            .skip(1)
            .chain(real.ancestors().skip(1))
            .map(|dir| (dir, ENTER));

        ancestors.chain([(real.as_path(), required_access)]).find_map(|(path, required_access)| {
            let metadata = fs::metadata(path).ok()?;
            let mode = metadata.mode() & 0o777;
            let owner = metadata.uid();
            let group = metadata.gid();
            (!self.reader.may(path, &metadata, required_access)).then(|| {
                let name = self.name();
                let owner = name_in(USERS, owner);
                let group = name_in(GROUPS, group);
                let path = path.display();
                let advice =
                    if required_access == ENTER { format!("let {name} enter it") } else { format!("chown {name} {path}") };
                format!(
                    "by user {name} ({found_by}): {path} belongs to {owner}:{group} and has mode {mode:03o}; {advice}"
                )
            })
        })
    }
}

const USERS: &str = "/etc/passwd";
const GROUPS: &str = "/etc/group";

/// The lines of passwd(5) or group(5), each with at least four fields.
fn entries(file: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let lines = text
        .lines()
        .map(|line| line.split(':').map(str::to_owned).collect::<Vec<_>>());
    lines.filter(|fields| fields.len() >= 4).collect()
}

fn entry_of(file: &str, id: u32) -> Option<Vec<String>> {
    entries(file)
        .into_iter()
        .find(|entry| entry[2].parse() == Ok(id))
}

fn name_in(file: &str, id: u32) -> String {
    entry_of(file, id).map_or_else(|| id.to_string(), |mut entry| entry.swap_remove(0))
}

/// A user with the groups that a login would give it.
fn account(uid: u32) -> FileUser {
    let Some(user) = entry_of(USERS, uid) else {
        return FileUser {
            uid,
            groups: Vec::new(),
        };
    };

    let listed = entries(GROUPS)
        .into_iter()
        .filter(|group| group[3].split(',').any(|member| member == user[0]));
    let groups = std::iter::once(user[3].parse()).chain(listed.map(|group| group[2].parse()));
    FileUser {
        uid,
        groups: groups.flatten().collect(),
    }
}

/// The user of a process, if it is a node.
fn running(pid: u32) -> Option<User> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .map(str::split_whitespace)
    };

    field("Name:")?
        .next()
        .filter(|name| name.starts_with("consigner"))?;

    // The second value on the `Uid:` and `Gid:` lines is the effective id.
    let groups = field("Gid:")?
        .nth(1)
        .into_iter()
        .chain(field("Groups:")?)
        .filter_map(|id| id.parse().ok());
    let reader = FileUser {
        uid: field("Uid:")?.nth(1)?.parse().ok()?,
        groups: groups.collect(),
    };

    Some(User {
        reader,
        found_by: Some(format!("who runs process {pid}")),
    })
}

/// The process that holds the lock on a file, from lines like
/// `1: FLOCK ADVISORY WRITE 812 fd:01:1311 0 EOF`.
fn lock_holder(file: &Path) -> Option<u32> {
    let stat = rustix::fs::stat(file).ok()?;
    let major = rustix::fs::major(stat.st_dev);
    let minor = rustix::fs::minor(stat.st_dev);
    let wanted = format!("{major:02x}:{minor:02x}:{}", stat.st_ino);

    fs::read_to_string("/proc/locks")
        .ok()?
        .lines()
        .find_map(|line| {
            let mut fields = line.split_whitespace().skip(4);
            let pid = fields.next()?.parse().ok()?;
            (fields.next()? == wanted).then_some(pid)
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
                .contains("/etc/passwd has no \"no-such-user\"")
        );
    }
}
