//! Sends a client's request to the nodes and returns the first good response.
//!
//! [`Plan`] decides whom to ask and when; this file asks, classifies the answers and updates
//! [`Nodes`]. Attempts that lose are dropped, which closes their connections.

use super::nodes::{Nodes, Server};
use super::options::ConnectOptions;
use super::pin::SeenInstance;
use super::plan::{Attempt, NextStep, Plan};
use super::queue::{Class, Place};
use super::retry_budget::RetryBudget;
use super::surface::AllowedRequest;
use super::telemetry;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_net::tls::{ALPN_API, Expiry, LoadedClient, TlsHandle};
use consigner_net::wire::NOT_AS_ADMIN_HEADER;
use consigner_net::{ClientError, ClientTls, HttpsClient, Response};
use futures::stream::{FuturesUnordered, StreamExt as _};
use http::header::LOCATION;
use http::{HeaderName, HeaderValue, Method, StatusCode, Uri};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const BATCH_PATH: &str = "/api/v1/eth2/sign";

/// The dispatcher of the present endpoints. A request keeps the one with which it began.
pub(super) type CurrentDispatcher = watch::Receiver<Arc<Dispatcher>>;

/// Sends requests to the nodes.
pub(super) struct Dispatcher {
    pub(super) nodes: Nodes,
    /// Replaced as a whole when the certificates are read again.
    http: watch::Receiver<Pools>,
    try_timeout: Duration,
    follow_any: bool,
    may_be_admin: bool,
}

/// The connections to the nodes. A storm has its own, or it would take all that are open, and leave a
/// block to wait behind its handshakes.
struct Pools {
    urgent: HttpsClient,
    bulk: HttpsClient,
}

/// A client's request, ready to be forwarded.
pub(super) struct Request {
    pub(super) allowed: AllowedRequest,
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    pub(super) body: Bytes,
}

/// The result of one attempt.
enum AttemptResult {
    /// A response for the client.
    Answered(Response),
    /// A redirect to the leader.
    Redirected(Server),
    /// 5xx: this node cannot serve the request now.
    Unavailable(Response),
    Failed(String),
    /// The node belongs to another cluster: it was not asked, or its response is dropped.
    Foreign,
}

impl Dispatcher {
    /// The returned handle watches the certificate files. After a reload, requests use new
    /// connections.
    pub(super) fn new(
        nodes: Nodes,
        options: &ConnectOptions,
    ) -> Result<(Arc<Self>, TlsHandle), Error> {
        let ConnectOptions {
            try_timeout,
            follow_any,
            may_be_admin,
            ..
        } = *options;

        let tls = options.tls.clone();
        let files = vec![tls.cert.clone(), tls.key.clone(), tls.ca.clone()];
        let (handle, http) = TlsHandle::follow(files, move || make_pools(&tls))?;

        Ok((
            Arc::new(Self {
                nodes,
                http,
                try_timeout,
                follow_any,
                may_be_admin,
            }),
            handle,
        ))
    }

    /// A dispatcher for other nodes of the same cluster, which shares this one's connections.
    pub(super) fn with_nodes(&self, nodes: Nodes) -> Arc<Self> {
        nodes.pin().inherit(self.nodes.pin());
        Arc::new(Self {
            nodes,
            http: self.http.clone(),
            ..*self
        })
    }

    /// Probes one node, which also keeps its connection warm.
    pub(super) async fn probe(
        &self,
        node: usize,
        path: &str,
        deadline: Duration,
    ) -> Result<StatusCode, ClientError> {
        let url = format!("{}{path}", self.nodes.url(node));
        let response = self
            .http(None)
            .request(Method::GET, &url, &[], Bytes::new(), deadline)
            .await;

        let seen = match &response {
            Ok(response) => SeenInstance::of(&response.headers),
            Err(_) => SeenInstance::Silent,
        };
        self.nodes.record_instance(node, seen);

        Ok(response?.status)
    }

