//! Ensures that a node signs only for its cluster's network. The configured network is compared
//! with the one recorded on disk, with the replicated state, and with the other members'.

pub mod compare;

use crate::consensus::Consensus;
use crate::types::Unavailable;
use consigner_base::time::now_ms;
use consigner_rules::State;
use consigner_rules::network::{NetworkSpec, OtherNetwork, SlotClock};
use consigner_safety::proposal::may_use_slot_clock;
use consigner_storage::network as note;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Why a node must not take part with the network that it is configured for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WrongNetwork {
    /// It differs from the state, or from most voters.
    #[error(
        "this node is configured for a different network than its cluster: {0}. Give this node \
         the cluster's network, genesis-validators-root and genesis-time"
    )]
    Cluster(Box<OtherNetwork>),
    /// It differs from the network recorded in the data directory.
    #[error(
        "the configuration is for a different network than the data in {dir}: {other}. Set \
         network, genesis-validators-root and genesis-time back to their previous values. To \
         correct a wrong value without changing the chain, stop all nodes and remove \
         {dir}/network on each",
        dir = dir.display()
    )]
    Disk {
        /// The data directory.
        dir: PathBuf,
        /// The difference.
        other: Box<OtherNetwork>,
    },
}

/// Checks a network against the one recorded in a data directory, and returns whether they are
/// identical. An unreadable record is treated as missing; the state and the members are still
/// compared.
pub fn check_noted_network(dir: &Path, network: &NetworkSpec) -> Result<bool, WrongNetwork> {
    let Ok(Some(recorded)) = note::read(dir) else {
        return Ok(false);
    };

    let to_error = |other| WrongNetwork::Disk {
        dir: dir.to_owned(),
        other: Box::new(other),
    };
    network.check(&recorded, now_ms()).map_err(to_error)?;
    Ok(recorded == *network)
}

/// This node's network, and what is known of the others'.
pub struct SameNetwork {
    /// See [`crate::ClusterOptions::network`].
    pub own: Option<NetworkSpec>,
    dir: PathBuf,
    /// Whether the disk records exactly this network.
    is_recorded: AtomicBool,
    /// How each member's network differs, as a warning.
    differing: Mutex<BTreeMap<u64, String>>,
    outvoted_clock: Mutex<Option<SlotClock>>,
}

impl SameNetwork {
    /// Compares a starting node's network with its disk.
    pub fn open(own: Option<NetworkSpec>, dir: &Path, state: &State) -> Result<Self, WrongNetwork> {
        let mut same = Self {
            own,
            dir: dir.to_owned(),
            is_recorded: AtomicBool::new(false),
            differing: Mutex::default(),
            outvoted_clock: Mutex::default(),
        };

        same.check_state(state)?;
        let is_recorded = match &same.own {
            Some(own) => check_noted_network(dir, own)?,
            None => true,
        };
        same.is_recorded = AtomicBool::new(is_recorded);
        Ok(same)
    }

    /// Fails if the applied state belongs to a different network than the configured one. The node
    /// then stops anyway; this check prevents signing in the moment before it does.
    pub fn check_applied_network(&self, consensus: &Consensus) -> Result<(), Unavailable> {
        if self.is_recorded() {
            return Ok(());
        }

        consensus
            .read(|state| self.check_state(state))
            .map_err(|error| Unavailable::because(error.to_string()))
    }

    /// The slot clock that the timeline had when most voters were last seen to share this node's.
    pub fn outvoted_clock(&self) -> Option<SlotClock> {
        *self.outvoted_clock.lock()
    }

    /// Fails unless this node may compute floors from its configured genesis time.
    pub fn check_slot_clock(&self, consensus: &Consensus) -> Result<(), Unavailable> {
        let Some(own) = self.own.as_ref().and_then(NetworkSpec::clock) else {
            return Ok(());
        };
        let outvoted = self.outvoted_clock();
        if consensus.read(|state| may_use_slot_clock(own, state.timeline(), outvoted)) {
            return Ok(());
        }

        Err(Unavailable::because(
            "this node's genesis-time or slot length is not the cluster's, and no majority has \
             confirmed it: give all nodes the same network settings",
        ))
    }

    fn check_state(&self, state: &State) -> Result<(), WrongNetwork> {
        let Some((own, identity)) = self.own.as_ref().zip(state.identity()) else {
            return Ok(());
        };
        own.check_identity(identity)
            .map_err(|other| WrongNetwork::Cluster(Box::new(other)))
    }

    fn is_recorded(&self) -> bool {
        self.is_recorded.load(Ordering::Relaxed)
    }

    /// A warning for each member whose network differs, by node id.
    pub fn differing(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.differing.lock()
    }

    /// Checks that a joining node's network is compatible with this node's. If either was started
    /// without a network, there is nothing to compare, and the node is accepted.
    pub fn check_newcomer(&self, newcomer: Option<&NetworkSpec>) -> Result<(), Box<OtherNetwork>> {
        let Some((own, newcomer)) = self.own.as_ref().zip(newcomer) else {
            return Ok(());
        };
        Ok(newcomer
            .check(own, now_ms())
            .and_then(|()| own.check(newcomer, now_ms()))?)
    }
}
