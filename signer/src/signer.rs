//! What the signer holds. Its decisions are in the other modules, by topic.

use crate::import::floor::KeyFloor;
use crate::keys::view::KeyView;
use crate::keys::wiring::NodeKeys;
use crate::threshold::{HolderSettings, Threshold};
use consigner_raft::{Cluster, Committer};
use consigner_rules::clock::SlotClock;
use consigner_rules::command::Rejection;
use consigner_rules::hold::protection::Wish;
use consigner_rules::threshold::limits::Exits;
use consigner_rules::{Network, PublicKey, Root};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;

/// Signs, and makes every change to keys, histories, floors, policy and members.
pub struct Signer {
    pub(crate) cluster: Committer,
    pub(crate) keys: NodeKeys,
    pub(crate) floor: KeyFloor,
    pub(crate) network: Arc<Network>,
    pub(crate) threshold: Option<Threshold>,
    pub(crate) is_stand_in: bool,
    pub(crate) has_sources: bool,
    pub(crate) awaits_sources: watch::Sender<bool>,
    pub(crate) withheld_here: RwLock<SourceKeys>,
    pub(crate) protection: Wish,
    pub(crate) has_usable_beacon_node: AtomicBool,
}

/// Keys, each with how often it had been deleted when a source last had it. After a further deletion
/// it can only have come back by another way, and no longer depends on a source.
pub type SourceKeys = BTreeMap<PublicKey, u64>;

impl Signer {
    #[must_use]
    pub fn new(cluster: Committer, keys: NodeKeys, floor: KeyFloor, network: Arc<Network>) -> Self {
        Self {
            cluster,
            keys,
            floor,
            network,
            threshold: None,
            is_stand_in: false,
            has_sources: false,
            awaits_sources: watch::Sender::new(false),
            withheld_here: RwLock::default(),
            protection: Wish::Off,
            has_usable_beacon_node: AtomicBool::new(false),
        }
    }

    /// Makes this node a holder, and lets it sign with threshold keys. Only a development cluster
    /// has no `clock`.
    #[must_use]
    pub fn with_threshold_keys(
        mut self,
        settings: HolderSettings,
        clock: Option<SlotClock>,
    ) -> Self {
        self.threshold = Some(Threshold::start(&self.cluster, &self.keys, settings, clock));
        self
    }

    /// Replaces the list of validators that this host's shares may exit. It must come from the
    /// host's own configuration, never from a caller or the log.
    pub fn set_exits(&self, exits: Exits) {
        if let Some(threshold) = &self.threshold {
            threshold.set_exits(exits);
        }
    }

    /// The handle that only reads.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Which keys are open on this node.
    #[must_use]
    pub fn keys(&self) -> &KeyView {
        &self.keys
    }

    /// The network, if its genesis time is known.
    #[must_use]
    pub fn clock(&self) -> Option<&Network> {
        self.floor.clock.as_deref()
    }

    /// The genesis validators root of the cluster's chain. `make_error` builds the error if the
    /// cluster is not initialised yet.
    pub fn genesis_root<E>(&self, make_error: fn(String) -> E) -> Result<Root, E> {
        self.cluster
            .read(|state| Some(state.identity()?.genesis_validators_root))
            .ok_or_else(|| make_error(Rejection::NotInitialised.to_string()))
    }
}
