//! Sends requests to the nodes and records every exchange in the [`History`], one per hop. It never
//! retries.
//!
//! Redirects are followed here and not in the HTTP client, because a redirect is a node's answer
//! too.

use super::history::{History, Phase, Reply};
use super::message::Message;
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{ClientError, ClientTls, HttpsClient, Response, TlsError};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT};
use http::{HeaderValue, Method};
use std::sync::Arc;
use std::time::Duration;

/// Idle connections kept per node: as many as a storm has requests in flight to it.
const IDLE_PER_NODE: usize = 256;

/// Half of the handshakes that a node allows one address at once.
const HANDSHAKES_AT_ONCE: usize = 32;

/// Idle connections kept per node for admin calls.
const IDLE_OPERATOR: usize = 4;

/// Longer than any freeze in a scenario, so that a thawed node's answer is still checked, and
/// longer than a node takes to reach its own 10 s deadline on a starved machine.
pub const SIGN_DEADLINE: Duration = Duration::from_secs(60);

/// The timeout of an export or status query; these are repeated anyway.
const LOOK_DEADLINE: Duration = Duration::from_secs(20);

/// The redirect limit; the leader may change on the way.
const HOPS_MAX: usize = 3;

/// A user agent that nodes redirect, because it is known to follow.
const FOLLOWING_AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");

/// The kind of client, which decides whether a follower redirects or forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agent {
    /// A client of a kind known to follow redirects.
    Following,
    /// A client without a user agent.
    Unknown,
}

/// A node as a client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub node: u64,
    /// `https://host:port`.
    pub url: String,
}

/// A client of all nodes that records its requests.
pub struct RequestRecorder {
    signer: HttpsClient,
    admin: HttpsClient,
    nodes: Vec<Address>,
    history: Arc<History>,
    /// Sent with calls of the key manager API.
    bearer: Option<HeaderValue>,
}

impl RequestRecorder {
    /// Creates a client for these nodes, running or not.
    pub fn to(
        nodes: Vec<Address>,
        signer: &ClientTls,
        operator: &ClientTls,
        history: Arc<History>,
    ) -> Result<Self, TlsError> {
        let client =
            |tls, idle| client_config(tls, ALPN_API).map(|config| HttpsClient::new(config, idle));
        let signer = client(signer, IDLE_PER_NODE)?;
        let admin = client(operator, IDLE_OPERATOR)?;

        Ok(Self {
            signer,
            admin,
            nodes,
            history,
            bearer: None,
        })
    }

    /// Sends a token with calls of the key manager API from now on, unless it is not a valid header
    /// value. Under a policy, the other routes refuse a node's own token.
    #[must_use]
    pub fn with_bearer(mut self, token: &str) -> Self {
        self.bearer = HeaderValue::from_str(&format!("Bearer {token}")).ok();
        self
    }

    #[must_use]
    pub fn nodes(&self) -> &[Address] {
        &self.nodes
    }

    /// The recorded history.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Asks a node to sign, and returns the last reply, if any.
    pub async fn ask(
        &self,
        node: u64,
        message: &Arc<Message>,
        agent: Agent,
        phase: Phase,
    ) -> Option<Reply> {
        let mut target = self.nodes.iter().find(|address| address.node == node)?;
        for hop in 0..HOPS_MAX {
            let exchange = self.history.sending(target.node, phase, message, hop > 0)?;
            let reply = match self.post(&target.url, message, agent).await {
                Ok(response) => Reply::from(&response),
                Err(error) => Reply::Lost(one_line(&error)),
            };
            self.history.replied(exchange, reply.clone());

            match self.next_hop(&reply) {
                Some(next) => target = next,
                None => return Some(reply),
            }
        }

        None
    }

    /// Drops the idle connections to a node.
    pub fn reconnect(&self, url: &str) {
        for client in [&self.signer, &self.admin] {
            let _no_url = client.forget_idle(url);
        }
    }

    /// Sends a `GET` with the operator's certificate.
    pub async fn look(&self, url: &str, path: &str) -> Result<Response, ClientError> {
        let headers = [(ACCEPT, HeaderValue::from_static("application/json"))];
        self.admin
            .request(
                Method::GET,
                &format!("{url}{path}"),
                &headers,
                Bytes::new(),
                LOOK_DEADLINE,
            )
            .await
    }

    /// Opens about `count` connections to a node, a few at a time, for a burst of requests.
    ///
    /// If the burst opened them itself, a slow node would take it for a flood of handshakes and
    /// reset some.
    pub async fn open_connections(&self, node: u64, count: usize) {
        let Some(address) = self.nodes.iter().find(|address| address.node == node) else {
            return;
        };
        let url = format!("{}/upcheck", address.url);

        // Each round occupies the connections of the earlier ones.
        for round in 1..=count.div_ceil(HANDSHAKES_AT_ONCE) {
            let request = |_| {
                self.signer
                    .request(Method::GET, &url, &[], Bytes::new(), LOOK_DEADLINE)
            };
            futures::future::join_all((0..round * HANDSHAKES_AT_ONCE).map(request)).await;
        }
    }

    /// Sends any request, with a JSON body and the operator's certificate.
    pub async fn operate(
        &self,
        node: u64,
        method: Method,
        path: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Response, ClientError> {
        let address = self.nodes.iter().find(|address| address.node == node);
        let unknown_node = || ClientError::Url {
            url: path.to_owned(),
            reason: format!("there is no node {node}"),
        };
        let url = format!("{}{path}", address.ok_or_else(unknown_node)?.url);

        let json = HeaderValue::from_static("application/json");
        let mut headers = vec![(ACCEPT, json.clone()), (CONTENT_TYPE, json)];
        let bearer = self.bearer.clone().filter(|_| path.starts_with("/eth/"));
        headers.extend(bearer.map(|token| (AUTHORIZATION, token)));

        self.admin
            .request(method, &url, &headers, body, deadline)
            .await
    }

    async fn post(
        &self,
        url: &str,
        message: &Message,
        agent: Agent,
    ) -> Result<Response, ClientError> {
        let json = HeaderValue::from_static("application/json");
        let mut headers = vec![(ACCEPT, json.clone()), (CONTENT_TYPE, json)];
        if agent == Agent::Following {
            headers.push((USER_AGENT, FOLLOWING_AGENT));
        }

        let url = format!("{url}/api/v1/eth2/sign/{}", message.validator);
        self.signer
            .request(
                Method::POST,
                &url,
                &headers,
                message.body.clone(),
                SIGN_DEADLINE,
            )
            .await
    }

    /// The node that a 307 points to. Any other URL is not followed and shows up in the report.
    fn next_hop(&self, reply: &Reply) -> Option<&Address> {
        let Reply::Answer {
            status: 307,
            location: Some(location),
            ..
        } = reply
        else {
            return None;
        };

        self.nodes
            .iter()
            .find(|address| location.starts_with(&format!("{}/", address.url)))
    }
}

/// Omits the token.
impl std::fmt::Debug for RequestRecorder {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("RequestRecorder")
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

impl From<&Response> for Reply {
    fn from(response: &Response) -> Self {
        let location = response
            .headers
            .get(LOCATION)
            .and_then(|value| value.to_str().ok())
            .map(str::to_owned);
        Self::Answer {
            status: response.status.as_u16(),
            location,
            body: response.body.clone(),
        }
    }
}
