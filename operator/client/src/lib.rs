//! The operator's client of one cluster's admin API, over mutual TLS.
//!
//! Any node may be down or out of date, so [`ClusterClient`] tries its endpoints in turn. With threshold
//! keys, any one host may also lie, so jobs get a [`CheckedClient`], and [`cross_check`] compares the answers of
//! several.

pub mod admin;
pub mod archive;
mod checked_client;
pub mod cross_check;
mod failover;
pub mod holders;
pub mod job;
pub mod keyholder;
pub mod keys;
pub mod members;
pub mod records;
#[cfg(test)]
mod tests;

pub use checked_client::CheckedClient;

use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::tls::{ALPN_API, ClientConfig, client_config};
use consigner_net::wire::INSTANCE_HEADER;
use consigner_net::{ClientError, ClientTls, HttpsClient, PeerCertificate, Response, TlsError};
use consigner_rules::primitives::HolderId;
use consigner_wire::{HOLDER_LIST_FILE, THRESHOLD_MARK, path};
use failover::{Contact, NO_CLUSTER};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Deadline of a call that only reads.
pub const QUICK_TIMEOUT: Duration = Duration::from_secs(10);

/// Deadline of a call that moves a whole history.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a cluster may be without a leader, or unreachable, before a command gives up.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two tries.
pub const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// Deadline for the remaining endpoints once a stale node has answered: during an outage they may
/// never answer.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(4);

/// The largest request body that is sent to the next endpoint after a connection breaks. A larger one may
/// have exhausted the node's memory, and would then bring down the next node too.
const HARMLESS_BYTES_MAX: usize = 1 << 20;

/// How much of an unexpected answer an error quotes.
const QUOTED_BYTES_MAX: usize = 400;

/// A client for the endpoints of one cluster, with the caller's TLS identity. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ClusterClient {
    http: HttpsClient,
    endpoints: Vec<String>,
    /// The instance id in the first answer. It is pinned because the endpoints may, by mistake,
    /// belong to several clusters.
    instance: Arc<OnceLock<HeaderValue>>,
    /// How up to date the node that responded last was.
    contact: Arc<Mutex<Contact>>,
    /// The endpoint that responded last.
    last_endpoint: Arc<Mutex<String>>,
    /// Where the list of holders lies, if the cluster has threshold keys.
    holder_list: PathBuf,
    /// Whether the certificate is marked for threshold keys.
    is_marked: bool,
    /// The holders' ids as this client's first import saw them. Later imports fail if one has changed.
    holder_ids: Arc<OnceLock<Vec<HolderId>>>,
    are_old_holders_stopped: bool,
}

/// Why a cluster gave no useful answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Certificates cannot be used.
    #[error("cannot use the client certificate")]
    Tls(#[from] TlsError),
    /// This machine could not generate a nonce or encrypt a secret.
    #[error("{0}")]
    Crypto(String),
    #[error("no endpoint given")]
    NoEndpoint,
    /// No endpoint answered; holds the error of each.
    #[error("no endpoint answered: {}", .0.join("; "))]
    Unreachable(Vec<String>),
    /// The cluster answered with an error status.
    #[error("{url} answered {status}: {message}")]
    Status {
        url: String,
        status: StatusCode,
        /// The error text of the answer.
        message: String,
    },
    /// The connection broke during a call with a large body.
    #[error(
        "{0}. The call may have exhausted that node's memory, so no other node was asked. See \
         `consigner cluster status` before you repeat it"
    )]
    MayHaveKilled(String),
    /// The list of holders cannot be used.
    #[error("{0}")]
    NoHolderList(String),
    /// The holders of threshold keys, or the nodes on their hosts, have refused a call or not confirmed it.
    #[error("{reason}")]
    Holders { reason: String, is_transient: bool },
    /// The answer does not parse.
    #[error("{url} returned an unexpected response: {reason}")]
    Answer { url: String, reason: String },
}

impl CallError {
    /// Whether the node does not know the path, for example because it runs the last release. A
    /// node that serves the path on another port also answers 404, but its message names that
    /// port's setting.
    pub fn is_unknown_path(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::NOT_FOUND, message, .. } if !message.contains("admin.listen"))
    }

    /// Whether the caller lacks the right to make this call.
    pub const fn is_forbidden(&self) -> bool {
        matches!(
            self,
            Self::Status {
                status: StatusCode::FORBIDDEN,
                ..
            }
        )
    }

    /// Whether the same call may succeed a moment later: no node answered, or there was no leader.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Holders { is_transient, .. } => *is_transient,
            Self::Status { status, .. } => {
                matches!(
                    *status,
                    StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
                )
            }
            Self::Tls(_)
            | Self::Crypto(_)
            | Self::NoEndpoint
            | Self::NoHolderList(_)
            | Self::MayHaveKilled(_)
            | Self::Answer { .. } => false,
        }
    }
}

