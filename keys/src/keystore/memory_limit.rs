//! How much memory this process may still take before the kernel kills it.

use std::path::{Path, PathBuf};

/// Memory to keep free during key derivations, for the requests that a node serves meanwhile.
pub const SPARE_BYTES: u64 = 32 << 20;

/// The tightest memory limit of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The limit in bytes.
    pub limit: u64,
    /// Bytes that count against it, excluding reclaimable file cache.
    pub in_use: u64,
    /// The file that states the limit.
    pub source: PathBuf,
}

/// A key derivation does not fit into the memory limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "decrypting needs {} MiB of memory, but the limit is {} MiB ({}) and {} MiB are in use: raise the limit to at \
     least {} MiB",
    needed.div_ceil(1 << 20),
    memory_limit.limit >> 20,
    memory_limit.source.display(),
    memory_limit.in_use.div_ceil(1 << 20),
    (needed + memory_limit.in_use + 2 * SPARE_BYTES).div_ceil(64 << 20) * 64
)]
pub struct InsufficientMemory {
    /// Bytes that the derivation needs.
    pub needed: u64,
    /// The limit and its current use.
    pub memory_limit: MemoryLimit,
}

/// The file names of one cgroup version.
struct CgroupFiles {
    limits: &'static [&'static str],
    usage: &'static str,
    /// The prefix of the `memory.stat` fields that include child groups.
    prefix: &'static str,
}

const V1: CgroupFiles = CgroupFiles {
    limits: &["memory.limit_in_bytes"],
    usage: "memory.usage_in_bytes",
    prefix: "total_",
};
/// `memory.high` counts as a limit too: above it a process is stalled rather than killed, which
/// also makes validators miss duties.
const V2: CgroupFiles = CgroupFiles {
    limits: &["memory.max", "memory.high"],
    usage: "memory.current",
    prefix: "",
};

impl MemoryLimit {
    /// Checks the cgroup of this process (v1 and v2), its ancestors, and the machine; `None` if
    /// none can be read.
    #[must_use]
    pub fn now() -> Option<Self> {
        Self::read_from(Path::new("/proc"))
    }

    /// Whether `needed` bytes fit, with `spare` bytes left over.
    pub fn check_fits(self, needed: u64, spare: u64) -> Result<(), InsufficientMemory> {
        if needed.saturating_add(spare) <= self.free_bytes() {
            Ok(())
        } else {
            Err(InsufficientMemory {
                needed,
                memory_limit: self,
            })
        }
    }

    const fn free_bytes(&self) -> u64 {
        self.limit.saturating_sub(self.in_use)
    }

    fn read_from(proc: &Path) -> Option<Self> {
        let groups = read_or_empty(&proc.join("self/cgroup"));
        let mounts = read_or_empty(&proc.join("self/mountinfo"));

        let cgroup_limits = mounts
            .lines()
            .filter_map(|mount| own_cgroup(mount, &groups))
            .flat_map(|(mount_point, own_group_path, file_names)| {
                let visible = own_group_path
                    .ancestors()
                    .take_while(|group| group.starts_with(&mount_point));
                visible
                    .flat_map(|group| cgroup_limits_of(group, file_names))
                    .collect::<Vec<_>>()
            });

        cgroup_limits
            .chain(machine_limit(&proc.join("meminfo")))
            .min_by_key(Self::free_bytes)
    }
}

/// For a `mountinfo` line of a hierarchy that may limit memory, returns its mount point and this
/// process's group.
fn own_cgroup(mount: &str, groups: &str) -> Option<(PathBuf, PathBuf, &'static CgroupFiles)> {
    let (mount_fields, filesystem) = mount.split_once(" - ")?;
    let mut mount_fields = mount_fields.split(' ').skip(3);
    let root = mount_fields.next()?;
    let mount_point = PathBuf::from(mount_fields.next()?);

    let has_memory = |list: &str| list.split(',').any(|word| word == "memory");
    let is_v1 = filesystem.starts_with("cgroup ") && has_memory(filesystem.rsplit(' ').next()?);
    if !is_v1 && !filesystem.starts_with("cgroup2 ") {
        return None;
    }

    let mut groups = groups
        .lines()
        .filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, path) = groups.find(|(controllers, _)| {
        if is_v1 {
            has_memory(controllers)
        } else {
            controllers.is_empty()
        }
    })?;

    // Make the group's path relative to the mount's root: a container may have its own group
    // mounted as the top of the hierarchy.
    let group_path = mount_point.join(Path::new(path).strip_prefix(root).unwrap_or(Path::new("")));
    Some((mount_point, group_path, if is_v1 { &V1 } else { &V2 }))
}