    /// Tries the nodes until one returns a usable response or `deadline` passes. If none does,
    /// returns the last 5xx response, or failing that an error that says why each node failed.
    pub(super) async fn ask(
        &self,
        request: &Request,
        place: Option<&Place<'_>>,
        deadline: Instant,
    ) -> Result<Response, String> {
        if !self.nodes.pin().wait_until_all_probed(deadline).await {
            return Err(
                "the sidecar has just started and has not yet probed every endpoint".to_owned(),
            );
        }

        let mut dispatch = Dispatch {
            dispatcher: self,
            request,
            preferred: self.nodes.preferred(),
            extra_servers: Vec::new(),
            last_error_response: None,
            reasons: BTreeMap::new(),
        };
        let order = self.nodes.order();
        let mut plan = Plan::new(
            order,
            request.allowed.retry,
            self.try_timeout,
            Instant::now(),
            deadline,
        );

        let budget = place.map(|place| place.retries);
        let mut retries = budget.map(RetryBudget::for_request);
        let (mut first_node, mut first_began) = (0, Instant::now());
        let mut attempts = FuturesUnordered::new();
        loop {
            let step = plan.next(Instant::now());
            let until = match step {
                NextStep::Try { .. } => deadline,
                NextStep::Wait(until) => until,
                NextStep::GiveUp => return dispatch.give_up(&plan),
            };
            let may_try = async {
                if let (NextStep::Try { is_retry: true }, Some(retries)) = (step, &mut retries) {
                    retries.pay().await;
                }
            };

            let (attempt, result) = tokio::select! {
                biased;
                Some(ended) = attempts.next() => ended,
                () = sleep_until(until) => continue,
                () = may_try, if matches!(step, NextStep::Try { .. }) => {
                    let attempt = plan.begin(self.nodes.order(), Instant::now());
                    if !attempt.is_retry {
                        (first_node, first_began) = (attempt.node, Instant::now());
                    }
                    let base = dispatch.base_url(attempt.node);
                    attempts.push(self.attempt(self.http(place), attempt, base, request));
                    continue;
                }
            };

            if let Some(answer) = dispatch.record_attempt(&mut plan, attempt, result) {
                let late = Some(first_began.elapsed()).filter(|took| *took >= self.try_timeout);
                match budget {
                    Some(budget) if attempt.is_retry => {
                        budget.record_successful_retry(attempt.node, first_node)
                    }
                    Some(budget) => budget.record_answer(attempt.node, late),
                    None => {}
                }
                return Ok(answer);
            }
        }
    }

