//! File permission checks: what a user may do with a file, and whether a secret file is private to
//! that user.

use rustix::process::{getegid, geteuid, getgroups};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const READ: u32 = 0o4;

/// The user that reads files, and its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileUser {
    /// Effective user.
    pub uid: u32,
    /// Effective and supplementary groups.
    pub groups: Vec<u32>,
}

impl FileUser {
    #[must_use]
    pub fn this_process() -> Self {
        let mut groups = vec![getegid().as_raw()];
        groups.extend(
            getgroups()
                .unwrap_or_default()
                .into_iter()
                .map(rustix::process::Gid::as_raw),
        );
        Self {
            uid: geteuid().as_raw(),
            groups,
        }
    }

    /// Whether this user has all `needed` permissions: 4 to read, 2 to write, 1 to enter.
    #[must_use]
    pub fn may(&self, path: &Path, metadata: &Metadata, needed: u32) -> bool {
        Permissions::of(path, metadata).allow(self, needed)
    }

    /// The mode of a secret file, if it grants more than this user needs.
    ///
    /// The owner needs no group bit. Another user may need the group's read bit: Kubernetes mounts
    /// secrets as 0440 for the pod's `fsGroup`, and systemd shares credentials through an access
    /// control list, which shows as 0440 too.
    #[must_use]
    pub fn loose_mode(&self, path: &Path, metadata: &Metadata) -> Option<u32> {
        let permissions = Permissions::of(path, metadata);
        (!permissions.are_private_to(self)).then_some(permissions.mode)
    }
}

/// An entry of an access control list: tag, permissions, user or group.
type AclEntry = (u16, u32, u32);

const NAMED_USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const NAMED_GROUP: u16 = 0x08;

/// Who may do what with a file. With an access control list, the group's bits of the mode are the
/// list's mask.
#[derive(Debug)]
struct Permissions {
    mode: u32,
    owner: u32,
    group: u32,
    acl: Vec<AclEntry>,
}

impl Permissions {
    fn of(path: &Path, metadata: &Metadata) -> Self {
        Self {
            mode: metadata.mode() & 0o777,
            owner: metadata.uid(),
            group: metadata.gid(),
            acl: acl(path),
        }
    }

    /// The access check of acl(5).
    fn allow(&self, user: &FileUser, needed: u32) -> bool {
        let has = |bits: u32| bits & needed == needed;
        if user.uid == self.owner {
            return has(self.mode >> 6);
        }

        let mask = self.mode >> 3;
        if let Some((_, bits, _)) = self
            .acl
            .iter()
            .find(|(tag, _, id)| *tag == NAMED_USER && *id == user.uid)
        {
            return has(bits & mask);
        }

        let owning = self
            .acl
            .iter()
            .find(|(tag, ..)| *tag == OWNING_GROUP)
            .map_or(mask, |(_, bits, _)| *bits);
        let named = self
            .acl
            .iter()
            .filter(|(tag, ..)| *tag == NAMED_GROUP)
            .map(|(_, bits, id)| (*bits, *id));
        let mut memberships = named
            .chain([(owning, self.group)])
            .filter(|(_, id)| user.groups.contains(id))
            .peekable();

        if memberships.peek().is_some() {
            memberships.any(|(bits, _)| has(bits & mask))
        } else {
            has(self.mode)
        }
    }

    fn are_private_to(&self, user: &FileUser) -> bool {
        let by_group = self.owner != user.uid && user.uid != 0 && user.groups.contains(&self.group);
        let needed = if by_group || self.acl_names_only(user.uid) {
            READ << 3
        } else {
            0
        };
        self.mode & 0o077 & !needed == 0
    }

    fn acl_names_only(&self, uid: u32) -> bool {
        let grants = |(tag, bits, _): &&AclEntry| {
            matches!(*tag, NAMED_USER | OWNING_GROUP | NAMED_GROUP) && *bits != 0
        };
        self.acl
            .iter()
            .filter(grants)
            .eq([&(NAMED_USER, READ, uid)])
    }
}