fn cgroup_limits_of(group: &Path, names: &CgroupFiles) -> Vec<MemoryLimit> {
    let read_number = |name: &str| read_or_empty(&group.join(name)).trim().parse::<u64>().ok();
    let Some(usage) = read_number(names.usage) else {
        return Vec::new();
    };

    let stat = read_or_empty(&group.join("memory.stat"));
    let file_cache = ["active_file", "inactive_file"]
        .map(|name| number_after(&stat, &format!("{}{name}", names.prefix)));
    let in_use = usage.saturating_sub(file_cache.into_iter().flatten().sum());

    let own_limits = names
        .limits
        .iter()
        .filter_map(|name| Some((read_number(name)?, *name)));
    // Version 1 also reports the limit of groups that a container cannot see.
    let inherited =
        number_after(&stat, "hierarchical_memory_limit").map(|limit| (limit, "memory.stat"));

    own_limits
        .chain(inherited)
        .map(|(limit, name)| MemoryLimit {
            limit,
            in_use,
            source: group.join(name),
        })
        .collect()
}

fn machine_limit(meminfo: &Path) -> Option<MemoryLimit> {
    let text = read_or_empty(meminfo);
    let total = number_after(&text, "MemTotal:")? << 10;
    let available = number_after(&text, "MemAvailable:")? << 10;
    Some(MemoryLimit {
        limit: total,
        in_use: total.saturating_sub(available),
        source: meminfo.to_owned(),
    })
}

/// The number on the line that begins with this word.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| {
        if words.next()? == name {
            words.next()?.parse().ok()
        } else {
            None
        }
    })
}

/// Returns an empty string for a file that cannot be read, so that it imposes no limit.
fn read_or_empty(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Limit and use in MiB, and the file, on a machine of 4 GiB with 1 GiB in use.
    fn seen(
        groups: &str,
        (root, system): (&str, &str),
        files: &[(&str, String)],
    ) -> (u64, u64, String) {
        let dir = tempfile::tempdir().unwrap();
        let mounts = format!(
            "1 0 8:1 / / rw - ext4 disk rw\n2 1 0:9 {root} {}/top rw - {system}\n",
            dir.path().display()
        );
        let machine = "MemTotal:  4194304 kB\nMemAvailable:  3145728 kB\n".to_owned();
        let system = [
            ("self/cgroup", groups.to_owned()),
            ("self/mountinfo", mounts),
            ("meminfo", machine),
        ];

        for (name, text) in system.iter().chain(files) {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let memory_limit = MemoryLimit::read_from(dir.path()).unwrap();
        (
            memory_limit.limit / MIB,
            memory_limit.in_use / MIB,
            memory_limit
                .source
                .strip_prefix(dir.path())
                .unwrap()
                .display()
                .to_string(),
        )
    }

    fn mib(count: u64) -> String {
        format!("{}\n", count * MIB)
    }

    #[test]
    fn the_tightest_cgroup_counts_without_its_file_cache() {
        let v2 = ("/", "cgroup2 cgroup2 rw");
        let mut files = vec![
            ("top/slice/unit/memory.max", "max\n".to_owned()),
            ("top/slice/unit/memory.current", mib(50)),
        ];
        assert_eq!(
            seen("0::/slice/unit\n", v2, &files),
            (4096, 1024, "meminfo".to_owned())
        );

        files.push(("top/slice/unit/memory.high", mib(400)));
        assert_eq!(
            seen("0::/slice/unit\n", v2, &files),
            (400, 50, "top/slice/unit/memory.high".to_owned())
        );

        files.extend([
            ("top/slice/memory.max", mib(512)),
            ("top/slice/memory.current", mib(500)),
            (
                "top/slice/memory.stat",
                format!("inactive_file {}active_file {}", mib(150), mib(50)),
            ),
        ]);
        assert_eq!(
            seen("0::/slice/unit\n", v2, &files),
            (512, 300, "top/slice/memory.max".to_owned())
        );
    }

    #[test]
    fn a_container_of_version_1_has_its_group_at_the_top() {
        let groups = "5:cpu:/other\n4:memory:/docker/a\n0::/\n";
        let v1 = ("/docker/a", "cgroup cgroup rw,memory");
        let mut files = vec![
            ("top/memory.limit_in_bytes", mib(256)),
            ("top/memory.usage_in_bytes", mib(90)),
        ];
        assert_eq!(
            seen(groups, v1, &files),
            (256, 90, "top/memory.limit_in_bytes".to_owned())
        );

        let stat = format!(
            "hierarchical_memory_limit {}total_inactive_file {}",
            mib(200),
            mib(30)
        );
        files.push(("top/memory.stat", stat));
        assert_eq!(
            seen(groups, v1, &files),
            (200, 60, "top/memory.stat".to_owned())
        );
    }

    #[test]
    fn a_refusal_has_the_numbers() {
        let memory_limit = |limit| MemoryLimit {
            limit: limit * MIB,
            in_use: 40 * MIB,
            source: "memory.max".into(),
        };
        assert_eq!(memory_limit(328).check_fits(256 * MIB, SPARE_BYTES), Ok(()));
        assert_eq!(
            memory_limit(327)
                .check_fits(256 * MIB, SPARE_BYTES)
                .unwrap_err()
                .to_string(),
            "decrypting needs 256 MiB of memory, but the limit is 327 MiB (memory.max) and 40 MiB are in use: raise the \
             limit to at least 384 MiB"
        );
    }
}