    async fn attempt(
        &self,
        http: HttpsClient,
        attempt: Attempt,
        base: String,
        request: &Request,
    ) -> (Attempt, AttemptResult) {
        let Attempt { node, deadline, .. } = attempt;
        if self.nodes.pin().is_foreign(node) {
            return (attempt, AttemptResult::Foreign);
        }

        let mut attempt_counter = AttemptCounter("dropped");
        if attempt.is_hedge {
            telemetry::count_hedge("begun");
        }

        let url = format!("{base}{}", request.allowed.path);
        let remaining = deadline.saturating_duration_since(Instant::now());
        let mut headers = request.headers.clone();
        headers.extend(self.nodes.pin().header());
        if !self.may_be_admin {
            headers.push((NOT_AS_ADMIN_HEADER, HeaderValue::from_static("1")));
        }

        let method = request.allowed.method.clone();
        let result = match http
            .reuse_connections(!attempt.needs_new_connection)
            .request(method, &url, &headers, request.body.clone(), remaining)
            .await
        {
            Ok(response) => self.check_cluster_and_classify(node, response, &request.allowed.path),
            Err(error) => AttemptResult::Failed(one_line(&error)),
        };

        attempt_counter.0 = match &result {
            AttemptResult::Answered(_) => "answered",
            AttemptResult::Redirected(_) => "redirected",
            AttemptResult::Unavailable(_) => "unavailable",
            AttemptResult::Failed(_) | AttemptResult::Foreign => "failed",
        };

        (attempt, result)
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

    fn http(&self, place: Option<&Place<'_>>) -> HttpsClient {
        let pools = self.http.borrow();
        if place.is_none_or(|place| place.class.is_urgent()) {
            pools.urgent.clone()
        } else {
            pools.bulk.clone()
        }
    }
}

/// Counts an attempt when it ends or is dropped.
struct AttemptCounter(&'static str);

impl Drop for AttemptCounter {
    fn drop(&mut self) {
        telemetry::count_attempt(self.0);
    }
}

/// One request in flight.
struct Dispatch<'r> {
    dispatcher: &'r Dispatcher,
    request: &'r Request,
    /// The preferred node when the request began.
    preferred: usize,
    /// Redirect targets that are not configured endpoints. Their indices continue after those of
    /// the configured nodes.
    extra_servers: Vec<Server>,
    /// The last 5xx, which is passed on if nothing better comes.
    last_error_response: Option<Response>,
    /// The last failure of each node, by index.
    reasons: BTreeMap<usize, String>,
}

impl Dispatch<'_> {
    /// Records the result of an attempt, and returns the response if it is final.
    fn record_attempt(
        &mut self,
        plan: &mut Plan,
        attempt: Attempt,
        result: AttemptResult,
    ) -> Option<Response> {
        let (node, now) = (attempt.node, Instant::now());
        let nodes = &self.dispatcher.nodes;

        match result {
            AttemptResult::Answered(response) => {
                for silent_node in plan
                    .overdue_nodes(now)
                    .filter(|silent_node| *silent_node != node)
                {
                    self.mark_down(silent_node);
                }

                nodes.set_down(node, false);
                // A late answer must not undo what other requests have found out meanwhile.
                if node != self.preferred && nodes.prefer(node) {
                    tracing::info!(
                        node = nodes.url(node),
                        "preferring this node: it served the last request"
                    );
                }

                if attempt.is_hedge {
                    telemetry::count_hedge("won");
                }
                return Some(response);
            }
            AttemptResult::Redirected(server) => {
                let target = self.register_redirect_target(&server);
                let followed = target.is_some_and(|target| plan.record_redirect(node, target, now));
                if target.is_none() {
                    plan.record_miss(node, now);
                }

                if !followed {
                    let problem = if target.is_some() {
                        "which does not answer"
                    } else {
                        "which is not an --endpoint"
                    };
                    self.reasons.insert(
                        node,
                        format!("{} redirects to {server}, {problem}", self.base_url(node)),
                    );
                }
            }
            AttemptResult::Unavailable(response) => {
                self.reasons.insert(
                    node,
                    format!("{} answered {}", self.base_url(node), response.status),
                );
                self.last_error_response = Some(response);
                plan.record_failure(node, now);
            }
            AttemptResult::Foreign => {
                let reason = format!(
                    "the responses of {} do not identify it as part of the expected cluster",
                    self.base_url(node)
                );
                self.reasons.insert(node, reason);
                plan.record_miss(node, now);
            }
            AttemptResult::Failed(reason) => {
                self.reasons.insert(node, reason);
                if now < attempt.deadline {
                    self.mark_down(node);
                    plan.record_miss(node, now);
                } else {
                    self.mark_overdue_down(plan);
                    plan.record_failure(node, now);
                }
            }
        }

        None
    }

    /// A request that leaves its queue just before its deadline says nothing about its node.
    fn mark_overdue_down(&self, plan: &Plan) {
        for node in plan.overdue_nodes(Instant::now()) {
            self.mark_down(node);
        }
    }

    fn mark_down(&self, node: usize) {
        if self.dispatcher.nodes.set_down(node, true) {
            tracing::warn!(
                node = self.dispatcher.nodes.url(node),
                "this node did not answer; other nodes are tried first for now"
            );
        }
    }

