//! The whole configuration of a node, and its sections `node`, `network`, `keys.import`, `log`,
//! `raft` and `disk`.

use super::access::{ApiConfig, AuditConfig, KeyManagerConfig};
use super::archive::ArchiveConfig;
use super::error::Problem;
use super::keyholder::KeyholderConfig;
use super::keys::TABLE;
use super::listener::{Listener, ListenerName, MetricsConfig, PeerConfig};
use super::resolve::Resolver;
use super::sealer::SealerConfig;
use super::settings::{Settings, StandIn};
use super::source::{DecryptConfig, SourceConfig};
use super::traces::TracesConfig;
use super::values::LogFormat;
use consigner_api::Limits;
use consigner_keys::source::LoosePermissions;
use consigner_net::oauth::OAuth;
use consigner_raft::Timing;
use consigner_rules::primitives::{ClusterId, Root};
use consigner_signer::HolderSettings;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// The minimum number of heartbeats per lease, so that one or two lost or late heartbeats do not
/// look like a failed leader.
const HEARTBEATS_PER_LEASE: u32 = 5;

/// The election timers are derived from the heartbeat in whole milliseconds. Below this value they
/// become equal, and Raft refuses to start.
pub(super) const HEARTBEAT_MIN: Duration = Duration::from_millis(4);

/// The allowed range of the lease. A shorter lease would expire between pings. A longer one would
/// delay key deletions and policy changes, which wait for the lease to expire.
const LEASE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(10);

/// A file system that is full to the last block cannot even be cleaned up safely.
const DISK_PERCENT_MAX: u64 = 99;

/// Two segments of the log; with less, a node would do little but write snapshots.
const SNAPSHOT_BYTES_MIN: u64 = 16 << 20;

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    pub node: NodeConfig,
    /// The cluster that the node belongs to.
    pub cluster_id: ClusterId,
    /// The chain.
    pub network: NetworkConfig,
    /// The API for clients and operators.
    pub api: ApiConfig,
    /// Connections between nodes.
    pub peer: PeerConfig,
    /// The listener for Prometheus, if it is enabled.
    pub metrics: Option<MetricsConfig>,
    /// Where keys come from and how they are sealed.
    pub keys: KeysConfig,
    /// The key manager API, if it is enabled.
    pub keymanager: Option<KeyManagerConfig>,
    /// A listener for administrators; without it the API port serves them.
    pub admin: Option<Listener>,
    /// A listener where clients without a certificate sign with a token.
    pub token_listener: Option<Listener>,
    /// The issuer of access tokens, if any.
    pub oauth: Option<OAuth>,
    /// Rate and concurrency limits.
    pub limits: Limits,
    /// The audit log, if it is enabled.
    pub audit: Option<AuditConfig>,
    /// Where records go, and how long they stay.
    pub archive: ArchiveConfig,
    /// Log level and format.
    pub log: LogConfig,
    /// The export of traces, if it is on.
    pub traces: Option<TracesConfig>,
    /// Raft's timers.
    pub raft: Timing,
    /// Whether this node leads whenever it can.
    pub preferred_leader: bool,
    /// The highest rules version that this node agrees to; `None` if it sets no limit.
    pub rules_max: Option<NonZeroU32>,
    /// Whether the ceiling and the gap rule apply, unless this is a development cluster.
    pub clock_protection: bool,
    /// Whether the cluster waits for its operator after a long gap. If `None`, the default depends
    /// on how the cluster was formed.
    pub pause_after_outage: Option<bool>,
    /// `None` leaves it to the network and to `beacon_urls`.
    pub doppelganger_protection: Option<bool>,
    /// The beacon nodes that watch held keys. A path may hold a token.
    pub beacon_urls: Vec<String>,
    /// Set if this node runs in Web3Signer's place.
    pub stand_in: Option<StandIn>,
    /// Log entries between snapshots.
    pub snapshot_every: u64,
    /// From the command line only: see [`consigner_raft::ClusterOptions::accept_digest`].
    pub accept_digest: Option<u64>,
    /// How much of the disk may be filled.
    pub disk: DiskConfig,
}

/// See `node.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Node id, never reused.
    pub id: u64,
    /// Common name of the node's peer certificate.
    pub name: String,
    /// Log, state and snapshots.
    pub data_dir: PathBuf,
    /// Holds the process id while the node runs.
    pub pid_file: Option<PathBuf>,
    /// How long startup may make no progress before the node exits.
    pub start_timeout: Duration,
    /// The file with the token that lets the node join a cluster. The file need not exist.
    pub join_token_file: Option<PathBuf>,
}

