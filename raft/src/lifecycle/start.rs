//! Opens the data directory, starts Raft and spawns the background tasks.

use crate::archive::guard::OutboxGuard;
use crate::clock::millis;
use crate::cluster::Cluster;
use crate::cluster::committer::Committer;
use crate::cluster::parts::Components;
use crate::consensus::Consensus;
use crate::consensus::log_store::{APPEND_BYTES_MAX, LogStore};
use crate::consensus::raft_types::Raft;
use crate::consensus::runtime::with_tick_pause;
use crate::consensus::state_machine::{MachineParts, SharedState, StateMachine};
use crate::disk::guard::DiskGuard;
use crate::disk::recover::{self, Recovered};
use crate::disk::storage::OpenStorage;
use crate::election::isolation::watch_isolation;
use crate::election::{placement, resignation};
use crate::keyring::KeyringSync;
use crate::lifecycle::stop::close;
use crate::lifecycle::watchdog::{publish_metrics, watch_raft};
use crate::liveness::Liveness;
use crate::liveness::renewal::keep_lease;
use crate::local::LocalNode;
use crate::membership::finish_joint_changes;
use crate::options::ClusterOptions;
use crate::peer::clocks::Clocks;
use crate::peer::guard::PeerGuard;
use crate::peer::headers::LocalIdentity;
use crate::peer::link::Links;
use crate::peer::network::{APPEND_ENTRIES_MAX, Network};
use crate::peer::relay::lend_tunnels;
use crate::peer::service::PeerService;
use crate::peer::{Peers, wire};
use crate::proposals::{Proposals, rules_version};
use crate::rejoin::doubt::{DOUBTED, Doubt};
use crate::rejoin::guard::ROLLED_BACK;
use crate::rejoin::quorum::RejoinQuorum;
use crate::rejoin::watch_voters::watch_voters;
use crate::rejoin::{Rejoin, handshake, positions};
use crate::same_network::SameNetwork;
use crate::status::activity::ActivityLog;
use crate::status::measurements::record_elections;
use crate::tasks::Tasks;
use crate::types::Timing;
use consigner_base::error::{Context as _, Error};
use consigner_status::Member;
use consigner_storage::LogPosition;
use consigner_storage::log::WalOptions;
use consigner_storage::progress::Phase;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Log entries kept behind a snapshot, so that a follower that lags a little needs no snapshot.
const LOG_KEPT_BEHIND_SNAPSHOT: u64 = 1_000;

/// The fewest log entries that are purged at once.
const PURGE_BATCH: u64 = 256;

/// Snapshot bytes per call between nodes.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;

/// How long one snapshot chunk may take over a far and lossy link, installation included. A dead
/// connection ends sooner.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

const _: () = assert!(
    APPEND_BYTES_MAX < wire::BODY_BYTES_MAX / 2,
    "an append must fit a body with room to spare"
);

