//! How a node's part in the cluster starts, keeps itself alive, and stops.
//!
//! In: options. Out: a running [`Cluster`] and its background tasks: lease pings, metrics, a watch on openraft.
//! Deliberately absent: elections ([`crate::election`], [`crate::election::transfer`]).

use crate::archive::guard::OutboxGuard;
use crate::clock::{self, millis};
use crate::cluster::{Cluster, ClusterOptions, Inner};
use crate::consensus::log_store::{APPEND_BYTES_MAX, LogStore};
use crate::consensus::raft_types::Raft;
use crate::consensus::state_machine::{Machine, MachineParts, Shared};
use crate::disk::guard::DiskGuard;
use crate::disk::recover::{self, OpenError, Recovered};
use crate::due_floor::{self, DueFloor, FLOOR_DUE};
use crate::election::transfer::HandOverError;
use crate::election::{Elections, placement};
use crate::keyring::wait::SETTLES_MAX;
use crate::liveness::lease::Lease;
use crate::membership::finish_joint_changes;
use crate::peer::guard::Guard;
use crate::peer::latency::Work;
use crate::peer::link::{Links, Me};
use crate::peer::network::{APPEND_ENTRIES_MAX, Network};
use crate::peer::service::PeerService;
use crate::peer::tunnel;
use crate::peer::wire::{self, Pong};
use crate::proposals::batcher::Batcher;
use crate::proposals::forward::Forwarder;
use crate::proposals::rules_version;
use crate::proposals::single_flight::Rounds;
use crate::rejoin::acked::Floors;
use crate::rejoin::completeness::{self, Witness};
use crate::rejoin::quorum::Electorate;
use crate::rejoin::{EntryGate, handshake, positions};
use crate::same_network::SameNetwork;
use crate::types::{Election, Leadership, Member, NodeStatus, Role, Timing};
use consigner_base::error::one_line;
use consigner_storage::LogPosition;
use consigner_storage::log::WalOptions;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Log entries kept behind a snapshot, so that a follower that lags a little needs no snapshot.
const LOG_KEPT_BEHIND_SNAPSHOT: u64 = 1_000;

/// Snapshot bytes per call between nodes.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;

/// How long one snapshot chunk may take over a far and lossy link, installation included. A dead connection ends sooner.
const SNAPSHOT_CHUNK_DEADLINE: Duration = Duration::from_secs(60);

/// Appends handed to openraft at once. The leader resends what it gave up on, and cancelling a call
/// does not take the message back out of openraft's queue: a hung disk would fill the memory.
const APPENDS_MAX: usize = 16;

/// How often metrics are published.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

/// Pings per lease length.
const PINGS_PER_LEASE: u32 = 5;

/// As [`PINGS_PER_LEASE`] where the round trip alone uses up a quarter of the lease.
const PINGS_PER_FAR_LEASE: u32 = 10;

/// As [`PINGS_PER_LEASE`] while the lease is not alive: signatures wait for it, after an election above all.
const PINGS_PER_DEAD_LEASE: u32 = 50;

/// Questions for the lease on their way at once.
const RENEWALS_MAX: usize = 8;

/// How long a node that stops waits for a successor before it stops all the same; the usual time is some 20 ms, and it
/// has tried before.
const HAND_OVER_DEADLINE: Duration = Duration::from_millis(1_500);

/// How long a node that stops waits for the end of what still reads or writes its store: one segment is written in less.
const LAST_USE: Duration = Duration::from_secs(5);

/// Pause between two looks whether it has ended.
const LAST_USE_PAUSE: Duration = Duration::from_millis(5);

const _: () = assert!(APPEND_BYTES_MAX < wire::BODY_BYTES_MAX / 2, "an append must fit a body with room to spare");

