//! Sends a client's request to the nodes and returns the first good response.
//!
//! [`Plan`] decides whom to ask and when; this file asks, classifies the answers and updates
//! [`Nodes`]. Attempts that lose are dropped, which closes their connections.

use super::nodes::{Nodes, Server};
use super::options::ConnectOptions;
use super::pin::SeenInstance;
use super::plan::{NextStep, Plan};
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
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep_until;

const BATCH_PATH: &str = "/api/v1/eth2/sign";

/// Idle connections kept per node, so that a large client's burst at the start of a slot needs no
/// new handshakes.
const IDLE_PER_NODE_MAX: usize = 64;

/// The most concurrent hedged attempts. A node that is slow under load must not get the same load
/// twice. When a node is frozen, the first hedges wait for the election and the rest follow within
/// milliseconds.
const HEDGES_AT_ONCE_MAX: usize = 64;

/// Sends requests to the nodes.
pub(super) struct Dispatcher {
    pub(super) nodes: Nodes,
    /// Replaced as a whole when the certificates are read again.
    http: watch::Receiver<HttpsClient>,
    try_timeout: Duration,
    follow_any: bool,
    may_be_admin: bool,
    hedges: Semaphore,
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
    Good(Response),
    /// A redirect to the leader.
    Elsewhere(Server),
    /// 5xx: this node cannot serve the request now.
    NotNow(Response),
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
        let (handle, http) = TlsHandle::follow(files, move || client(&tls))?;

        let hedges = Semaphore::new(HEDGES_AT_ONCE_MAX);
        Ok((
            Arc::new(Self {
                nodes,
                http,
                try_timeout,
                follow_any,
                may_be_admin,
                hedges,
            }),
            handle,
        ))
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
            .http()
            .request(Method::GET, &url, &[], Bytes::new(), deadline)
            .await;

        self.nodes.note(
            node,
            response.as_ref().map_or(SeenInstance::Silent, |response| {
                SeenInstance::of(&response.headers)
            }),
        );

