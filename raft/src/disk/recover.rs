//! Opens and checks the data directory before anything is served.
//!
//! Nothing is repaired: what cannot be trusted is rebuilt from what can, or the start is refused.

use crate::consensus::log_store;
use crate::consensus::raft_types::{self, NOBODY, Vote};
use crate::consensus::snapshot_body::{self, Truncated};
use crate::consensus::state_machine::AppliedMeta;
use crate::rejoin::incarnations::{PeerIncarnations, replacement_advice};
use crate::rejoin::quorum::RejoinQuorum;
use consigner_base::error::one_line;
use consigner_rules::State;
use consigner_rules::codec::{self, DecodeError};
use consigner_rules::primitives::ClusterId;
use consigner_rules::state::CorruptRecord;
use consigner_storage::log::{Wal, WalError, WalOptions};
use consigner_storage::{
    Boot, DataDir, DataDirError, NodeIdentity, Opened, Outbox, OutboxError, PastMarker, RealDisk, SnapshotError,
    SnapshotStore, StartFacts, StartRefusal, StateError, StateStore, check_start,
};
use std::path::Path;
use std::sync::Arc;

/// Why a node cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory is not this node's, or in use.
    #[error("data directory refused")]
    DataDir(#[from] DataDirError),
    /// The log cannot be trusted.
    #[error("log refused")]
    Log(#[from] WalError),
    /// The snapshots cannot be read.
    #[error("snapshots refused")]
    Snapshot(#[from] SnapshotError),
    /// The state store cannot be used.
    #[error("state store refused")]
    State(#[from] StateError),
    /// The directory of the outbox cannot be used. What is wrong with its files is no reason not to start.
    #[error("outbox refused")]
    Outbox(#[from] OutboxError),
    /// Log, snapshot and state do not fit together.
    #[error("this node must not start as who it was; replace it")]
    Inconsistent(#[from] StartRefusal),
    /// A state or snapshot, but no vote (nothing is ever applied without one), or an empty log that was not empty.
    #[error("this node has a past but no vote in its log: the log was lost; replace this node")]
    VoteMissing,
    /// The first record of the log could not be prepared.
    #[error("the marker of a past cannot be written")]
    Past(#[source] std::io::Error),
    /// Whether histories are still to be raised is not known.
    #[error("the file floor-due of the data directory cannot be read")]
    DueFloor(#[source] std::io::Error),
    /// Something stored cannot be decoded by this binary.
    #[error("stored data cannot be read by this version")]
    Decode(#[from] DecodeError),
    /// A stored record cannot be read.
    #[error("stored state cannot be read by this version")]
    Record(#[from] CorruptRecord),
    /// The snapshot's body is damaged inside a valid checksum.
    #[error("the snapshot cannot be read")]
    SnapshotBody(#[from] Truncated),
    /// The data are those of another network.
    #[error(transparent)]
    Network(#[from] crate::WrongNetwork),
    /// The timers do not fit together.
    #[error("raft timers: {0}")]
    Timing(String),
    /// The membership names another disk for this node.
    #[error("node {node} was admitted with disk {admitted}, this is disk {found}: it is not the disk it was; {}", replacement_advice(*node))]
    OtherDisk {
        /// This node.
        node: u64,
        /// The incarnation in the membership.
        admitted: String,
        /// The directory's.
        found: String,
    },
    /// openraft could not start.
    #[error("raft could not start: {0}")]
    Raft(String),
}

/// Where segments lie in the data directory.
const OUTBOX_DIR: &str = "archive";

/// A node's past, opened and checked.
pub struct Recovered {
    /// Holds the lock; kept as long as the node runs.
    pub dir: DataDir,
    /// Log and vote.
    pub wal: Arc<Wal>,
    /// Written before the first record of the log is acknowledged.
    pub past: Arc<PastMarker>,
    /// Snapshots.
    pub snapshots: Arc<SnapshotStore>,
    /// The state store, equal to `state`.
    pub store: Arc<StateStore>,
    /// What the store's outbox rows and the segments hold together.
    pub outbox: Arc<Outbox>,
    /// The applied state.
    pub state: State,
    /// Where in the log it stands.
    pub applied_meta: AppliedMeta,
    /// This start, counted on the disk.
    pub boot: Boot,
    /// The newest starts of the others.
    pub incarnations: Arc<PeerIncarnations>,
    /// Who must vouch for this node's disk.
    pub rejoin_quorum: RejoinQuorum,
}

/// Opens everything below `path` and checks it. Blocking: called before the node serves anything.
pub fn recover(path: &Path, node_id: u64, cluster_id: ClusterId, options: WalOptions) -> Result<Recovered, OpenError> {
    let identity = NodeIdentity { node_id, cluster_id: cluster_id.0 };
    let dir = DataDir::open(Arc::new(RealDisk), path, identity)?;
    let wal = dir.open_wal(options)?;
    let past = dir.past()?;
    let empty = wal.vote().is_none() && wal.last().is_none();
    if past.is_written() && empty {
        return Err(OpenError::VoteMissing);
    }
    if !empty {
        past.write().map_err(OpenError::Past)?;
    }
    let snapshots = dir.open_snapshots()?;
    for damaged in snapshots.damaged() {
        tracing::error!(name = damaged.name, why = damaged.why, "damaged snapshot left aside");
    }
    let (store, opened) = StateStore::open(&dir.state_dir())?;
    let (store, base) = match opened {
        Opened::Clean(loaded) => match verified(&loaded) {
            // An empty store beside a log with a past is not clean but lost, between two steps of an earlier rebuild.
            Ok((_, applied_meta)) if applied_meta.applied.is_none() && has_past(&wal, &snapshots) => {
                tracing::warn!("the state store is empty; rebuilding from snapshot and log");
                (store, None)
            }
            Ok(base) => (store, Some(base)),
            Err(Unverified::Newer(newer)) => {
                // As clean as it was found: a newer binary goes on from here.
                store.close()?;
                return Err(OpenError::Record(newer));
            }
            Err(Unverified::Damaged(reason)) => set_aside(store, reason)?,
        },
        Opened::Rebuild { reason, outbox_rows } => {
            tracing::warn!(reason, outbox_rows, "state store set aside; rebuilding from snapshot and log");
            (store, None)
        }
    };
    let facts = facts(&wal, &snapshots, base.as_ref().and_then(|(_, applied_meta)| applied_meta.applied.as_ref()));
    check_start(&facts)?;
    if wal.vote().is_none() && (facts.snapshot.is_some() || facts.state.is_some()) {
        return Err(OpenError::VoteMissing);
    }
    let rebuilt = base.is_none();
    let (state, applied_meta) = match base {
        Some(base) => base,
        None => rebuild(&store, &snapshots)?,
    };
    if rebuilt {
        metrics::counter!("consigner_state_rebuilds_total").increment(1);
    }
    let wal = Arc::new(wal);
    let snapshots = Arc::new(snapshots);
    let store = Arc::new(store);
    let outbox = Arc::new(Outbox::open(Arc::clone(&store), &dir.path().join(OUTBOX_DIR), cluster_id)?);
    let rejoin_quorum = rejoin_quorum(node_id, &applied_meta, &wal, dir.incarnation())?;
    // Counted only once everything is found good: a start that is refused uses up no number.
    let incarnations = Arc::new(PeerIncarnations::new(dir.peers()?));
    let boot = dir.next_boot()?;
    let past = Arc::new(past);
    Ok(Recovered { dir, wal, past, snapshots, store, outbox, state, applied_meta, boot, incarnations, rejoin_quorum })
}

/// The newest membership of this disk's past, if it names this disk.
fn rejoin_quorum(
    node: u64,
    applied_meta: &AppliedMeta,
    wal: &Wal,
    incarnation: [u8; 16],
) -> Result<RejoinQuorum, OpenError> {
    let rejoin_quorum = RejoinQuorum::of(node, &applied_meta.membership, wal)?;
    let admitted = rejoin_quorum.incarnation(node).unwrap_or_default();
    let found = hex::encode(incarnation);
    if !admitted.is_empty() && admitted != found {
        return Err(OpenError::OtherDisk { node, admitted: admitted.to_owned(), found });
    }
    Ok(rejoin_quorum)
}

type Base = (State, AppliedMeta);

/// Why a stored state is not used.
enum Unverified {
    /// It is whole, but newer than this binary: neither touched nor rebuilt, which would end in the same place.
    Newer(CorruptRecord),
    /// It can be rebuilt from snapshot and log.
    Damaged(String),
}

/// The state that was stored, if its digest over all records is the stored one.
fn verified(loaded: &consigner_storage::Loaded) -> Result<Base, Unverified> {
    let records = loaded.records.iter().map(|(key, value)| (key, value));
    let state = State::from_records(records).map_err(|error| match error {
        CorruptRecord::NewerRules { .. } => Unverified::Newer(error),
        CorruptRecord::UnknownKey(_) | CorruptRecord::Value { .. } | CorruptRecord::Misplaced(_) => {
            Unverified::Damaged(one_line(&error))
        }
    })?;
    if loaded.meta.is_empty() && loaded.records.is_empty() {
        return Ok((state, AppliedMeta::default()));
    }
    let digest = state.digest().0;
    if digest != loaded.digest {
        return Err(Unverified::Damaged(format!(
            "stored digest {} is not that of the records, {}",
            hex::encode(loaded.digest),
            hex::encode(digest)
        )));
    }
    let applied_meta = codec::decode(&loaded.meta).map_err(|error| Unverified::Damaged(one_line(&error)))?;
    Ok((state, applied_meta))
}

fn has_past(wal: &Wal, snapshots: &SnapshotStore) -> bool {
    wal.purged().is_some() || snapshots.latest_info().is_some_and(|info| info.position.is_some())
}

fn set_aside(store: StateStore, reason: String) -> Result<(StateStore, Option<Base>), OpenError> {
    tracing::error!(reason, "state store set aside; rebuilding from snapshot and log");
    let (store, _) = store.set_aside(reason)?;
    Ok((store, None))
}

fn facts(wal: &Wal, snapshots: &SnapshotStore, applied: Option<&raft_types::LogId>) -> StartFacts {
    StartFacts {
        log_first: wal.first(),
        log_last: wal.last(),
        purged: wal.purged(),
        committed: wal.committed(),
        snapshot: snapshots.latest_info().and_then(|info| info.position),
        state: applied.map(raft_types::position),
    }
}

/// Starts from the newest snapshot; openraft then applies the log behind it.
fn rebuild(store: &StateStore, snapshots: &SnapshotStore) -> Result<Base, OpenError> {
    let Some(snapshot) = snapshots.latest()? else { return Ok(Base::default()) };
    let meta: raft_types::SnapshotMeta = codec::decode(&snapshot.meta)?;
    let records = snapshot_body::decode(&snapshot.body)?;
    let state = State::from_records(records.iter().map(|(key, value)| (key, value)))?;
    let applied_meta = AppliedMeta { applied: meta.last_log_id, membership: meta.last_membership };
    store.replace_all(records, codec::encode(&applied_meta), state.digest().0, [])?;
    Ok((state, applied_meta))
}

/// Replaces, durably, the vote under which this node led by one for nobody in the next term.
///
/// openraft 0.9 would make it a leader again at once, in the old term, if the vote says that a quorum agreed.
/// After a disk rollback it would propose new entries at old indexes, which followers skip by log id and acknowledge: a
/// "quorum" without the record. An election compares logs first. The vote is for node 0, which no node is,
/// so that it ranks below every real vote of that term: a successor elected meanwhile is not deposed by our return.
///
/// # Errors
/// [`OpenError`] when the log fails.
pub async fn renounce_leadership(wal: &Wal, node_id: u64) -> Result<(), OpenError> {
    let Some(vote) = log_store::read_vote(wal)? else { return Ok(()) };
    let leader = vote.leader_id();
    // A candidate that lost has written no entry, and must not depose the winner.
    let has_led =
        vote.is_committed() || wal.last().is_some_and(|last| (last.term, last.node) == (leader.term, node_id));
    if leader.node_id == node_id && has_led {
        let nobody = Vote::new(leader.term + 1, NOBODY);
        tracing::info!(old = %vote, new = %nobody, "this node led when it stopped; leading again needs an election");
        log_store::save_vote(wal, &nobody).await?;
    }
    Ok(())
}
