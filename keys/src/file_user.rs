//! File permission checks: what a user may do with a file, and whether a secret file is private to
//! that user.

use rustix::process::{getegid, geteuid, getgroups};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const READ: u32 = 0o4;

/// The user whose access to a file is checked, with its groups.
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

    /// Whether this user has all the permission bits in `required`: 4 to read, 2 to write, 1 to
    /// enter a directory.
    #[must_use]
    pub fn may(&self, path: &Path, metadata: &Metadata, required: u32) -> bool {
        Permissions::of(path, metadata).allows(self, required)
    }

    /// Returns the mode of a secret file if the mode grants more access than this user needs.
    ///
    /// If this user owns the file, no group permission is acceptable. Otherwise the user may depend
    /// on the group's read bit: Kubernetes mounts secrets as 0440 for the pod's `fsGroup`, and
    /// systemd shares credentials through an access control list, which also shows as 0440.
    #[must_use]
    pub fn loose_mode(&self, path: &Path, metadata: &Metadata) -> Option<u32> {
        let permissions = Permissions::of(path, metadata);
        (!permissions.is_private_to(self)).then_some(permissions.mode)
    }
}

/// An entry of an access control list (ACL): its tag, its permission bits, and a user or group ID.
type AclEntry = (u16, u32, u32);

const NAMED_USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const NAMED_GROUP: u16 = 0x08;

/// The ownership and permissions of a file. If the file has an ACL, the group bits of `mode` are
/// the ACL's mask: the most that any named user or any group can be granted.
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
            acl: read_acl(path),
        }
    }

    /// Whether `user` has all the `required` permission bits, following the access check algorithm
    /// of acl(5): the first class that matches (owner, named user, group, other) decides.
    fn allows(&self, user: &FileUser, required: u32) -> bool {
        let grants_required = |bits: u32| bits & required == required;
        if user.uid == self.owner {
            return grants_required(self.mode >> 6);
        }

        let mask = self.mode >> 3;
        if let Some((_, bits, _)) = self
            .acl
            .iter()
            .find(|(tag, _, id)| *tag == NAMED_USER && *id == user.uid)
        {
            return grants_required(bits & mask);
        }

        // Without an ACL, the group bits of the mode are the owning group's permissions.
        let owning_group_bits = self
            .acl
            .iter()
            .find(|(tag, ..)| *tag == OWNING_GROUP)
            .map_or(mask, |(_, bits, _)| *bits);
        let named_groups = self
            .acl
            .iter()
            .filter(|(tag, ..)| *tag == NAMED_GROUP)
            .map(|(_, bits, id)| (*bits, *id));
        let mut matching_groups = named_groups
            .chain([(owning_group_bits, self.group)])
            .filter(|(_, id)| user.groups.contains(id))
            .peekable();

        if matching_groups.peek().is_some() {
            matching_groups.any(|(bits, _)| grants_required(bits & mask))
        } else {
            grants_required(self.mode)
        }
    }

    // Whether the group and other bits grant nothing beyond what `user` needs to read the file.
    fn is_private_to(&self, user: &FileUser) -> bool {
        // The owner and root can read the file without the group's read bit.
        let reads_via_group =
            self.owner != user.uid && user.uid != 0 && user.groups.contains(&self.group);
        let tolerated_bits = if reads_via_group || self.acl_grants_only_read_to(user.uid) {
            READ << 3
        } else {
            0
        };
        // No group or other bit (0o077) may be set, except for the tolerated one.
        self.mode & 0o077 & !tolerated_bits == 0
    }

    // Whether the ACL's only grant to a named user or to a group is read access for `uid`.
    fn acl_grants_only_read_to(&self, uid: u32) -> bool {
        let grants_access = |(tag, bits, _): &&AclEntry| {
            matches!(*tag, NAMED_USER | OWNING_GROUP | NAMED_GROUP) && *bits != 0
        };
        self.acl
            .iter()
            .filter(grants_access)
            .eq([&(NAMED_USER, READ, uid)])
    }
}

/// Reads the file's POSIX ACL (see acl(5)). Returns no entries if it has none or it cannot be read.
#[cfg(target_os = "linux")]
fn read_acl(path: &Path) -> Vec<AclEntry> {
    let mut bytes = [0_u8; 4096];
    let length = rustix::fs::getxattr(path, "system.posix_acl_access", &mut bytes[..]).unwrap_or(0);

    // The attribute is a 4-byte version followed by 8-byte entries: tag (2 bytes), permissions (2)
    // and ID (4), all little-endian.
    let (entries, _) = bytes.get(4..length).unwrap_or_default().as_chunks::<8>();
    let parse_entry = |&[t0, t1, bits, _, i0, i1, i2, i3]: &[u8; 8]| {
        (
            u16::from_le_bytes([t0, t1]),
            u32::from(bits),
            u32::from_le_bytes([i0, i1, i2, i3]),
        )
    };
    entries.iter().map(parse_entry).collect()
}

/// macOS has a different kind of ACL, which is not read, so only the mode is checked there.
#[cfg(not(target_os = "linux"))]
fn read_acl(_path: &Path) -> Vec<AclEntry> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mode, owner, group, ACL, and the expected result.
    type Case = (u32, u32, u32, &'static [AclEntry], bool);

    const NO_GROUP: AclEntry = (OWNING_GROUP, 0, u32::MAX);

    fn check(cases: &[Case], predicate: impl Fn(&Permissions, &FileUser) -> bool) {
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
                predicate(&permissions, &user),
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
        check(cases, |permissions, user| permissions.allows(user, READ));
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
            // Readable by a group that the user is not in.
            (0o440, 0, 3000, &[], false),
            (0o604, 0, 2000, &[], false),
            // A systemd credential, then variants that also grant access to somebody else.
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
        check(cases, Permissions::is_private_to);

        // Root needs no group bit.
        let permissions = Permissions {
            mode: 0o440,
            owner: 1000,
            group: 0,
            acl: Vec::new(),
        };
        assert!(!permissions.is_private_to(&FileUser {
            uid: 0,
            groups: vec![0]
        }));
    }
}
