//! The state machine: applies committed entries to [`State`], writes their outbox rows, builds and
//! installs snapshots.
//!
//! The verdict on a slashable message is reached in [`State::apply`], from the verified state in
//! memory, never from the store. Nothing here may make two nodes apply an entry differently.

use crate::clock;
use crate::consensus::digests::{Divergence, RecentDigests};
use crate::consensus::raft_types::{
    self, Entry, LogId, Outcomes, Snapshot, SnapshotMeta, StorageError, StoredMembership,
    TypeConfig,
};
use crate::keyring::updates::{self, KeyringUpdate, OnKeys};
use crate::types::{OnFatal, OnIntent, OnPolicy};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_rules::command::Checkpoint;
use consigner_rules::state::{TooNew, TouchedKeys};
use consigner_rules::{Change, Command, State, codec};
use consigner_storage::progress::Phase;
use consigner_storage::snapshot_body;
use consigner_storage::state::StateStore;
use consigner_storage::{LogPosition, SnapshotStore};
use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageIOError};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io::Cursor;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;

const UNWRITABLE: &str = "the snapshot cannot be written";
const STORE_FAILED: &str = "the state store failed while saving a snapshot";

/// The log position and membership of the state, stored beside its records. [`codec`] adds the
/// format version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedMeta {
    /// Last applied entry.
    pub applied: Option<LogId>,
    /// Last applied membership.
    pub membership: StoredMembership,
}

/// The applied state, shared with readers.
pub struct SharedState {
    /// The standard library's lock, because `save` must know whether `apply` panicked while it held
    /// it.
    applied: RwLock<AppliedState>,
    /// Index of the last applied entry, published after its effects are visible.
    index: watch::Sender<Option<LogPosition>>,
    on_intent: OnceLock<OnIntent>,
}

struct AppliedState {
    state: State,
    applied_meta: AppliedMeta,
    digests: RecentDigests,
    /// When a node last left the membership. A restart or an installed snapshot counts too, because
    /// either may hide a removal. `None` if this process has applied the log from its first entry
    /// and has seen no node leave.
    node_left_at: Option<clock::Instant>,
    /// Set by `--accept-digest`: up to this index, the local digest is trusted even if it differs
    /// from the one that a proposer wrote.
    accepted_digest_index: Option<u64>,
}

impl SharedState {
    /// Starts from a loaded state.
    pub fn new(state: State, applied_meta: AppliedMeta) -> Self {
        let (index, _) = watch::channel(applied_meta.applied.as_ref().map(raft_types::position));
        let applied = AppliedState {
            state,
            node_left_at: applied_meta.applied.map(|_| clock::Instant::now()),
            applied_meta,
            digests: RecentDigests::default(),
            accepted_digest_index: None,
        };

        Self {
            applied: RwLock::new(applied),
            index,
            on_intent: OnceLock::new(),
        }
    }

    /// See [`crate::Cluster::watch_intents`].
    pub fn watch_intents(&self, on_intent: OnIntent) {
        self.on_intent.get_or_init(|| on_intent);
    }

    fn report_intents(&self, entry: &Entry) {
        let (Some(on_intent), EntryPayload::Normal(proposal)) =
            (self.on_intent.get(), &entry.payload)
        else {
            return;
        };

        for command in &proposal.0.commands {
            if let Command::Sign(intent) = command {
                on_intent(intent);
            }
        }
    }

    /// See [`AppliedState::accepted_digest_index`].
    pub fn accept_digest(&self, index: Option<u64>) {
        self.lock_write().accepted_digest_index = index;
    }

