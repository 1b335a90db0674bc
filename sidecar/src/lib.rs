//! `consigner connect`: the sidecar beside a validator client that has no client certificate.
//!
//! A validator client knows one signer's URL, but a cluster has several nodes, any of which may
//! fail. The sidecar is that URL. It forwards each request to the best node over mutual TLS, and to
//! another node if the first does not answer.
//!
//! ```text
//! validator client --plain HTTP, loopback--> listen | unix -> service -> dispatch --mutual TLS--> nodes
//!                                                                |          |  ^
//!                                                             surface   search ranking <- ping
//! ```
//!
//! | module | what it owns |
//! |---|---|
//! | `options`, `listen`, `unix` | the settings, and the listeners without TLS |
//! | `surface` | which requests are forwarded |
//! | `service` | HTTP towards the client, limits |
//! | `queue` | the order of priority, and how many requests may wait or be at the nodes |
//! | `burst` | merges equal votes into batches |
//! | `ranking` | which node to ask first; pure |
//! | `search`, `scouts` | when to ask another one, and how many requests may do so |
//! | `dispatch`, `connections`, `answer` | send the attempts and classify the answers |
//! | `keymanager`, `credential` | calls of the key manager API, which are never repeated |
//! | `nodes`, `ping` | which nodes answer, and how soon |
//! | `supervisor`, `handover` | the port that systemd holds, and a stop that loses nothing |
//! | `telemetry`, `exporter` | the metrics, and their listener |
//! | `pin` | keeps to one cluster |
//!
//! Retrying a signing request is safe: the cluster returns the same signature for a root that it
//! has signed, and refuses a conflicting one. The sidecar holds no validator key and checks no
//! message; only the cluster does slashing protection.

mod answer;
mod burst;
mod connections;
mod credential;
mod dispatch;
mod exporter;
mod handover;
mod keymanager;
mod limits;
mod listen;
mod nodes;
mod options;
mod pin;
mod ping;
mod queue;
mod ranking;
mod scouts;
mod search;
mod service;
mod supervisor;
mod surface;
mod telemetry;
#[cfg(test)]
mod tests;
mod unix;

pub use credential::CredentialFiles;
pub use listen::Listen;
pub use options::{ConnectError, ConnectOptions, KeyManagerOptions, MetricsOptions};

use consigner_base::error::{Context as _, Error};
use consigner_net::tls::TlsHandle;
use consigner_net::{TlsWatcher, prometheus};
use dispatch::{CurrentDispatcher, Dispatcher};
use exporter::Exporter;
use handover::Handover;
use keymanager::KeyManager;
use limits::Limits;
use listen::Bound;
use nodes::Nodes;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const KEEPS_ENDPOINTS: &str = "keeping the former endpoints: correct the profile, and send SIGHUP again. After a \
     restore, restart the sidecar";

/// A running sidecar. Its addresses hold the ports that were actually bound.
pub struct Sidecar {
    /// Where validator clients connect.
    pub listen: Listen,
    /// Where the key manager API is served.
    pub key_manager_listen: Option<Listen>,
    exporter: Option<Exporter>,
    dispatcher: watch::Sender<Arc<Dispatcher>>,
    /// The probes of the present endpoints.
    probes: JoinSet<()>,
    key_manager: Option<Arc<KeyManager>>,
    tls_watcher: Arc<TlsWatcher>,
    /// The handover of the signing listener, if systemd keeps its port open after this process
    /// ends.
    handover: Option<Handover>,
    stop: CancellationToken,
    /// The listener tasks, which finish once `stop` is cancelled.
    listeners: JoinSet<usize>,
    /// Background tasks that never finish on their own. They are aborted on drop.
    _loops: JoinSet<()>,
}

