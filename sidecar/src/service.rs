//! The HTTP service that clients talk to: admits a request, reads its body and returns the
//! response.
//!
//! ```text
//! head -> surface -> body -> burst -> queue -> dispatch -> answer
//!     403/404/405  413/408            503       503      (a node's)
//! ```
//!
//! Only method, path, body and a few headers pass in either direction.

use super::answer::Unanswered;
use super::burst::Bursts;
use super::dispatch::{CurrentDispatcher, Request};
use super::handover::Handover;
use super::keymanager::{self, KeyManager, KeyManagerError};
use super::limits::Limits;
use super::queue::{Class, Kind, Queues};
use super::surface::{self, AllowedRequest, RetryPolicy, RouteError, ServedApis};
use super::telemetry;
use bytes::Bytes;
use consigner_net::wire::{
    CAN_WAIT_HEADER, HAS_WAITED_HEADER, OWN_SETTING_HEADER, WAIT_MAX, WAIT_MS_HEADER,
    error_response,
};
use consigner_net::{
    BodyError, BodyReader, Budget, HostAllowlist, HttpService, LogThrottle, Response,
};
use http::header::{
    ACCEPT, ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A node's limit on a body; it would refuse a larger one anyway.
const BODY_BYTES_MAX: usize = 24 << 20;

/// A node's limit on the body of a key manager call.
const KEY_BODY_BYTES_MAX: usize = 32 << 20;

/// How long a call of the key manager API may wait for its turn and send its body.
const KEY_BODY_TIME: Duration = Duration::from_secs(60);

/// Concurrent calls of the key manager API. Their bodies take at most half of the memory budget,
/// leaving the rest to duties.
const KEY_CALLS_MAX: usize = 4;

/// The request headers that are forwarded. `Authorization` is left out because the sidecar has its
/// own credential. `User-Agent` is left out because a follower uses it to decide whether to
/// redirect, and for the sidecar it should hold the request through an election instead.
const REQUEST_HEADERS: [HeaderName; 4] = [
    ACCEPT,
    CONTENT_TYPE,
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("tracestate"),
];

/// The response headers that are passed back.
const RESPONSE_HEADERS: [HeaderName; 4] = [CONTENT_TYPE, RETRY_AFTER, ALLOW, CACHE_CONTROL];

const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("consigner-connect/", env!("CARGO_PKG_VERSION")));

struct Shared {
    dispatcher: CurrentDispatcher,
    served: ServedApis,
    key_manager: Option<Arc<KeyManager>>,
    key_calls: Semaphore,
    hosts: Option<HostAllowlist>,
    deadline: Duration,
    bursts: Arc<Bursts>,
    queues: Queues,
    handover: Handover,
    body_bytes: Budget,
    log_throttle: LogThrottle,
}