    /// Reads the applied state.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.lock_read().state)
    }

    /// Reads the state and its [`AppliedMeta`] under one lock.
    pub fn read_with_meta<T>(&self, read: impl FnOnce(&State, &AppliedMeta) -> T) -> T {
        let applied = self.lock_read();
        read(&applied.state, &applied.applied_meta)
    }

    /// The newest index at which the digest is known, for a proposal to carry.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.lock_read().digests.newest()
    }

    /// Time since a node last left the membership, as far as this node knows.
    pub fn since_a_node_left(&self) -> Duration {
        self.lock_read()
            .node_left_at
            .map_or(Duration::MAX, clock::Instant::elapsed)
    }

    /// Follows the last applied position.
    pub fn watch_index(&self) -> watch::Receiver<Option<LogPosition>> {
        self.index.subscribe()
    }

    /// Copies the state into the store at a clean shutdown, for the next startup to load. No entry
    /// may be applied afterwards.
    pub fn save(&self, store: &StateStore) -> Result<(), Error> {
        let AppliedState {
            state,
            applied_meta,
            ..
        } = &*self.lock_read();

        let applied_position = applied_meta.applied.as_ref().map(raft_types::position);
        if self.applied.is_poisoned() || *self.index.borrow() != applied_position {
            bail!("the last entry or snapshot was only partly applied");
        }

        let records = state.records().map(|record| (record.key, record.value));
        Ok(store.replace_all(records, codec::encode(applied_meta), state.digest().0)?)
    }

    // A panic while the lock is held is a bug in `apply`. The node's panic hook then stops the
    // process, so a poisoned lock is read only until that happens.
    fn lock_read(&self) -> std::sync::RwLockReadGuard<'_, AppliedState> {
        self.applied.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_write(&self) -> std::sync::RwLockWriteGuard<'_, AppliedState> {
        self.applied.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The dependencies of the state machine, other than the state.
pub struct MachineParts {
    /// Where outbox rows are kept.
    pub store: Arc<StateStore>,
    /// Where snapshots are kept.
    pub snapshots: Arc<SnapshotStore>,
    /// Published after a snapshot is durable.
    pub durable: watch::Sender<Option<LogPosition>>,
    /// Called with key changes before their index is published.
    pub on_keys: OnKeys,
    /// Called with changes to the policy and the tokens, also before their index is published.
    pub on_policy: OnPolicy,
    /// One snapshot is written at a time, so that an older one never follows a newer one.
    pub writing: Mutex<()>,
    /// Stops the node.
    pub on_fatal: OnFatal,
}

impl MachineParts {
    fn lock_writing(&self) -> MutexGuard<'_, ()> {
        self.writing.lock()
    }

    /// Publishes that snapshots cover `position`. The published position never decreases.
    fn publish_durable(&self, position: Option<LogPosition>) {
        self.durable.send_if_modified(|durable| {
            let has_advanced = *durable < position;
            if has_advanced {
                *durable = position;
            }
            has_advanced
        });
    }
}

/// The state machine as openraft drives it.
#[derive(Clone)]
pub struct StateMachine {
    shared: Arc<SharedState>,
    parts: Arc<MachineParts>,
}

impl StateMachine {
    /// Builds the state machine and passes the loaded keys and policy to the callbacks.
    pub fn new(shared: Arc<SharedState>, parts: MachineParts) -> Self {
        let applied = shared.read_with_meta(|_, applied_meta| {
            applied_meta.applied.map_or(0, |applied| applied.index)
        });
        if let Err(error) = parts.store.begin_outbox_coverage(applied) {
            (parts.on_fatal)(&format!("the state store failed: {}", one_line(&error)));
        }

        shared.read(|state| {
            (parts.on_keys)(KeyringUpdate::Replaced(state));
            (parts.on_policy)(state);
        });

        Self {
            shared,
            parts: Arc::new(parts),
        }
    }

