//! A node signs only for the network of its cluster: it compares its own with its disk, the state and the other members.

use crate::cluster::Unavailable;
use consigner_base::time::now_ms;
use consigner_rules::State;
use consigner_rules::network::{NetworkSpec, OtherNetwork};
use consigner_storage::network as note;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often the members are asked: one may have been started with another fork schedule.
const ASK_EVERY: Duration = Duration::from_secs(10);

/// As [`ASK_EVERY`], until enough have answered for the network to be noted.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Why a node must not take part with the network that it is configured for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WrongNetwork {
    /// By the state, or by most voters.
    #[error(
        "this node is configured for another network than its cluster: {0}. Give it the cluster's network, \
         genesis-validators-root and genesis-time"
    )]
    Cluster(Box<OtherNetwork>),
    /// By the note on the disk.
    #[error(
        "the configuration names another network than the data in {dir}: {other}. Set network, genesis-validators-root and \
         genesis-time as they were; to correct a value of the same chain, stop all nodes and remove {dir}/network on each",
        dir = dir.display()
    )]
    Disk {
        /// The data directory.
        dir: PathBuf,
        /// The difference.
        other: Box<OtherNetwork>,
    },
}

/// Compares a network with what a data directory has noted, and answers whether the note says exactly that. A note that
/// cannot be read counts as none: state and members are still compared.
///
/// # Errors
/// [`WrongNetwork::Disk`].
pub fn check_noted_network(dir: &Path, network: &NetworkSpec) -> Result<bool, WrongNetwork> {
    let Ok(Some(noted)) = note::read(dir) else { return Ok(false) };
    let wrong = |other| WrongNetwork::Disk { dir: dir.to_owned(), other: Box::new(other) };
    network.check(&noted, now_ms()).map_err(wrong)?;
    Ok(noted == *network)
}

/// This node's network, and what is known of the others'.
pub struct SameNetwork {
    /// See [`crate::ClusterOptions::network`].
    pub own: Option<NetworkSpec>,
    dir: PathBuf,
    /// Whether the disk notes this very network.
    is_noted: AtomicBool,
    /// How each member's network differs, as a warning.
    differing: Mutex<BTreeMap<u64, String>>,
}

impl SameNetwork {
    /// Compares a starting node's network with its disk.
    ///
    /// # Errors
    /// [`WrongNetwork`].
    pub fn open(own: Option<NetworkSpec>, dir: &Path, state: &State) -> Result<Self, WrongNetwork> {
        let mut same = Self { own, dir: dir.to_owned(), is_noted: AtomicBool::new(false), differing: Mutex::default() };
        same.check_state(state)?;
        same.is_noted = same.own.as_ref().map_or(Ok(true), |own| check_noted_network(dir, own))?.into();
        Ok(same)
    }

    fn check_state(&self, state: &State) -> Result<(), WrongNetwork> {
        let Some((own, identity)) = self.own.as_ref().zip(state.identity()) else { return Ok(()) };
        own.check_identity(identity).map_err(|other| WrongNetwork::Cluster(Box::new(other)))
    }

    fn is_noted(&self) -> bool {
        self.is_noted.load(Ordering::Relaxed)
    }

    /// By node id.
    pub fn differing(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.differing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a node may become a member beside this one. An older version does not say which network it has.
    pub fn check_newcomer(&self, theirs: Option<&NetworkSpec>) -> Result<(), Box<OtherNetwork>> {
        let Some((own, theirs)) = self.own.as_ref().zip(theirs) else { return Ok(()) };
        Ok(theirs.check(own, now_ms()).and_then(|()| own.check(theirs, now_ms()))?)
    }
}

impl Cluster {
    /// Covers the moment between applying the identity of another network and the stop that follows.
    pub(crate) fn signs_for_its_network(&self) -> Result<(), Unavailable> {
        let network = &self.inner.network;
        if network.is_noted() {
            return Ok(());
        }
        self.read(|state| network.check_state(state)).map_err(|wrong| Unavailable::because(wrong.to_string()))
    }

    /// Before a node asks to be let in with a network that its disk has not noted, the other members are heard.
    pub(crate) async fn compare_network_at_start(&self) {
        if !self.inner.network.is_noted() && !self.inner.entry.is_open() {
            self.compare_networks().await;
        }
    }

    /// Runs until it is cancelled.
    pub(crate) async fn watch_network(self) {
        let mut applied = self.inner.shared.watch_index();
        // A node that joins, or replays its log, learns only now whose it is.
        while self.read(|state| state.identity().is_none()) {
            if applied.changed().await.is_err() {
                return;
            }
        }
        if let Err(wrong) = self.read(|state| self.inner.network.check_state(state)) {
            return self.leave_for(&wrong);
        }
        while !self.inner.entry.is_expelled() {
            if self.compare_networks().await && !self.inner.network.is_noted() {
                self.note_network().await;
            }
            tokio::time::sleep(if self.inner.network.is_noted() { ASK_EVERY } else { ASK_AGAIN }).await;
        }
    }

    /// Asks the members, and answers whether most voters share this node's network. If most contradict one that is not noted
    /// yet, this node stops. One that is noted was the cluster's: whoever differs has changed, or missed a fork.
    async fn compare_networks(&self) -> bool {
        let network = &self.inner.network;
        let Some(own) = &network.own else { return false };
        let voters: Vec<u64> = self.raft().metrics().borrow().membership_config.voter_ids().collect();
        let mut agreeing = 0;
        let mut against = Vec::new();
        let mut differing = BTreeMap::new();
        for (node, status) in self.status_of(self.known_members()).await {
            let Ok(status) = status else { continue };
            // An older version does not say, and has no objection.
            let theirs = status.description.network.as_ref().unwrap_or(own);
            let differences = own.differences(theirs).join(", ");
            let fits = own.check(theirs, now_ms());
            if let Err(other) = &fits {
                differing.insert(node, format!("node {node} has another network than this node: {other}"));
            } else if !differences.is_empty() {
                let cure = "give all nodes the same version and network settings";
                differing.insert(node, format!("the network of node {node} differs: {differences}; {cure}"));
            }
            match fits {
                _ if !voters.contains(&node) => {}
                // A member that lacks a past fork has no objection, but does not share it: while most lack it, the note
                // stays one that their version can start with.
                Ok(()) => agreeing += usize::from(theirs.check(own, now_ms()).is_ok()),
                Err(other) => against.push(other),
            }
        }
        *network.differing() = differing;
        if against.len() * 2 > voters.len()
            && !network.is_noted()
            && let Some(other) = against.pop()
        {
            self.leave_for(&WrongNetwork::Cluster(Box::new(other)));
        }
        agreeing * 2 > voters.len()
    }

    async fn note_network(&self) {
        let cluster = self.clone();
        let write = move || {
            let network = &cluster.inner.network;
            match network.own.iter().try_for_each(|own| note::write(&network.dir, own)) {
                Ok(()) => network.is_noted.store(true, Ordering::Relaxed),
                Err(error) => tracing::warn!(%error, "the network cannot be noted in the data directory yet"),
            }
        };
        let _tried_again = tokio::task::spawn_blocking(write).await;
    }

    fn leave_for(&self, wrong: &WrongNetwork) {
        self.inner.entry.expel(&wrong.to_string());
        self.stop_for(wrong);
    }
}
