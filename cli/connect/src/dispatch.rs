//! Sends a client's request to the nodes and returns the first good response.
//!
//! [`Ranking`] orders the nodes, and [`Plan`] decides when to ask the next one. This file asks, and tells
//! both what came of it. Attempts that lose are dropped.

use super::answer::{AttemptResult, classify};
use super::connections::{self, Connections, Lane};
use super::nodes::{Nodes, Server};
use super::options::ConnectOptions;
use super::pin::SeenInstance;
use super::plan::{Attempt, NextStep, Plan, Route};
use super::queue::Place;
use super::ranking::{Ranking, Work};
use super::retry_budget::RetryBudget;
use super::surface::AllowedRequest;
use super::telemetry;
use bytes::Bytes;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_net::Response;
use consigner_net::tls::TlsHandle;
use consigner_net::wire::NOT_AS_ADMIN_HEADER;
use futures::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The dispatcher of the present endpoints. A request keeps the one with which it began.
pub(super) type CurrentDispatcher = watch::Receiver<Arc<Dispatcher>>;

/// Sends requests to the nodes.
pub(super) struct Dispatcher {
    pub(super) nodes: Nodes,
    ranking: Mutex<Ranking>,
    connections: Arc<Connections>,
    try_timeout: Duration,
    follow_any: bool,
    may_be_admin: bool,
}

/// A client's request, ready to be forwarded.
pub(super) struct Request {
    pub(super) allowed: AllowedRequest,
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    pub(super) body: Bytes,
}

impl Dispatcher {
    /// The returned handle watches the certificate files.
    pub(super) fn new(
        nodes: Nodes,
        options: &ConnectOptions,
    ) -> Result<(Arc<Self>, TlsHandle), Error> {
        let (connections, handle) = Connections::new(options.tls.clone())?;
        let ranking = Ranking::new(
            nodes.len(),
            options.try_timeout,
            options.tie_margin,
            Instant::now(),
        );
        let dispatcher = Self {
            nodes,
            ranking: Mutex::new(ranking),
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
        let ranking = self.ranking.lock().for_nodes(nodes.len(), Instant::now());
        Arc::new(Self {
            nodes,
            ranking: Mutex::new(ranking),
            connections: self.connections.clone(),
            ..*self
        })
    }

    /// The order in which to ask the nodes.
    pub(super) fn order(&self, work: Work) -> Vec<usize> {
        let is_usable = |node| self.nodes.is_usable(node);
        self.ranking.lock().order(work, is_usable, Instant::now())
    }

    pub(super) fn record_role(&self, node: usize, is_ready: bool, is_leader: bool) {
        self.ranking.lock().record_role(node, is_ready, is_leader);
    }

    pub(super) fn is_connected(&self, node: usize, lane: Lane) -> bool {
        let channel = self.connections.get(self.nodes.server(node), lane, 0);
        channel.is_ok_and(|it| it.is_connected())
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
        let channel = self.connections.get(server, lane, 0);
        let response = connections::send(channel, Method::GET, path, &[], Bytes::new(), deadline);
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
        work: Work,
        place: Option<&Place<'_>>,
        deadline: Instant,
    ) -> Result<Response, String> {
        if !self.nodes.pin().wait_until_all_probed(deadline).await {
            return Err(
                "the sidecar has just started and has not yet probed every endpoint".to_owned(),
            );
        }

        let lane = place.map_or(Lane::Express, |place| place.class.lane());
        let mut dispatch = Dispatch {
            dispatcher: self,
            request,
            work,
            lane,
            extra_servers: Vec::new(),
            last_error_response: None,
            reasons: BTreeMap::new(),
        };
        let retry = request.allowed.retry;
        let mut plan = Plan::new(
            dispatch.routes(),
            retry,
            self.try_timeout,
            Instant::now(),
            deadline,
        );

        let budget = place.map(|place| place.retries);
        let mut retries = budget.map(RetryBudget::for_request);
        let mut first_node = 0;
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
                    let attempt = plan.begin(dispatch.routes(), Instant::now());
                    if !attempt.is_retry {
                        first_node = attempt.route.node;
                    }
                    let server = dispatch.server(attempt.route.node).clone();
                    attempts.push(self.attempt(attempt, server, lane, request));
                    continue;
                }
            };

