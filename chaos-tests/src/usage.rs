//! The memory, open files and disk that a program uses, as the kernel reports them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// What one process uses, without its children.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub memory_kib: u64,
    pub descriptors: u64,
}

impl Usage {
    /// `None` if the process has ended.
    pub fn of(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let resident = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))?;

        Some(Self {
            memory_kib: resident.split_whitespace().next()?.parse().ok()?,
            descriptors: fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64,
        })
    }
}

/// A file that is removed meanwhile counts as empty.
pub(crate) fn allocated_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| allocated_bytes(&entry.path()))
            .sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.blocks() * 512),
    }
}