        Ok(response?.status)
    }

    /// Tries the nodes until one returns a usable response or `deadline` passes. If none does,
    /// returns the last 5xx response, or failing that an error that says why each node failed.
    pub(super) async fn ask(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, String> {
        if !self.nodes.pin().settled(deadline).await {
            return Err("not every endpoint has been probed yet".to_owned());
        }

        let mut dispatch = Dispatch {
            all: self,
            request,
            deadline,
            extra: Vec::new(),
            not_now: None,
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

        let mut attempts = FuturesUnordered::new();
        loop {
            match plan.next(Instant::now()) {
                NextStep::Try { node, hedge } => {
                    if hedge && self.nodes.len() == 1 {
                        // The only endpoint may be a load balancer, and every idle connection may
                        // lead to the same unresponsive machine, so drop them. An error can be
                        // ignored: a bad URL also fails the attempt itself.
                        drop(self.http().forget_idle(self.nodes.url(node)));
                    }
                    attempts.push(self.attempt(node, dispatch.base(node), request, deadline, hedge))
                }
                NextStep::Wait(until) => tokio::select! {
                    Some((node, hedge, result)) = attempts.next() => {
                        if let Some(answer) = dispatch.take(&mut plan, node, hedge, result) {
                            return Ok(answer);
                        }
                    }
                    () = sleep_until(until.into()) => {}
                },
                NextStep::GiveUp => return dispatch.give_up(&plan),
            }
        }
    }

    async fn attempt(
        &self,
        node: usize,
        base: String,
        request: &Request,
        deadline: Instant,
        hedge: bool,
    ) -> (usize, bool, AttemptResult) {
        if self.nodes.pin().is_foreign(node) {
            return (node, hedge, AttemptResult::Foreign);
        }

        let mut counter = AttemptCounter("dropped");
        // The semaphore is never closed.
        let _turn = if hedge {
            self.hedges.acquire().await.ok()
        } else {
            None
        };

        if hedge {
            telemetry::hedge("begun");
        }

        let url = format!("{base}{}", request.allowed.path);
        let remaining = deadline.saturating_duration_since(Instant::now());
        let mut headers = request.headers.clone();
        headers.extend(self.nodes.pin().header());
        if !self.may_be_admin {
            headers.push((NOT_AS_ADMIN_HEADER, HeaderValue::from_static("1")));
        }

        let method = request.allowed.method.clone();
        let result = match self
            .http()
            .request(method, &url, &headers, request.body.clone(), remaining)
            .await
        {
            Ok(response) => self.classify_from(node, response, &request.allowed.path),
            Err(error) => AttemptResult::Failed(one_line(&error)),
        };

        counter.0 = match &result {
            AttemptResult::Good(_) => "answered",
            AttemptResult::Elsewhere(_) => "redirected",
            AttemptResult::NotNow(_) => "unavailable",
            AttemptResult::Failed(_) | AttemptResult::Foreign => "failed",
        };

        (node, hedge, result)
    }

    /// A signature from another cluster must never be passed on, even if the node changed clusters
    /// since its last probe.
    fn classify_from(&self, node: usize, response: Response, path: &str) -> AttemptResult {
        let seen = SeenInstance::of(&response.headers);
        self.nodes.note(node, seen);
        if self.nodes.pin().accepts(seen) {
            classify(response, path)
        } else {
            AttemptResult::Foreign
        }
    }

    fn http(&self) -> HttpsClient {
        self.http.borrow().clone()
    }
}

/// Counts an attempt when it ends or is dropped.
struct AttemptCounter(&'static str);

impl Drop for AttemptCounter {
    fn drop(&mut self) {
        telemetry::try_ended(self.0);
    }
}

/// One request in flight.
struct Dispatch<'r> {
    all: &'r Dispatcher,
    request: &'r Request,
    deadline: Instant,
    /// Redirect targets that are not configured endpoints. Their indices continue after those of
    /// the configured nodes.
    extra: Vec<Server>,
    /// The last 5xx, which is passed on if nothing better comes.
    not_now: Option<Response>,
    /// The last failure of each node, by index.
    reasons: BTreeMap<usize, String>,
}

impl Dispatch<'_> {
    /// Records the result of an attempt, and returns the response if it is final.
    fn take(
        &mut self,
        plan: &mut Plan,
        node: usize,
        hedge: bool,
        result: AttemptResult,
    ) -> Option<Response> {
        let now = Instant::now();
        let nodes = &self.all.nodes;

        match result {
            AttemptResult::Good(response) => {
                plan.silent(now)
                    .filter(|silent| *silent != node)
                    .for_each(|silent| self.suspect(silent));

                nodes.mark(node, false);
                if nodes.prefer(node) {
                    tracing::info!(
                        node = nodes.url(node),
                        "preferring this node: it served the last request"
                    );
                }

                if hedge {
                    telemetry::hedge("won");
                }
                return Some(response);
            }
            AttemptResult::Elsewhere(server) => {
                let target = self.position(&server);
                let followed = target.is_some_and(|target| plan.redirected(node, target, now));
                if target.is_none() {
                    plan.failed(node, now);
                }

                if !followed {
                    let problem = if target.is_some() {
                        "which does not answer"
                    } else {
                        "which is not an --endpoint"
                    };
                    self.reasons.insert(
                        node,
                        format!("{} redirects to {server}, {problem}", self.base(node)),
                    );
                }
            }
            AttemptResult::NotNow(response) => {
                self.reasons.insert(
                    node,
                    format!("{} answered {}", self.base(node), response.status),
                );
                self.not_now = Some(response);
                plan.failed(node, now);
            }
            AttemptResult::Foreign => {
                let reason = format!(
                    "the responses of {} do not identify it as part of the expected cluster",
                    self.base(node)
                );
                self.reasons.insert(node, reason);
                plan.failed(node, now);
            }
            AttemptResult::Failed(reason) => {
                self.reasons.insert(node, reason);
                plan.failed(node, now);
                self.suspect(node);
            }
        }

        None
    }

    fn suspect(&self, node: usize) {
        if self.all.nodes.mark(node, true) {
            tracing::warn!(
                node = self.all.nodes.url(node),
                "this node did not answer; other nodes are tried first for now"
            );
        }
    }

    /// The node index of a redirect's target, or `None` if the redirect may not be followed.
    fn position(&mut self, server: &Server) -> Option<usize> {
        let count = self.all.nodes.len();
        let known = self
            .extra
            .iter()
            .position(|known| known == server)
            .map(|position| count + position);
        let known = self.all.nodes.find(server).or(known);

        if known.is_some() || !self.all.follow_any {
            return known;
        }

        self.extra.push(server.clone());
        Some(count + self.extra.len() - 1)
    }

    /// The `https://HOST:PORT` of the node with this index.
    fn base(&self, node: usize) -> String {
        match self.extra.get(node.wrapping_sub(self.all.nodes.len())) {
            Some(server) => format!("https://{server}"),
            None => self.all.nodes.url(node).to_owned(),
        }
    }

    fn give_up(mut self, plan: &Plan) -> Result<Response, String> {
        let is_past_deadline = Instant::now() >= self.deadline;

        for node in plan.asked() {
            if is_past_deadline {
                self.suspect(node);
            }
            self.reasons
                .insert(node, format!("{} did not answer in time", self.base(node)));
        }

        let reasons: Vec<String> = self.reasons.into_values().collect();
        let reasons = reasons.join("; ");
        match self.not_now {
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
    // Except for a 404 on the batch route, which only means that the node runs an earlier release.
    // Newer nodes report an unknown key inside the batch.
    if status == StatusCode::NOT_FOUND && path.split('?').next() == Some(BATCH_PATH) {
        return AttemptResult::NotNow(response);
    }

    if status.is_success() || status.is_client_error() {
        return AttemptResult::Good(response);
    }

    if matches!(
        status,
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
    ) {
        return leader_in(&response, path).map_or_else(
            || {
                AttemptResult::Failed(
                    "unexpected redirect: not to the same path on another node".to_owned(),
                )
            },
            AttemptResult::Elsewhere,
        );
    }

    if status.is_server_error() {
        AttemptResult::NotNow(response)
    } else {
        AttemptResult::Failed(format!("unexpected status {status}"))
    }
}

/// The target of a redirect to the leader. Nodes always redirect to the same path, so any other
/// redirect is ignored rather than followed with our client certificate.
fn leader_in(response: &Response, path: &str) -> Option<Server> {
    let location: Uri = response
        .headers
        .get(LOCATION)?
        .to_str()
        .ok()?
        .parse()
        .ok()?;

    let is_same_path = location
        .path_and_query()
        .is_some_and(|target| target.as_str() == path);
    Server::of(&location).filter(|_| is_same_path)
}

fn client(files: &ClientTls) -> Result<(HttpsClient, Vec<Expiry>), Error> {
    let tls = LoadedClient::with_certificate(files, ALPN_API)
        .context("cannot use the client certificate")?;
    // `Plan` handles redirects, so the client follows none.
    Ok((
        HttpsClient::new(tls.config, IDLE_PER_NODE_MAX),
        tls.expiries,
    ))
}
