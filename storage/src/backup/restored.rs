//! `DIR/restored`: what `cluster restore` knew when it created this node's cluster.

use consigner_rules::primitives::UNKNOWN_NODE;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use consigner_rules::primitives::ClusterId;
use serde::{Deserialize, Serialize};

use crate::disk::RealDisk;
use crate::note::Note;

/// The content of `DIR/restored`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The newest timestamp in any source, in milliseconds since the Unix epoch; 0 if there is
    /// none.
    pub newest_ms: u64,
    /// The name of that source, for messages.
    pub newest_of: String,
    /// Nodes that may still hold the same keys.
    pub old_members: BTreeSet<OldMember>,
    /// What is known beside those members, such as the clusters of earlier restores.
    #[serde(default)]
    pub further: Predecessors,
    /// When the cluster was first resumed.
    #[serde(default)]
    pub resumed_ms: Option<u64>,
}

/// Clusters that have had the same keys, and the peer addresses of their nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessors {
    pub clusters: BTreeSet<ClusterId>,
    pub addresses: BTreeSet<String>,
}

impl Predecessors {
    pub fn extend(&mut self, other: Self) {
        self.clusters.extend(other.clusters);
        self.addresses.extend(other.addresses);
    }
}

/// A member of a cluster that was lost.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OldMember {
    /// The cluster that the member belonged to.
    pub cluster: ClusterId,
    /// The member's node id in that cluster.
    pub node: u64,
    /// The member's peer address, as `host:port`.
    pub peer_addr: String,
}

impl Restored {
    /// Merges in the data of another source.
    pub fn merge(&mut self, other: Self) {
        if other.newest_ms > self.newest_ms {
            self.newest_ms = other.newest_ms;
            self.newest_of = other.newest_of;
        }
        self.old_members.extend(other.old_members);
        self.further.extend(other.further);
    }

    /// All clusters and addresses that it names.
    pub fn predecessors(&self) -> Predecessors {
        let mut all = self.further.clone();
        for member in &self.old_members {
            all.clusters.insert(member.cluster);
            all.addresses.insert(member.peer_addr.clone());
        }
        all
    }

    /// The old members, and one for each further address, under the id of any former cluster.
    pub fn all_members(&self) -> BTreeSet<OldMember> {
        let Predecessors {
            clusters,
            mut addresses,
        } = self.predecessors();
        addresses.retain(|address| {
            self.old_members
                .iter()
                .all(|member| member.peer_addr != *address)
        });
        let unknown = addresses.into_iter().filter_map(|peer_addr| {
            Some(OldMember {
                cluster: *clusters.first()?,
                node: UNKNOWN_NODE,
                peer_addr,
            })
        });
        unknown.chain(self.old_members.clone()).collect()
    }

    /// Writes it into a data directory, durably.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        note(dir).write_json(self)
    }

    /// Reads it from a data directory; `None` if the directory was not restored.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        note(dir).read_json()
    }
}

fn note(dir: &Path) -> Note {
    Note::new(Arc::new(RealDisk), dir, "restored")
}