impl Cluster {
    /// Opens the node's data, checks it, starts Raft.
    ///
    /// # Errors
    /// [`OpenError`] with the reason why this node must not take part.
    pub fn open(options: ClusterOptions) -> BoxFuture<'static, Result<(Self, PeerService), OpenError>> {
        // Boxed here: otherwise each crate that opens a cluster, every test too, compiles openraft anew.
        Self::open_parts(options).boxed()
    }

    async fn open_parts(options: ClusterOptions) -> Result<(Self, PeerService), OpenError> {
        let config = Arc::new(raft_config(&options.timing, options.snapshot_every)?);
        let (mut recovered, same_network) = recover_checked(&options).await?;
        let shared = Arc::new(Shared::new(std::mem::take(&mut recovered.state), recovered.standing.clone()));
        shared.accept_digest(options.accept_digest);
        let (durable, covered) = watch::channel(recovered.snapshots.latest_info().and_then(|info| info.position));
        let machine = Machine::new(Arc::clone(&shared), machine_parts(&recovered, &options, durable));
        let wal = Arc::clone(&recovered.wal);
        let me = Me {
            node_id: options.node_id,
            cluster_id: options.cluster_id,
            boot: recovered.boot,
            lease: options.timing.lease,
        };
        let boots = Arc::clone(&recovered.boots);
        let floors = Arc::new(Floors::new(recovered.electorate.noted().clone()));
        let entry = Arc::new(EntryGate::new(recovered.electorate.is_empty()));
        let links = Links::new(me.clone(), options.peer_tls, Arc::clone(&boots), Arc::clone(&entry), &options.on_fatal);
        let log = LogStore::new(Arc::clone(&wal), Some(covered)).with_past(Arc::clone(&recovered.past));
        let network = Network::new(Arc::clone(&links), Arc::clone(&wal), Arc::clone(&floors), log.flushed());
        let raft = Raft::new(options.node_id, config, network, log, machine)
            .await
            .map_err(|error| OpenError::Raft(one_line(&error)))?;
        // Closed, the gate keeps openraft's own timers from standing, too.
        raft.runtime_config().elect(entry.is_open() && options.timing.election == Election::Builtin);
        let electorate = std::mem::take(&mut recovered.electorate);
        let floor = DueFloor::open(recovered.dir.note(FLOOR_DUE), options.floor_at).map_err(OpenError::DueFloor)?;
        let inner = Inner {
            member: Member { incarnation: recovered.boot.incarnation_hex(), ..options.member },
            lease: Lease::new(options.timing.lease),
            elections: Elections::new(options.node_id, &options.timing),
            disk: DiskGuard::new(options.disk, options.data_dir),
            outbox: OutboxGuard::new(options.outbox),
            batcher: Batcher::start(
                raft.clone(),
                Arc::clone(&shared),
                Arc::clone(&links),
                options.timing.lease,
                &options.on_fatal,
            ),
            witness: Witness::new(options.timing.lease),
            timing: options.timing,
            forwarder: Forwarder::start(Arc::clone(&links), &options.on_fatal),
            guard: Guard::new(me, Arc::clone(&wal), Arc::clone(&shared), Arc::clone(&boots), Arc::clone(&links.moved)),
            floor,
            network: same_network,
            entry,
            boots,
            floors,
            raft,
            wal,
            shared,
            links,
            stopping: AtomicBool::new(false),
            tasks: CancellationToken::new(),
            on_fatal: options.on_fatal,
            rules_max: options.rules_max.min(consigner_rules::RULES_VERSION),
            describe: options.describe,
            join_token: options.join_token,
            changing: tokio::sync::Mutex::default(),
            appends: Arc::new(Semaphore::new(APPENDS_MAX)),
            on_settle: options.on_settle,
            settles: Semaphore::new(SETTLES_MAX),
            barriers: Rounds::default(),
            confirmations: Rounds::default(),
            recovered: std::sync::Mutex::new(Some(recovered)),
        };
        let cluster = Self { inner: Arc::new(inner) };
        cluster.spawn_tasks(electorate);
        Ok((cluster.clone(), PeerService::new(cluster)))
    }

    fn spawn_tasks(&self, electorate: Electorate) {
        crate::status::telemetry::start_at_zero();
        self.spawn_task("entry", handshake::introduce(self.clone(), electorate));
        self.spawn_task("network", self.clone().watch_network());
        self.spawn_task("tunnels", tunnel::lend_tunnels(self.clone()));
        self.spawn_task("probes", self.clone().probe_links());
        self.spawn_task("voters", completeness::watch_voters(self.clone()));
        self.spawn_task("due floor", due_floor::raise_due_floor(self.clone()));
        self.spawn_task("positions", positions::note_positions(self.clone()));
        self.spawn_task("elections", self.clone().drive_elections());
        self.spawn_task("leader watch", self.clone().watch_leader());
        self.spawn_task("disk", self.clone().watch_disk());
        self.spawn_task("outbox", self.clone().keep_outbox());
        self.spawn_task("lease", keep_lease(self.clone()));
        self.spawn_task("placement", placement::place_leader(self.clone()));
        self.spawn_task("callers", placement::listen(self.clone()));
        self.spawn_task("membership", finish_joint_changes(self.clone()));
        self.spawn_task("metrics", publish_metrics(self.clone()));
        self.spawn_task("raft watch", watch_raft(self.clone()));
        self.spawn_task("rules", rules_version::raise_rules(self.clone()));
    }

    fn spawn_task(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let until = self.inner.tasks.clone();
        crate::supervise(name, &self.inner.on_fatal, async move {
            until.run_until_cancelled(task).await;
        });
    }

    /// Refuses new proposals, finishes those in flight, hands leadership over as well as possible, stops Raft and
    /// closes the storage cleanly.
    pub async fn shutdown(&self, deadline: Duration) {
        let until = Instant::now() + deadline;
        let led = self.leadership() == Leadership::This;
        self.inner.stopping.store(true, Ordering::Relaxed);
        self.elections().retire();
        if led {
            let left = until.saturating_duration_since(Instant::now()).min(HAND_OVER_DEADLINE);
            match self.move_leadership(false, None, left).await {
                Ok(_) | Err(HandOverError::NobodyElse | HandOverError::Refused) => {}
                Err(error) => tracing::warn!(%error, "this leader stops without a successor"),
            }
        }
        if tokio::time::timeout_at(until, self.inner.batcher.drain()).await.is_err() {
            tracing::warn!("entries were still on their way at the deadline");
        }
        if Instant::now() < until {
            self.say_goodbye().await;
        }
        self.inner.tasks.cancel();
        if let Err(error) = self.raft().shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        let recovered = self.inner.recovered.lock().ok().and_then(|mut recovered| recovered.take());
        if let Some(recovered) = recovered {
            close(recovered).await;
        }
    }
}