impl ClusterClient {
    /// A client for these endpoints, each `https://host:port`.
    pub fn new(
        endpoints: Vec<String>,
        tls: &ClientTls,
        idle_per_host: usize,
    ) -> Result<Self, CallError> {
        if endpoints.is_empty() {
            return Err(CallError::NoEndpoint);
        }

        let endpoints = endpoints
            .into_iter()
            .map(|url| url.trim_end_matches('/').to_owned())
            .collect();
        let config = client_config(tls, ALPN_API)?;
        let is_marked = has_threshold_mark(&config);
        let http = HttpsClient::new(config, idle_per_host);

        Ok(Self {
            http,
            endpoints,
            instance: Arc::default(),
            contact: Arc::default(),
            last_endpoint: Arc::default(),
            holder_list: tls.cert.with_file_name(HOLDER_LIST_FILE),
            is_marked,
            holder_ids: Arc::default(),
            are_old_holders_stopped: false,
        })
    }

    /// A client with the same TLS identity that calls only `endpoint`. It does not inherit the pinned instance
    /// id, so it accepts whichever cluster answers there. Use [`Self::for_member`] if the node must be of this
    /// cluster.
    pub fn only(&self, endpoint: &str) -> Self {
        let endpoints = vec![endpoint.trim_end_matches('/').to_owned()];
        Self {
            endpoints,
            instance: Arc::default(),
            contact: Arc::default(),
            last_endpoint: Arc::default(),
            ..self.clone()
        }
    }

    /// A client that calls only `endpoint`, and shares this client's pinned instance id. So unlike with
    /// [`Self::only`], a node of another cluster refuses the call with status 421.
    pub fn for_member(&self, endpoint: &str) -> Self {
        Self {
            instance: Arc::clone(&self.instance),
            ..self.only(endpoint)
        }
    }

    /// Closes the idle connections, so that a load balancer chooses anew.
    pub fn reconnect(&self) {
        for endpoint in &self.endpoints {
            // Any error is reported by the next call.
            let _ignored = self.http.forget_idle(endpoint);
        }
    }

    /// The same client, following redirects to the leader or not (default: not).
    pub fn following_redirects(mut self, follow: bool) -> Self {
        self.http = self.http.follow_redirects(follow);
        self
    }

    /// Whether the certificate is marked for threshold keys.
    pub const fn has_threshold_keys(&self) -> bool {
        self.is_marked
    }

    /// The URLs of the nodes.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The instance of the cluster that answered first, if it has one.
    pub fn instance(&self) -> Option<&str> {
        self.instance.get()?.to_str().ok()
    }