/// The list of acl(5); empty where there is none.
#[cfg(target_os = "linux")]
fn acl(path: &Path) -> Vec<AclEntry> {
    let mut bytes = [0_u8; 4096];
    let length = rustix::fs::getxattr(path, "system.posix_acl_access", &mut bytes[..]).unwrap_or(0);

    // A version number comes first.
    let (entries, _) = bytes.get(4..length).unwrap_or_default().as_chunks::<8>();
    let entry = |&[t0, t1, bits, _, i0, i1, i2, i3]: &[u8; 8]| {
        (
            u16::from_le_bytes([t0, t1]),
            u32::from(bits),
            u32::from_le_bytes([i0, i1, i2, i3]),
        )
    };
    entries.iter().map(entry).collect()
}

/// The lists of macOS are of another kind and are not read, so the mode alone decides there.
#[cfg(not(target_os = "linux"))]
fn acl(_path: &Path) -> Vec<AclEntry> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mode, owner, group, list, and the expected answer.
    type Case = (u32, u32, u32, &'static [AclEntry], bool);

    const NO_GROUP: AclEntry = (OWNING_GROUP, 0, u32::MAX);

    fn check(cases: &[Case], question: impl Fn(&Permissions, &FileUser) -> bool) {
        let user = FileUser {
            uid: 1000,
            groups: vec![1000, 2000],
        };

        for &(mode, owner, group, acl, expected) in cases {
            let permissions = Permissions {
                mode,
                owner,
                group,
                acl: acl.to_vec(),
            };
            assert_eq!(
                question(&permissions, &user),
                expected,
                "{mode:o} {owner}:{group} {acl:?}"
            );
        }
    }

    #[test]
    fn modes_groups_and_access_lists_decide_as_the_kernel_does() {
        let cases: &[Case] = &[
            (0o600, 1000, 0, &[], true),
            (0o044, 1000, 1000, &[], false),
            (0o600, 0, 1000, &[], false),
            (0o640, 0, 2000, &[], true),
            (0o604, 0, 2000, &[], false),
            (0o604, 0, 3000, &[], true),
            (0o640, 0, 0, &[(NAMED_USER, READ, 1000)], true),
            (0o600, 0, 0, &[(NAMED_GROUP, READ, 2000)], false),
            (0o640, 0, 2000, &[(NAMED_USER, READ, 7), NO_GROUP], false),
        ];
        check(cases, |permissions, user| permissions.allow(user, READ));
    }

    #[test]
    fn a_secret_grants_only_what_its_reader_needs() {
        let cases: &[Case] = &[
            (0o600, 1000, 1000, &[], true),
            (0o400, 1000, 1000, &[], true),
            (0o700, 1000, 1000, &[], true),
            // The owner needs no group.
            (0o640, 1000, 1000, &[], false),
            (0o640, 1000, 2000, &[], false),
            // fsGroup of Kubernetes: root's file, read by the group.
            (0o440, 0, 2000, &[], true),
            (0o460, 0, 2000, &[], false),
            (0o444, 0, 2000, &[], false),
            // Another group's.
            (0o440, 0, 3000, &[], false),
            (0o604, 0, 2000, &[], false),
            // A credential of systemd, and lists that name somebody else too.
            (0o440, 0, 0, &[(NAMED_USER, READ, 1000), NO_GROUP], true),
            (0o444, 0, 0, &[(NAMED_USER, READ, 1000), NO_GROUP], false),
            (
                0o440,
                0,
                0,
                &[(NAMED_USER, READ, 1000), (OWNING_GROUP, READ, u32::MAX)],
                false,
            ),
            (
                0o440,
                0,
                0,
                &[(NAMED_USER, READ, 7), (NAMED_USER, READ, 1000), NO_GROUP],
                false,
            ),
            (
                0o440,
                0,
                0,
                &[(NAMED_USER, READ, 1000), NO_GROUP, (NAMED_GROUP, READ, 7)],
                false,
            ),
        ];
        check(cases, Permissions::are_private_to);

        // Root needs no group bit.
        let permissions = Permissions {
            mode: 0o440,
            owner: 1000,
            group: 0,
            acl: Vec::new(),
        };
        assert!(!permissions.are_private_to(&FileUser {
            uid: 0,
            groups: vec![0]
        }));
    }
}
