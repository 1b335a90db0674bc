//! Whether this node may take part as who it was, and which starts of the others may (DESIGN 9, S5).
//!
//! ```text
//! this node starts -> hello to all members: my start, my newest position, my vote's term
//!   a member       -> not let in: another disk, an older start, a copy, a position below what it acknowledged
//!                  -> let in: its start is remembered on the member's disk; back come floor and known starts
//! enough voters to form a quorum with this node have let it in, and none that answers has not
//!   -> one of them holds every agreed record, or all voters were heard -> the gate opens ([`admission`])
//!   -> nobody can know -> after a while the gate opens, and every history is raised first ([`crate::due_floor`])
//! ```
//! Until then this node grants no vote, does not stand, takes no append and no snapshot. A node that is not let in stops
//! with the reason and the way out. Nothing here needs a leader: all nodes may start at once.
//!
//! What no peer can know: that every disk with a record went back, and that a single node did. `restore` and its floor
//! are for that.
//!
//! | module | what it owns |
//! |---|---|
//! | [`admission`] | the rule: who may vote after a start |
//! | [`completeness`] | whether this node holds every record that was agreed |
//! | [`incarnations`] | the newest start of each peer, durable, and the judgement of any other |
//! | [`acked`] | what each peer is known to have acknowledged |
//! | [`quorum`] | how many must let a node in |
//! | [`handshake`] | both sides of the question |
//! | [`round`] | what one round of asking found, in words |
//! | [`single_node`] | whether the disk of a single node is a copy |
//! | [`positions`] | the leader notes everybody's position in the replicated state |

pub mod acked;
pub mod admission;
pub mod completeness;
mod greet;
pub mod guard;
pub mod handshake;
pub mod incarnations;
pub mod positions;
pub mod quorum;
pub mod round;
pub mod single_node;
pub mod watch_voters;

use crate::rejoin::acked::AckedPositions;
use crate::rejoin::completeness::Completeness;
use crate::rejoin::guard::RejoinGuard;
use crate::rejoin::incarnations::PeerIncarnations;
use std::sync::Arc;

/// What decides whether this node and its peers may vote after a start.
pub struct Rejoin {
    pub guard: Arc<RejoinGuard>,
    pub incarnations: Arc<PeerIncarnations>,
    pub acked: Arc<AckedPositions>,
    pub completeness: Completeness,
}

#[cfg(test)]
mod tests;
