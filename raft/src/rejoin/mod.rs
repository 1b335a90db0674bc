//! Decides whether a node that has started may take part under its old id (S5).
//!
//! ```text
//! this node starts -> hello to all members: my boot, my newest position, my vote's term
//!   a member       -> refuses: another disk, an older boot, a copy, a position below what was acknowledged
//!                  -> admits: remembers the boot on its disk, and answers with the boots that it knows
//! a quorum with this node has admitted it, and no member that answers has refused
//!   -> one of them holds every committed record, or all voters were heard -> admitted
//!   -> nobody can know -> admitted once the logs have a gap, which sets a floor; or by the operator
//! ```
//! Until it is admitted, this node grants no vote, does not stand for election, and accepts no
//! append or snapshot. A refused node stops and logs the reason and the remedy. Nothing here needs
//! a leader, so all nodes may start at once.
//!
//! Peers cannot detect a rollback of every disk that held a record, nor the rollback of a
//! single-node cluster. The gap rule ([`consigner_safety::timeline`]) covers those cases.

pub mod acked;
pub mod completeness;
pub mod doubt;
pub mod greet;
pub mod guard;
pub mod handshake;
pub mod incarnations;
pub mod positions;
pub mod quorum;
pub mod single_node;
mod wait_reason;
pub mod watch_voters;

use crate::rejoin::acked::AckedPositions;
use crate::rejoin::completeness::Completeness;
use crate::rejoin::doubt::Doubt;
use crate::rejoin::guard::RejoinGuard;
use crate::rejoin::incarnations::PeerIncarnations;
use crate::rejoin::quorum::RejoinQuorum;
use consigner_storage::Note;
use std::sync::Arc;
use std::time::Duration;

/// What decides whether this node and its peers may vote after a boot.
pub struct Rejoin {
    pub guard: Arc<RejoinGuard>,
    pub incarnations: Arc<PeerIncarnations>,
    pub acked: Arc<AckedPositions>,
    pub completeness: Completeness,
    pub doubt: Doubt,
}

impl Rejoin {
    /// This node starts out not admitted, unless its disk knows no members to ask.
    pub fn new(
        incarnations: Arc<PeerIncarnations>,
        quorum: &RejoinQuorum,
        lease: Duration,
        rolled_back: Note,
        doubt: Doubt,
    ) -> Self {
        Self {
            guard: Arc::new(RejoinGuard::new(quorum.is_empty()).with_rollback_marker(rolled_back)),
            incarnations,
            acked: Arc::new(AckedPositions::new(quorum.recorded_positions().clone())),
            completeness: Completeness::new(lease),
            doubt,
        }
    }
}

#[cfg(test)]
mod tests;