/// The node's past, if it is of this network, without a claim to lead.
async fn recover_checked(options: &ClusterOptions) -> Result<(Recovered, SameNetwork), OpenError> {
    let recovered = recover_blocking(options).await?;
    match SameNetwork::open(options.network.clone(), &options.data_dir, &recovered.state) {
        Ok(network) => {
            recover::renounce_leadership(&recovered.wal, options.node_id).await?;
            Ok((recovered, network))
        }
        Err(wrong) => {
            close(recovered).await;
            Err(wrong.into())
        }
    }
}

async fn recover_blocking(options: &ClusterOptions) -> Result<Recovered, OpenError> {
    let (path, node_id, cluster_id) = (options.data_dir.clone(), options.node_id, options.cluster_id);
    let wal = WalOptions { on_fatal: Arc::clone(&options.on_fatal), ..WalOptions::default() };
    let recovered = tokio::task::spawn_blocking(move || recover::recover(&path, node_id, cluster_id, wal)).await;
    recovered.unwrap_or_else(|error| Err(OpenError::Raft(format!("recovery panicked: {error}"))))
}

/// Gives everything up in the right order: the marker of a clean stop is the last write.
async fn close(recovered: Recovered) {
    let Recovered { dir, store, outbox, wal, snapshots, .. } = recovered;
    drop((outbox, wal, snapshots));
    // The outbox may be in use on a thread of its own: by its keeper, by a reader.
    let until = Instant::now() + LAST_USE;
    while Arc::strong_count(&store) > 1 && Instant::now() < until {
        tokio::time::sleep(LAST_USE_PAUSE).await;
    }
    let closed = tokio::task::spawn_blocking(move || {
        let closed = match Arc::try_unwrap(store) {
            Ok(store) => store.close().map_err(|error| one_line(&error)),
            Err(_) => Err("the state machine is still in use".to_owned()),
        };
        drop(dir);
        closed
    })
    .await;
    match closed {
        Ok(Ok(())) => tracing::info!("storage closed cleanly"),
        Ok(Err(reason)) => tracing::warn!(reason, "state store not closed cleanly; the next start rebuilds it"),
        Err(error) => tracing::warn!(%error, "state store not closed cleanly; the next start rebuilds it"),
    }
}

