//! Opens and checks the data directory before anything is served.
//!
//! Nothing is repaired: untrusted data is rebuilt from trusted data, or the node refuses to start.

use crate::consensus::log_store;
use crate::consensus::raft_types::{self, NOBODY, Vote};
use crate::consensus::state_machine::AppliedMeta;
use crate::rejoin::guard::ROLLED_BACK;
use crate::rejoin::incarnations::{PeerIncarnations, replacement_advice};
use crate::rejoin::quorum::RejoinQuorum;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_rules::primitives::ClusterId;
use consigner_rules::state::CorruptRecord;
use consigner_rules::{State, codec};
use consigner_storage::backup::Superseded;
use consigner_storage::identity::ARCHIVE;
use consigner_storage::log::{Wal, WalOptions};
use consigner_storage::progress::Phase;
use consigner_storage::{
    Boot, DataDir, NodeIdentity, Opened, Outbox, PastMarker, RealDisk, SnapshotStore, StartFacts,
    StateStore, check_start, snapshot_body,
};
use std::path::Path;
use std::sync::Arc;

// Error prefixes; the cause follows.
const DATA_DIR: &str = "data directory refused";
const LOG: &str = "log refused";
const SNAPSHOTS: &str = "snapshots refused";
const STORE: &str = "state store refused";
const UNREADABLE_DATA: &str = "stored data cannot be read by this version";
const UNREADABLE_STATE: &str = "stored state cannot be read by this version";

/// A node saves a vote before it applies anything, and a log never becomes empty again. So a
/// missing vote means that the log was lost.
const VOTE_MISSING: &str =
    "this node has run before but has no vote in its log: the log was lost; replace this node";

/// The data directory, opened and checked.
pub struct Recovered {
    /// Holds the lock; kept as long as the node runs.
    pub dir: DataDir,
    /// Log and vote.
    pub wal: Arc<Wal>,
    /// The marker file that proves that this data directory has been used. It is written before the
    /// first record of the log is acknowledged.
    pub past: Arc<PastMarker>,
    pub snapshots: Arc<SnapshotStore>,
    /// The state store; a clean stop writes the state into it.
    pub store: Arc<StateStore>,
    /// The store's outbox rows and the segments.
    pub outbox: Arc<Outbox>,
    /// The applied state.
    pub state: State,
    /// The log position and membership of `state`.
    pub applied_meta: AppliedMeta,
    /// Identifies this boot: the disk's incarnation and its boot counter.
    pub boot: Boot,
    /// The newest known boot of each peer.
    pub incarnations: Arc<PeerIncarnations>,
    /// The members that must vouch for this node's disk.
    pub rejoin_quorum: RejoinQuorum,
}

impl Recovered {
    /// The committed entries that the loaded state lacks.
    pub fn entries_to_replay(&self) -> u64 {
        let committed_count = self
            .wal
            .committed()
            .map_or(0, |committed| committed.index + 1);
        let applied_count = self
            .applied_meta
            .applied
            .map_or(0, |applied| applied.index + 1);
        committed_count.saturating_sub(applied_count)
    }
}