/// See `network`, `genesis-validators-root` and `genesis-time`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// A built-in name in lower case, or the path of a file.
    pub name_or_file: String,
    /// The chain's genesis validators root, if not the built-in one.
    pub genesis_validators_root: Option<Root>,
    /// Seconds since 1970, if not the built-in time.
    pub genesis_time: Option<u64>,
}

/// See `keys.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeysConfig {
    /// What wraps the data keys.
    pub sealer: SealerConfig,
    /// Where the keys are, if not in this process.
    pub keyholder: Option<KeyholderConfig>,
    /// Set if this host holds shares of threshold keys.
    pub threshold: Option<HolderSettings>,
    /// Where keys are found.
    pub source: SourceConfig,
    /// Limits on parallel decryption of keystores.
    pub decrypt: DecryptConfig,
    /// Keys to import, for development.
    pub import: ImportConfig,
}

/// See `keys.import.*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportConfig {
    /// The number of interop keys.
    pub interop_count: u64,
    /// Whether `consigner dev` has written the file, and `interop-count` is still set, even to 0.
    pub is_from_dev: bool,
    /// Hexadecimal secrets, one per line.
    pub raw_keys_file: Option<PathBuf>,
    /// How to treat `raw_keys_file` if other users can read it.
    pub loose: LoosePermissions,
}

/// See `log.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The lowest severity that is logged, in lower case.
    pub level: String,
    /// Form of the lines.
    pub format: LogFormat,
}

impl NetworkConfig {
    /// A network without a configured genesis time.
    #[must_use]
    pub const fn new(name_or_file: String, genesis_validators_root: Option<Root>) -> Self {
        Self {
            name_or_file,
            genesis_validators_root,
            genesis_time: None,
        }
    }
}

/// See `disk.*` and `raft.snapshot-bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskConfig {
    /// Disk usage at which the node warns.
    pub warn_percent: u8,
    /// Disk usage at which the node stops leading and taking proposals.
    pub stop_percent: u8,
    /// The most log bytes between snapshots, and the most kept behind the newest snapshot.
    pub snapshot_bytes: u64,
}

impl Config {
    /// Reads the settings without touching the disk. If there are problems, invalid values are
    /// replaced by defaults; such a configuration may be inspected but must not be used to start a
    /// node.
    #[must_use]
    pub fn with_problems(settings: &Settings) -> (Self, Vec<Problem>) {
        let mut resolver = Resolver {
            settings,
            problems: settings.problems.clone(),
        };
        let config = resolver.config();
        resolver.check_addresses(&config.addresses());
        (config, resolver.problems)
    }

    /// The listeners with TLS that serve clients: the API port first, then the others that are
    /// open.
    #[must_use]
    pub fn client_listeners(&self) -> Vec<&Listener> {
        let keymanager = self
            .keymanager
            .as_ref()
            .and_then(|keymanager| keymanager.listener.as_ref());
        let all = [
            Some(&self.api.listener),
            keymanager,
            self.admin.as_ref(),
            self.token_listener.as_ref(),
        ];
        all.into_iter().flatten().collect()
    }

    /// All listeners with TLS: the API port, the peers' and then the others.
    #[must_use]
    pub fn listeners(&self) -> Vec<&Listener> {
        let mut listeners = self.client_listeners();
        listeners.insert(1, &self.peer.listener);
        listeners
    }

    /// Every address that the node listens on, by section.
    #[must_use]
    pub fn addresses(&self) -> Vec<(ListenerName, SocketAddr)> {
        let mut addresses: Vec<_> = self
            .listeners()
            .iter()
            .map(|listener| (listener.section, listener.listen))
            .collect();
        if let Some(metrics) = &self.metrics {
            addresses.insert(2, (ListenerName::Metrics, metrics.listen));
        }
        addresses
    }

    /// Whether this is a node of `consigner dev`, whose keys are disposable. No setting makes it
    /// one. A copy of its file stops being one without `interop-count`, or if it has no interop keys
    /// and other machines can reach it.
    #[must_use]
    pub const fn is_development(&self) -> bool {
        let is_local = self.api.listener.listen.ip().is_loopback()
            && self.peer.listener.listen.ip().is_loopback();
        self.keys.import.is_from_dev && (self.keys.import.interop_count > 0 || is_local)
    }
}