fn machine_parts(
    recovered: &Recovered,
    options: &ClusterOptions,
    durable: watch::Sender<Option<LogPosition>>,
) -> MachineParts {
    MachineParts {
        store: Arc::clone(&recovered.store),
        snapshots: Arc::clone(&recovered.snapshots),
        durable,
        writing: std::sync::Mutex::default(),
        on_keys: Arc::clone(&options.on_keys),
        on_policy: Arc::clone(&options.on_policy),
        on_fatal: Arc::clone(&options.on_fatal),
    }
}

fn raft_config(timing: &Timing, snapshot_every: u64) -> Result<Config, OpenError> {
    let config = Config {
        cluster_name: "consigner".to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.vote_deadline()).max(millis(timing.heartbeat) + 1),
        election_timeout_max: millis(timing.voters_faith()),
        enable_elect: timing.election == Election::Builtin,
        install_snapshot_timeout: millis(SNAPSHOT_CHUNK_DEADLINE),
        max_payload_entries: APPEND_ENTRIES_MAX,
        replication_lag_threshold: snapshot_every.saturating_mul(2),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        max_in_snapshot_log_to_keep: LOG_KEPT_BEHIND_SNAPSHOT,
        purge_batch_size: 256,
        ..Config::default()
    };
    config.validate().map_err(|error| OpenError::Timing(error.to_string()))
}

/// Renews the lease: a leader by confirming its quorum, a follower by pinging the leader. Every renewal counts from
/// before the question was sent.
///
/// The leader's confirmations are appends of their own, beside the replication streams: openraft sends no heartbeat to
/// a follower while a snapshot is on its way to it, and only these keep such a follower from standing for election.
async fn keep_lease(cluster: Cluster) {
    let lease = cluster.inner.lease.length();
    let mut leader = cluster.elections().watch_leader();
    let mut next = Instant::now();
    // Over a distance the next question is asked before the last one is answered.
    let mut renewals = FuturesUnordered::new();
    loop {
        // A new leader is asked at once: who vouches for it sends clients there.
        tokio::select! {
            Some(()) = renewals.next() => continue,
            () = tokio::time::sleep_until(next) => {}
            Ok(()) = leader.changed() => {}
        }
        if renewals.len() < RENEWALS_MAX {
            renewals.push(renew_lease(&cluster));
        }
        // A leader that hears nobody need not ask as often as somebody who waits for a leader.
        let is_urgent = !cluster.lease_is_alive() && !cluster.elections().lacks_quorum();
        let is_far = cluster.link_qualities().values().any(|link| link.round_trip > Some(lease / 4));
        let pings = if is_urgent {
            PINGS_PER_DEAD_LEASE
        } else if is_far {
            PINGS_PER_FAR_LEASE
        } else {
            PINGS_PER_LEASE
        };
        next = Instant::now() + lease / pings;
    }
}

