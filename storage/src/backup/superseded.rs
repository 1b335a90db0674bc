//! `DIR/superseded`: the node has met its cluster's successor, and never starts again.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use consigner_rules::primitives::ClusterId;
use serde::{Deserialize, Serialize};

use crate::disk::RealDisk;
use crate::note::Note;

/// The content of `DIR/superseded`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    pub by: ClusterId,
    /// Where a node of that cluster was met.
    pub host: String,
}

impl Superseded {
    /// Writes it into a data directory, durably.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        note(dir).write_json(self)
    }

    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        note(dir).read_json()
    }
}

impl fmt::Display for Superseded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "cluster {}, with a node on {}, was restored in the place of this node's cluster, so \
             this node never runs again. Disable its service. If that cluster is gone too, restore \
             again, for which this disk is still a source. If this node's own cluster still signs, \
             stop the other one, and replace this node (docs/runbooks/restore.md#if-old-hosts-return)",
            self.by, self.host
        )
    }
}

fn note(dir: &Path) -> Note {
    Note::new(Arc::new(RealDisk), dir, "superseded")
}
