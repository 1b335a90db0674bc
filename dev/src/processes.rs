//! What `/proc` says about processes.

use std::path::PathBuf;

/// The field `ppid` of [`stat`].
const PARENT_FIELD: usize = 1;

/// How the command line of a node's keyholder begins.
const KEYHOLDER: &[u8] = b"consigner\0keyholder\0run\0";

/// The fields of `/proc/PID/stat` that follow the process name, which may contain any character. A
/// field that is not an unsigned number is returned as 0.
pub fn stat(pid: u32) -> Option<Vec<u64>> {
    let text = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&text);
    Some(
        text.rsplit_once(')')?
            .1
            .split_ascii_whitespace()
            .map(|field| field.parse().unwrap_or(0))
            .collect(),
    )
}

/// The processes that this one has started.
pub fn children(pid: u32) -> impl Iterator<Item = u32> {
    numbered_entries("/proc").filter(move |other| {
        stat(*other).is_some_and(|stat| stat.get(PARENT_FIELD) == Some(&pid.into()))
    })
}

/// The keyholder that a node has started, if one runs.
pub fn keyholder_of(node: u32) -> Option<u32> {
    children(node).find(|pid| {
        std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(KEYHOLDER))
    })
}

/// The path of the running binary, through `/proc` if a new build has replaced it on disk.
pub fn own_binary() -> PathBuf {
    std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| PathBuf::from("/proc/self/exe"))
}

/// The entries of a directory whose names are numbers.
pub fn numbered_entries(dir: &str) -> impl Iterator<Item = u32> + use<> {
    std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}