async fn renew_lease(cluster: &Cluster) {
    let lease = cluster.inner.lease.length();
    let until = Instant::now() + lease;
    let sent = clock::Instant::now();
    let renew = async |leader, index, since| {
        if cluster.await_applied(index, until).await.is_ok() {
            cluster.inner.lease.renew(leader, since);
            cluster.inner.witness.complete(since);
        }
    };
    match cluster.leadership_in_raft() {
        // Its voters would go on hearing it, and elect nobody.
        Leadership::This if cluster.elections().has_resigned() => {}
        Leadership::This if cluster.elections().lacks_quorum() && !cluster.inner.witness.sees_quorum() => {}
        Leadership::This => {
            let by_appends = async {
                let confirmed = tokio::time::timeout_at(until, cluster.confirm_commit_index()).await;
                if let Ok(Ok(index)) = confirmed {
                    cluster.elections().obeyed(sent);
                    renew(cluster.node_id(), index, sent).await;
                }
            };
            let by_votes = async {
                if !cluster.elections().lacks_quorum()
                    && let Ok(Some(index)) = tokio::time::timeout_at(until, cluster.confirm_by_votes()).await
                {
                    renew(cluster.node_id(), index, sent).await;
                }
            };
            tokio::join!(by_appends, by_votes);
        }
        Leadership::Other { id, member } => {
            let patience = cluster.inner.links.paces.patience(id, Work::None, lease / 2);
            let call = cluster.inner.links.call((id, &member), wire::PING, &(), patience);
            let pong: Option<Result<Pong, _>> = cluster.unless_deposed(id, call).await;
            let term = cluster.raft().metrics().borrow().current_term;
            let pong = pong.and_then(Result::ok).filter(|pong| pong.term == term);
            if let Some(pong) = pong
                && let Some(since) = pong.renews_from(sent)
            {
                renew(id, pong.commit_index, since).await;
            }
        }
        Leadership::Unknown => {}
    }
}

async fn publish_metrics(cluster: Cluster) {
    let mut stuck = Stuck::default();
    loop {
        let status = cluster.status();
        crate::status::telemetry::publish(&status, &cluster.inner.wal.stats());
        let transfer = |node: &u64| cluster.inner.links.probes.transfer_time(*node, APPEND_BYTES_MAX);
        let patience = STUCK_MAX + status.voters.iter().map(transfer).max().unwrap_or_default();
        let waited = stuck.look(&status, cluster.ready().is_ok(), Instant::now());
        if waited > patience && !cluster.inner.stopping.load(Ordering::Relaxed) {
            (cluster.inner.on_fatal)("entries are not agreed although a quorum answers: replication has ended");
        }
        // A term that is published late looks like an election at a time when there was none.
        let mut metrics = cluster.raft().metrics();
        let elected = metrics.wait_for(|now| (now.current_term, now.current_leader) != (status.term, status.leader));
        tokio::select! {
            Ok(_) = elected => {}
            () = tokio::time::sleep(PUBLISH_EVERY) => {}
        }
    }
}

/// How long a leader that hears its quorum may fail to commit what is in its log. openraft's replication tasks can end
/// without a word; another leader starts with new ones.
const STUCK_MAX: Duration = Duration::from_secs(10);

/// Watches whether a leader's commit index moves while there is something to commit.
#[derive(Default)]
struct Stuck {
    at: Option<(Option<u64>, Instant)>,
}

impl Stuck {
    /// For how long nothing has moved.
    fn look(&mut self, status: &NodeStatus, is_ready: bool, now: Instant) -> Duration {
        let waits = status.role == Role::Leader && is_ready && status.last_log_index > status.commit_index;
        if !waits {
            self.at = None;
            return Duration::ZERO;
        }
        match self.at {
            Some((commit, since)) if commit == status.commit_index => now.saturating_duration_since(since),
            Some(_) | None => {
                self.at = Some((status.commit_index, now));
                Duration::ZERO
            }
        }
    }
}

/// openraft stops itself on a storage error; the node must not live on without it.
async fn watch_raft(cluster: Cluster) {
    let mut metrics = cluster.raft().metrics();
    loop {
        let failed = metrics.borrow_and_update().running_state.clone();
        if let Err(fatal) = failed {
            if !cluster.inner.stopping.load(Ordering::Relaxed) {
                cluster.stop_for(&fatal);
            }
            return;
        }
        if metrics.changed().await.is_err() {
            // The core is gone without a word: it panicked.
            if !cluster.inner.stopping.load(Ordering::Relaxed) {
                (cluster.inner.on_fatal)("raft's core ended unexpectedly");
            }
            return;
        }
    }
}