/// Opens everything below `path` and checks it. Blocking: called before the node serves anything.
pub fn recover(
    path: &Path,
    node_id: u64,
    cluster_id: ClusterId,
    options: WalOptions,
) -> Result<Recovered, Error> {
    let identity = NodeIdentity {
        node_id,
        cluster_id: cluster_id.0,
    };

    Phase::Log.begin(None);
    let dir = DataDir::open(Arc::new(RealDisk), path, identity).context(DATA_DIR)?;
    if let Some(mark) =
        Superseded::read(path).context("the marker file `superseded` cannot be read")?
    {
        bail!("{DATA_DIR}: {mark}");
    }
    if let Some(reason) = dir
        .note(ROLLED_BACK)
        .read()
        .context("the marker file `rolled-back` cannot be read")?
    {
        bail!(
            "{DATA_DIR}: an earlier run of this node found that it was rolled back: {}. If a \
             majority of the nodes reports this error, use `consigner cluster restore --survivor \
             DATA_DIR`",
            reason.trim_end()
        );
    }

    let wal = dir.open_wal(options).context(LOG)?;
    let past_marker = dir.past_marker().context(DATA_DIR)?;
    let is_log_empty = wal.vote().is_none() && wal.last().is_none();
    if past_marker.is_written() && is_log_empty {
        bail!("{VOTE_MISSING}");
    }
    if !is_log_empty {
        past_marker
            .write()
            .context("the marker file `past` cannot be written to the data directory")?;
    }

    Phase::Snapshots.begin(None);
    let snapshots = dir.open_snapshots().context(SNAPSHOTS)?;

    Phase::StateStore.begin(None);
    let (store, stored_state) = open_store(&dir, &wal, &snapshots)?;

    let last_applied = stored_state
        .as_ref()
        .and_then(|(_, applied_meta)| applied_meta.applied.as_ref());
    let facts = start_facts(&wal, &snapshots, last_applied);
    check_start(&facts).context("the data directory is inconsistent; replace this node")?;
    if wal.vote().is_none() && (facts.snapshot.is_some() || facts.state.is_some()) {
        bail!("{VOTE_MISSING}");
    }

    let (state, applied_meta) = match stored_state {
        Some(stored_state) => stored_state,
        None => {
            Phase::Rebuild.begin(None);
            let rebuilt = rebuild(&snapshots)?;
            metrics::counter!("consigner_state_rebuilds_total").increment(1);
            rebuilt
        }
    };

    let wal = Arc::new(wal);
    let snapshots = Arc::new(snapshots);
    let store = Arc::new(store);

    Phase::Outbox.begin(None);
    let outbox = Arc::new(
        Outbox::open(Arc::clone(&store), &dir.path().join(ARCHIVE), cluster_id)
            .context("outbox refused")?,
    );

    let rejoin_quorum = rejoin_quorum(node_id, &applied_meta, &wal, dir.incarnation())?;
    // Advance the boot counter only after all checks, so that a refused startup does not use up a
    // number.
    let incarnations = Arc::new(PeerIncarnations::new(dir.peers().context(DATA_DIR)?));
    let boot = dir.next_boot().context(DATA_DIR)?;

    let past_marker = Arc::new(past_marker);
    Ok(Recovered {
        dir,
        wal,
        past: past_marker,
        snapshots,
        store,
        outbox,
        state,
        applied_meta,
        boot,
        incarnations,
        rejoin_quorum,
    })
}

/// Derives the rejoin quorum from the newest membership on this disk. Fails if that membership
/// names a different disk for this node.
fn rejoin_quorum(
    node: u64,
    applied_meta: &AppliedMeta,
    wal: &Wal,
    incarnation: [u8; 16],
) -> Result<RejoinQuorum, Error> {
    let rejoin_quorum = RejoinQuorum::of(node, &applied_meta.membership, wal).context(LOG)?;
    let admitted_disk = rejoin_quorum.incarnation(node).unwrap_or_default();
    let this_disk = hex::encode(incarnation);

    if !admitted_disk.is_empty() && admitted_disk != this_disk {
        let advice = replacement_advice(node);
        bail!(
            "node {node} was admitted with disk {admitted_disk}, but this is disk {this_disk}; {advice}"
        );
    }

    Ok(rejoin_quorum)
}

/// Opens the state store. Also returns the stored state, unless that must be rebuilt.
fn open_store(
    dir: &DataDir,
    wal: &Wal,
    snapshots: &SnapshotStore,
) -> Result<(StateStore, Option<StoredState>), Error> {
    let (store, opened) = StateStore::open(&dir.state_dir()).context(STORE)?;
    Ok(match opened {
        Opened::Clean(loaded) => match verify_stored_state(&loaded) {
            // An empty store beside a log with history means that an earlier rebuild was
            // interrupted.
            Ok((_, applied_meta))
                if applied_meta.applied.is_none() && has_compacted_log(wal, snapshots) =>
            {
                tracing::warn!("the state store is empty; rebuilding from snapshot and log");
                (store, None)
            }
            Ok(stored_state) => (store, Some(stored_state)),
            Err(Unverified::Newer(newer)) => {
                // Close cleanly, so that a newer binary can continue from here.
                store.close().context(STORE)?;
                return Err(newer).context(UNREADABLE_STATE);
            }
            Err(Unverified::Damaged(reason)) => set_aside(store, reason)?,
        },
        Opened::Rebuild {
            reason,
            outbox_rows,
        } => {
            tracing::warn!(
                reason,
                outbox_rows,
                "state store set aside; rebuilding from snapshot and log"
            );
            (store, None)
        }
    })
}

