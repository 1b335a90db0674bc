//! The doors of a node: API, key manager, administrators, tokens, peers, metrics.
//!
//! In: configuration and the services behind the doors. Out: open doors that serve until they are stopped.

use super::audit::{self, NodeAudit};
use super::farewell::{Farewell, IsReady};
use super::perimeter::Perimeter;
use super::readiness::Readiness;
use super::telemetry;
use super::token::TokenFile;
use super::{OnFatal, ServeError, assembly, refusals};
use crate::config::{Config, Listener};
use consigner_api::audit::Auditor;
use consigner_api::{AdminDoor, AdminProof, App, KeyManagerDoor, KeyManagerProof, TokenDoor};
use consigner_net::door::{AddressRules, Balancers, Door, DoorConfig, DoorCounters, DoorLimits};
use consigner_net::tls::{ClientAuth, TlsHandle};
use consigner_net::{DoorError, ReloadableTls, prometheus};
use consigner_raft::PeerService;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Operators and their scripts: a few connections at one time.
const OPERATOR_CONNECTIONS_MAX: usize = 64;

/// Prometheus, and somebody who looks.
const METRICS_CONNECTIONS_MAX: usize = 64;

/// All doors of a node.
pub(super) struct Doors {
    /// Those through which clients and operators ask; they close first.
    pub asked: Vec<Serving>,
    pub peer: Serving,
    pub metrics: Option<Serving>,
    /// The certificates of the doors, to be reloaded.
    pub tls: Vec<(String, TlsHandle)>,
}

/// A door that serves.
pub(super) struct Serving {
    stop: CancellationToken,
    task: JoinHandle<usize>,
}

impl Serving {
    /// Spawns a door. One that ends before it is told to leaves a node that looks alive and answers nobody: fatal.
    fn spawn<F>(name: &'static str, on_fatal: &OnFatal, serve: impl FnOnce(CancellationToken) -> F) -> Self
    where
        F: Future<Output = usize> + Send + 'static,
    {
        let stop = CancellationToken::new();
        let serving = serve(stop.clone());
        let (on_fatal, stopped) = (OnFatal::clone(on_fatal), stop.clone());
        let task = tokio::spawn(async move {
            let ended = tokio::spawn(serving).await;
            if !stopped.is_cancelled() {
                on_fatal(&format!("the {name} door ended: {ended:?}"));
            }
            ended.unwrap_or_default()
        });
        Self { stop, task }
    }

    /// Stops listening and lets requests in flight finish.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        match self.task.await {
            Ok(0) => {}
            Ok(cut) => tracing::warn!(cut, "connections were cut"),
            Err(error) => tracing::error!(%error, "a door ended badly"),
        }
    }
}

/// What the doors need beside the configuration.
pub(super) struct Behind<'a> {
    pub(super) app: &'a Arc<App>,
    pub(super) peers: PeerService,
    pub(super) tls: &'a [(&'static str, Arc<ReloadableTls>)],
    pub(super) perimeter: &'a Perimeter,
    pub(super) token: Option<&'a TokenFile>,
    pub(super) readiness: &'a Readiness,
    pub(super) audit: Option<&'a Arc<NodeAudit>>,
    pub(super) on_fatal: &'a OnFatal,
}

/// Binds all doors before the first one serves, so that a taken port stops the start.
pub(super) async fn open_doors(config: &Config, behind: Behind<'_>) -> Result<Doors, ServeError> {
    let Behind { app, peers, tls, perimeter, token, audit, readiness, on_fatal } = behind;
    let mut opening = Opening { audit: &app.audit, tls, counters: Vec::new() };
    let api = opening.api(config, perimeter).await?;
    let peer = opening.peer(config, perimeter).await?;
    let own = config.keymanager.as_ref().and_then(|keymanager| keymanager.listener.as_ref());
    let keymanager = opening.own("keymanager", own, &perimeter.keymanager.rules, OPERATOR_CONNECTIONS_MAX).await?;
    let admin = opening.own("admin", config.admin.as_ref(), &perimeter.admin.rules, OPERATOR_CONNECTIONS_MAX).await?;
    let (own, connections) = (config.token_door.as_ref(), config.api.connections_max);
    let token_door = opening.own("token-door", own, &perimeter.token_door.rules, connections).await?;
    let Opening { counters, .. } = opening;

    let custody = app.custody.clone();
    let ready = readiness.for_api(move || custody.not_ready());
    let metrics = serve_metrics(config, app, counters, perimeter, audit, ready.clone(), on_fatal).await?;
    let (cluster, node_ready) = (app.cluster.clone(), ready.clone());
    let is_ready: IsReady = Arc::new(move || node_ready().is_ok() && cluster.ready().is_ok());
    let routes = consigner_api::router_with_readiness(app.clone(), ready.clone());
    let routes = Farewell::new(routes, readiness.clone(), is_ready.clone());
    let mut asked = vec![Serving::spawn("api", on_fatal, |stop| api.serve(routes, stop))];
    if let Some((door, own)) = keymanager {
        let routes = consigner_api::keymanager_router(app.clone(), keymanager_door(config, own, token));
        asked.push(Serving::spawn("keymanager", on_fatal, |stop| door.serve(routes, stop)));
    }
    if let Some((door, own)) = admin {
        let proof = if is_optional(own) { AdminProof::Optional } else { AdminProof::Certificate };
        let routes = consigner_api::admin_router(app.clone(), AdminDoor { hosts: own.host_allowlist.clone(), proof });
        asked.push(Serving::spawn("admin", on_fatal, |stop| door.serve(routes, stop)));
    }
    if let Some((door, own)) = token_door {
        let hosts = own.host_allowlist.clone();
        let routes = consigner_api::token_router(app.clone(), TokenDoor { hosts }, ready);
        let routes = Farewell::new(routes, readiness.clone(), is_ready);
        asked.push(Serving::spawn("token-door", on_fatal, |stop| door.serve(routes, stop)));
    }
    let peers = peers.with_entrance(peer.entrance());
    let peer = Serving::spawn("peer", on_fatal, |stop| {
        // Also where nobody reads metrics: what is recorded is kept until then.
        tokio::spawn(stop.clone().run_until_cancelled_owned(prometheus::upkeep()));
        peer.serve(peers, stop)
    });
    let tls = tls.iter().map(|(door, tls)| ((*door).to_owned(), tls.clone().into())).collect();
    Ok(Doors { asked, peer, metrics, tls })
}

