//! Sends a client's request to the nodes and returns the first good response.
//!
//! [`Ranking`] orders the nodes, and [`search`] decides when to ask the next one. This file does the asking.

use super::answer::{AttemptResult, classify};
use super::connections::{self, Connections, Lane, Route};
use super::nodes::{Nodes, Server};
use super::options::ConnectOptions;
use super::pin::SeenInstance;
use super::queue::Class;
use super::ranking::Ranking;
use super::scouts::Scouts;
use super::search::{Found, Reply, Terms, Transport, search};
use super::surface::AllowedRequest;
use super::telemetry;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_net::Response;
use consigner_net::tls::TlsHandle;
use consigner_net::wire::NOT_AS_ADMIN_HEADER;
use consigner_net::wire::PROBER_HEADER;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The size above which a body is an *upload*. Uploads take the bulk lane, because they hold up
/// whatever follows them on their connection.
const UPLOAD_FROM_BYTES: usize = 64 << 10;

/// The extra time that an upload gets for each byte before its node counts as hanging. It
/// corresponds to 8 Mbit/s.
const UPLOAD_TIME_PER_BYTE: Duration = Duration::from_micros(1);

/// A random number that tells this process from other sidecars with the same certificate.
static PROBER_ID: LazyLock<HeaderValue> = LazyLock::new(|| RandomState::new().hash_one(()).into());

/// The dispatcher for the present endpoints, which a reload may replace. A request keeps the one
/// with which it began.
pub(super) type CurrentDispatcher = watch::Receiver<Arc<Dispatcher>>;

/// Sends requests to the nodes.
pub(super) struct Dispatcher {
    pub(super) nodes: Nodes,
    ranking: Mutex<Ranking>,
    connections: Arc<Connections>,
    scouts: [Scouts; Class::ALL.len()],
    /// How many requests of the bulk lane each node has.
    bulk_loads: Vec<AtomicUsize>,
    try_timeout: Duration,
    follow_any: bool,
    may_be_admin: bool,
}

/// A client's request, ready to be forwarded.
pub(super) struct Request {
    pub(super) allowed: AllowedRequest,
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    pub(super) body: Bytes,
    /// For a batch that the sidecar has merged: the body with only one of its keys. It tests
    /// another node without the load of the whole batch.
    pub(super) sample: Option<Bytes>,
}

impl Dispatcher {
    /// Creates a dispatcher for `nodes`, and a handle that watches the certificate files.
    pub(super) fn new(
        nodes: Nodes,
        options: &ConnectOptions,
    ) -> Result<(Arc<Self>, TlsHandle), Error> {
        let (connections, handle) = Connections::new(options.tls.clone())?;
        let dispatcher = Self {
            ranking: Mutex::new(Ranking::new(nodes.len(), options.tie_margin)),
            scouts: Class::ALL.map(|_| Scouts::new(options.try_timeout)),
            bulk_loads: no_loads(&nodes),
            nodes,
            connections: Arc::new(connections),
            try_timeout: options.try_timeout,
            follow_any: options.follow_any,
            may_be_admin: options.may_be_admin,
        };
        Ok((Arc::new(dispatcher), handle))
    }

    /// A dispatcher for other nodes of the same cluster, which shares this one's connections.
    pub(super) fn with_nodes(&self, nodes: Nodes) -> Arc<Self> {
        nodes.pin().inherit(self.nodes.pin());
        Arc::new(Self {
            ranking: Mutex::new(self.ranking.lock().for_nodes(nodes.len())),
            scouts: Class::ALL.map(|_| Scouts::new(self.try_timeout)),
            bulk_loads: no_loads(&nodes),
            nodes,
            connections: self.connections.clone(),
            ..*self
        })
    }

    /// The order in which to ask the nodes.
    pub(super) fn ranked(&self, class: Class) -> Vec<usize> {
        let is_usable = |node| self.nodes.is_usable(node);
        let ranking = self.ranking.lock();
        if class.is_urgent() {
            return ranking.ranked(is_usable, Instant::now());
        }
        let load = |node: usize| self.bulk_loads[node].load(Ordering::Relaxed);
        ranking.ranked_for_bulk(is_usable, load, Instant::now())
    }