impl Sidecar {
    /// Binds all listeners, then serves.
    pub async fn start(options: ConnectOptions) -> Result<Self, ConnectError> {
        options.check()?;
        let nodes = Nodes::new(&options.endpoints).map_err(bad_endpoint)?;
        let (first, signing_tls) = Dispatcher::new(nodes, &options)?;
        let dispatcher = watch::Sender::new(first.clone());

        let ConnectOptions {
            listen,
            hosts,
            deadline,
            ..
        } = options;
        let key_manager_addr = options
            .key_manager
            .as_ref()
            .map(|manager| manager.listen.clone());
        let key_manager = options
            .key_manager
            .map(|manager| make_key_manager(manager, dispatcher.subscribe()))
            .transpose()?;
        let (key_manager, key_manager_tls) = key_manager.unzip();
        let shares_listener = key_manager_addr
            .as_ref()
            .is_some_and(|address| address.is_same(&listen));

        let mut handles = vec![("connect".to_owned(), signing_tls)];
        handles.extend(key_manager_tls.map(|handle| ("keymanager".to_owned(), handle)));
        let tls_watcher = TlsWatcher::new(handles, |reload| {
            telemetry::count_reload(reload.result.is_ok())
        });

        let longest_deadline = deadline.max(keymanager::DEADLINE);
        let signing_deadline = if shares_listener {
            longest_deadline
        } else {
            deadline.max(queue::PAYLOAD_DEADLINE)
        };
        let limits = Limits::within(options.memory_limit);
        let (signing_listener, is_port_held) =
            Bound::supervised("connect", listen, &limits.listener, signing_deadline).await?;
        let key_manager_listener = match key_manager_addr {
            Some(address) if !shares_listener => {
                Some(Bound::new("keymanager", address, &limits.listener, longest_deadline).await?)
            }
            _ => None,
        };

        let listen = signing_listener.listen();
        let key_manager_listen = key_manager.as_ref().map(|_| {
            key_manager_listener
                .as_ref()
                .unwrap_or(&signing_listener)
                .listen()
        });

        let stop = CancellationToken::new();
        let mut listeners = JoinSet::new();
        let mut spawn_listener = |listener: Bound, signing, key_manager| {
            let hosts = matches!(listener, Bound::Tcp(_)).then(|| hosts.clone());
            let handover = Handover::new(stop.clone());
            let service = service::new(
                dispatcher.subscribe(),
                &limits,
                handover.clone(),
                signing,
                key_manager,
                hosts,
                deadline,
            );
            listeners.spawn(listener.serve(service, handover.closing.clone(), stop.clone()));
            handover
        };

        let handover = spawn_listener(
            signing_listener,
            true,
            key_manager.clone().filter(|_| shares_listener),
        );
        if let Some(listener) = key_manager_listener {
            spawn_listener(listener, false, key_manager.clone());
        }

        let mut loops = JoinSet::new();
        loops.spawn(tls_watcher.clone().run(stop.clone()));
        loops.spawn(supervisor::report_to_watchdog());
        loops.spawn(prometheus::upkeep());

        let mut sidecar = Self {
            listen,
            key_manager_listen,
            exporter: None,
            dispatcher,
            probes: ping::keep_warm(&first),
            key_manager,
            tls_watcher,
            handover: is_port_held.then_some(handover),
            stop,
            listeners,
            _loops: loops,
        };
        sidecar.serve_metrics(options.metrics).await?;
        Ok(sidecar)
    }

    /// Where metrics are read.
    pub fn metrics(&self) -> Option<SocketAddr> {
        self.exporter.as_ref().map(|exporter| exporter.addr)
    }

