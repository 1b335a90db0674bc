//! Gets commands into the log from any node, and provides reads that are not stale.

pub mod authorization;
pub mod authorize;
pub mod barrier;
pub mod batcher;
mod entry_time;
pub mod forward;
pub mod permit;
pub mod propose;
pub mod rules_version;
pub mod screen;
pub mod sequencer;
pub mod single_flight;
pub mod trace;

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::link::Links;
use crate::peer::wire::Failure;
use crate::proposals::batcher::Batcher;
use crate::proposals::entry_time::EntryClock;
use crate::proposals::forward::Forwarder;
use crate::proposals::single_flight::SingleFlight;
use crate::same_network::SameNetwork;
use crate::types::{OnFatal, TimeSettings};
use std::sync::Arc;

/// The queues in front of the log.
pub struct Proposals {
    pub batcher: Batcher,
    pub forwarder: Forwarder,
    /// Callers on this node that ask for the cluster's commit index.
    pub barriers: SingleFlight<Result<Option<u64>, String>>,
    /// Callers anywhere that ask this node, as the leader, to confirm its commit index.
    pub confirmations: SingleFlight<Result<Option<u64>, Failure>>,
    /// Held while this node changes the membership.
    pub membership_change: tokio::sync::Mutex<()>,
}

impl Proposals {
    /// Starts the batcher and the forwarder.
    pub fn start(
        consensus: &Consensus,
        links: &Arc<Links>,
        liveness: Arc<Liveness>,
        network: Arc<SameNetwork>,
        time: TimeSettings,
        on_fatal: &OnFatal,
    ) -> Self {
        let clock = EntryClock::new(consensus.clone(), Arc::clone(links), network, time);

        Self {
            batcher: Batcher::start(consensus, Arc::clone(links), liveness, clock, on_fatal),
            forwarder: Forwarder::start(Arc::clone(links), on_fatal),
            barriers: SingleFlight::default(),
            confirmations: SingleFlight::default(),
            membership_change: tokio::sync::Mutex::default(),
        }
    }
}