impl Cluster {
    /// Opens and checks the data directory, and starts Raft. An error says why this node must not
    /// take part.
    pub fn open(
        options: ClusterOptions,
    ) -> BoxFuture<'static, Result<(Committer, PeerService), Error>> {
        // Boxed so that crates and tests that open a cluster do not each compile openraft again.
        Self::open_parts(options).boxed()
    }

    async fn open_parts(options: ClusterOptions) -> Result<(Committer, PeerService), Error> {
        let config = Arc::new(raft_config(&options.timing, options.snapshot_every)?);
        let (mut recovered, same_network) = recover_checked(&options).await?;

        let shared = Arc::new(SharedState::new(
            std::mem::take(&mut recovered.state),
            recovered.applied_meta.clone(),
        ));
        shared.accept_digest(options.accept_digest);
        let (durable, durable_snapshot) = watch::channel(recovered.snapshots.position());
        let machine = StateMachine::new(
            Arc::clone(&shared),
            machine_parts(&recovered, &options, durable),
        );

        let wal = Arc::clone(&recovered.wal);
        let me = LocalIdentity {
            node_id: options.node_id,
            cluster_id: options.cluster_id,
            boot: recovered.boot,
            lease: options.timing.lease,
        };

        let rejoin_quorum = std::mem::take(&mut recovered.rejoin_quorum);
        let rollback_marker = recovered.dir.note(ROLLED_BACK);
        let doubt = Doubt::open(recovered.dir.note(DOUBTED))
            .context("the file `floor-due` in the data directory cannot be read")?;
        let rejoin = Rejoin::new(
            Arc::clone(&recovered.incarnations),
            &rejoin_quorum,
            options.timing.lease,
            rollback_marker,
            doubt,
        );

        let clocks = Arc::new(Clocks::new(Arc::clone(&wal)));
        let incarnations = || Arc::clone(&rejoin.incarnations);
        let links = Links::new(
            me.clone(),
            options.peer_tls,
            incarnations(),
            Arc::clone(&rejoin.guard),
            Arc::clone(&clocks),
            &options.on_fatal,
        );

        let log = LogStore::new(Arc::clone(&wal), Some(durable_snapshot))
            .with_past(Arc::clone(&recovered.past))
            .with_clocks(clocks);
        let flushed = log.flushed();
        let writing = log.writing();
        let network = Network::new(
            Arc::clone(&links),
            Arc::clone(&wal),
            Arc::clone(&rejoin.acked),
            flushed.clone(),
        );

        Phase::Replay.begin(Some(recovered.entries_to_replay()));
        let is_stable = watch::Sender::new(false);
        let raft = with_tick_pause(
            is_stable.subscribe(),
            Raft::new(options.node_id, config, network, log, machine),
        );
        let raft = raft.await.context("raft could not start")?;

        let guard = PeerGuard::new(
            me,
            Arc::clone(&wal),
            Arc::clone(&shared),
            incarnations(),
            Arc::clone(&links.moved),
        );

        let consensus = Consensus {
            node_id: options.node_id,
            raft,
            wal,
            flushed,
            writing,
            applied: shared,
        };
        let liveness = Arc::new(Liveness::new(options.node_id, options.timing, is_stable));

        let cluster = Self::new(Components {
            local: Arc::new(LocalNode {
                version: options.version,
                member: Member {
                    incarnation: recovered.boot.incarnation_hex(),
                    ..options.member
                },
                peer_tls_settings: options.peer_tls_settings,
                rules_max: options.rules_max.min(consigner_rules::supported_rules()),
                time: options.time,
                describe: options.describe,
                join_token: options.join_token,
            }),
            proposals: Arc::new(Proposals::start(
                &consensus,
                &links,
                Arc::clone(&liveness),
                Arc::clone(&same_network),
                options.time,
                &options.on_fatal,
            )),
            consensus,
            peers: Arc::new(Peers { links, guard }),
            rejoin: Arc::new(rejoin),
            liveness,
            keyring: Arc::new(KeyringSync::new(
                options.on_settle,
                options.on_keyholder_call,
            )),
            network: same_network,
            disk: Arc::new(DiskGuard::new(options.disk, options.data_dir)),
            outbox: Arc::new(OutboxGuard::new(options.outbox)),
            activity: Arc::new(ActivityLog::new(consigner_base::time::now_ms())),
            storage: Arc::new(OpenStorage::new(recovered)),
            tasks: Arc::new(Tasks::new(options.on_fatal)),
        });

        cluster.spawn_tasks(rejoin_quorum);
        Ok((Committer::new(cluster.clone()), PeerService::new(cluster)))
    }

    fn spawn_tasks(&self, rejoin_quorum: RejoinQuorum) {
        let parts = &self.parts;
        crate::status::telemetry::start_at_zero();
        self.tasks.spawn(
            "entry",
            handshake::run_handshake(parts.rejoiner.clone(), rejoin_quorum),
        );
        self.tasks.spawn(
            "witness",
            Arc::clone(&self.peers.links.clocks).keep_witness_running(),
        );
        self.tasks
            .spawn("network", parts.network_watch.clone().watch_network());
        self.tasks
            .spawn("tunnels", lend_tunnels(parts.tunnel_lender.clone()));
        self.tasks
            .spawn("probes", parts.link_prober.clone().probe_links());
        self.tasks
            .spawn("voters", watch_voters(parts.voter_watch.clone()));
        self.tasks.spawn(
            "positions",
            positions::record_positions(parts.position_recorder.clone()),
        );
        self.tasks
            .spawn("elections", parts.elector.clone().drive_elections());
        self.tasks.spawn(
            "isolation watch",
            watch_isolation(
                self.consensus.clone(),
                Arc::clone(&self.peers),
                Arc::clone(&self.liveness),
            ),
        );
        self.tasks
            .spawn("leader watch", parts.elector.clone().watch_leader());
        self.tasks.spawn(
            "election log",
            record_elections(
                self.consensus.clone(),
                Arc::clone(&self.activity),
                self.consensus.disk_position().1,
            ),
        );
        self.tasks
            .spawn("disk", parts.disk_watch.clone().watch_disk());
        self.tasks
            .spawn("outbox", parts.outbox_keeper.clone().keep_outbox());
        self.tasks
            .spawn("lease", keep_lease(parts.lease_keeper.clone()));
        self.tasks.spawn(
            "placement",
            placement::place_leader(parts.placement.clone()),
        );
        self.tasks.spawn(
            "resignation",
            resignation::resign_if_unfit(parts.resignation.clone()),
        );
        self.tasks
            .spawn("membership", finish_joint_changes(parts.changer.clone()));
        self.tasks
            .spawn("fence", parts.fence.clone().obey_successor());
        self.tasks.spawn(
            "lookout",
            parts.predecessor_probe.clone().watch_old_members(),
        );
        self.tasks.spawn("metrics", publish_metrics(self.clone()));
        self.tasks.spawn("raft watch", watch_raft(self.clone()));
        self.tasks
            .spawn("rules", rules_version::raise_rules(parts.proposer.clone()));
    }
}

