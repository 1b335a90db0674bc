//! Builds the [`Parts`] of a node, and from them the options of the cluster and the API.

use super::address_rules::ListenerRules;
use super::audit::NodeAudit;
use super::describe::describer;
use super::doppelganger::Beacons;
use super::parts::{OnFatal, Parts};
use super::preflight::Secrets;
use super::readiness::Readiness;
use super::reload::{ApiReloader, Reload};
use super::token::TokenFile;
use super::traces::Traces;
use super::{join_token, keyholder, network};
use crate::config::{ApiConfig, ArchiveConfig, Config, DiskConfig, ListenerName};
use consigner_api::audit::Auditor;
use consigner_api::{
    App, ArchiveAccess, ClientPolicy, KeyManagerPolicy, PreferredClient, RateLimit, archive_reader,
};
use consigner_base::error::{Context as _, Result};
use consigner_keys::DecryptPool;
use consigner_raft::{
    ClusterOptions, Committer, DiskOptions, OutboxMode, OutboxOptions, Retention,
};
use consigner_rules::Network;
use consigner_rules::command::ClusterIdentity;
use consigner_signer::{KeyFloor, KeyView, NodeKeys, Signer};
use consigner_status::Member;
use std::num::NonZeroU32;
use std::sync::Arc;

impl Parts {
    pub(super) async fn new(config: &Config, secrets: Secrets, chain: &Network) -> Result<Self> {
        let Secrets {
            certificates,
            sealers,
            keyholder,
            token,
            oauth,
            collector,
        } = secrets;
        let listener_tls = certificates.listeners;
        let peer_tls = certificates.outgoing;

        for sealer in sealers.iter() {
            tracing::info!(
                kind = sealer.kind(),
                master = sealer.master(),
                "sealer configured"
            );
        }

        let client = keyholder
            .as_ref()
            .map(|configured| configured.keyholder.clone());
        let keys = NodeKeys::new(client, sealers, config.cluster_id)
            .context("signing threads cannot be started")?;

        let decrypt = &config.keys.decrypt;
        let decrypt = Arc::new(DecryptPool::new(decrypt.threads, decrypt.memory_max));

        let address_rules = ListenerRules::new(config);
        let (audit, node_audit) = open_audit(config).await?;
        let traces = collector
            .map(|collector| Traces::start(config, collector))
            .transpose()
            .context("traces")?;

        Ok(Self {
            observed: Arc::default(),
            beacons: Arc::new(Beacons::new(config, chain)),
            keys,
            keyholder,
            decrypt,
            audit,
            node_audit,
            listener_tls,
            peer_tls,
            address_rules,
            token,
            oauth,
            traces,
        })
    }
}

/// Opens the audit log, which must happen before anything can write to it. This reads a file of up
/// to `audit.rotate-size` bytes.
async fn open_audit(config: &Config) -> Result<(Auditor, Option<Arc<NodeAudit>>)> {
    let Some(settings) = config.audit.clone() else {
        return Ok((Auditor::to_log_only(), None));
    };

    let node = config.node.id;
    let cluster_id = config.cluster_id;
    let sample = settings.attestation_sample;

    let opened =
        tokio::task::spawn_blocking(move || NodeAudit::open(&settings, node, cluster_id)).await;
    let audit = opened?.context("cannot open this node's audit log")?;
    Ok((Auditor::with_duties(audit.clone(), sample), Some(audit)))
}

fn disk_options(disk: DiskConfig) -> DiskOptions {
    let DiskConfig {
        warn_percent,
        stop_percent,
        snapshot_bytes,
    } = disk;
    DiskOptions {
        warn_percent,
        stop_percent,
        snapshot_bytes,
        ..DiskOptions::default()
    }
}

fn outbox_options(archive: &ArchiveConfig) -> OutboxOptions {
    let retention = Retention {
        age: archive.retention,
        bytes: archive.retention_bytes,
    };
    let mode = if archive.postgres.is_some() {
        OutboxMode::Archived
    } else {
        OutboxMode::Embedded(retention)
    };

    let share_percent = archive.outbox_share_percent;
    let keep_confirmed = archive.keep_confirmed;
    OutboxOptions {
        mode,
        share_percent,
        keep_confirmed,
        ..OutboxOptions::default()
    }
}

impl Config {
    /// How this node describes itself to the cluster.
    #[must_use]
    pub fn member(&self) -> Member {
        Member {
            name: self.node.name.clone(),
            peer_addr: self.peer.advertise.clone(),
            api_url: self.api.advertise_url.clone().unwrap_or_default(),
            incarnation: String::new(),
        }
    }
}

