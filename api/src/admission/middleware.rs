//! Middleware around the endpoints: host, cluster and path checks, deadlines, panics and logging.

use super::authenticate::authenticate;
use super::authorize::{NO_CREDENTIALS, Requirement, record_refusal};
use super::caller::{Caller, unauthenticated_actor};
use super::cross_site::{CROSS_SITE, is_cross_site};
use super::drain::{DRAINS_MAX, drain_on_drop};
use super::instance;
use super::path::normalised;
use super::recent::Purpose;
use crate::app::ListenerState;
use crate::audit::{AuditRateLimit, Auditor, Operation};
use crate::error::ApiError;
use crate::eth2::trace;
use crate::health;
use crate::listener::ListenerKind;
use crate::original_target::OriginalTarget;
use crate::overview::record;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, Route};
use consigner_net::HealthOnly;
use consigner_net::wire::CAN_WAIT_HEADER;
use consigner_net::{HostAllowlist, HostProblem, Peer};
use futures::{FutureExt as _, TryFutureExt as _};
use http::header::CONNECTION;
use http::request::Parts;
use http::{Method, Version};
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tower::layer::layer_fn;
use tower::{Service as _, service_fn};

/// The state of the checks that run before routing.
pub(crate) struct PreRoutingChecks {
    listener: ListenerKind,
    /// The hosts allowed by this node's configuration. The policy's host list can only restrict
    /// them further.
    hosts: HostAllowlist,
    /// One permit per unwanted body that is read to its end so that the client sees the answer.
    drains: Arc<Semaphore>,
    audit: Auditor,
    /// `None` in tests without a cluster.
    shared: Option<Arc<ListenerState>>,
}

impl PreRoutingChecks {
    pub(crate) fn new(
        listener: ListenerKind,
        hosts: HostAllowlist,
        audit: Auditor,
        shared: Option<Arc<ListenerState>>,
    ) -> Self {
        Self {
            listener,
            hosts,
            drains: Arc::new(Semaphore::new(DRAINS_MAX)),
            audit,
            shared,
        }
    }

    fn check_host(&self, parts: &Parts) -> Result<(), HostProblem> {
        match self.hosts.check(parts) {
            // Load balancers check health with HTTP/1.0, which has no Host header. The allowlists
            // only defend against browsers, which always send one.
            Err(HostProblem::Missing) if is_health_check(parts) => return Ok(()),
            result => result?,
        }

        let Some(shared) = &self.shared else {
            return Ok(());
        };
        let source_rules = shared.source_rules.current();
        match source_rules.hosts() {
            Some(policy_hosts) => policy_hosts.check(parts),
            None => Ok(()),
        }
    }

    /// Checks the host, the source address and the requesting site, and normalises the path.
    fn check(&self, parts: &mut Parts) -> Result<(), ApiError> {
        if let Err(problem) = self.check_host(parts) {
            self.record_refusal(
                parts,
                AuditRateLimit::Hosts,
                Operation::Host,
                &problem.to_string(),
            );
            return Err(ApiError::Host(problem));
        }

        if let Some(uri) = normalised(&parts.uri) {
            parts.uri = uri;
        }

        if parts.extensions.get::<HealthOnly>().is_some() && !is_health_check(parts) {
            let reason = "the balancer's own address may only be used for health checks, because \
                 ip-allowlist or the policy's addresses do not include it";
            self.record_refusal(parts, AuditRateLimit::Denied, Operation::Access, reason);
            return Err(ApiError::Forbidden(reason.to_owned()));
        }

        if is_cross_site(parts) {
            self.record_refusal(parts, AuditRateLimit::Denied, Operation::Access, CROSS_SITE);
            return Err(ApiError::Forbidden(CROSS_SITE.to_owned()));
        }

        Ok(())
    }

    fn record_refusal(
        &self,
        parts: &Parts,
        limit: AuditRateLimit,
        operation: Operation,
        cause: &str,
    ) {
        let reason = format!("{} {}: {cause}", parts.method, parts.uri.path());
        self.audit.record_refusal(
            limit,
            &unauthenticated_actor(parts, self.listener),
            operation,
            &reason,
        );
    }
}

/// The outermost step: passes a request on to the router, or answers in its place.
pub(crate) async fn admit(
    State((admission, routes)): State<(Arc<PreRoutingChecks>, Router)>,
    request: Request,
) -> Response {
    let is_admin = request.uri().path().starts_with("/admin/");
    let is_from_sidecar = request.headers().contains_key(CAN_WAIT_HEADER);
    let sidecar = request
        .extensions()
        .get::<Peer>()
        .filter(|_| is_from_sidecar)
        .cloned();
    let mut response = trace::start_span(&request)
        .around(
            check_and_route(&admission, request, routes),
            trace::annotate_response,
        )
        .await;

    if let Some(shared) = &admission.shared {
        instance::add_cluster_headers(&shared.app, response.headers_mut());
        if let Some(sidecar) = &sidecar {
            shared
                .app
                .observed
                .own_refusal
                .record(sidecar, response.headers());
        }
        if is_admin {
            instance::mark_stale(&shared.app, response.headers_mut());
        }
    }

    response
}