    fn stop_for_error<E: std::error::Error + 'static>(&self, context: &str, error: &E) {
        (self.parts.on_fatal)(&format!("{context}: {}", one_line(error)));
    }

    /// Runs snapshot work on a blocking thread. A failure stops the node: openraft's core may be
    /// waiting in `purge` for this very snapshot, and nothing else ends that wait.
    async fn run_blocking<T: Send + 'static>(
        &self,
        context: &str,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, AnyError> {
        let result = tokio::task::spawn_blocking(work)
            .await
            .unwrap_or_else(|panic| Err(panic.into()));

        result.map_err(|error| {
            (self.parts.on_fatal)(&format!("{context}: {error}"));
            AnyError::error(error)
        })
    }

    /// A panic in `apply` stops the node: the next entry must not build on its result.
    fn apply_or_stop(&self, entry: &Entry) -> Result<Outcomes, StorageError> {
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| self.apply_entry(entry)));
        result.unwrap_or_else(|_| {
            (self.parts.on_fatal)(&format!("applying entry {} panicked", entry.log_id));
            Err(StorageIOError::apply(entry.log_id, AnyError::error("apply panicked")).into())
        })
    }

    /// Applies one entry and returns its outcomes.
    fn apply_entry(&self, entry: &Entry) -> Result<Outcomes, StorageError> {
        let apply_result = {
            let mut applied = self.shared.lock_write();
            let step = applied.apply(entry);
            if let Ok(step) = &step {
                updates::notify_keyring(&*self.parts.on_keys, &applied.state, &step.touched);
                if step.admission_changed {
                    (self.parts.on_policy)(&applied.state);
                }
            }
            step
        };

        let Step {
            answer: outcomes,
            row,
            changes,
            ..
        } = apply_result.map_err(|apply_error| {
            self.stop_for_error(
                &format!("failed to apply log entry {}", entry.log_id),
                &apply_error,
            );
            StorageIOError::apply(entry.log_id, &apply_error)
        })?;

        // Write the row without the lock, so that readers do not wait for the disk. The index is
        // published only afterwards.
        if let Some(row) = row {
            self.parts
                .store
                .outbox_put(entry.log_id.index, &row)
                .map_err(|error| {
                    self.stop_for_error("the state store failed", &error);
                    StorageIOError::apply(entry.log_id, &error)
                })?;
        }

        Phase::Replay.step();
        crate::status::telemetry::record_changes(&changes);
        self.shared.report_intents(entry);
        self.shared
            .index
            .send_replace(Some(raft_types::position(&entry.log_id)));

        Ok(outcomes)
    }

    /// Replaces the state with a snapshot. The snapshot is made durable before it becomes visible;
    /// the keys are published first and the index last.
    fn install(&self, meta: &SnapshotMeta, body: &[u8]) -> Result<(), Error> {
        let records = snapshot_body::decode(body).context("the snapshot cannot be decoded")?;
        let state = State::from_records(records)
            .context("the snapshot holds a record that cannot be read")?;
        let applied_meta = AppliedMeta {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        let position = meta.last_log_id.as_ref().map(raft_types::position);

        // The entries that the snapshot replaces leave no outbox rows on this node.
        let applied = self.shared.read_with_meta(|_, applied_meta| {
            applied_meta.applied.map_or(0, |applied| applied.index)
        });
        self.parts
            .store
            .record_outbox_gap(applied, position.map_or(0, |position| position.index))
            .context(STORE_FAILED)?;

        let writing = self.parts.lock_writing();
        self.parts
            .snapshots
            .write(position, &codec::encode(meta), body)
            .context(UNWRITABLE)?;
        drop(writing);

        (self.parts.on_keys)(KeyringUpdate::Replaced(&state));
        (self.parts.on_policy)(&state);

        {
            let mut applied = self.shared.lock_write();
            let node_left_at = Some(clock::Instant::now());
            let accepted_digest_index = applied.accepted_digest_index;
            *applied = AppliedState {
                state,
                applied_meta,
                digests: RecentDigests::default(),
                node_left_at,
                accepted_digest_index,
            };
        }

        // Flush before allowing a purge: once the entries are purged, the store has the only copy
        // of their outbox rows.
        self.parts.store.flush_durable().context(STORE_FAILED)?;
        self.parts.publish_durable(position);
        self.shared.index.send_replace(position);

        Ok(())
    }
}

/// Why this node must stop before it applies an entry. Nothing of the entry was applied.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// A node whose state differs from the proposer's at the same index (invariant S8) must stop.
    #[error(
        "state differs from the proposer's: after index {index}, this node's state digest is \
         {here}, but the proposer's was {there}. Compare the digests in `consigner cluster \
         status`, start the nodes that are in the majority with --accept-digest {index}, and \
         replace the node that differs",
        index = .0.index, here = .0.here, there = .0.there
    )]
    Divergence(Divergence),
    /// Applying the entry under older rules would make this node diverge, unnoticed until the next
    /// checkpoint.
    #[error(transparent)]
    TooNew(#[from] TooNew),
}

/// The effects of applying one entry.
#[derive(Default)]
struct Step {
    answer: Outcomes,
    /// The encoded outbox row, if the entry changed anything.
    row: Option<Vec<u8>>,
    changes: Vec<Change>,
    touched: TouchedKeys,
    admission_changed: bool,
}