pub(super) fn cluster_options(
    config: &Config,
    parts: &Parts,
    readiness: &Readiness,
    chain: &Arc<Network>,
    version: &'static str,
    on_fatal: OnFatal,
) -> ClusterOptions {
    let address_rules = parts.address_rules.clone();

    ClusterOptions {
        node_id: config.node.id,
        cluster_id: config.cluster_id,
        network: Some(network::spec(&config.network, chain)),
        version,
        member: config.member(),
        data_dir: config.node.data_dir.clone(),
        peer_tls: parts.peer_tls.config(),
        peer_tls_settings: Some(config.peer.outgoing.clone()),
        timing: config.raft.clone(),
        snapshot_every: config.snapshot_every,
        disk: disk_options(config.disk),
        outbox: outbox_options(&config.archive),
        on_keys: parts.keys.on_keys(),
        on_settle: parts.keys.on_settle(),
        on_keyholder_call: parts.keyholder.as_ref().map(|configured| {
            keyholder::request_handler(configured.keyholder.clone(), parts.audit.clone())
        }),
        on_policy: Arc::new(move |state| address_rules.apply_policy(state)),
        describe: describer(
            KeyView::clone(&parts.keys),
            parts.peer_tls.clone(),
            parts.listener_tls.clone(),
            readiness.clone(),
            parts.observed.clone(),
            parts.beacons.clone(),
            config.preferred_leader,
        ),
        join_token: join_token::reader(config.node.join_token_file.clone()),
        rules_max: config
            .rules_max
            .map_or(consigner_rules::supported_rules(), NonZeroU32::get),
        accept_digest: config.accept_digest,
        time: network::time_settings(config, chain),
        on_fatal,
    }
}

/// The signer takes the handle that commits, and no other part of the node gets one.
pub(super) fn signer(
    config: &Config,
    parts: &Parts,
    committer: Committer,
    chain: &Arc<Network>,
    archive: Option<Arc<dyn ArchiveAccess>>,
) -> Arc<Signer> {
    let floor = KeyFloor {
        clock: network::clock(&config.network, chain),
        is_development: config.is_development(),
        archive: archive.map(archive_reader),
    };
    let sources = &config.keys.source;
    let has_sources = !sources.is_empty() && !sources.awaits_history;
    let signer = Signer::new(committer, parts.keys.clone(), floor, chain.clone())
        .following_sources(has_sources, config.stand_in.is_some())
        .with_protection(parts.beacons.wish);
    let Some(settings) = config.keys.threshold.clone() else {
        return Arc::new(signer);
    };

    // A holder uses the clock even where the cluster's clock protection is off.
    let clock = network::time_settings(config, chain)
        .clock
        .filter(|_| !config.is_development());
    Arc::new(signer.with_threshold_keys(settings, clock))
}

pub(super) fn app(
    config: &Config,
    parts: &Parts,
    reload: &Arc<Reload>,
    signer: Arc<Signer>,
    archive: Option<Arc<dyn ArchiveAccess>>,
    chain: Arc<Network>,
    identity: ClusterIdentity,
) -> App {
    let ApiConfig {
        listener,
        follower_requests,
        clients,
        admins,
        preferred_client,
        ..
    } = config.api.clone();

    let cluster = signer.cluster().clone();
    let time = network::time_settings(config, &chain);
    let preferred_client = preferred_client
        .zip(time.clock)
        .map(|(name, clock)| PreferredClient::watch(name, clock, &cluster));

    App {
        unsigned_duties: consigner_api::UnsignedDuties::new(cluster.clone()),
        cluster,
        signer,
        decrypt: parts.decrypt.clone(),
        keymanager: keymanager_policy(config, parts.token.as_ref()),
        audit: parts.audit.clone(),
        reload: Some(Arc::new(ApiReloader(reload.clone()))),
        archive,
        identity,
        network: chain,
        hosts: listener.host_allowlist,
        balancers: listener.balancers,
        recent_callers: consigner_api::RecentCallers::default(),
        observed: parts.observed.clone(),
        preferred_client,
        has_clock_protection: time.is_enabled,
        follower_requests,
        admins,
        clients: ClientPolicy::from_setting(clients),
        admin_ca_required: admin_ca_required(config),
        admin_on_api: config.admin.is_none(),
        oauth: parts.oauth.clone(),
        limits: config.limits.clone(),
    }
}

/// Whether any listener has a separate CA for administrators. If so, listeners without such a CA
/// accept no administrators.
fn admin_ca_required(config: &Config) -> bool {
    config
        .client_listeners()
        .iter()
        .any(|listener| listener.section != ListenerName::Token && listener.tls.admin_ca.is_some())
}

/// The key manager API's settings for the API port; `None` if that API is disabled or has its own
/// listener.
fn keymanager_policy(config: &Config, token: Option<&TokenFile>) -> Option<KeyManagerPolicy> {
    let keymanager = config
        .keymanager
        .as_ref()
        .filter(|keymanager| keymanager.listener.is_none())?;
    Some(KeyManagerPolicy {
        token: token.map(TokenFile::hash),
        rate: keymanager_rate(keymanager.rate),
    })
}

/// `None` means unlimited.
pub(super) fn keymanager_rate(rate: Option<RateLimit>) -> RateLimit {
    rate.unwrap_or(RateLimit {
        per_second: u32::MAX,
        burst: u32::MAX,
    })
}
