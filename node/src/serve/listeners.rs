//! The listeners of a node: API, key manager, administrators, tokens, peers, metrics.

use super::parts::{OnFatal, Parts};
use super::readiness::Readiness;
use super::token::TokenFile;
use super::{assembly, logging, refusals, telemetry};
use crate::config::{Config, Listener, ListenerName};
use consigner_api::{App, KeyManagerListener, KeyManagerProof};
use consigner_base::error::{Context as _, Result};
use consigner_net::tls::ClientAuth;
use consigner_net::{
    Handler, HttpListener, ListenerCounters, ListenerLimits, ListenerOptions, ReloadableTls,
    prometheus,
};
use consigner_raft::PeerService;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The connection limit of the admin and key manager listeners. Operators and their scripts need
/// only a few.
const OPERATOR_CONNECTIONS_MAX: usize = 64;

/// The connection limit of the metrics listener, which serves Prometheus and the occasional
/// operator.
const METRICS_CONNECTIONS_MAX: usize = 64;

/// All listeners of a node.
pub(super) struct Listeners {
    /// The listeners for clients and operators; they close first.
    pub clients: Vec<RunningListener>,
    /// The requests in flight on the listeners that a balancer may serve.
    pub requests: TaskTracker,
    pub peer: RunningListener,
    pub metrics: Option<RunningListener>,
}

/// A listener that serves.
pub(super) struct RunningListener {
    stop: CancellationToken,
    task: JoinHandle<usize>,
}

impl RunningListener {
    /// It is fatal if a listener ends before it is stopped: the node would look alive but answer
    /// nobody.
    fn spawn(
        name: ListenerName,
        socket: HttpListener,
        service: impl Into<Handler>,
        on_fatal: &OnFatal,
    ) -> Self {
        let stop = CancellationToken::new();
        let serving = socket.serve(service, stop.clone());

        let on_fatal = on_fatal.clone();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let result = tokio::spawn(serving).await;
            if !stopped.is_cancelled() {
                on_fatal(&format!(
                    "the {name} listener stopped unexpectedly: {result:?}"
                ));
            }
            result.unwrap_or_default()
        });

        Self { stop, task }
    }

    /// Stops listening and lets requests in flight finish.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        match self.task.await {
            Ok(0) => {}
            Ok(aborted) => tracing::warn!(cut = aborted, "connections were closed forcibly"),
            Err(error) => tracing::error!(%error, "a listener failed"),
        }
    }
}

/// Binds all listeners before any of them serves, so that startup fails cleanly if a port is in
/// use.
pub(super) async fn open_listeners(
    config: &Config,
    parts: &Parts,
    app: &Arc<App>,
    peers: PeerService,
    readiness: &Readiness,
    on_fatal: &OnFatal,
) -> Result<Listeners> {
    let keymanager = config
        .keymanager
        .as_ref()
        .and_then(|keymanager| keymanager.listener.as_ref());
    let mut binder = Binder {
        parts,
        app,
        limits: listener_limits(config),
        counters: Vec::new(),
    };

    let api = binder.bind(&config.api.listener).await?;
    let peer = binder.bind(&config.peer.listener).await?;
    let keymanager = binder.bind_optional(keymanager).await?;
    let admin = binder.bind_optional(config.admin.as_ref()).await?;
    let token_listener = binder.bind_optional(config.token_listener.as_ref()).await?;

    let keys = parts.keys.clone();
    let ready_check = readiness.for_api(move || keys.not_ready_reason());
    let mut metrics = None;
    if let Some(settings) = &config.metrics {
        let socket = binder
            .bind_socket(ListenerName::Metrics, settings.listen, None)
            .await?;
        let scrape = telemetry::before_scrape(
            app.clone(),
            ready_check.clone(),
            parts.node_audit.clone(),
            binder.counters,
        );
        let app = app.clone();
        let ready_check = ready_check.clone();
        let probe = move || consigner_api::check_ready(&app, &ready_check);
        let service = prometheus::service(
            settings.host_allowlist.clone(),
            logging::dropped,
            probe,
            scrape,
        );
        metrics = Some(RunningListener::spawn(
            ListenerName::Metrics,
            socket,
            service,
            on_fatal,
        ));
    }

    let cluster = app.cluster.clone();
    let node_ready = ready_check.clone();
    let readiness = readiness.clone();
    let requests = TaskTracker::new();
    let graceful_close = Arc::new(consigner_api::GracefulClose {
        is_stopping: Box::new(move || readiness.is_stopping()),
        is_ready: Box::new(move || node_ready().is_ok() && cluster.ready().is_ok()),
        requests: requests.clone(),
    });

    let routes = consigner_api::router_with_readiness(app.clone(), ready_check.clone());
    let routes = graceful_close.clone().wrap(routes);
    let mut clients = vec![RunningListener::spawn(
        ListenerName::Api,
        api,
        routes,
        on_fatal,
    )];

    if let Some((socket, listener)) = keymanager {
        let routes = consigner_api::keymanager_router(
            app.clone(),
            keymanager_options(config, listener, parts.token.as_ref()),
        );
        clients.push(RunningListener::spawn(
            listener.section,
            socket,
            routes,
            on_fatal,
        ));
    }

    if let Some((socket, listener)) = admin {
        let routes = consigner_api::admin_router(
            app.clone(),
            listener.host_allowlist.clone(),
            listener.tls.client_auth,
        );
        clients.push(RunningListener::spawn(
            listener.section,
            socket,
            routes,
            on_fatal,
        ));
    }

    if let Some((socket, listener)) = token_listener {
        let routes =
            consigner_api::token_router(app.clone(), listener.host_allowlist.clone(), ready_check);
        let routes = graceful_close.wrap(routes);
        clients.push(RunningListener::spawn(
            listener.section,
            socket,
            routes,
            on_fatal,
        ));
    }

    let peers = peers.with_tunnel_acceptor(peer.tunnel_acceptor());
    let peer = RunningListener::spawn(ListenerName::Peer, peer, peers, on_fatal);
    tokio::spawn(
        peer.stop
            .clone()
            .run_until_cancelled_owned(prometheus::upkeep()),
    );

    Ok(Listeners {
        clients,
        requests,
        peer,
        metrics,
    })
}

