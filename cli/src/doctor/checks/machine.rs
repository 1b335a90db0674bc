//! The machine: volumes, swap, clock.

use crate::doctor::report::CheckResult;

/// The volume that holds a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Type of the file system.
    pub file_system: String,
    /// The mounted device.
    pub source: String,
    /// `dm/uuid` of the device and of all devices below it; empty if none is a device mapper's.
    pub dm_uuids: Vec<String>,
}

/// Encryption below the file system.
pub fn check_volume(directory: &str, volume: Option<&Volume>) -> CheckResult {
    let fix =
        "put the data directory on dm-crypt (LUKS), or on a volume that its provider encrypts";
    let Some(Volume {
        file_system,
        source,
        dm_uuids,
    }) = volume
    else {
        return CheckResult::warn(
            format!("cannot determine the volume that holds {directory}"),
            fix,
        );
    };
    if dm_uuids.iter().any(|uuid| uuid.starts_with("CRYPT-")) {
        return CheckResult::pass(format!("{directory} lies on dm-crypt ({source})"));
    }

    let reason = format!(
        "{directory} is not on dm-crypt ({file_system} on {source}); encryption by a cloud \
         provider cannot be detected from here"
    );
    CheckResult::warn(reason, fix)
}

/// Checks the swap areas in `/proc/swaps`; `encrypted` returns whether a device is encrypted.
pub fn check_swap(swaps: Option<&str>, encrypted: impl Fn(&str) -> bool) -> CheckResult {
    let Some(swaps) = swaps else {
        return CheckResult::skip("/proc/swaps cannot be read");
    };

    let areas = swaps
        .lines()
        .skip(1)
        .filter_map(|line| line.split_whitespace().next());
    let unencrypted: Vec<&str> = areas
        .filter(|area| !area.starts_with("/dev/zram") && !encrypted(area))
        .collect();

    if unencrypted.is_empty() {
        return CheckResult::pass("no swap on an unencrypted disk");
    }
    let reason = format!(
        "unencrypted swap on {}: any memory that is not locked may be written there",
        unencrypted.join(", ")
    );
    CheckResult::warn(
        reason,
        "turn swap off (swapoff), use zram, or put swap on dm-crypt",
    )
}

/// Whether the clock is synchronised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClockSync {
    /// Synchronised, according to the named service.
    Yes(String),
    /// Not synchronised, according to the named service.
    No(String),
    /// No service answers.
    Unknown,
}

/// Checks that the clock is synchronised.
pub fn check_clock(sync: &ClockSync) -> CheckResult {
    let fix = "run chrony or systemd-timesyncd";
    match sync {
        ClockSync::Yes(service) => {
            CheckResult::pass(format!("synchronised, according to {service}"))
        }
        ClockSync::No(service) => {
            CheckResult::fail(format!("not synchronised, according to {service}"), fix)
        }
        ClockSync::Unknown => CheckResult::warn(
            "neither chrony nor systemd says whether the clock is synchronised",
            fix,
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{Fail, Pass, Skip, Warn};

    #[test]
    fn volumes() {
        let of = |file_system: &str, uuids: &[&str]| Volume {
            file_system: file_system.into(),
            source: "/dev/x".into(),
            dm_uuids: uuids.iter().map(|uuid| (*uuid).to_owned()).collect(),
        };
        for (below, status) in [
            (None, Warn),
            (Some(of("ext4", &[])), Warn),
            (Some(of("ext4", &["LVM-abc"])), Warn),
            (Some(of("ext4", &["LVM-abc", "CRYPT-LUKS2-abc-root"])), Pass),
        ] {
            assert_eq!(
                check_volume("/d", below.as_ref()).status,
                status,
                "{below:?}"
            );
        }
    }

    #[test]
    fn swaps() {
        const HEAD: &str = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n";
        for (areas, status) in [
            (Some(""), Pass),
            (Some("/dev/zram0 partition 1 0 100\n"), Pass),
            (Some("/dev/dm-1 partition 1 0 -2\n"), Pass),
            (
                Some("/dev/dm-1 partition 1 0 -2\n/swapfile file 1 0 -3\n"),
                Warn,
            ),
            (None, Skip),
        ] {
            let text = areas.map(|areas| format!("{HEAD}{areas}"));
            assert_eq!(
                check_swap(text.as_deref(), |area| area == "/dev/dm-1").status,
                status,
                "{areas:?}"
            );
        }
    }

    #[test]
    fn clocks() {
        for (sync, status) in [
            (ClockSync::Yes("chrony".into()), Pass),
            (ClockSync::No("systemd".into()), Fail),
            (ClockSync::Unknown, Warn),
        ] {
            assert_eq!(check_clock(&sync).status, status, "{sync:?}");
        }
    }
}
