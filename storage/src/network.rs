//! `DIR/network`: the network for which a data directory has signed.

use crate::boot::Note;
use crate::disk::RealDisk;
use consigner_rules::network::NetworkSpec;
use std::io;
use std::path::Path;
use std::sync::Arc;

fn note(dir: &Path) -> Note {
    Note::new(Arc::new(RealDisk), dir, "network")
}

/// What a data directory has noted; `None` before its node has been a member under a version that notes it.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn read(dir: &Path) -> io::Result<Option<NetworkSpec>> {
    Ok(note(dir).read()?.map(|body| serde_json::from_str(&body)).transpose()?)
}

/// Notes it, durably.
///
/// # Errors
/// The operating system's.
pub fn write(dir: &Path, network: &NetworkSpec) -> io::Result<()> {
    note(dir).write(&format!("{}\n", serde_json::to_string(network)?))
}
