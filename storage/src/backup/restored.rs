//! `DIR/restored`: what `cluster restore` knew when it created this directory. `cluster resume` checks it later.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use consigner_rules::primitives::ClusterId;
use serde::{Deserialize, Serialize};

use crate::boot::{BootError, text};
use crate::disk::RealDisk;

/// The content of `DIR/restored`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The newest timestamp in any source, in milliseconds since the Unix epoch; 0 if there is none.
    pub newest_ms: u64,
    /// The name of that source, for messages.
    pub newest_of: String,
    /// Nodes that may still hold the same keys.
    pub old_members: BTreeSet<OldMember>,
}

/// A member of a cluster that was lost.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OldMember {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its node id there.
    pub node: u64,
    /// `host:port`, where the other nodes reached it.
    pub peer_addr: String,
}

impl Restored {
    /// Merges in the data of another source.
    pub fn merge(&mut self, other: Self) {
        if other.newest_ms > self.newest_ms {
            (self.newest_ms, self.newest_of) = (other.newest_ms, other.newest_of);
        }
        self.old_members.extend(other.old_members);
    }

    /// Writes it into a data directory, durably.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let body = format!("{}\n", serde_json::to_string(self)?);
        text::write(&RealDisk, &dir.join(RESTORED), MAGIC, &body).map_err(io::Error::other)
    }

    /// Reads it from a data directory; `None` if the directory was not restored.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        match text::read(&RealDisk, &dir.join(RESTORED), MAGIC) {
            Ok(body) => Ok(Some(serde_json::from_str(&body)?)),
            Err(BootError::Lost) => Ok(None),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

const RESTORED: &str = "restored";
const MAGIC: &str = "consigner-restored";
