//! Calls of the key manager API: each goes to one node, with the key manager's credential.
//!
//! A change is never sent twice: the second response would report a key as `duplicate` or
//! `not_active`, and a late copy could undo the caller's next change. So a node is probed first,
//! and the call follows on the same connection. It uses HTTP/2, where a node allows an import ten
//! minutes and pings distinguish a slow node from a dead one.

use super::connections::ANSWER_BYTES_MAX;
use super::credential::{Credential, CredentialFiles};
use super::dispatch::{CurrentDispatcher, Request};
use super::nodes::Nodes;
use super::pin::SeenInstance;
use bytes::Bytes;
use consigner_base::error::{Error, one_line};
use consigner_net::tls::TlsHandle;
use consigner_net::wire::ACCEPT_DELETED_HEADER;
use consigner_net::{ChannelError, PeerChannel, Response};
use http::header::{AUTHORIZATION, RETRY_AFTER};
use http::{HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The deadline of a whole call. A node always responds within 600 s, even if only to report that
/// the work is unfinished.
pub(super) const DEADLINE: Duration = Duration::from_secs(660);

/// A node that takes longer to answer a probe is not sent a change.
const PROBE_DEADLINE: Duration = Duration::from_secs(5);

/// How many times every node is tried. With the pauses between rounds, this outlasts an election.
const ROUNDS: usize = 4;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The total time that a call waits for a node's rate limit: tools import key by key and stop at
/// the first 429.
const RATE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Asks the key manager API of the nodes.
pub(super) struct KeyManager {
    nodes: Mutex<Arc<Nodes>>,
    /// The dispatcher for signing. It knows the pinned cluster, and keys are sent to no other.
    signing: CurrentDispatcher,
    has_certificate: bool,
    accept_deleted: bool,
    pub(super) import_refusal: Option<String>,
    credential: watch::Receiver<Credential>,
}

/// Why a call got no response from a node.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeyManagerError {
    #[error("no node accepted the call, and nothing was changed: {0}; try again")]
    NotTaken(String),
    #[error(
        "the call may or may not have been carried out: {0}; repeat the call. That is safe: an \
         import skips keys that the cluster already has, and a deletion returns the slashing \
         protection data again"
    )]
    Lost(String),
}

impl KeyManager {
    /// Creates the key manager client, and a handle that watches the credential's files for changes.
    pub(super) fn new(
        nodes: Nodes,
        signing: CurrentDispatcher,
        files: CredentialFiles,
        accept_deleted: bool,
        import_refusal: Option<String>,
    ) -> Result<(Arc<Self>, TlsHandle), Error> {
        let has_certificate = files.identity.is_some();
        let (handle, credential) = TlsHandle::follow(files.paths(), move || files.read())?;
        Ok((
            Arc::new(Self {
                nodes: Mutex::new(Arc::new(nodes)),
                signing,
                has_certificate,
                accept_deleted,
                import_refusal,
                credential,
            }),
            handle,
        ))
    }

    pub(super) fn set_nodes(&self, nodes: Nodes) {
        *self.nodes.lock() = Arc::new(nodes);
    }