    /// The node index of a redirect's target, or `None` if the redirect may not be followed. With
    /// `follow_any`, a target that is not an endpoint is given a new index.
    fn register_redirect_target(&mut self, server: &Server) -> Option<usize> {
        let nodes = &self.dispatcher.nodes;
        if let Some(endpoint) = nodes.index_of(server) {
            return Some(endpoint);
        }
        if let Some(position) = self.extra_servers.iter().position(|known| known == server) {
            return Some(nodes.len() + position);
        }
        if !self.dispatcher.follow_any {
            return None;
        }

        self.extra_servers.push(server.clone());
        Some(nodes.len() + self.extra_servers.len() - 1)
    }

    /// The `https://HOST:PORT` of the node with this index.
    fn base_url(&self, node: usize) -> String {
        let extra_index = node.checked_sub(self.dispatcher.nodes.len());
        match extra_index.and_then(|index| self.extra_servers.get(index)) {
            Some(server) => format!("https://{server}"),
            None => self.dispatcher.nodes.url(node).to_owned(),
        }
    }

    fn give_up(mut self, plan: &Plan) -> Result<Response, String> {
        self.mark_overdue_down(plan);

        for node in plan.running_nodes() {
            self.reasons.insert(
                node,
                format!("{} did not answer in time", self.base_url(node)),
            );
        }

        let reasons: Vec<String> = self.reasons.into_values().collect();
        let reasons = reasons.join("; ");
        match self.last_error_response {
            Some(response) => {
                tracing::debug!(
                    path = self.request.allowed.path,
                    reasons,
                    "no node could serve the request; returning the last error response"
                );
                Ok(response)
            }
            None => Err(reasons),
        }
    }
}

/// A 4xx, above all 412, is the cluster's verdict on the request and must not be retried on another
/// node.
fn classify(response: Response, path: &str) -> AttemptResult {
    let status = response.status;
    // A 404 on the batch route is the exception: it only means that the node runs an earlier
    // release without that route. Newer nodes report an unknown key inside the batch.
    if status == StatusCode::NOT_FOUND && path.split('?').next() == Some(BATCH_PATH) {
        return AttemptResult::Unavailable(response);
    }

    if status.is_success() || status.is_client_error() {
        return AttemptResult::Answered(response);
    }

    if matches!(
        status,
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
    ) {
        return match redirect_target(&response, path) {
            Some(leader) => AttemptResult::Redirected(leader),
            None => AttemptResult::Failed(
                "unexpected redirect: its target is not the same path on another node".to_owned(),
            ),
        };
    }

    if status.is_server_error() {
        AttemptResult::Unavailable(response)
    } else {
        AttemptResult::Failed(format!("unexpected status {status}"))
    }
}

/// The target of a redirect to the leader. Nodes always redirect to the same path, so any other
/// redirect is ignored rather than followed with our client certificate.
fn redirect_target(response: &Response, path: &str) -> Option<Server> {
    let location = response.headers.get(LOCATION)?.to_str().ok()?;
    let location: Uri = location.parse().ok()?;

    let is_same_path = location
        .path_and_query()
        .is_some_and(|target| target.as_str() == path);
    Server::of(&location).filter(|_| is_same_path)
}

fn make_pools(files: &ClientTls) -> Result<(Pools, Vec<Expiry>), Error> {
    let tls = LoadedClient::with_certificate(files, ALPN_API)
        .context("cannot use the client certificate")?;
    // `Plan` handles redirects, so the client follows none. It keeps a connection for every place,
    // so that a burst needs no new handshakes.
    let pool = |classes: [Class; 2]| {
        HttpsClient::new(tls.config.clone(), classes.map(Class::places).iter().sum())
    };
    let pools = Pools {
        urgent: pool([Class::Proposals, Class::Votes]),
        bulk: pool([Class::OtherDuties, Class::Rest]),
    };
    Ok((pools, tls.expiries))
}