    pub(super) fn has_distant_node(&self) -> bool {
        self.ranking.lock().has_distant_node()
    }

    pub(super) fn record_role(&self, node: usize, is_ready: bool, is_leader: bool) {
        self.ranking.lock().record_role(node, is_ready, is_leader);
    }

    pub(super) fn is_connected(&self, node: usize, lane: Lane) -> bool {
        let channel = self.connections.get_present(self.nodes.server(node), lane);
        channel.is_ok_and(|channel| channel.is_connected())
    }

    /// Returns the response to a `GET` on this lane, and how long it took.
    pub(super) async fn get(
        &self,
        node: usize,
        lane: Lane,
        path: &str,
        deadline: Duration,
    ) -> Result<(Response, Duration), Error> {
        // The first lookup of a name does not count against the deadline.
        let server = self.nodes.server(node);
        let lookup = consigner_base::dial::prepare(&server.to_string()).await;
        lookup.with_context(|| format!("{server}: cannot connect"))?;

        let began = Instant::now();
        let channel = self.connections.get_present(server, lane);
        // A single endpoint may be a balancer, which leads to a node of its own choice.
        let prober = (self.nodes.len() > 1).then(|| (PROBER_HEADER, PROBER_ID.clone()));
        let response = connections::send(
            channel,
            Method::GET,
            path,
            prober.as_slice(),
            Bytes::new(),
            deadline,
        );
        Ok((response.await?, began.elapsed()))
    }

    /// Probes one node, and records its round trip and its cluster.
    pub(super) async fn probe(
        &self,
        node: usize,
        path: &str,
        deadline: Duration,
    ) -> Result<StatusCode, Error> {
        let answer = self.get(node, Lane::Express, path, deadline).await;
        let seen = match &answer {
            Ok((response, took)) => {
                self.ranking.lock().record_round_trip(node, *took);
                SeenInstance::of(&response.headers)
            }
            Err(_) => SeenInstance::Silent,
        };
        self.nodes.record_instance(node, seen);

        Ok(answer?.0.status)
    }

    /// Tries the nodes until one returns a usable response or `deadline` passes. If none does,
    /// returns the last refusal or 5xx, or failing that an error that says why each node failed.
    pub(super) async fn ask(
        &self,
        request: &Request,
        class: Class,
        deadline: Instant,
    ) -> Result<Response, String> {
        if !self.nodes.pin().wait_until_all_probed(deadline).await {
            return Err(
                "the sidecar has just started and has not yet probed every endpoint".to_owned(),
            );
        }

        let dispatch = Dispatch {
            dispatcher: self,
            request,
            class,
            deadline,
            notes: Mutex::default(),
        };
        let terms = Terms {
            retry: request.allowed.retry,
            silence: self.try_timeout / 4,
            patience: dispatch.patience(),
            deadline,
        };
        match search(&dispatch, &self.scouts[class as usize], terms).await {
            Some(found) => Ok(dispatch.learn_from(found)),
            None => dispatch.give_up(),
        }
    }

    /// Records which cluster the node belongs to, and classifies its response. A signature from
    /// another cluster must never be passed on, even if the node changed clusters since its last
    /// probe.
    fn check_cluster_and_classify(
        &self,
        node: usize,
        response: Response,
        path: &str,
    ) -> AttemptResult {
        let seen = SeenInstance::of(&response.headers);
        self.nodes.record_instance(node, seen);
        if self.nodes.pin().accepts(seen) {
            classify(response, path)
        } else {
            AttemptResult::Foreign
        }
    }
}

fn no_loads(nodes: &Nodes) -> Vec<AtomicUsize> {
    (0..nodes.len()).map(|_| AtomicUsize::new(0)).collect()
}

/// An attempt that is under way. It is counted when it ends or is dropped.
struct UnderWay<'a> {
    outcome: &'static str,
    load: Option<&'a AtomicUsize>,
}

