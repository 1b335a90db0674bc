//! `DIR/network`: the network for which a data directory has signed.

use crate::disk::RealDisk;
use crate::note::Note;
use consigner_rules::network::NetworkSpec;
use std::io;
use std::path::Path;
use std::sync::Arc;

fn note(dir: &Path) -> Note {
    Note::new(Arc::new(RealDisk), dir, "network")
}

/// Reads the recorded network; `None` until the node has been a member under a version that records
/// it.
pub fn read(dir: &Path) -> io::Result<Option<NetworkSpec>> {
    note(dir).read_json()
}

/// Records the network, durably.
pub fn write(dir: &Path, network: &NetworkSpec) -> io::Result<()> {
    note(dir).write_json(network)
}