/// Why the sidecar answers a request itself.
#[derive(Debug, thiserror::Error)]
enum Denied {
    #[error(transparent)]
    Surface(#[from] RouteError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    #[error(transparent)]
    KeyManager(#[from] KeyManagerError),
    #[error("{0}")]
    Import(String),
}

/// The service of one listener. `hosts` is `None` on a Unix socket. `deadline` is for each signing
/// request.
pub(super) fn new(
    dispatcher: CurrentDispatcher,
    limits: &Limits,
    handover: Handover,
    signing: bool,
    key_manager: Option<Arc<KeyManager>>,
    hosts: Option<HostAllowlist>,
    deadline: Duration,
) -> impl HttpService {
    let shared = Arc::new(Shared {
        dispatcher,
        served: ServedApis {
            signing,
            key_manager: key_manager.is_some(),
        },
        key_manager,
        key_calls: Semaphore::new(KEY_CALLS_MAX),
        hosts,
        deadline,
        bursts: Arc::default(),
        queues: Queues::new(
            limits.listener.connections_max,
            handover.closing.clone(),
            handover.stop.clone(),
        ),
        handover,
        body_bytes: Budget::new(limits.body_bytes),
        log_throttle: LogThrottle::default(),
    });

    tower::service_fn(move |request| {
        let shared = shared.clone();
        async move { Ok(shared.answer(request).await) }
    })
}

impl Shared {
    async fn answer(
        self: &Arc<Self>,
        request: http::Request<Incoming>,
    ) -> http::Response<Full<Bytes>> {
        let _in_flight = self.handover.begin_request();
        let mut response = match self.forward(request).await {
            Ok(response) => {
                telemetry::count_response(response.status);
                client_response(response)
            }
            Err(denied) => {
                telemetry::count_request(denied.outcome());
                self.log_denied(&denied);
                denied.response()
            }
        };

        if self.handover.closing.is_cancelled() {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn forward(
        self: &Arc<Self>,
        request: http::Request<Incoming>,
    ) -> Result<Response, Denied> {
        let started = Instant::now();
        let deadline = started + self.deadline;

        let (head, body) = request.into_parts();
        let allowed = surface::check_request(&head, self.hosts.as_ref(), self.served)?;
        if allowed.manages_keys {
            return self.manage_keys(allowed, &head.headers, body).await;
        }

        let body = self
            .body_reader(BODY_BYTES_MAX, deadline, false)
            .read(body)
            .await?;
        let kind = Kind::of(&body);
        let request = Request {
            headers: forwarded_headers(&head.headers),
            allowed,
            body: body.bytes(),
            sample: None,
        };

        let mut duty = telemetry::OpenDuty(kind.is_duty);
        let response = self.ask_in_turn(request, kind, started).await?;
        duty.0 &=
            response.status.is_server_error() || response.headers.contains_key(OWN_SETTING_HEADER);
        Ok(response)
    }

    /// Asks the nodes, and asks again after a wait if they say so.
    ///
    /// A policy can prefer one of two validator clients for a key. The other client's request is
    /// then told to wait, so that the preferred one can sign first.
    async fn ask_in_turn(
        self: &Arc<Self>,
        mut request: Request,
        kind: Kind,
        started: Instant,
    ) -> Result<Response, Unanswered> {
        let _admitted = self
            .queues
            .admit(kind.class)
            .ok_or(Unanswered::Overloaded)?;
        let can_wait = (CAN_WAIT_HEADER, HeaderValue::from_static("1"));
        request.headers.push(can_wait);
        let response = self.ask_in_burst(&request, kind, started).await;
        telemetry::record_duration(started.elapsed());
        let response = response?;
        let Some(wait) = wait_for_preferred_client(&response) else {
            return Ok(response);
        };

        // The second request no longer says that it can wait, so no node asks for a second wait.
        request.headers.pop();
        request
            .headers
            .push((HAS_WAITED_HEADER, HeaderValue::from_static("1")));
        tokio::time::sleep(wait).await;
        let started = Instant::now();
        let response = self.ask_in_burst(&request, kind, started).await;
        telemetry::record_duration(started.elapsed());
        response
    }

    /// Asks the nodes, together with equal requests if there are many.
    async fn ask_in_burst(
        self: &Arc<Self>,
        request: &Request,
        kind: Kind,
        started: Instant,
    ) -> Result<Response, Unanswered> {
        let joined = kind.comes_in_bursts.then(|| self.bursts.join(request));
        let Some((mut seat, batch)) = joined.flatten() else {
            return self.ask(request, kind, started).await;
        };

        // The batch is sent by a task of its own, because this request's client may leave before
        // the others.
        if let Some(batch) = batch {
            let shared = self.clone();
            let ask = move |request| async move { shared.ask(&request, kind, started).await };
            tokio::spawn(batch.send(ask));
        }
        match seat.outcome().await {
            Some(outcome) => outcome,
            None => self.ask(request, kind, started).await,
        }
    }

    /// Waits for a place, and asks the nodes.
    async fn ask(
        &self,
        request: &Request,
        kind: Kind,
        started: Instant,
    ) -> Result<Response, Unanswered> {
        let time_limit = self.deadline.max(kind.deadline_min);
        let from_arrival = started + time_limit;
        let has_distant_node = self.dispatcher.borrow().has_distant_node();
        let place = self.queues.place(kind.class, has_distant_node);

        let (_place, class, deadline) = match request.allowed.retry {
            // Health checks skip the queue, so that they do not fail just because the client is
            // signing a lot.
            RetryPolicy::OneRound => (None, Class::Proposals, from_arrival),
            RetryPolicy::UntilDeadline if kind.class.is_urgent() => {
                let place = tokio::select! {
                    biased;
                    () = sleep_until(from_arrival) => None,
                    place = place => place,
                };
                (
                    Some(place.ok_or(Unanswered::Overloaded)?),
                    kind.class,
                    from_arrival,
                )
            }
            RetryPolicy::UntilDeadline => {
                let place = place.await.ok_or(Unanswered::Overloaded)?;
                (Some(place), kind.class, Instant::now() + time_limit)
            }
        };

        let dispatcher = self.dispatcher.borrow().clone();
        let result = dispatcher.ask(request, class, deadline).await;
        result.map_err(|reasons| Unanswered::Late {
            deadline: time_limit,
            reasons,
        })
    }

    async fn manage_keys(
        &self,
        allowed: AllowedRequest,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<Response, Denied> {
        let key_manager = self.key_manager.as_ref().ok_or(RouteError::NoKeyManager)?;

        let started = Instant::now();
        let permit = timeout_at(started + KEY_BODY_TIME, self.key_calls.acquire()).await;
        let _permit = permit.map_err(|_elapsed| Unanswered::Overloaded)?;

        // The body holds passwords, so it is read as a secret.
        let body = self
            .body_reader(KEY_BODY_BYTES_MAX, started + KEY_BODY_TIME, true)
            .read(body)
            .await?;
        let request = Request {
            headers: forwarded_headers(headers),
            allowed,
            body: body.bytes(),
            sample: None,
        };

        if let Some(reason) = &key_manager.import_refusal
            && request.allowed.method == Method::POST
        {
            return Err(Denied::Import(reason.clone()));
        }

        Ok(key_manager
            .ask(&request, started + keymanager::DEADLINE)
            .await?)
    }

    fn body_reader(&self, bytes_max: usize, deadline: Instant, is_secret: bool) -> BodyReader<'_> {
        let time_max = deadline.saturating_duration_since(Instant::now());
        let caller = if is_secret { "key manager" } else { "duties" };
        BodyReader {
            bytes_max,
            time_max,
            budget: Some((&self.body_bytes, caller)),
            is_secret,
        }
    }

    /// Logs at most a few lines per second. A wrong path or method is logged at DEBUG only.
    fn log_denied(&self, denied: &Denied) {
        if matches!(
            denied,
            Denied::Surface(
                RouteError::NoSuchPath | RouteError::NoKeyManager | RouteError::Method(_)
            )
        ) {
            tracing::debug!(reason = %denied, "request not forwarded");
        } else if self.log_throttle.may_write() {
            let status = denied.status().as_u16();
            let suppressed = self.log_throttle.take_suppressed();
            tracing::warn!(reason = %denied, status, unsaid = suppressed, "request failed in the sidecar without a response from any node");
        }
    }
}

impl Denied {
    const fn status(&self) -> StatusCode {
        match self {
            Self::Surface(refusal) => refusal.status(),
            Self::Import(_) => StatusCode::CONFLICT,
            Self::Body(BodyError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Body(BodyError::Slow(_)) => StatusCode::REQUEST_TIMEOUT,
            Self::Body(BodyError::Broken(_)) => StatusCode::BAD_REQUEST,
            Self::Body(BodyError::NoRoom) | Self::Unanswered(_) | Self::KeyManager(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }

    const fn outcome(&self) -> &'static str {
        match self {
            Self::Body(BodyError::NoRoom) | Self::Unanswered(Unanswered::Overloaded) => {
                "overloaded"
            }
            Self::Surface(_) | Self::Body(_) | Self::Import(_) => "not_passed",
            Self::Unanswered(Unanswered::Late { .. }) | Self::KeyManager(_) => "no_answer",
        }
    }

    /// The response, in the format of a node's errors.
    fn response(&self) -> http::Response<Full<Bytes>> {
        let mut response = error_response(self.status(), &self.to_string());
        let headers = response.headers_mut();
        if matches!(self, Self::Unanswered(Unanswered::Overloaded)) {
            // Close this connection, to leave room for more urgent requests.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        match self {
            Self::Surface(RouteError::Method(allowed)) => {
                headers.insert(ALLOW, HeaderValue::from_static(allowed));
            }
            Self::Surface(RouteError::Reload) => {
                headers.insert(ALLOW, HeaderValue::from_static(surface::GET_ONLY));
            }
            Self::Body(BodyError::NoRoom) | Self::Unanswered(_) | Self::KeyManager(_) => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            Self::Surface(_) | Self::Body(_) | Self::Import(_) => {}
        }
        response
    }
}

/// How long the request has to wait for the preferred client, if the node has answered 425. `None`
/// for any other response.
fn wait_for_preferred_client(response: &Response) -> Option<Duration> {
    if response.status != StatusCode::TOO_EARLY {
        return None;
    }

    let header = response.headers.get(WAIT_MS_HEADER);
    let millis = header.and_then(|value| value.to_str().ok()?.parse().ok());
    Some(Duration::from_millis(millis.unwrap_or(0)).min(WAIT_MAX))
}

fn forwarded_headers(headers: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    let values_of = |name: HeaderName| {
        headers
            .get_all(&name)
            .iter()
            .cloned()
            .map(move |value| (name.clone(), value))
    };
    REQUEST_HEADERS
        .into_iter()
        .flat_map(values_of)
        .chain([(USER_AGENT, AGENT)])
        .collect()
}

fn client_response(upstream: Response) -> http::Response<Full<Bytes>> {
    let mut response = http::Response::new(Full::new(upstream.body));
    *response.status_mut() = upstream.status;

    for name in RESPONSE_HEADERS {
        for value in upstream.headers.get_all(&name) {
            response.headers_mut().append(name.clone(), value.clone());
        }
    }

    response
}
