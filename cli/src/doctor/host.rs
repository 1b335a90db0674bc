//! Reads facts about the machine from `/proc`, `/sys` and the time service.
//!
//! All paths are relative to a configurable root, so that tests can fake a machine.

use super::checks::machine::{ClockSync, Volume};
use super::checks::process::{self, Process};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Bounds the walk down a device stack, such as LVM on RAID on dm-crypt on a partition.
const DEVICES_MAX: usize = 64;

/// The time service's tools answer at once or not at all.
const PROGRAM_DEADLINE: Duration = Duration::from_secs(3);

/// A machine.
#[derive(Debug, Clone)]
pub struct Host {
    root: PathBuf,
}

impl Host {
    /// This machine.
    pub fn local() -> Self {
        Self::with_root("/")
    }

    /// The machine whose `/proc` and `/sys` are below a directory.
    pub fn with_root(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn resolve(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    fn read_text(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.resolve(path)).ok()
    }

    /// Swap areas.
    pub fn swaps(&self) -> Option<String> {
        self.read_text("proc/swaps")
    }

    /// Where the kernel sends core dumps.
    pub fn core_pattern(&self) -> Option<String> {
        self.read_text("proc/sys/kernel/core_pattern")
            .map(|text| text.trim().to_owned())
    }

    /// The limits and status of process `pid`, if it exists.
    pub fn process(&self, pid: u32) -> Option<Process> {
        let limits = self
            .read_text(&format!("proc/{pid}/limits"))
            .unwrap_or_default();
        let status = self.read_text(&format!("proc/{pid}/status"))?;
        let mut process = process::parse(&limits, &status);

        // The kernel makes root the owner of an undumpable process's `/proc` directory. If the
        // process itself runs as root, the owner says nothing about dumpability.
        let owner = std::fs::metadata(self.resolve(&format!("proc/{pid}")))
            .ok()
            .map(|metadata| metadata.uid());
        process.undumpable = match (owner, process.uid) {
            (Some(0), Some(uid)) if uid != 0 => Some(true),
            (Some(owner), Some(uid)) if uid != 0 => Some(owner != uid),
            (Some(_) | None, _) => None,
        };

        Some(process)
    }

    /// The name of a process's executable, to check what a pid belongs to.
    pub fn process_name(&self, pid: u32) -> Option<String> {
        self.read_text(&format!("proc/{pid}/comm"))
            .map(|text| text.trim().to_owned())
    }

    /// This process's limits, which a node started from here would inherit.
    pub fn own_limits(&self) -> Process {
        process::parse(&self.read_text("proc/self/limits").unwrap_or_default(), "")
    }

    /// The volume that holds a directory.
    pub fn volume(&self, directory: &Path) -> Option<Volume> {
        // A directory that does not exist yet will be on its parent's volume.
        let existing = directory
            .ancestors()
            .find_map(|path| std::fs::canonicalize(path).ok())?;

        let mounts = self.read_text("proc/self/mountinfo")?;
        let containing_mounts = mounts
            .lines()
            .filter_map(Mount::parse)
            .filter(|mount| existing.starts_with(&mount.point));
        // Pick the deepest mount point. On a tie, `max_by_key` returns the last mount, which hides
        // the earlier ones.
        let mount = containing_mounts.max_by_key(|mount| mount.point.components().count())?;

        let device = match mount.source.strip_prefix("/dev/") {
            Some(name) if mount.device.starts_with("0:") => self.device_number(name)?,
            Some(_) | None => mount.device.clone(),
        };
        let dm_uuids = self.dm_uuids(&device);
        Some(Volume {
            file_system: mount.file_system,
            source: mount.source,
            dm_uuids,
        })
    }

    /// Whether a swap area, which may be a block device or a file, is encrypted.
    pub fn is_encrypted(&self, area: &str) -> bool {
        let has_dm_crypt = |uuids: Vec<String>| uuids.iter().any(|uuid| uuid.starts_with("CRYPT-"));
        match area.strip_prefix("/dev/") {
            Some(name) => self
                .device_number(name)
                .is_some_and(|device| has_dm_crypt(self.dm_uuids(&device))),
            None => self
                .volume(Path::new(area))
                .is_some_and(|volume| has_dm_crypt(volume.dm_uuids)),
        }
    }

    /// The `MAJOR:MINOR` number of a name below `/dev`, following links such as `mapper/root`.
    fn device_number(&self, name: &str) -> Option<String> {
        let node = std::fs::canonicalize(self.resolve("dev").join(name)).ok();
        let node_name = node.and_then(|node| {
            node.file_name()
                .map(|name| name.to_string_lossy().into_owned())
        });
        let name = node_name.unwrap_or_else(|| name.to_owned());
        self.read_text(&format!("sys/class/block/{name}/dev"))
            .map(|text| text.trim().to_owned())
    }

    /// `dm/uuid` of a device and of everything below it.
    fn dm_uuids(&self, device: &str) -> Vec<String> {
        let mut uuids = Vec::new();
        let mut seen = BTreeSet::new();
        let mut pending = vec![self.resolve(&format!("sys/dev/block/{device}"))];

        while let Some(path) = pending.pop() {
            if seen.len() >= DEVICES_MAX
                || !seen.insert(std::fs::canonicalize(&path).unwrap_or(path.clone()))
            {
                continue;
            }

            uuids.extend(
                std::fs::read_to_string(path.join("dm/uuid"))
                    .ok()
                    .map(|text| text.trim().to_owned()),
            );
            let slaves = std::fs::read_dir(path.join("slaves"))
                .into_iter()
                .flatten()
                .flatten();
            pending.extend(slaves.map(|slave| slave.path()));
        }

        uuids
    }

    /// Asks the time service whether the clock is synchronised.
    pub async fn clock_sync(&self) -> ClockSync {
        if self.resolve("run/systemd/timesync/synchronized").exists() {
            return ClockSync::Yes("systemd-timesyncd".to_owned());
        }
        if let Some(text) = program_output("chronyc", &["-n", "tracking"]).await {
            return parse_chrony_tracking(&text);
        }

        let output = program_output(
            "timedatectl",
            &["show", "--property=NTPSynchronized", "--value"],
        )
        .await;
        match output.as_deref().map(str::trim) {
            Some("yes") => ClockSync::Yes("timedatectl".to_owned()),
            Some("no") => ClockSync::No("timedatectl".to_owned()),
            Some(_) | None => ClockSync::Unknown,
        }
    }
}

fn parse_chrony_tracking(text: &str) -> ClockSync {
    let leap = text
        .lines()
        .find_map(|line| line.strip_prefix("Leap status"))
        .unwrap_or_default();
    match leap.trim_start_matches([' ', ':']).trim() {
        "" => ClockSync::Unknown,
        "Not synchronised" => ClockSync::No("chrony".to_owned()),
        _ => ClockSync::Yes("chrony".to_owned()),
    }
}

/// The output of a program that exists and succeeds.
async fn program_output(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = tokio::process::Command::new(program);
    command
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true);

