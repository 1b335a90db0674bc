//! The cluster as the rest of the node sees it. There are three handles, and each dereferences to
//! the next: `Committer`, `Maintenance` and [`Cluster`]. Their methods pass each call on to a
//! component or a part.

mod archive;
mod barriers;
pub mod committer;
pub mod maintenance;
mod members;
pub mod parts;
mod restore;
mod status;

use crate::cluster::parts::{Components, Parts};
use consigner_rules::State;
use consigner_rules::primitives::ClusterId;
use std::ops::Deref;
use std::sync::Arc;

/// Reads the state and the status of one node, and changes neither log nor members. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    components: Arc<Components>,
    pub(crate) parts: Arc<Parts>,
}

impl Deref for Cluster {
    type Target = Components;

    fn deref(&self) -> &Components {
        &self.components
    }
}

impl Cluster {
    pub(crate) fn new(components: Components) -> Self {
        Self {
            parts: Arc::new(Parts::new(&components)),
            components: Arc::new(components),
        }
    }

    /// Reads the applied state. Keep `read` short: it holds up `apply`.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.consensus.read(read)
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.consensus.node_id
    }

    /// The random id of this node's data directory.
    #[must_use]
    pub fn incarnation(&self) -> [u8; 16] {
        self.peers.links.me().boot.incarnation
    }

    /// The cluster's id. A restored cluster has a new id and a new log.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.peers.links.me().cluster_id
    }
}