impl<'a> UnderWay<'a> {
    fn begin(load: Option<&'a AtomicUsize>) -> Self {
        if let Some(load) = load {
            load.fetch_add(1, Ordering::Relaxed);
        }
        Self {
            outcome: "dropped",
            load,
        }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        telemetry::count_attempt(self.outcome);
        if let Some(load) = self.load {
            load.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// One request in flight.
struct Dispatch<'r> {
    dispatcher: &'r Dispatcher,
    request: &'r Request,
    class: Class,
    deadline: Instant,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    /// Redirect targets that are not configured endpoints. Their indices continue after those of
    /// the configured nodes.
    extra_servers: Vec<Server>,
    /// The last refusal or 5xx, which is passed on if nothing better comes.
    last_error_response: Option<Response>,
    /// Why each node that was asked has failed, by index. `None` while the node's answer is still awaited.
    reasons: BTreeMap<usize, Option<String>>,
}

impl Transport for Dispatch<'_> {
    type Answer = Response;

    fn routes(&self) -> Vec<Route> {
        let order = self.dispatcher.ranked(self.class);
        order.into_iter().map(|node| self.route(node)).collect()
    }

    fn round_trip(&self, node: usize) -> Duration {
        self.dispatcher.ranking.lock().round_trip(node)
    }

    async fn ping(&self, route: Route) -> bool {
        let server = self.server(route.node);
        let connections = &self.dispatcher.connections;
        let ping = async |lane, number| match connections.get(&server, lane, number) {
            Ok(channel) => channel.ping(self.time_left()).await,
            Err(_) => false,
        };

        // A ping waits behind an upload on its connection, so the node may answer on another.
        let is_uploading =
            self.is_upload() && self.notes.lock().reasons.get(&route.node) == Some(&None);
        tokio::select! {
            is_living = ping(self.lane(), route.connection) => is_living,
            true = ping(Lane::Express, connections.present(&server, Lane::Express)), if is_uploading => true,
        }
    }

    fn has_sample(&self) -> bool {
        self.request.sample.is_some()
    }

    async fn ask_sample(&self, route: Route) -> bool {
        let Some(sample) = &self.request.sample else {
            return false;
        };
        let result = self.send(route, sample, true).await;
        matches!(result, AttemptResult::Answered(_))
    }

    async fn ask(&self, route: Route, is_hedge: bool) -> Reply<Response> {
        let server = self.server(route.node);
        self.notes.lock().reasons.insert(route.node, None);
        let result = self.send(route, &self.request.body, is_hedge).await;

        let keep = |response: Response| {
            let reason = format!("https://{server} answered {}", response.status);
            self.notes.lock().last_error_response = Some(response);
            reason
        };
        let (reply, reason) = match result {
            AttemptResult::Answered(response) => return Reply::Answered(response),
            AttemptResult::Redirected(target) => match self.register_redirect_target(&target) {
                Some(node) => (
                    Reply::Redirected(self.route(node)),
                    format!("https://{server} redirects to {target}"),
                ),
                None => (
                    Reply::Failed,
                    format!("https://{server} redirects to {target}, which is not an --endpoint"),
                ),
            },
            AttemptResult::Refused(response) => (Reply::Refused, keep(response)),
            AttemptResult::Unavailable(response) => (Reply::Failed, keep(response)),
            AttemptResult::Foreign => (
                Reply::Failed,
                format!(
                    "the responses of https://{server} do not identify it as part of the expected cluster"
                ),
            ),
            AttemptResult::Failed(reason) => (Reply::Failed, format!("https://{reason}")),
        };
        self.notes.lock().reasons.insert(route.node, Some(reason));
        reply
    }
}

impl Dispatch<'_> {
    const fn is_upload(&self) -> bool {
        self.request.body.len() > UPLOAD_FROM_BYTES
    }