impl AppliedState {
    fn apply(&mut self, entry: &Entry) -> Result<Step, ApplyError> {
        let mut step = Step::default();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                let is_still_member = |node: &u64| membership.get_node(node).is_some();
                if !self
                    .applied_meta
                    .membership
                    .nodes()
                    .all(|(node, _)| is_still_member(node))
                {
                    self.node_left_at = Some(clock::Instant::now());
                }
                self.applied_meta.membership =
                    StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            EntryPayload::Normal(proposal) => {
                if let Some(divergence) = self.digests.divergence(&proposal.0)
                    && Some(divergence.index) > self.accepted_digest_index
                {
                    return Err(ApplyError::Divergence(divergence));
                }

                State::check_rules_supported(&proposal.0)?;
                let applied = self.state.apply(&proposal.0);
                if !applied.changes.is_empty() {
                    step.row = Some(codec::encode(&(
                        proposal.0.proposed_at_ms,
                        &applied.changes,
                    )));
                }

                step.changes = applied.changes;
                step.touched = applied.touched;
                step.admission_changed = applied.admission_changed;
                step.answer = Outcomes(applied.outcomes);
            }
        }

        self.applied_meta.applied = Some(entry.log_id);
        self.digests.push(entry.log_id.index, self.state.digest());
        Ok(step)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok(self.shared.read_with_meta(|_, applied_meta| {
            (applied_meta.applied, applied_meta.membership.clone())
        }))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcomes>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        entries
            .into_iter()
            .map(|entry| self.apply_or_stop(&entry))
            .collect()
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (state, applied_meta) = self
            .shared
            .read_with_meta(|state, applied_meta| (state.clone(), applied_meta.clone()));
        SnapshotBuilder {
            state,
            applied_meta,
            machine: self.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let machine = self.clone();
        let owned_meta = meta.clone();
        let install = self.run_blocking("installing a snapshot failed", move || {
            machine.install(&owned_meta, snapshot.get_ref())
        });
        install
            .await
            .map_err(|error| StorageIOError::write_snapshot(Some(meta.signature()), error).into())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let latest = self
            .parts
            .snapshots
            .latest()
            .map_err(|error| StorageIOError::read_snapshot(None, AnyError::error(error)))?;
        let Some(stored) = latest else {
            return Ok(None);
        };

        let meta = codec::decode(&stored.meta)
            .map_err(|error| StorageIOError::read_snapshot(None, &error))?;
        Ok(Some(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(stored.body)),
        }))
    }
}

/// Builds a snapshot from a copy of the state.
pub struct SnapshotBuilder {
    state: State,
    applied_meta: AppliedMeta,
    machine: StateMachine,
}

impl SnapshotBuilder {
    fn build(&self) -> Result<Snapshot, Error> {
        let AppliedMeta {
            applied,
            membership,
        } = &self.applied_meta;
        let position = applied.as_ref().map(raft_types::position);
        let snapshot_id = position.map_or_else(
            || "empty".to_owned(),
            |position| format!("{}-{}-{}", position.term, position.node, position.index),
        );
        let meta = SnapshotMeta {
            last_log_id: *applied,
            last_membership: membership.clone(),
            snapshot_id,
        };
        let body = snapshot_body::encode(self.state.records());

        // This snapshot lets the log be purged, after which the store has the only copy of the
        // outbox rows. So flush the store first.
        let parts = &self.machine.parts;
        parts.store.flush_durable().context(STORE_FAILED)?;

        let _writing = parts.lock_writing();
        let newest = parts.snapshots.position();
        if newest > position
            && let Some(snapshot) = parts.snapshots.latest().context(UNWRITABLE)?
        {
            // A newer snapshot was installed while this one was being built.
            let meta = codec::decode(&snapshot.meta)
                .context("the snapshot's metadata cannot be decoded")?;
            return Ok(Snapshot {
                meta,
                snapshot: Box::new(Cursor::new(snapshot.body)),
            });
        }

        parts
            .snapshots
            .write(position, &codec::encode(&meta), &body)
            .context(UNWRITABLE)?;
        parts.publish_durable(position);

        Ok(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(body)),
        })
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let builder = Self {
            state: std::mem::take(&mut self.state),
            applied_meta: self.applied_meta.clone(),
            machine: self.machine.clone(),
        };

        let build = self
            .machine
            .run_blocking("building a snapshot failed", move || builder.build());
        build
            .await
            .map_err(|error| StorageIOError::write_snapshot(None, error).into())
    }
}

#[cfg(test)]
mod tests;