    /// Returns the response of the first node that accepts the call.
    pub(super) async fn ask(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, KeyManagerError> {
        let signing = self.signing.borrow().clone();
        if !signing.nodes.pin().wait_until_all_probed(deadline).await {
            return Err(KeyManagerError::NotTaken(
                "the sidecar has just started and has not yet probed every endpoint".to_owned(),
            ));
        }

        let credential = self.credential.borrow().clone();
        let nodes = self.nodes.lock().clone();
        let mut reasons = BTreeMap::new();

        for round in 1..=ROUNDS {
            for node in nodes.ranked() {
                let is_last_round = round == ROUNDS;
                let reason = match self
                    .probe(nodes.host_and_port(node), &credential, is_last_round)
                    .await
                {
                    Ok(channel) => {
                        match self.call(&channel, request, &credential, deadline).await {
                            Ok(response) => {
                                // After a 5xx, send the next call to another node first: it may be
                                // the caller's retry.
                                nodes.set_down(node, response.status.is_server_error());
                                return Ok(response);
                            }
                            Err(error) => {
                                let is_safe_to_retry =
                                    error.is_unreachable() || request.allowed.method == Method::GET;
                                if !is_safe_to_retry {
                                    nodes.set_down(node, true);
                                    return Err(KeyManagerError::Lost(one_line(&error)));
                                }
                                one_line(&error)
                            }
                        }
                    }
                    Err(reason) => reason,
                };

                nodes.set_down(node, true);
                reasons.insert(node, reason);
            }

            if round < ROUNDS {
                // The nodes may be electing a leader.
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }

        Err(KeyManagerError::NotTaken(
            reasons.into_values().collect::<Vec<_>>().join("; "),
        ))
    }

    /// Connects to the node and checks that it belongs to our cluster. A node that is not ready is
    /// accepted only as a `last_resort`: although it cannot sign, it may still manage keys or
    /// report why it cannot.
    async fn probe(
        &self,
        addr: String,
        credential: &Credential,
        last_resort: bool,
    ) -> Result<PeerChannel, String> {
        let host = consigner_base::host::of(&addr).to_owned();

        let describe_error = |error: ChannelError| {
            let may_need_certificate =
                matches!(error, ChannelError::Tls { .. }) && !self.has_certificate;
            let advice = " (the node may require a client certificate. Pass --keymanager-cert, or set \
                 --keymanager-endpoint to a keymanager.listen address that does not require one)";
            one_line(&error) + if may_need_certificate { advice } else { "" }
        };

        let channel =
            PeerChannel::new(addr.clone(), host, credential.tls.clone()).map_err(describe_error)?;

        // A dedicated key manager listener answers 404 here, but that response still carries the
        // cluster's instance header.
        let ready = channel
            .send(
                Method::GET,
                "/ready",
                &[],
                Bytes::new(),
                PROBE_DEADLINE,
                ANSWER_BYTES_MAX,
            )
            .await;
        let (ready, _server) = ready.map_err(describe_error)?;

        let instance = SeenInstance::of(ready.headers());
        if !self.signing.borrow().nodes.pin().accepts(instance) {
            return Err(format!(
                "{addr} does not identify itself as part of the same cluster as the --endpoint \
                 nodes"
            ));
        }

        if ready.status().is_server_error() && !last_resort {
            return Err(format!("{addr} is not ready"));
        }

        Ok(channel)
    }

    async fn call(
        &self,
        channel: &PeerChannel,
        request: &Request,
        credential: &Credential,
        deadline: Instant,
    ) -> Result<Response, ChannelError> {
        let Request {
            allowed,
            headers,
            body,
            ..
        } = request;

        let mut headers = headers.clone();
        if let Some(bearer) = &credential.bearer {
            headers.push((AUTHORIZATION, bearer.clone()));
        }
        if self.accept_deleted {
            headers.push((ACCEPT_DELETED_HEADER, HeaderValue::from_static("1")));
        }
        headers.extend(self.signing.borrow().nodes.pin().header());

        let mut waited = Duration::ZERO;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let method = allowed.method.clone();
            let pending_response = channel.send(
                method,
                &allowed.path,
                &headers,
                body.clone(),
                remaining,
                ANSWER_BYTES_MAX,
            );
            let (head, body) = pending_response.await?.0.into_parts();
            let response = Response {
                status: head.status,
                headers: head.headers,
                body,
            };

            // A node answers 429 before it reads the call, so retrying is safe.
            let Some(wait) = retry_after(&response).filter(|wait| waited + *wait <= RATE_WAIT_MAX)
            else {
                let node = channel.addr();
                let status = response.status.as_u16();
                tracing::info!(method = %allowed.method, node, status, "forwarded a key manager API call");
                return Ok(response);
            };

            // Wait for as long as the node's Retry-After header asks.
            tokio::time::sleep(wait).await;
            waited += wait;
        }
    }
}

/// How long a 429 response asks to wait, but at least one second. `None` for any other status.
fn retry_after(response: &Response) -> Option<Duration> {
    if response.status != StatusCode::TOO_MANY_REQUESTS {
        return None;
    }

    let retry_after = response.headers.get(RETRY_AFTER)?.to_str().ok()?;
    let seconds: u32 = retry_after.parse().ok()?;
    Some(Duration::from_secs(seconds.max(1).into()))
}