    /// Serves the metrics with these `options` from now on, or stops serving them if there are
    /// none.
    pub async fn serve_metrics(&mut self, options: Option<MetricsOptions>) -> Result<(), Error> {
        let is_outdated = |exporter: &mut Exporter| {
            options
                .as_ref()
                .is_none_or(|new| !new.is_same(&exporter.options))
        };
        if let Some(exporter) = self.exporter.take_if(is_outdated) {
            exporter.stop().await;
        }
        let Some(options) = options.filter(|_| self.exporter.is_none()) else {
            return Ok(());
        };

        let is_optional = options.callers.is_some();
        match Exporter::start(options, self.dispatcher.subscribe()).await {
            Ok(exporter) => self.exporter = Some(exporter),
            Err(error) if is_optional => {
                tracing::warn!(%error, "no metrics are served; --metrics-listen chooses another address");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The number of distinct endpoints.
    pub fn node_count(&self) -> usize {
        self.dispatcher.borrow().nodes.len()
    }

    /// Switches to the endpoints of `options`, unless only the former ones reach the cluster. The
    /// new endpoints are probed before the switch, so that no request waits for their first probe.
    pub async fn change_endpoints(&mut self, options: &ConnectOptions) -> Result<(), ConnectError> {
        let nodes = Nodes::new(&options.endpoints).map_err(bad_endpoint)?;
        let former = self.dispatcher.borrow().clone();
        if nodes.has_same_servers(&former.nodes) {
            return Ok(());
        }

        let next = former.with_nodes(nodes);
        ping::probe_all(&next).await;
        if former.nodes.check_any_up().is_ok() {
            next.nodes.check_any_up().map_err(Error::new)?;
        }

        if let Some((manager, options)) =
            self.key_manager.as_ref().zip(options.key_manager.as_ref())
        {
            manager.set_nodes(Nodes::new(&options.endpoints).map_err(bad_endpoint)?);
        }
        self.probes = ping::keep_warm(&next);
        self.dispatcher.send_replace(next);
        telemetry::clear_gauges(&former.nodes);
        tracing::info!(
            endpoints = options.endpoints.join(","),
            "the endpoints have changed"
        );
        Ok(())
    }

    /// Reloads the certificates and the token. Signing and the key manager API reload separately,
    /// and each keeps its old credentials if one of its files is invalid. Requests in flight keep
    /// their connections.
    pub async fn reload(&self) -> Result<(), String> {
        self.tls_watcher
            .reload_now()
            .await
            .into_iter()
            .try_for_each(|reload| reload.result)
    }

    /// Stops listening and lets requests in flight finish within their deadline.
    pub async fn stop(mut self) {
        if let Some(handover) = &self.handover {
            handover.prepare().await;
        }
        self.stop.cancel();
        while let Some(result) = self.listeners.join_next().await {
            match result {
                Ok(0) => {}
                Ok(cut) => tracing::warn!(
                    cut,
                    "closed connections that were still open at the shutdown deadline"
                ),
                Err(error) => tracing::error!(%error, "a listener failed"),
            }
        }
        if let Some(exporter) = self.exporter {
            exporter.stop().await;
        }
    }

    async fn reconfigure(&mut self, options: ConnectOptions) -> Result<(), ConnectError> {
        let changed = self.change_endpoints(&options).await;
        self.serve_metrics(options.metrics).await?;
        changed
    }
}

/// Serves until SIGTERM or SIGINT, then drains; reads certificates and options again on SIGHUP.
/// Calls `announce` once it serves.
pub async fn until_stopped(
    options: ConnectOptions,
    read_again: impl Fn() -> Result<ConnectOptions, ConnectError>,
    announce: impl FnOnce(&Sidecar),
) -> Result<(), ConnectError> {
    let listen_for = |kind| signal(kind).context("cannot install signal handlers");
    let mut terminate = listen_for(SignalKind::terminate())?;
    let mut interrupt = listen_for(SignalKind::interrupt())?;
    let mut hang_up = listen_for(SignalKind::hangup())?;

    let mut sidecar = Sidecar::start(options).await?;
    announce(&sidecar);

    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hang_up.recv() => {
                // The watcher logs the outcome.
                drop(sidecar.reload().await);
                let changed = match read_again() {
                    Ok(options) => sidecar.reconfigure(options).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = changed {
                    tracing::error!(%error, "{KEEPS_ENDPOINTS}");
                }
            }
            _ = sidecar.listeners.join_next() => return Err(Error::new("a listener ended unexpectedly").into()),
        }
    }

    tracing::info!("stopping");
    sidecar.stop().await;
    Ok(())
}

fn make_key_manager(
    options: KeyManagerOptions,
    signing: CurrentDispatcher,
) -> Result<(Arc<KeyManager>, TlsHandle), ConnectError> {
    let nodes = Nodes::new(&options.endpoints).map_err(bad_endpoint)?;
    Ok(KeyManager::new(
        nodes,
        signing,
        options.credential,
        options.accept_deleted,
        options.import_refusal,
    )?)
}

fn bad_endpoint(url: String) -> ConnectError {
    ConnectError::Usage(format!("endpoint \"{url}\" is not https://HOST[:PORT]"))
}