impl Resolver<'_> {
    fn config(&mut self) -> Config {
        let node = NodeConfig {
            id: self.get(&TABLE.node.id).unwrap_or_default(),
            name: self.get(&TABLE.node.name).unwrap_or_default(),
            data_dir: self.get(&TABLE.node.data_dir).unwrap_or_default(),
            pid_file: self.get(&TABLE.node.pid_file),
            start_timeout: self.get_or_default(&TABLE.node.start_timeout),
            join_token_file: self.get(&TABLE.cluster.join_token_file),
        };
        let cluster_id = self.get(&TABLE.cluster.id).unwrap_or(ClusterId([0; 16]));
        let network = self.network();
        let api = self.api();

        Config {
            peer: self.peer(),
            metrics: self.metrics(),
            keys: self.keys(),
            log: LogConfig {
                level: self.get_or_default(&TABLE.log.level).to_owned(),
                format: self.get_or_default(&TABLE.log.format),
            },
            traces: self.traces(),
            raft: self.timing(),
            oauth: self.oauth(),
            limits: self.limits(),
            audit: self.audit(&node.data_dir),
            keymanager: self.keymanager(&api.listener),
            admin: self.admin_listener(&api.listener),
            token_listener: self.token_listener(&api.listener),
            preferred_leader: self.get_or_default(&TABLE.raft.preferred_leader),
            rules_max: NonZeroU32::new(self.get_or_default(&TABLE.raft.rules_max)),
            clock_protection: self.get_or_default(&TABLE.cluster.clock_protection),
            pause_after_outage: self.get(&TABLE.cluster.pause_after_outage),
            doppelganger_protection: self.get(&TABLE.cluster.doppelganger_protection),
            beacon_urls: self.get(&TABLE.beacon.url).unwrap_or_default(),
            snapshot_every: self.get_or_default(&TABLE.raft.snapshot_every),
            disk: self.disk(),
            archive: self.archive(),
            accept_digest: None,
            stand_in: self.settings.stand_in.clone(),
            node,
            cluster_id,
            network,
            api,
        }
    }

    fn network(&mut self) -> NetworkConfig {
        NetworkConfig {
            name_or_file: self.get_or_default(&TABLE.network),
            genesis_validators_root: self.get(&TABLE.genesis_validators_root),
            genesis_time: self.get(&TABLE.genesis_time),
        }
    }

    fn keys(&mut self) -> KeysConfig {
        let sealer = self.sealer();
        let source = self.source();
        let import = ImportConfig {
            interop_count: self.get_or_default(&TABLE.keys.import.interop_count),
            is_from_dev: self.settings.is_written_by_dev
                && self.is_set(&TABLE.keys.import.interop_count),
            raw_keys_file: self.get(&TABLE.keys.import.raw_keys_file),
            loose: source.loose_files(),
        };

        KeysConfig {
            sealer,
            keyholder: self.keyholder(),
            threshold: self.threshold(),
            source,
            decrypt: self.decrypt(),
            import,
        }
    }

    fn timing(&mut self) -> Timing {
        let section = &TABLE.raft;
        let heartbeat = self.get_or_default(&section.heartbeat);
        let lease = self.get_or_default(&section.lease);
        let heartbeat = self.adjust_for_elections(heartbeat);

        let message = format!("must lie between {:?} and {:?}", LEASE.start(), LEASE.end());
        self.require(LEASE.contains(&lease), &section.lease, message);

        let message = format!(
            "must be at most a fifth of raft.lease, that is, at most {:?}",
            lease / HEARTBEATS_PER_LEASE
        );
        self.require(
            heartbeat * HEARTBEATS_PER_LEASE <= lease,
            &section.heartbeat,
            message,
        );
        self.require(
            heartbeat >= HEARTBEAT_MIN,
            &section.heartbeat,
            format!("must be at least {HEARTBEAT_MIN:?}"),
        );

        Timing {
            heartbeat,
            lease,
            leader_wait: self.get_or_default(&section.leader_wait),
            forward_try: self.get_or_default(&section.forward_try),
        }
    }

    fn disk(&mut self) -> DiskConfig {
        let disk = DiskConfig {
            warn_percent: self.value_at_most(&TABLE.disk.warn_percent, DISK_PERCENT_MAX),
            stop_percent: self.value_at_most(&TABLE.disk.stop_percent, DISK_PERCENT_MAX),
            snapshot_bytes: self.get_or_default(&TABLE.raft.snapshot_bytes),
        };

        self.require(
            disk.warn_percent < disk.stop_percent,
            &TABLE.disk.warn_percent,
            "must be less than disk.stop-percent",
        );
        self.require(
            disk.snapshot_bytes >= SNAPSHOT_BYTES_MIN,
            &TABLE.raft.snapshot_bytes,
            "must be at least 16MiB",
        );

        disk
    }
}