async fn check_and_route(
    admission: &PreRoutingChecks,
    request: Request,
    mut routes: Router,
) -> Response {
    let started = Instant::now();
    let (mut parts, body) = request.into_parts();
    let body = drain_on_drop(&parts, body, &admission.drains);
    let target = OriginalTarget::of(&parts.uri);

    if let Err(refusal) = admission.check(&mut parts) {
        if trace::sign_span_name(parts.uri.path()).is_some() {
            crate::metrics::count_sign_not_admitted(&refusal);
            if let Some(shared) = &admission.shared {
                record::record_answer(&shared.app.cluster, None, Some(&refusal));
            }
        }
        return refusal.into_response();
    }

    let method = parts.method.clone();
    let version = parts.version;
    let peer = parts.extensions.get::<Peer>().map(|peer| peer.addr);
    parts.extensions.insert(target.clone());

    let instance_check = match &admission.shared {
        Some(shared) => instance::check_instance_header(&shared.app, &parts.headers),
        None => Ok(()),
    };

    // Catching a panic is safe: no part of the request is used again, and shared state stays
    // consistent because locks are held only for reads and single assignments.
    let result = match instance_check {
        Ok(()) => AssertUnwindSafe(routes.call(Request::from_parts(parts, body)))
            .catch_unwind()
            .await
            .map(|Ok(response)| response),
        Err(error) => Ok(error.into_response()),
    };
    let mut response = result.unwrap_or_else(|panic| {
        tracing::error!(%method, path = target.0.path(), panic = panic_message(&*panic), "a request handler panicked");
        ApiError::Internal.into_response()
    });

    if version >= Version::HTTP_2 {
        // HTTP/2 forbids the `Connection` header (RFC 9113, 8.2.2).
        response.headers_mut().remove(CONNECTION);
    }

    tracing::debug!(
        %method,
        path = target.0.path(),
        status = response.status().as_u16(),
        micros = started.elapsed().as_micros(),
        peer = peer.map(tracing::field::display),
        "answered"
    );
    response
}

fn is_health_check(parts: &Parts) -> bool {
    let uri = normalised(&parts.uri);
    let path = uri.as_ref().unwrap_or(&parts.uri).path();
    matches!(parts.method, Method::GET | Method::HEAD) && health::PATHS.contains(&path)
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// How long an endpoint may take to answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) http1: Duration,
    pub(crate) http2: Duration,
}

impl Deadline {
    pub(crate) const fn from_secs(seconds: u64) -> Self {
        Self {
            http1: Duration::from_secs(seconds),
            http2: Duration::from_secs(seconds),
        }
    }
}

/// Runs an endpoint within its deadline, and passes its requirement on to the extractors.
pub(crate) fn with_deadline<S: Clone + 'static>(
    endpoint: MethodRouter<S>,
    requirement: Requirement,
    deadline: Deadline,
) -> MethodRouter<S> {
    // Not axum's `from_fn`, which clones and boxes the route again for each request.
    endpoint.route_layer(layer_fn(move |mut route: Route| {
        service_fn(move |mut request: Request| {
            request.extensions_mut().insert(requirement);

            let limit = if request.version() >= Version::HTTP_2 {
                deadline.http2
            } else {
                deadline.http1
            };

            tokio::time::timeout(limit, route.call(request)).unwrap_or_else(move |_| {
                let reason = format!("no answer within {} s", limit.as_secs());
                Ok(ApiError::Unavailable(reason).into_response())
            })
        })
    }))
}

/// Records who checks this node's health. The token listener requires no certificate, so a health
/// check on that listener must authenticate.
pub(crate) async fn admit_health_check(
    State(shared): State<Arc<ListenerState>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();

    if shared.listener == ListenerKind::Token {
        let authenticated = match authenticate(&parts, &shared, None, None).await {
            Ok(caller) if !caller.is_authenticated() => {
                Err(ApiError::Unauthorized(NO_CREDENTIALS.to_owned()))
            }
            other => other,
        };
        authenticated.inspect_err(|error| {
            record_refusal(
                &parts,
                &shared,
                &unauthenticated_actor(&parts, shared.listener),
                Operation::Access,
                error,
            );
        })?;
    }

    if let Some(peer) = parts.extensions.get::<Peer>() {
        let caller = Caller::without_credentials(shared.listener, peer.clone(), &parts);
        shared
            .app
            .recent_callers
            .record_request(Purpose::Health, &caller);
        shared
            .app
            .observed
            .record_health_check(peer, &parts.headers);
    }

    Ok(next.run(Request::from_parts(parts, body)).await)
}