/// Recovers the data directory, checks its network, and gives up any earlier leadership.
async fn recover_checked(options: &ClusterOptions) -> Result<(Recovered, Arc<SameNetwork>), Error> {
    let recovered = recover_blocking(options).await?;
    match SameNetwork::open(options.network.clone(), &options.data_dir, &recovered.state) {
        Ok(network) => {
            recover::renounce_leadership(&recovered.wal, options.node_id).await?;
            Ok((recovered, Arc::new(network)))
        }
        Err(error) => {
            // Nothing was applied since the store was opened.
            close(recovered, |_| Ok(())).await;
            Err(error.into())
        }
    }
}

async fn recover_blocking(options: &ClusterOptions) -> Result<Recovered, Error> {
    let path = options.data_dir.clone();
    let node_id = options.node_id;
    let cluster_id = options.cluster_id;
    let wal_options = WalOptions {
        on_fatal: Arc::clone(&options.on_fatal),
        ..WalOptions::default()
    };

    let recovered = tokio::task::spawn_blocking(move || {
        recover::recover(&path, node_id, cluster_id, wal_options)
    })
    .await;
    recovered.context("raft could not start: recovery panicked")?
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
        writing: parking_lot::Mutex::default(),
        on_keys: Arc::clone(&options.on_keys),
        on_policy: Arc::clone(&options.on_policy),
        on_fatal: Arc::clone(&options.on_fatal),
    }
}

fn raft_config(timing: &Timing, snapshot_every: u64) -> Result<Config, Error> {
    let config = Config {
        cluster_name: "consigner".to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.vote_deadline()).max(millis(timing.heartbeat) + 1),
        election_timeout_max: millis(timing.voter_lease()),
        // The election driver decides when to stand.
        enable_elect: false,
        install_snapshot_timeout: millis(SNAPSHOT_CHUNK_TIMEOUT),
        max_payload_entries: APPEND_ENTRIES_MAX,
        replication_lag_threshold: snapshot_every.saturating_mul(2),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        // Frequent snapshots are meant to keep the log short.
        max_in_snapshot_log_to_keep: LOG_KEPT_BEHIND_SNAPSHOT.min(snapshot_every.saturating_mul(5)),
        purge_batch_size: PURGE_BATCH.min(snapshot_every.saturating_mul(2)),
        ..Config::default()
    };

    config.validate().context("invalid Raft timing settings")
}