    const fn lane(&self) -> Lane {
        if self.is_upload() {
            Lane::Bulk
        } else {
            self.class.lane()
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// How long a node that answers pings has this request to itself.
    ///
    /// An upload gets longer, because a copy to another node would slow it down. But the extension
    /// leaves half of the remaining time for such a copy.
    fn patience(&self) -> Duration {
        let try_timeout = self.dispatcher.try_timeout;
        let bytes = u32::try_from(self.request.body.len()).unwrap_or(u32::MAX);
        let for_upload = (try_timeout + UPLOAD_TIME_PER_BYTE * bytes).min(self.time_left() / 2);
        try_timeout.max(for_upload)
    }

    fn route(&self, node: usize) -> Route {
        let connections = &self.dispatcher.connections;
        let connection = connections.present(&self.server(node), self.lane());
        Route { node, connection }
    }

    async fn send(&self, route: Route, body: &Bytes, is_hedge: bool) -> AttemptResult {
        let dispatcher = self.dispatcher;
        if dispatcher.nodes.pin().is_foreign(route.node) {
            return AttemptResult::Foreign;
        }

        let load = dispatcher.bulk_loads.get(route.node);
        let mut under_way = UnderWay::begin(load.filter(|_| self.lane() == Lane::Bulk));
        if is_hedge {
            telemetry::count_hedge("begun");
        }

        let mut headers = self.request.headers.clone();
        headers.extend(dispatcher.nodes.pin().header());
        if !dispatcher.may_be_admin {
            headers.push((NOT_AS_ADMIN_HEADER, HeaderValue::from_static("1")));
        }

        let AllowedRequest { method, path, .. } = &self.request.allowed;
        let channel =
            dispatcher
                .connections
                .get(&self.server(route.node), self.lane(), route.connection);
        let body = body.clone();
        let sent = connections::send(
            channel,
            method.clone(),
            path,
            &headers,
            body,
            self.time_left(),
        );
        let result = match sent.await {
            Ok(response) => dispatcher.check_cluster_and_classify(route.node, response, path),
            Err(error) => AttemptResult::Failed(one_line(&error)),
        };

        under_way.outcome = match &result {
            AttemptResult::Answered(_) => "answered",
            AttemptResult::Redirected(_) => "redirected",
            AttemptResult::Refused(_) => "refused",
            AttemptResult::Unavailable(_) => "unavailable",
            AttemptResult::Failed(_) | AttemptResult::Foreign => "failed",
        };
        result
    }

    /// Returns the answer, and records the result of the search for later requests: the connection that
    /// answered becomes the present one, and the nodes that were passed over are ranked last.
    fn learn_from(&self, found: Found<Response>) -> Response {
        let Route { node, connection } = found.route;
        let connections = &self.dispatcher.connections;
        connections.set_present(&self.server(node), self.lane(), connection);
        for node in found.passed_over {
            let mut ranking = self.dispatcher.ranking.lock();
            ranking.record_failure(node, Instant::now());
        }
        if found.is_hedge {
            telemetry::count_hedge("won");
        }
        found.answer
    }

    /// The node index of a redirect's target, or `None` if the redirect may not be followed. With
    /// `follow_any`, a target that is not an endpoint is given a new index.
    fn register_redirect_target(&self, server: &Server) -> Option<usize> {
        let nodes = &self.dispatcher.nodes;
        if let Some(endpoint) = nodes.index_of(server) {
            return Some(endpoint);
        }
        if !self.dispatcher.follow_any {
            return None;
        }

        let extra_servers = &mut self.notes.lock().extra_servers;
        if !extra_servers.contains(server) {
            extra_servers.push(server.clone());
        }
        let position = extra_servers.iter().position(|known| known == server)?;
        Some(nodes.len() + position)
    }

    fn server(&self, node: usize) -> Server {
        let nodes = &self.dispatcher.nodes;
        match node.checked_sub(nodes.len()) {
            Some(extra) => self.notes.lock().extra_servers[extra].clone(),
            None => nodes.server(node).clone(),
        }
    }

    fn give_up(self) -> Result<Response, String> {
        let reasons = std::mem::take(&mut self.notes.lock().reasons);
        let reasons = reasons.into_iter().map(|(node, reason)| {
            reason
                .unwrap_or_else(|| format!("https://{} did not answer in time", self.server(node)))
        });
        let reasons = reasons.collect::<Vec<_>>().join("; ");

        let Some(response) = self.notes.into_inner().last_error_response else {
            return Err(reasons);
        };
        tracing::debug!(
            path = self.request.allowed.path,
            reasons,
            "no node could serve the request; returning the last error response"
        );
        Ok(response)
    }
}
