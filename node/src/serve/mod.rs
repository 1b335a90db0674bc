//! One node: builds each part once, wires them, serves, drains.
//!
//! ```text
//! sealers -> keys <- updates <- raft/cluster <- peer listener
//!              ^                     ^
//!              \------ signer ------/
//!                        ^
//!       key sources, api router <- API and key manager listeners
//! ```

mod address_rules;
mod archive;
mod assembly;
pub mod audit;
mod describe;
pub mod development_keys;
pub mod doppelganger;
mod exits;
mod join_token;
mod keyholder;
mod listeners;
pub mod logging;
pub mod network;
mod parts;
mod pid_file;
pub mod preflight;
pub mod readiness;
mod redirects;
mod refusals;
mod reload;
pub mod sealers;
pub mod sources;
mod starting;
mod stop;
mod stuck_floors;
mod tasks;
mod telemetry;
pub mod token;
mod traces;

use crate::config::{Config, ListenerName};
use assembly::{app, cluster_options, signer};
use audit::NodeAudit;
use consigner_base::error::{Context as _, Result};
use consigner_raft::{Cluster, Maintenance};
use consigner_rules::command::ClusterIdentity;
use consigner_signer::{KeyView, NodeKeys};
use consigner_storage::progress::Phase;
use futures::future::OptionFuture;
use keyholder::KeyholderLink;
use listeners::{Listeners, RunningListener, open_listeners};
use parts::Parts;
use pid_file::PidFile;
use preflight::Prepared;
use readiness::Readiness;
use reload::Reload;
use sources::Sources;
use sources::register::Register;
use starting::Probes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tasks::{
    spawn_essential, start_availability_records, start_development_key_import,
    start_key_and_oauth_tasks,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use traces::Traces;

pub use parts::OnFatal;
pub use stop::{exit_process, until_stopped, watch_start};

/// The time allowed for the last phase of a shutdown, after requests in flight have finished: a
/// last leader transfer, stopping Raft and closing the storage.
const CLUSTER_STOP_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The time from the stop signal until the client listeners must be closed. It covers the leader
/// transfer and the drain delay; what remains is for requests in flight. Together with
/// [`FINAL_ANCHOR_TIMEOUT`] and [`CLUSTER_STOP_TIMEOUT`] it stays within the shutdown deadline.
const LISTENERS_CLOSED_BY: Duration = Duration::from_secs(6);

/// Until this time after the start of a shutdown, requests in flight keep the listeners open.
const LISTENERS_OPEN_UNTIL: Duration = Duration::from_millis(5_500);

/// How long a stopping leader tries to transfer leadership while still serving; it usually takes
/// about 20 ms.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a shutdown waits for the cluster to commit the audit log's final anchor.
const FINAL_ANCHOR_TIMEOUT: Duration = Duration::from_secs(1);

/// A running node.
pub struct Node {
    cluster: Maintenance,
    keys: NodeKeys,
    readiness: Readiness,
    /// The listeners for clients and operators.
    clients: Vec<RunningListener>,
    requests: TaskTracker,
    peer: RunningListener,
    metrics: Option<RunningListener>,
    reload: Arc<Reload>,
    audit: Option<Arc<NodeAudit>>,
    traces: Option<Traces>,
    background: CancellationToken,
    /// Cancels the tasks that requests in flight still need while the node stops.
    signing: CancellationToken,
    /// How long balancers get to notice that the node is stopping.
    drain_delay: Duration,
    _pid_file: Option<PidFile>,
}

impl Node {
    /// Starts a node and returns when all listeners are open. The node becomes ready later, once
    /// its cluster is. After an error nothing is left open.
    pub async fn start(
        prepared: Prepared,
        version: &'static str,
        on_fatal: OnFatal,
    ) -> Result<Self> {
        let started = Instant::now();
        let Prepared {
            config,
            chain: (chain, genesis_validators_root),
            secrets,
            exits_file,
            ..
        } = prepared;

        let register = Register::open(&config)?;

        Phase::Audit.begin(None);
        let probes = Probes::start(config.metrics.clone());

        let chain = Arc::new(chain);
        let identity = ClusterIdentity {
            cluster_id: config.cluster_id,
            network: chain.name().to_owned(),
            genesis_validators_root,
        };

        let mut parts = Parts::new(&config, secrets, &chain).await?;
        let api_tls = parts
            .listener_tls
            .iter()
            .find(|(name, _)| *name == ListenerName::Api);
        let readiness = Readiness::new(api_tls.map(|(_, tls)| tls.clone()));

        let options = cluster_options(
            &config,
            &parts,
            &readiness,
            &chain,
            version,
            on_fatal.clone(),
        );
        let (committer, peers) = Cluster::open(options).await.context("the node's data")?;
        let cluster = Maintenance::clone(&committer);

        let background = CancellationToken::new();
        let archive = archive::start(&config, &cluster, &background);
        let signer = signer(&config, &parts, committer, &chain, archive.clone());
        let sources = Sources::new(&config, signer.clone(), &parts, register);
        let reload = Reload::new(&sources, parts.token.clone(), parts.audit.clone());
        let app = Arc::new(app(
            &config, &parts, &reload, signer, archive, chain, identity,
        ));

        Phase::Listeners.begin(None);
        probes.stop().await;
        let opened = open_listeners(&config, &parts, &app, peers, &readiness, &on_fatal).await;
        let opened = opened.and_then(|listeners| {
            let link = take_keyholder_link(&config, &mut parts)?;
            let pid_file = write_pid_file(&config)?;
            Ok((listeners, link, pid_file))
        });

        let (listeners, link, pid_file) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                background.cancel();
                // Close the storage cleanly for the next start.
                cluster.shutdown(CLUSTER_STOP_TIMEOUT).await;
                return Err(error);
            }
        };

        let signing = CancellationToken::new();
        start_key_and_oauth_tasks(&parts, &background, &on_fatal);
        if let Some(link) = link {
            spawn_essential(
                "connects to the keyholder",
                link.run(cluster.clone()),
                &signing,
                &on_fatal,
            );
        }

        let reporting =
            redirects::report_missing_keys(cluster.clone(), KeyView::clone(&parts.keys));
        spawn_essential("reports missing keys", reporting, &background, &on_fatal);
        start_development_key_import(&config, app.clone(), &readiness, &background);
        let progress = starting::report_until_ready(app.clone(), readiness.clone(), started);
        tokio::spawn(background.clone().run_until_cancelled_owned(progress));
        start_availability_records(&app, &readiness, &background, &on_fatal);
        spawn_essential("reads key sources", sources.run(), &background, &on_fatal);
        let watching = Arc::clone(&parts.beacons).run(app.signer.clone(), parts.audit.clone());
        spawn_essential("watches held keys", watching, &background, &on_fatal);
        // An operator who asks for the ordinary pause also wants to be asked about floors.
        if config.stand_in.is_some() && config.pause_after_outage != Some(true) {
            let correcting = stuck_floors::correct(app.signer.clone(), parts.audit.clone());
            spawn_essential("corrects floors", correcting, &background, &on_fatal);
        }
        if let (Some(holder), Some(file)) = (&config.keys.threshold, exits_file) {
            let at_start = holder.limits.exits.clone();
            let following = exits::follow(file, at_start, app.signer.clone(), parts.audit.clone());
            spawn_essential("reads the list of exits", following, &background, &on_fatal);
        }

        let Listeners {
            clients,
            requests,
            peer,
            metrics,
        } = listeners;
        let mut tls: Vec<_> = parts
            .listener_tls
            .iter()
            .map(|(name, tls)| (name.to_string(), tls.clone().into()))
            .collect();
        tls.push(("peer-outgoing".to_owned(), parts.peer_tls.clone().into()));
        spawn_essential(
            "watches TLS files",
            reload.watch(tls).run(background.clone()),
            &background,
            &on_fatal,
        );

        if let (Some(audit), Some(settings)) = (&parts.node_audit, &config.audit) {
            let anchoring = audit
                .clone()
                .keep_anchored(cluster.clone(), settings.anchor_interval);
            spawn_essential("anchors the audit log", anchoring, &background, &on_fatal);
        }

        log_started(&config, version);
        Ok(Self {
            cluster,
            keys: parts.keys,
            readiness,
            clients,
            requests,
            peer,
            metrics,
            reload,
            audit: parts.node_audit,
            traces: parts.traces,
            background,
            signing,
            drain_delay: config.api.drain_delay,
            _pid_file: pid_file,
        })
    }

    /// The node's part in the cluster.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Reloads the TLS files and the key manager's token, whether or not they changed. A file that
    /// cannot be used is logged, and its old content stays in effect.
    pub async fn reload_files(&self) {
        self.reload.reload_tls_and_token().await;
    }

    /// Stops in this order: report not ready, transfer leadership, wait for balancers, refuse new
    /// requests, finish those in flight, notify peers, close the storage, close the other
    /// listeners.
    pub async fn stop(self) {
        let started = Instant::now();
        self.readiness.set_stopping();
        self.background.cancel();

        // All listeners are still open: requests that arrive meanwhile wait for the new leader and
        // are signed here.
        self.cluster.step_aside(LEADER_TRANSFER_TIMEOUT).await;
        // Keep serving while balancers see `/ready` fail and send clients elsewhere.
        tokio::time::sleep(self.drain_delay).await;

        // A balancer cuts the connections of a node that no longer answers its checks.
        self.requests.close();
        let time_left = LISTENERS_OPEN_UNTIL.saturating_sub(started.elapsed());
        let _still_busy = tokio::time::timeout(time_left, self.requests.wait()).await;

        // Concurrently, since each may wait for its requests in flight.
        let listeners =
            futures::future::join_all(self.clients.into_iter().map(RunningListener::stop));
        let time_left = LISTENERS_CLOSED_BY.saturating_sub(started.elapsed());
        if tokio::time::timeout(time_left, listeners).await.is_err() {
            tracing::warn!("requests in flight took too long and are aborted");
        }

        self.keys.stop();
        self.signing.cancel();
        if let Some(audit) = &self.audit {
            let _best_effort = audit
                .clone()
                .anchor_now(&self.cluster, FINAL_ANCHOR_TIMEOUT)
                .await;
        }

        // Concurrently, so that a slow trace collector does not use up the shutdown deadline.
        tokio::join!(
            self.cluster.stop_raft(CLUSTER_STOP_TIMEOUT),
            OptionFuture::from(self.traces.map(Traces::flush))
        );

        let close_audit = async {
            self.peer.stop().await;
            if let Some(audit) = self.audit {
                // Nothing can record to the audit any more.
                let _panicked = tokio::task::spawn_blocking(move || audit.close()).await;
            }
        };
        // Concurrently, so that saving a large state keeps neither the peers nor the audit waiting.
        tokio::join!(self.cluster.close_storage(), close_audit);

        if let Some(metrics) = self.metrics {
            metrics.stop().await;
        }
        tracing::info!(milliseconds = started.elapsed().as_millis(), "node stopped");
    }
}

fn take_keyholder_link(config: &Config, parts: &mut Parts) -> Result<Option<KeyholderLink>> {
    let link = |configured| {
        KeyholderLink::new(
            configured,
            parts.keys.clone(),
            &config.node.data_dir,
            parts.audit.clone(),
        )
    };
    parts.keyholder.take().map(link).transpose()
}

fn log_started(config: &Config, version: &str) {
    tracing::info!(
        node = config.node.id,
        name = config.node.name,
        cluster = %config.cluster_id,
        api = %config.api.listener.listen,
        peers = %config.peer.listener.listen,
        version,
        "node started"
    );
}

fn write_pid_file(config: &Config) -> Result<Option<PidFile>> {
    let write = |file: &std::path::Path| {
        PidFile::write(file)
            .with_context(|| format!("node.pid-file: {} cannot be written", file.display()))
    };
    config.node.pid_file.as_deref().map(write).transpose()
}
