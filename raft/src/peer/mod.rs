//! The channel between nodes: HTTP/2 over mutual TLS on a port of its own, with versioned and capped bodies.
//!
//! | module | what it owns |
//! |---|---|
//! | [`wire`] | paths, headers and messages |
//! | [`link`], [`error`] | outgoing calls, over one pooled connection per peer |
//! | [`latency`] | how long peers take to answer; deadlines follow it |
//! | [`probe`] | round trip and loss of each link |
//! | [`presence`] | who has gone and who is back |
//! | [`moved`] | members that are reached otherwise than the membership says |
//! | [`network`] | openraft's calls as outgoing calls |
//! | [`overlap`] | entries that are sent again to be compared |
//! | [`tunnel`] | ways to a node that cannot be connected to |
//! | [`service`] | incoming calls |
//! | [`guard`], [`refusal`] | who may call, and what an append must satisfy before openraft sees it |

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