/// The limits of each configured listener.
fn listener_limits(config: &Config) -> Vec<(ListenerName, ListenerLimits)> {
    let metrics = config.metrics.as_ref().map(|_| ListenerName::Metrics);
    let names = config
        .listeners()
        .into_iter()
        .map(|listener| listener.section)
        .chain(metrics);
    let mut limits_by_listener: Vec<_> = names
        .map(|name| (name, configured_limits(config, name)))
        .collect();

    ListenerLimits::fit_open_files(
        &mut limits_by_listener
            .iter_mut()
            .map(|(_, limits)| limits)
            .collect::<Vec<_>>(),
    );
    limits_by_listener
}

/// The limits of one listener, before they are reduced to fit the limit on open files.
fn configured_limits(config: &Config, name: ListenerName) -> ListenerLimits {
    match name {
        ListenerName::Api => ListenerLimits {
            idle_timeout: config.api.idle_timeout,
            // A payload of 20 MB must cross a long link in a few round trips.
            http2_stream_window: 4 << 20,
            http2_connection_window: 5 << 20,
            ..with_connection_limit(config.api.connections_max)
        },
        ListenerName::Token => with_connection_limit(config.api.connections_max),
        ListenerName::Peer => ListenerLimits::peer(),
        ListenerName::KeyManager | ListenerName::Admin => {
            with_connection_limit(OPERATOR_CONNECTIONS_MAX)
        }
        ListenerName::Metrics => with_connection_limit(METRICS_CONNECTIONS_MAX),
    }
}

fn with_connection_limit(connections_max: usize) -> ListenerLimits {
    ListenerLimits {
        connections_max,
        ..ListenerLimits::default()
    }
}

/// Binds listeners, and collects their counters for the metrics.
struct Binder<'a> {
    parts: &'a Parts,
    app: &'a Arc<App>,
    limits: Vec<(ListenerName, ListenerLimits)>,
    counters: Vec<(&'static str, Arc<ListenerCounters>)>,
}

impl Binder<'_> {
    async fn bind_optional<'c>(
        &mut self,
        listener: Option<&'c Listener>,
    ) -> Result<Option<(HttpListener, &'c Listener)>> {
        let Some(listener) = listener else {
            return Ok(None);
        };
        Ok(Some((self.bind(listener).await?, listener)))
    }

    async fn bind(&mut self, listener: &Listener) -> Result<HttpListener> {
        let name = listener.section;
        let tls_entry = self
            .parts
            .listener_tls
            .iter()
            .find(|(section, _)| *section == name);
        let (_, tls) = tls_entry
            .with_context(|| format!("the TLS files of the {name} listener were not loaded"))?;

        let socket = self
            .bind_socket(name, listener.listen, Some(tls.clone()))
            .await?;
        Ok(socket.with_balancers(listener.balancers.clone()))
    }

    async fn bind_socket(
        &mut self,
        name: ListenerName,
        addr: SocketAddr,
        tls: Option<Arc<ReloadableTls>>,
    ) -> Result<HttpListener> {
        let rules = self
            .parts
            .address_rules
            .for_listener(name)
            .with_context(|| format!("the {name} listener has no address rules"))?;
        let limits = self
            .limits
            .iter()
            .find(|(section, _)| *section == name)
            .cloned();
        let (_, limits) = limits.with_context(|| format!("the {name} listener has no limits"))?;

        let socket = HttpListener::bind(ListenerOptions {
            name: name.to_string(),
            addr,
            tls,
            limits,
        })
        .await?;

        self.counters.push((name.as_str(), socket.counters()));
        let on_refusal = refusals::record(self.app.clone(), name);
        Ok(socket.with_addresses(rules).on_refusal(on_refusal))
    }
}

/// The authentication and limits of the key manager API's own listener.
fn keymanager_options(
    config: &Config,
    listener: &Listener,
    token: Option<&TokenFile>,
) -> KeyManagerListener {
    let configured_rate = config
        .keymanager
        .as_ref()
        .and_then(|keymanager| keymanager.rate);
    let rate = assembly::keymanager_rate(configured_rate);
    let token = token.map(TokenFile::hash);
    let proof = match (listener.tls.client_auth, token) {
        (ClientAuth::Optional, Some(token)) => KeyManagerProof::Token(token),
        (ClientAuth::Optional, None) => KeyManagerProof::Policy,
        (ClientAuth::Required, token) => KeyManagerProof::AdminCertificate { token },
    };

    KeyManagerListener {
        hosts: listener.host_allowlist.clone(),
        proof,
        rate,
    }
}