    let Ok(Ok(output)) = tokio::time::timeout(PROGRAM_DEADLINE, command.output()).await else {
        return None;
    };
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A line of `/proc/PID/mountinfo` (proc(5)).
struct Mount {
    device: String,
    point: PathBuf,
    file_system: String,
    source: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let (fields, tail) = line.split_once(" - ")?;
        let mut fields = fields.split(' ').skip(2);
        let device = fields.next()?;
        let _root = fields.next()?;
        let point = fields.next()?;

        let mut tail = tail.split(' ');
        let file_system = tail.next()?;
        let source = tail.next()?;

        // Spaces are written in octal.
        let point = PathBuf::from(point.replace("\\040", " "));
        Some(Self {
            device: device.into(),
            point,
            file_system: file_system.into(),
            source: source.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// A machine whose `/` is ext4 on LVM on dm-crypt on a partition, with a plain second disk on
    /// `/plain`.
    fn machine() -> (tempfile::TempDir, Host) {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        let plain = dir.path().canonicalize().unwrap().join("plain");
        fs::create_dir_all(&plain).unwrap();
        let mounts = format!(
            "22 1 253:1 / / rw - ext4 /dev/mapper/vg-root rw\n23 22 8:16 / {} rw shared:1 - xfs /dev/sdb rw\n",
            plain.display()
        );
        write("proc/self/mountinfo", &mounts);
        write(
            "proc/swaps",
            "Filename Type Size Used Priority\n/dev/mapper/vg-swap partition 1 0 -2\n",
        );

        for (device, uuid, below) in [
            ("253:1", Some("LVM-root"), Some("253:0")),
            ("253:2", Some("LVM-swap"), Some("253:0")),
            ("253:0", Some("CRYPT-LUKS2-0123-crypt"), Some("8:1")),
            ("8:1", None, None),
            ("8:16", None, None),
        ] {
            let base = format!("sys/dev/block/{device}");
            fs::create_dir_all(dir.path().join(&base).join("slaves")).unwrap();
            if let Some(uuid) = uuid {
                write(&format!("{base}/dm/uuid"), &format!("{uuid}\n"));
            }
            if let Some(below) = below {
                let to = dir.path().join("sys/dev/block").join(below);
                symlink(to, dir.path().join(&base).join("slaves/x")).unwrap();
            }
        }

        write("sys/class/block/dm-2/dev", "253:2\n");
        write("dev/dm-2", "");
        fs::create_dir_all(dir.path().join("dev/mapper")).unwrap();
        symlink("../dm-2", dir.path().join("dev/mapper/vg-swap")).unwrap();

        let host = Host::with_root(dir.path());
        (dir, host)
    }

    #[test]
    fn encryption_is_found_below_other_layers() {
        let (dir, host) = machine();
        let root = host.volume(Path::new("/no such directory yet")).unwrap();
        assert_eq!(root.dm_uuids, ["LVM-root", "CRYPT-LUKS2-0123-crypt"]);
        assert_eq!(
            (root.file_system.as_str(), root.source.as_str()),
            ("ext4", "/dev/mapper/vg-root")
        );

        let plain = host.volume(&dir.path().join("plain/data")).unwrap();
        assert_eq!(
            (plain.source.as_str(), plain.dm_uuids.len()),
            ("/dev/sdb", 0)
        );
        assert!(host.is_encrypted("/dev/mapper/vg-swap"));
        assert!(!host.is_encrypted("/dev/mapper/other"));
    }

    #[test]
    fn a_process_that_is_not_there_is_none() {
        let (_dir, host) = machine();
        assert_eq!(host.process(1), None);
        let own = Host::local().process(std::process::id()).unwrap();
        assert_eq!(own.uid, Some(consigner_keys::FileUser::this_process().uid));
        assert!(own.memlock_max.is_some());
    }

    #[test]
    fn the_words_of_chrony() {
        for (text, sync) in [
            (
                "Stratum : 2\nLeap status     : Normal\n",
                ClockSync::Yes("chrony".into()),
            ),
            (
                "Leap status     : Not synchronised\n",
                ClockSync::No("chrony".into()),
            ),
            ("506 Cannot talk to daemon\n", ClockSync::Unknown),
        ] {
            assert_eq!(parse_chrony_tracking(text), sync, "{text}");
        }
    }
}