/// What every door is opened with, and what is collected meanwhile.
struct Opening<'a> {
    audit: &'a Auditor,
    tls: &'a [(&'static str, Arc<ReloadableTls>)],
    counters: Vec<(&'static str, Arc<DoorCounters>)>,
}

impl Opening<'_> {
    async fn api(&mut self, config: &Config, perimeter: &Perimeter) -> Result<Door, ServeError> {
        let limits = DoorLimits {
            connections_max: config.api.connections_max,
            idle_timeout: config.api.idle_timeout,
            ..DoorLimits::default()
        };
        let addr = config.api.listener.listen;
        let rules = perimeter.api.rules.clone();
        Ok(self
            .bind("api", addr, Some(self.tls_of("api")?), limits, rules, config.api.listener.balancers.clone())
            .await?)
    }

    async fn peer(&mut self, config: &Config, perimeter: &Perimeter) -> Result<Door, ServeError> {
        let (addr, rules) = (config.peer.listener.listen, perimeter.peer.clone());
        Ok(self.bind("peer", addr, Some(self.tls_of("peer")?), DoorLimits::peer(), rules, None).await?)
    }

    async fn own<'c>(
        &mut self,
        name: &'static str,
        own: Option<&'c Listener>,
        rules: &Arc<AddressRules>,
        connections_max: usize,
    ) -> Result<Option<(Door, &'c Listener)>, ServeError> {
        let Some(own) = own else { return Ok(None) };
        let limits = DoorLimits { connections_max, ..DoorLimits::default() };
        let door =
            self.bind(name, own.listen, Some(self.tls_of(name)?), limits, rules.clone(), own.balancers.clone()).await?;
        Ok(Some((door, own)))
    }

    fn tls_of(&self, door: &'static str) -> Result<Arc<ReloadableTls>, ServeError> {
        let found = self.tls.iter().find(|(section, _)| *section == door);
        found.map(|(_, tls)| tls.clone()).ok_or(ServeError::NoTls(door))
    }

    async fn bind(
        &mut self,
        name: &'static str,
        addr: SocketAddr,
        tls: Option<Arc<ReloadableTls>>,
        limits: DoorLimits,
        rules: Arc<AddressRules>,
        balancers: Option<Balancers>,
    ) -> Result<Door, DoorError> {
        let door = Door::bind(DoorConfig { name: name.to_owned(), addr, tls, limits }).await?;
        let door = door.with_addresses(rules).on_refusal(refusals::to_audit(self.audit.clone(), name));
        self.counters.push((name, door.counters()));
        Ok(door.with_balancers(balancers))
    }
}

fn is_optional(own: &Listener) -> bool {
    own.tls.client_auth == ClientAuth::Optional
}

/// What the key manager API's own listener asks of its callers.
fn keymanager_door(config: &Config, own: &Listener, token: Option<&TokenFile>) -> KeyManagerDoor {
    let rate = assembly::keymanager_rate(config.keymanager.as_ref().and_then(|keymanager| keymanager.rate));
    let token = token.map(TokenFile::hash);
    let proof = match (is_optional(own), token) {
        (true, Some(token)) => KeyManagerProof::Token(token),
        (true, None) => KeyManagerProof::Policy,
        (false, token) => KeyManagerProof::AdminCertificate { token },
    };
    KeyManagerDoor { hosts: own.host_allowlist.clone(), proof, rate }
}

async fn serve_metrics(
    config: &Config,
    app: &Arc<App>,
    doors: Vec<(&'static str, Arc<DoorCounters>)>,
    perimeter: &Perimeter,
    audit: Option<&Arc<NodeAudit>>,
    ready: consigner_api::NodeReadiness,
    on_fatal: &OnFatal,
) -> Result<Option<Serving>, ServeError> {
    let Some(metrics) = &config.metrics else { return Ok(None) };
    let mut opening = Opening { audit: &app.audit, tls: &[], counters: doors };
    let limits = DoorLimits { connections_max: METRICS_CONNECTIONS_MAX, ..DoorLimits::default() };
    let rules = perimeter.metrics.rules.clone();
    let door = opening.bind("metrics", metrics.listen, None, limits, rules, None).await?;
    prometheus::recorder();
    consigner_api::describe_metrics();
    telemetry::describe();
    telemetry::record_cluster(config.cluster_id);
    audit::describe();
    let (app, doors, audit) = (app.clone(), opening.counters, audit.cloned());
    let idle = consigner_api::IdleGauges::default();
    let before = move || {
        consigner_api::record_gauges(&app);
        consigner_api::record_ready(&app, &ready);
        telemetry::record_keyring(&app.keyring);
        telemetry::record_custody(&app.custody.status());
        audit.iter().for_each(|audit| audit.record());
        doors.iter().for_each(|(door, counters)| counters.record(door));
        idle.record(&app)
    };
    let service = prometheus::service(metrics.host_allowlist.clone(), super::logging::dropped, before);
    Ok(Some(Serving::spawn("metrics", on_fatal, |stop| door.serve(service, stop))))
}