    /// Sends a request to the first endpoint that responds. A node is skipped if it answers 503,
    /// belongs to a different cluster than the first node that responded, is not in a cluster, or
    /// is out of contact with a quorum. If all are skipped, returns the most informative response.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
        deadline: Duration,
    ) -> Result<Answer, CallError> {
        let mut errors = Vec::new();
        let mut best: Option<(_, Answer)> = None;
        let is_read = method == Method::GET || path == path::POLICY_CHECK;

        for endpoint in &self.endpoints {
            let has_answer = best
                .as_ref()
                .is_some_and(|(_, answer)| answer.response.status.is_success());
            let deadline = if has_answer {
                deadline.min(FALLBACK_TIMEOUT)
            } else {
                deadline
            };

            let url = format!("{endpoint}{path}");
            let instance_header = self
                .instance
                .get()
                .map(|instance| (INSTANCE_HEADER, instance.clone()));
            let headers: Vec<_> = headers.iter().cloned().chain(instance_header).collect();

            let result = self
                .http
                .request(method.clone(), &url, &headers, body.clone(), deadline)
                .await;
            match result {
                Ok(response) => {
                    if let Some(instance) = response.headers.get(INSTANCE_HEADER) {
                        self.instance.get_or_init(|| instance.clone());
                    }

                    let contact = Contact::of(&response.headers);
                    *self.contact.lock() = contact;
                    self.last_endpoint.lock().clone_from(endpoint);
                    if contact.is_final(response.status, is_read) {
                        return Ok(Answer { url, response });
                    }

                    let rank = contact.rank(response.status);
                    if best.as_ref().is_none_or(|(best_rank, _)| rank > *best_rank) {
                        best = Some((rank, Answer { url, response }));
                    }
                }
                Err(error @ ClientError::Http { .. }) if body.len() > HARMLESS_BYTES_MAX => {
                    return Err(CallError::MayHaveKilled(one_line(&error)));
                }
                Err(error) => errors.push(one_line(&error)),
            }
        }

        best.map(|(_, answer)| answer)
            .ok_or(CallError::Unreachable(errors))
    }

    /// `GET` that expects JSON.
    pub async fn get_json(&self, path: &str, deadline: Duration) -> Result<Answer, CallError> {
        let accept = [(ACCEPT, HeaderValue::from_static("application/json"))];
        self.call(Method::GET, path, &accept, Bytes::new(), deadline)
            .await?
            .ok()
    }

    /// `POST` of JSON.
    pub async fn post_json(
        &self,
        path: &str,
        body: impl Into<Bytes>,
        deadline: Duration,
    ) -> Result<Answer, CallError> {
        let json = HeaderValue::from_static("application/json");
        let headers = [(ACCEPT, json.clone()), (CONTENT_TYPE, json)];
        self.call(Method::POST, path, &headers, body.into(), deadline)
            .await
    }

    /// Parses the answer to a quick `GET`. Every status but 200 is an error.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        self.get_json(path, QUICK_TIMEOUT).await?.json()
    }

    /// Posts a request and parses the answer. Every status but 200 is an error.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, CallError> {
        self.post_within(path, request, LONG_TIMEOUT).await
    }

    /// Posts a request like [`Self::post`], but with the given deadline.
    pub async fn post_within<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
        deadline: Duration,
    ) -> Result<T, CallError> {
        self.post_json(path, json!(request).to_string(), deadline)
            .await?
            .ok()?
            .json()
    }

    /// Asks every endpoint on its own, all at once. The answers are in the order of the endpoints.
    pub async fn ask_each<T>(&self, ask: impl AsyncFn(&Self) -> T) -> Vec<(&String, T)> {
        let ask = &ask;
        futures::future::join_all(
            self.endpoints
                .iter()
                .map(|url| async move { (url, ask(&self.only(url)).await) }),
        )
        .await
    }

    /// The status of a plain `GET`, or `None` when there is no answer.
    pub async fn probe(&self, path: &str, deadline: Duration) -> Option<StatusCode> {
        self.call(Method::GET, path, &[], Bytes::new(), deadline)
            .await
            .ok()
            .map(|answer| answer.response.status)
    }
}

/// Whether the client certificate is marked for threshold keys. This reads the certificate that TLS presents, which
/// need not be the first in its file. One that does not parse counts as unmarked; a node would refuse it.
fn has_threshold_mark(config: &ClientConfig) -> bool {
    let presented = config.client_auth_cert_resolver.resolve(&[], &[]);
    presented
        .and_then(|key| PeerCertificate::parse(key.cert.first()?).ok())
        .is_some_and(|leaf| leaf.uris.iter().any(|uri| uri == THRESHOLD_MARK))
}

/// A response and the URL that it came from.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The URL that was asked first (redirects may have led elsewhere).
    pub url: String,
    pub response: Response,
}

impl Answer {
    /// This answer if its status is 200.
    pub fn ok(self) -> Result<Self, CallError> {
        if self.response.status == StatusCode::OK {
            Ok(self)
        } else {
            Err(self.refusal())
        }
    }

    /// Whether the node says that it holds no cluster.
    pub fn is_from_empty_node(&self) -> bool {
        Contact::of(&self.response.headers) == Contact::Empty
    }

    /// The answer as an error.
    pub fn refusal(self) -> CallError {
        let mut message = self.message();
        let is_unexplained = matches!(
            self.response.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::FORBIDDEN
        );
        if is_unexplained && self.is_from_empty_node() {
            message.push_str(NO_CLUSTER);
        }

        CallError::Status {
            url: self.url,
            status: self.response.status,
            message,
        }
    }

    /// The `error` of a JSON body, or the beginning of the body as text.
    pub fn message(&self) -> String {
        let body = &self.response.body;
        let parsed: Option<serde_json::Value> = serde_json::from_slice(body).ok();
        let error = parsed
            .as_ref()
            .and_then(|value| value.get("error"))
            .and_then(|error| error.as_str());
        if let Some(error) = error {
            return error.to_owned();
        }

        let body_start = &body[..body.len().min(QUOTED_BYTES_MAX)];
        String::from_utf8_lossy(body_start).trim().to_owned()
    }

    /// The body as a JSON value of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        serde_json::from_slice(&self.response.body).map_err(|error| CallError::Answer {
            url: self.url.clone(),
            reason: error.to_string(),
        })
    }
}

/// Repeats a call while its error is transient: an election, a failover or a restart takes some
/// seconds.
pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    timeout: Duration,
    is_transient: impl Fn(&E) -> bool,
    call: impl Fn() -> F,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match call().await {
            Err(error) if is_transient(&error) && started.elapsed() < timeout => {
                tokio::time::sleep(RETRY_PAUSE).await
            }
            result => return result,
        }
    }
}
