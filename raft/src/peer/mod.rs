//! Calls between nodes: HTTP/2 over mutual TLS on a port of its own, with versioned bodies of
//! limited size.

pub mod clocks;
pub mod error;
pub mod guard;
pub mod headers;
pub mod latency;
pub mod link;
pub mod moved;
pub mod network;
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

use crate::peer::guard::PeerGuard;
use crate::peer::link::Links;
use std::sync::Arc;

/// Calls to and from the other nodes.
pub struct Peers {
    /// Outgoing calls.
    pub links: Arc<Links>,
    /// Checks incoming calls.
    pub guard: PeerGuard,
}