type StoredState = (State, AppliedMeta);

/// Why a stored state is not used.
enum Unverified {
    /// Intact, but newer than this binary. It is left untouched: a rebuild would fail in the same
    /// way.
    Newer(CorruptRecord),
    /// It can be rebuilt from snapshot and log.
    Damaged(String),
}

/// The stored state, if its records match the stored digest.
fn verify_stored_state(loaded: &consigner_storage::Loaded) -> Result<StoredState, Unverified> {
    let records = loaded.records.iter().map(|(key, value)| (key, value));
    let state = State::from_records(records).map_err(|error| match error {
        CorruptRecord::NewerRules { .. } => Unverified::Newer(error),
        CorruptRecord::UnknownKey(_)
        | CorruptRecord::Value { .. }
        | CorruptRecord::Misplaced(_) => Unverified::Damaged(one_line(&error)),
    })?;

    if loaded.meta.is_empty() && loaded.records.is_empty() {
        return Ok((state, AppliedMeta::default()));
    }

    let digest = state.digest().0;
    if digest != loaded.digest {
        return Err(Unverified::Damaged(format!(
            "stored digest {} does not match the digest of the records, {}",
            hex::encode(loaded.digest),
            hex::encode(digest)
        )));
    }

    let applied_meta =
        codec::decode(&loaded.meta).map_err(|error| Unverified::Damaged(one_line(&error)))?;
    Ok((state, applied_meta))
}

fn has_compacted_log(wal: &Wal, snapshots: &SnapshotStore) -> bool {
    wal.purged().is_some() || snapshots.position().is_some()
}

fn set_aside(
    store: StateStore,
    reason: String,
) -> Result<(StateStore, Option<StoredState>), Error> {
    tracing::error!(
        reason,
        "state store set aside; rebuilding from snapshot and log"
    );
    let (store, _) = store.set_aside(reason).context(STORE)?;
    Ok((store, None))
}

/// Starts from the newest snapshot; openraft then applies the log behind it.
fn rebuild(snapshots: &SnapshotStore) -> Result<StoredState, Error> {
    let Some(snapshot) = snapshots.latest().context(SNAPSHOTS)? else {
        return Ok(StoredState::default());
    };

    let meta: raft_types::SnapshotMeta = codec::decode(&snapshot.meta).context(UNREADABLE_DATA)?;
    let records = snapshot_body::decode(&snapshot.body).context("the snapshot cannot be read")?;
    let state = State::from_records(records).context(UNREADABLE_STATE)?;

    Ok((
        state,
        AppliedMeta {
            applied: meta.last_log_id,
            membership: meta.last_membership,
        },
    ))
}

/// If this node led when it stopped, durably replaces its vote with a vote for nobody in the next
/// term.
///
/// With a committed vote, openraft 0.9 would make this node leader again at once, in the old term.
/// After a disk rollback it would then propose new entries under log ids that it has used before.
/// Followers would acknowledge those as duplicates without storing them, so an entry would count as
/// committed although no quorum has it. An election prevents this, because it compares the logs
/// first.
///
/// The new vote is for node 0, which does not exist, so it ranks below every real vote of that term
/// and does not depose a successor elected meanwhile.
pub async fn renounce_leadership(wal: &Wal, node_id: u64) -> Result<(), Error> {
    let Some(vote) = log_store::read_vote(wal).context(UNREADABLE_DATA)? else {
        return Ok(());
    };

    let leader = vote.leader_id();
    // A candidate that lost has written no entry, and must not depose the winner.
    let has_led = vote.is_committed()
        || wal
            .last()
            .is_some_and(|last| (last.term, last.node) == (leader.term, node_id));

    if leader.node_id == node_id && has_led {
        let blank_vote = Vote::new(leader.term + 1, NOBODY);
        tracing::info!(old = %vote, new = %blank_vote, "this node was the leader when it stopped; it must be elected again");
        log_store::save_vote(wal, &blank_vote).await.context(LOG)?;
    }

    Ok(())
}

fn start_facts(
    wal: &Wal,
    snapshots: &SnapshotStore,
    applied: Option<&raft_types::LogId>,
) -> StartFacts {
    StartFacts {
        log_first: wal.first(),
        log_last: wal.last(),
        purged: wal.purged(),
        committed: wal.committed(),
        snapshot: snapshots.position(),
        state: applied.map(raft_types::position),
    }
}