            if let Some(answer) = dispatch.record_attempt(&mut plan, attempt, result) {
                let node = attempt.route.node;
                let late = Some(attempt.began.elapsed()).filter(|took| *took >= self.try_timeout);
                match budget {
                    Some(budget) if attempt.is_retry => {
                        budget.record_successful_retry(node, first_node, late.is_some())
                    }
                    Some(budget) => budget.record_answer(node, late),
                    None => {}
                }
                return Ok(answer);
            }
        }
    }

    async fn attempt(
        &self,
        attempt: Attempt,
        server: Server,
        lane: Lane,
        request: &Request,
    ) -> (Attempt, AttemptResult) {
        let Route { node, connection } = attempt.route;
        if self.nodes.pin().is_foreign(node) {
            return (attempt, AttemptResult::Foreign);
        }

        let mut attempt_counter = AttemptCounter("dropped");
        if attempt.is_hedge {
            telemetry::count_hedge("begun");
        }

        let remaining = attempt.deadline.saturating_duration_since(Instant::now());
        let mut headers = request.headers.clone();
        headers.extend(self.nodes.pin().header());
        if !self.may_be_admin {
            headers.push((NOT_AS_ADMIN_HEADER, HeaderValue::from_static("1")));
        }

        let AllowedRequest { method, path, .. } = &request.allowed;
        let channel = self.connections.get(&server, lane, connection);
        let used = channel.as_ref().ok().cloned();
        let body = request.body.clone();
        let result =
            match connections::send(channel, method.clone(), path, &headers, body, remaining).await
            {
                Ok(response) => self.check_cluster_and_classify(node, response, path),
                Err(error) => AttemptResult::Failed(one_line(&error)),
            };

        if let (AttemptResult::Answered(_), Some(channel)) = (&result, used) {
            self.connections.return_to(&server, lane, &channel);
        }

        attempt_counter.0 = match &result {
            AttemptResult::Answered(_) => "answered",
            AttemptResult::Redirected(_) => "redirected",
            AttemptResult::Refused(_) => "refused",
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
    work: Work,
    lane: Lane,
    /// Redirect targets that are not configured endpoints. Their indices continue after those of
    /// the configured nodes.
    extra_servers: Vec<Server>,
    /// The last refusal or 5xx, which is passed on if nothing better comes.
    last_error_response: Option<Response>,
    /// The last failure of each node, by index.
    reasons: BTreeMap<usize, String>,
}

impl Dispatch<'_> {
    fn routes(&self) -> Vec<Route> {
        let order = self.dispatcher.order(self.work);
        order.into_iter().map(|node| self.route(node)).collect()
    }

    fn route(&self, node: usize) -> Route {
        let connection = self
            .dispatcher
            .connections
            .number(self.server(node), self.lane);
        Route { node, connection }
    }

    /// Records the result of an attempt, and returns the response if it is final.
    fn record_attempt(
        &mut self,
        plan: &mut Plan,
        attempt: Attempt,
        result: AttemptResult,
    ) -> Option<Response> {
        let route = attempt.route;
        let now = Instant::now();
        let server = self.server(route.node).clone();

        let reason = match result {
            AttemptResult::Answered(response) => {
                self.record_answer(plan, attempt);
                return Some(response);
            }
            AttemptResult::Redirected(target) => match self.register_redirect_target(&target) {
                Some(node) if plan.record_redirect(route, self.route(node), now) => {
                    format!("https://{server} redirects to {target}")
                }
                Some(_) => format!("https://{server} redirects to {target}, which does not answer"),
                None => {
                    plan.record_miss(route, now);
                    format!("https://{server} redirects to {target}, which is not an --endpoint")
                }
            },
            AttemptResult::Refused(response) => {
                plan.record_refusal(route, now);
                self.keep_error(&server, response)
            }
            AttemptResult::Unavailable(response) => {
                plan.record_failure(route, now);
                self.keep_error(&server, response)
            }
            AttemptResult::Foreign => {
                plan.record_miss(route, now);
                format!(
                    "the responses of https://{server} do not identify it as part of the expected cluster"
                )
            }
            AttemptResult::Failed(reason) if now < attempt.deadline => {
                plan.record_miss(route, now);
                format!("https://{reason}")
            }
            AttemptResult::Failed(reason) => {
                plan.record_failure(route, now);
                format!("https://{reason}")
            }
        };

        self.reasons.insert(route.node, reason);
        if now < attempt.deadline || self.is_overdue(attempt) {
            self.record_failure(attempt);
        }
        None
    }

    fn keep_error(&mut self, server: &Server, response: Response) -> String {
        let reason = format!("https://{server} answered {}", response.status);
        self.last_error_response = Some(response);
        reason
    }

    /// The nodes that were asked earlier have lost to this one.
    fn record_answer(&self, plan: &Plan, attempt: Attempt) {
        let node = attempt.route.node;
        for other in plan.running() {
            if other.route.node != node && other.began < attempt.began && self.is_overdue(*other) {
                self.record_failure(*other);
            }
        }

        let now = Instant::now();
        let took = now - attempt.began;
        self.dispatcher
            .ranking
            .lock()
            .record_answer(node, self.work, took, now);
        if attempt.is_hedge {
            telemetry::count_hedge("won");
        }
    }

    fn record_failure(&self, attempt: Attempt) {
        let now = Instant::now();
        let took = now - attempt.began;
        let mut ranking = self.dispatcher.ranking.lock();
        ranking.record_failure(attempt.route.node, self.work, took, now);
    }

    /// A request that leaves its queue just before its deadline says nothing about its node.
    fn is_overdue(&self, attempt: Attempt) -> bool {
        attempt.began.elapsed() >= self.dispatcher.try_timeout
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

    fn server(&self, node: usize) -> &Server {
        let nodes = &self.dispatcher.nodes;
        match node.checked_sub(nodes.len()) {
            Some(extra) => &self.extra_servers[extra],
            None => nodes.server(node),
        }
    }

    fn give_up(mut self, plan: &Plan) -> Result<Response, String> {
        for attempt in plan.running() {
            if self.is_overdue(*attempt) {
                self.record_failure(*attempt);
            }
            let node = attempt.route.node;
            let reason = format!("https://{} did not answer in time", self.server(node));
            self.reasons.insert(node, reason);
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
