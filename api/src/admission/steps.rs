//! The steps around every endpoint: host, cluster, path, panic, log line; and the deadline around each group of them.

use super::bounds::PolicyBounds;
use super::door::Door;
use super::drain::{DRAINS_MAX, drained};
use super::host::{self, HostProblem};
use super::identity::stranger;
use super::instance;
use super::path::{Asked, normalised};
use crate::app::App;
use crate::audit::{self, Auditor, Flood};
use crate::error::ApiError;
use crate::permission::{Needs, needs};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use consigner_net::door::HealthOnly;
use consigner_net::{HostAllowlist, Peer};
use futures::FutureExt as _;
use http::Version;
use http::header::CONNECTION;
use http::request::Parts;
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Part of the path of every sign request.
const SIGN: &str = "/eth2/sign/";

/// What the steps around every endpoint need.
pub(crate) struct Admission {
    door: Door,
    /// This node's own list.
    hosts: HostAllowlist,
    /// The policy's, which narrows it; `None`: there is no cluster.
    policy: Option<Arc<PolicyBounds>>,
    /// One per unwanted body that is read to its end so that the client sees the answer.
    drains: Arc<Semaphore>,
    audit: Auditor,
    /// `None`: there is no cluster.
    app: Option<Arc<App>>,
}

impl Admission {
    pub(crate) fn new(
        door: Door,
        hosts: HostAllowlist,
        policy: Option<Arc<PolicyBounds>>,
        audit: Auditor,
        app: Option<Arc<App>>,
    ) -> Arc<Self> {
        Arc::new(Self { door, hosts, policy, drains: Arc::new(Semaphore::new(DRAINS_MAX)), audit, app })
    }

    fn check_host(&self, parts: &Parts) -> Result<(), HostProblem> {
        match host::check(parts, &self.hosts) {
            // Balancers check health with HTTP/1.0, which has no Host. The lists are against browsers, which send one.
            Err(HostProblem::Missing) if is_health_check(parts) => return Ok(()),
            checked => checked?,
        }
        let bounds = self.policy.as_ref().map(|policy| policy.now());
        bounds.as_ref().and_then(|bounds| bounds.hosts()).map_or(Ok(()), |hosts| host::check(parts, hosts))
    }

    fn turned_away(&self, parts: &Parts, asked: &Asked, problem: HostProblem) -> ApiError {
        let actor = stranger(parts, self.door);
        let reason = &format!("{} {}: {problem}", parts.method, asked.0.path());
        let event = audit::Event::new(&actor, audit::Operation::Host, audit::Outcome::Refused, reason);
        self.audit.record_within(Flood::Hosts, &event);
        let error = ApiError::Host(problem);
        if asked.0.path().contains(SIGN) {
            crate::metrics::sign_not_admitted(&error);
        }
        error
    }

    fn health_only(&self, parts: &Parts) -> ApiError {
        let why =
            "the balancer's own address may check health only: ip-allowlist or the policy's addresses do not hold it";
        let actor = stranger(parts, self.door);
        let reason = format!("{} {}: {why}", parts.method, parts.uri.path());
        let event = audit::Event::new(&actor, audit::Operation::Access, audit::Outcome::Refused, &reason);
        self.audit.record_within(Flood::Denied, &event);
        ApiError::Forbidden(why.to_owned())
    }
}

/// Lets a request through to its endpoint, or answers in its place. Outermost: an answer leaves through here.
pub(crate) async fn admit(State(admission): State<Arc<Admission>>, request: Request, next: Next) -> Response {
    let is_admin = request.uri().path().starts_with("/admin/");
    let mut response = answer(&admission, request, next).await;
    if let Some(app) = &admission.app {
        instance::name(app, response.headers_mut());
        if is_admin {
            instance::mark_stale(app, response.headers_mut());
        }
    }
    response
}

async fn answer(admission: &Admission, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let (mut parts, body) = request.into_parts();
    let body = drained(&parts, body, &admission.drains);
    let asked = Asked::of(&parts.uri);
    if let Err(problem) = admission.check_host(&parts) {
        return admission.turned_away(&parts, &asked, problem).into_response();
    }
    if let Some(uri) = normalised(&parts.uri) {
        parts.uri = uri;
    }
    if parts.extensions.get::<HealthOnly>().is_some() && !is_health_check(&parts) {
        return admission.health_only(&parts).into_response();
    }
    let (method, version) = (parts.method.clone(), parts.version);
    let peer = parts.extensions.get::<Peer>().map(|peer| peer.addr);
    parts.extensions.insert(asked.clone());
    // After a panic nothing of the request is used again, and what endpoints share survives one: locks are held over
    // reads and single assignments only.
    let answered = match admission.app.as_ref().map_or(Ok(()), |app| instance::check(app, &parts.headers)) {
        Ok(()) => AssertUnwindSafe(next.run(Request::from_parts(parts, body))).catch_unwind().await,
        Err(elsewhere) => Ok(elsewhere.into_response()),
    };
    let mut response = answered.unwrap_or_else(|panic| {
        tracing::error!(%method, path = asked.0.path(), panic = message(&*panic), "a request handler panicked");
        ApiError::Internal.into_response()
    });
    if version >= Version::HTTP_2 {
        // RFC 9113, 8.2.2: connections are not managed by headers there.
        response.headers_mut().remove(CONNECTION);
    }
    tracing::debug!(
        %method,
        path = asked.0.path(),
        status = response.status().as_u16(),
        micros = started.elapsed().as_micros(),
        peer = peer.map(tracing::field::display),
        "answered"
    );
    response
}

fn is_health_check(parts: &Parts) -> bool {
    let uri = normalised(&parts.uri);
    needs(&parts.method, uri.as_ref().unwrap_or(&parts.uri).path()) == Some(Needs::Nothing)
}

/// Gives an endpoint up when it has not answered in time.
pub(crate) async fn deadline(State(limit): State<Duration>, request: Request, next: Next) -> Response {
    match tokio::time::timeout(limit, next.run(request)).await {
        Ok(response) => response,
        Err(_) => ApiError::Unavailable(format!("no answer within {} s", limit.as_secs())).into_response(),
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
