//! Calls between nodes: HTTP/2 over mutual TLS on a port of its own, with versioned bodies of
//! limited size.

pub mod clocks;
mod compression;
pub mod error;
pub mod guard;
pub mod headers;
pub mod latency;
pub mod link;
pub mod moved;
pub mod network;
pub mod other_clusters;
pub mod overlap;
pub mod presence;
pub mod probe;
pub mod raft_messages;
pub mod refusal;
pub mod relay;
pub mod sequence;
pub mod service;
pub mod tunnel;
pub mod wire;

use crate::consensus::Consensus;
use crate::peer::guard::PeerGuard;
use crate::peer::link::Links;
use crate::peer::probe::Quality;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Calls to and from the other nodes.
pub struct Peers {
    /// Outgoing calls.
    pub links: Arc<Links>,
    /// Checks incoming calls.
    pub guard: PeerGuard,
}

impl Peers {
    /// How long the nearest quorum takes to answer, writes to its disks and this one included.
    pub fn quorum_latency(&self, consensus: &Consensus) -> Duration {
        let metrics = consensus.raft.metrics();
        self.links.latencies.quorum_latency(&metrics.borrow())
    }

    /// The link to each other member.
    pub fn link_qualities(&self, consensus: &Consensus) -> BTreeMap<u64, Quality> {
        let others = consensus
            .members()
            .into_keys()
            .filter(|node| *node != consensus.node_id);
        others
            .map(|node| (node, self.links.probes.quality(node)))
            .collect()
    }
}
