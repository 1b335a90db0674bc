//! Incoming calls of other nodes, whose client certificates the peer listener has verified.

use crate::archive::OutboxTaskError;
use crate::archive::serve::rows_for_peer;
use crate::cluster::Cluster;
use crate::consensus::raft_types::{self, AppendResponse, InstallRequest, VoteRequest};
use crate::election::stall::test_disk;
use crate::liveness::renewal::pong;
use crate::peer::clocks::Stamp;
use crate::peer::compression;
use crate::peer::guard::Admitted;
use crate::peer::raft_messages::{self, InstallRejection, Reply};
use crate::peer::refusal::Refusal;
use crate::peer::relay::accept_tunnel;
use crate::peer::wire;
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_net::Handler;
use consigner_net::{LogThrottle, Peer, TunnelAcceptor};
use consigner_rules::codec;
use consigner_safety::clock::clocks_agree;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Serves the peer listener. Hand it to [`consigner_net::HttpListener::serve`].
#[derive(Clone)]
pub struct PeerService {
    cluster: Cluster,
    /// When it was last logged that a caller knows this node by another disk.
    logged_at: Arc<Mutex<Option<Instant>>>,
    /// Throttles log lines about refusals, which anybody with a certificate of the peer CA can
    /// cause.
    lines: LogThrottle,
    /// One permit for each append that openraft has not answered yet.
    appends: Arc<Semaphore>,
}

/// How long a body may take: enough for the largest, a snapshot chunk, over a far and lossy link.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The most appends that openraft is handed at once. The leader resends appends that timed out, and
/// cancelling a call does not remove its message from openraft's queue, so without a limit a hung
/// disk would exhaust the memory.
const APPENDS_MAX: usize = 16;

/// A refusal with its status.
struct ErrorResponse(StatusCode, String);

/// How often to log that a caller expects this node to have a different disk. Throttled, because a
/// leader calls constantly.
const LOG_EVERY: Duration = Duration::from_secs(10);

impl PeerService {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let appends = Arc::new(Semaphore::new(APPENDS_MAX));
        Self {
            cluster,
            appends,
            logged_at: Arc::default(),
            lines: LogThrottle::default(),
        }
    }

    /// Also accepts tunnelled calls. `tunnel_acceptor` belongs to the listener that serves this
    /// service.
    #[must_use]
    pub fn with_tunnel_acceptor(self, tunnel_acceptor: TunnelAcceptor) -> Self {
        self.cluster
            .peers
            .links
            .tunnels
            .set_acceptor(tunnel_acceptor);
        self
    }

    async fn tunnel(&self, caller_name: &str, request: Request<Incoming>) -> StatusCode {
        let headers = request.headers().clone();
        let Some(addr) = request.extensions().get::<Peer>().map(|peer| peer.addr) else {
            return StatusCode::INTERNAL_SERVER_ERROR;
        };

        match self.admit(caller_name, &headers, wire::TUNNEL) {
            Ok(from) if from.is_member => {
                accept_tunnel(&self.cluster.peers, (from.node, addr), &headers, request).await
            }
            Ok(_) => StatusCode::FORBIDDEN,
            Err(refusal) => self.handle_refusal(caller_name, refusal).0,
        }
    }

    fn admit(&self, caller: &str, headers: &HeaderMap, path: &str) -> Result<Admitted, Refusal> {
        let peers = &self.cluster.peers;
        peers.guard.admit(caller, headers, path).map_err(|refusal| {
            if let Refusal::Boot(refusal) = refusal {
                Refusal::Boot(peers.links.blame(refusal, headers))
            } else {
                refusal
            }
        })
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let name = request
            .extensions()
            .get::<Peer>()
            .map_or_else(String::new, Peer::name);
        if request.method() == Method::CONNECT {
            let mut response = Response::new(Full::default());
            *response.status_mut() = self.tunnel(&name, request).await;
            return response;
        }

        let (parts, body) = request.into_parts();
        let me = self.cluster.peers.links.me();
        let own_headers = || {
            me.headers()
                .into_iter()
                .chain([self.cluster.peers.links.clocks.header()])
        };

        let path = parts.uri.path();
        let (result, mut headers) = match self.admit(&name, &parts.headers, path) {
            // A caller that is not admitted is refused before a byte of the body is read.
            Err(refusal) => {
                let mut headers = if refusal.is_to_stranger() {
                    vec![me.node_header()]
                } else {
                    own_headers().collect()
                };
                if let Refusal::OtherCluster { theirs, .. } = &refusal {
                    self.record_other_cluster(theirs, &parts);
                    let predecessor_probe = &self.cluster.parts.predecessor_probe;
                    headers.extend(predecessor_probe.notice());
                    headers.push(predecessor_probe.signs_header());
                }
                (Err(self.handle_refusal(&name, refusal)), headers)
            }
            Ok(from) => {
                let result = self
                    .answer_member(&name, from, &parts.headers, path, body)
                    .await;
                let links = &self.cluster.peers.links;
                (
                    result,
                    own_headers()
                        .chain(links.sequence_headers(from.node))
                        .chain([compression::ACCEPTED])
                        .collect(),
                )
            }
        };

        let (status, body) = match result {
            Ok(body) if compression::is_accepted(&parts.headers) => (
                StatusCode::OK,
                compression::compress(path, body, &mut headers),
            ),
            Ok(body) => (StatusCode::OK, body),
            Err(ErrorResponse(status, reason)) => (status, Bytes::from(reason)),
        };

        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        response.headers_mut().extend(headers);
        response
    }

    fn record_other_cluster(&self, cluster: &str, call: &http::request::Parts) {
        if let Ok(cluster) = cluster.parse()
            && let Some(peer) = call.extensions.get::<Peer>()
        {
            let host = peer.addr.ip().to_canonical().to_string();
            let other_clusters = &self.cluster.peers.links.other_clusters;
            other_clusters.record_call(cluster, &host, &call.headers);
        }
    }

    async fn answer_member(
        &self,
        caller_name: &str,
        from: Admitted,
        headers: &HeaderMap,
        path: &str,
        body: Incoming,
    ) -> Result<Bytes, ErrorResponse> {
        if from.is_member {
            let rollback_check =
                self.cluster
                    .peers
                    .links
                    .record_call(from.node, from.boot, from.sequence, headers);
            rollback_check.map_err(|reason| {
                self.cluster
                    .peers
                    .links
                    .stop_after_rollback(from.node, reason.clone());
                ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, reason)
            })?;
        }

        // A node that refuses appends cannot settle either, and must not be waited for.
        if wire::is_raft(path) || [wire::PING, wire::SETTLE].contains(&path) {
            self.check_clock(headers)?;
        }

        if path == wire::VOTE {
            // Wait before checking the rejoin guard, because this node may be expelled during the
            // wait.
            self.cluster
                .liveness
                .elections
                .wait_for_voter_lease_end()
                .await;
        } else if path == wire::APPEND {
            self.cluster
                .liveness
                .elections
                .wait_for_pending_election(from.node)
                .await;
        }

        match self.cluster.rejoin_waits_for() {
            // A holder's watermarks may have been rolled back together with the log.
            Some(reason) if wire::is_raft(path) || path == wire::HOLDER => {
                Err(self.handle_refusal(caller_name, Refusal::Starting(reason)))
            }
            Some(_) | None => {
                let body = compression::decompress(read_body(body).await?, headers)
                    .map_err(|error| ErrorResponse(StatusCode::BAD_REQUEST, one_line(&error)))?;
                match path {
                    wire::APPEND => self.append(from, &body).await,
                    wire::AUTHORIZE => encode_response(
                        &self
                            .cluster
                            .parts
                            .sequencer
                            .authorize_forwarded(decode_request(&body)?, headers)
                            .await,
                    ),
                    wire::HOLDER if from.is_member => encode_response(
                        &self
                            .cluster
                            .keyring
                            .answer_for_holder(from.node, decode_request(&body)?)
                            .await,
                    ),
                    wire::PRE_VOTE => encode_response(&self.cluster.liveness.elections.pre_vote(
                        from.node,
                        decode_request(&body).ok(),
                        headers.contains_key(wire::HEADER_DUTY_WAITS),
                    )),
                    wire::VOTED => encode_response(&self.cluster.consensus.latest_vote()),
                    wire::PING => {
                        let pong = pong(&self.cluster.consensus, &self.cluster.liveness);
                        Ok(codec::encode_named(&pong).into())
                    }
                    // Boxed, so that the frequent calls above do not carry the large futures of the
                    // rare ones.
                    _ => Box::pin(self.answer_rare(caller_name, from, path, body)).await,
                }
            }
        }
    }

    /// Refuses a call if the two clocks differ and the cluster relies on them. A node with a wrong
    /// clock can then neither lead nor follow, which is no worse than that node being down.
    fn check_clock(&self, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        let clocks_differ = Stamp::read(headers)
            .is_some_and(|stamp| !clocks_agree(stamp.report.clock_ms, now_ms()));
        if clocks_differ && self.cluster.parts.readiness.relies_on_clocks() {
            let reason = "the clocks of the two nodes differ, or the call was delayed";
            return Err(ErrorResponse(
                StatusCode::PRECONDITION_FAILED,
                reason.to_owned(),
            ));
        }

        Ok(())
    }

    async fn answer_rare(
        &self,
        caller_name: &str,
        from: Admitted,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ErrorResponse> {
        let cluster = &self.cluster;
        let parts = &cluster.parts;
        match path {
            wire::VOTE => {
                let request: raft_messages::VoteRequest = decode_request(&body)?;
                self.vote(request.into()).await
            }
            wire::SNAPSHOT => {
                let chunk =
                    InstallRequest::from(decode_request::<raft_messages::InstallRequest>(&body)?);
                cluster
                    .peers
                    .guard
                    .check_snapshot(&chunk)
                    .map_err(|refusal| self.refuse_append(from, &refusal))?;
                cluster.liveness.elections.record_leader_call(
                    &chunk.vote,
                    cluster.liveness.elections.now(),
                    false,
                );

                let reply: Reply<raft_messages::InstallResponse, InstallRejection> =
                    raft_messages::reply(cluster.consensus.raft.install_snapshot(chunk).await);
                encode_response(&reply)
            }
            wire::TEST_DISK if from.is_member => {
                let has_room = !parts.sequencer.disk.is_stopped();
                let lease = cluster.liveness.lease.length();
                encode_response(&(has_room && test_disk(&cluster.consensus, lease).await))
            }
            wire::GOODBYE => encode_response(&parts.elector.peer_said_goodbye(from.node)),
            // The body says whether an operator chose the successor. An unreadable one counts as
            // no.
            wire::ELECT => encode_response(
                &parts
                    .elector
                    .stand_on_request(decode_request(&body).unwrap_or(false)),
            ),
            wire::PROPOSE => encode_response(
                &parts
                    .proposer
                    .propose_as_leader(decode_request(&body)?)
                    .await,
            ),
            wire::BARRIER => encode_response(&parts.barriers.confirm_commit_index_shared().await),
            wire::SETTLE => encode_response(
                &cluster
                    .keyring
                    .wait_for_peer(&cluster.consensus, decode_request(&body)?)
                    .await,
            ),
            wire::STATUS => {
                let form = decode_request(&body).unwrap_or(0);
                Ok(codec::encode_named(&parts.reporter.status_in_form(form)).into())
            }
            wire::OUTBOX_ROWS => self.answer_outbox_rows(&body).await,
            wire::HELLO => match parts.greeter.greet(from, decode_request(&body)?).await {
                Ok(response) => encode_response(&response),
                Err(refusal) => Err(self.handle_refusal(caller_name, refusal)),
            },
            wire::MEMBERS => match parts
                .gossip
                .receive_membership(from, caller_name, decode_request(&body)?)
                .await
            {
                Ok(()) => encode_response(&()),
                Err(refusal) => Err(self.handle_refusal(caller_name, refusal)),
            },
            wire::LOG_STATUS => encode_response(&parts.greeter.log_status()),
            wire::KEYHOLDER if from.is_member => encode_response(
                &cluster
                    .keyring
                    .answer_for_keyholder(from.node, decode_request(&body)?)
                    .await,
            ),
            wire::AUDIT_SEARCH if from.is_member => encode_response(
                &parts
                    .audit_search
                    .search_audit_here(decode_request(&body)?)
                    .await,
            ),
            wire::SERVING_BOOT => encode_response(&()),
            wire::RESTORED => match parts.predecessor_probe.own_record().await {
                Ok(restored) => Ok(codec::encode_named(&restored).into()),
                Err(error) => Err(ErrorResponse(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    one_line(&error),
                )),
            },
            wire::IDENTIFY => self.identify(&body).await,
            wire::MEMBERSHIP => {
                encode_response(&parts.changer.change_as_leader(decode_request(&body)?).await)
            }
            _ => Err(ErrorResponse(
                StatusCode::NOT_FOUND,
                format!("no such call: {path}"),
            )),
        }
    }

    async fn vote(&self, request: VoteRequest) -> Result<Bytes, ErrorResponse> {
        let candidate_last = request.last_log_id.as_ref().map(raft_types::position);
        if !self
            .cluster
            .rejoin
            .guard
            .may_vote_for_or_follow(candidate_last, self.cluster.consensus.wal.last())
        {
            let reason =
                "this node has just started, and votes only for a candidate whose log has the \
                 entries that this node may have lost"
                    .to_owned();
            return Err(ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, reason));
        }

        let reply: Reply<raft_messages::VoteResponse> =
            raft_messages::reply(self.cluster.consensus.raft.vote(request).await);
        encode_response(&reply)
    }

    /// Logs a refusal, and stops this node if the refusal is fatal for it.
    fn handle_refusal(&self, caller: &str, refusal: Refusal) -> ErrorResponse {
        let status = refusal.status();
        if let Refusal::NotMember(_) = &refusal {
            self.cluster.rejoin.guard.reannounce();
        }
        if let Refusal::Boot(refusal) = &refusal {
            metrics::counter!("consigner_peer_boot_refusals_total", "reason" => refusal.name())
                .increment(1);
        }

        if refusal.is_fatal_here() {
            self.stop_for(&refusal);
        } else if let Refusal::OtherDisk { .. } = &refusal {
            let mut logged_at = self.logged_at.lock();
            if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_EVERY) {
                *logged_at = Some(Instant::now());
                tracing::error!(caller, %refusal, "peer refused");
            }
        } else if matches!(
            status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_EARLY
        ) {
            tracing::debug!(caller, %refusal, "peer refused temporarily");
        } else if self.lines.may_write() {
            let not_logged = self.lines.take_suppressed();
            if status == StatusCode::GONE || matches!(refusal, Refusal::OwnId(_)) {
                tracing::error!(caller, %refusal, not_logged, "peer refused");
            } else {
                tracing::warn!(caller, %refusal, not_logged, "peer refused");
            }
        }

        ErrorResponse(status, refusal.to_string())
    }

    fn stop_for(&self, refusal: &Refusal) {
        if matches!(
            refusal,
            Refusal::Outgrown { .. } | Refusal::Rewritten { .. }
        ) {
            self.cluster
                .rejoin
                .guard
                .expel_durably(&refusal.to_string());
        } else {
            self.cluster.rejoin.guard.expel(&refusal.to_string());
        }

        self.cluster.tasks.stop_for(refusal);
    }

    /// Runs on a blocking thread, because it reads the join token from its file.
    async fn identify(&self, body: &Bytes) -> Result<Bytes, ErrorResponse> {
        let identifier = self.cluster.parts.identifier.clone();
        let request = decode_request(body)?;
        let identified =
            tokio::task::spawn_blocking(move || identifier.identify_myself(request)).await;

        let to_error_response = |_| {
            ErrorResponse(
                StatusCode::INTERNAL_SERVER_ERROR,
                "this node failed to identify itself".to_owned(),
            )
        };
        let identified = identified.map_err(to_error_response)?;
        Ok(codec::encode_named(&identified).into())
    }

    async fn answer_outbox_rows(&self, body: &Bytes) -> Result<Bytes, ErrorResponse> {
        let to_error_response = |error: OutboxTaskError| match error {
            OutboxTaskError::Busy => {
                ErrorResponse(StatusCode::TOO_MANY_REQUESTS, error.to_string())
            }
            OutboxTaskError::Stopping(_)
            | OutboxTaskError::Outbox(_)
            | OutboxTaskError::Panicked(_) => {
                ErrorResponse(StatusCode::INTERNAL_SERVER_ERROR, one_line(&error))
            }
        };

        let request = decode_request(body)?;
        let cluster = &self.cluster;
        let rows = rows_for_peer(
            &cluster.consensus,
            &cluster.outbox,
            &cluster.storage,
            request,
        )
        .await
        .map_err(to_error_response)?;
        encode_response(&rows)
    }

    /// Logs why an append or a snapshot is refused. This node stops only if it is the one that was
    /// rolled back.
    fn refuse_append(&self, from: Admitted, refusal: &Refusal) -> ErrorResponse {
        if refusal.is_fatal_here() {
            self.stop_for(refusal);
        }
        if let Refusal::LostLog { .. } = refusal {
            metrics::counter!("consigner_raft_lost_log_refusals_total").increment(1);
        }
        if let Refusal::AgreedIsLost { .. } = refusal {
            // The log is kept as it is, and nothing more is appended.
            self.cluster.rejoin.guard.expel(&refusal.to_string());
        }

        if let Refusal::LateAppend { .. } = refusal {
            tracing::warn!(node = from.node, %refusal, "append refused");
        } else {
            tracing::error!(node = from.node, %refusal, "append refused");
        }
        ErrorResponse(refusal.status(), refusal.to_string())
    }

    async fn append(&self, from: Admitted, body: &Bytes) -> Result<Bytes, ErrorResponse> {
        let append: wire::Append = codec::decode(body).map_err(|decode_error| {
            // A member with a newer binary sends entries that this one can never apply.
            if decode_error.is_newer() && from.is_member {
                let reason = "sends entries that this binary does not know; run a newer binary";
                (self.cluster.tasks.on_fatal)(&format!(
                    "node {} {reason}: {}",
                    from.node,
                    one_line(&decode_error)
                ));
            }
            ErrorResponse(
                StatusCode::BAD_REQUEST,
                "the append cannot be read by this binary".to_owned(),
            )
        })?;

        // A failed log write would stop this node for good. By refusing the append, it can catch up
        // later. The append still shows that the leader is alive.
        if self.cluster.disk.is_starved() {
            self.cluster.liveness.elections.record_leader_call(
                &append.request.vote,
                self.cluster.liveness.elections.now(),
                false,
            );
            return Err(ErrorResponse(
                StatusCode::INSUFFICIENT_STORAGE,
                "the disk of this node is full".to_owned(),
            ));
        }

        match self.cluster.peers.guard.check_append(from, &append) {
            Ok(Ok(())) => {}
            Ok(Err(refusal)) => return Err(self.refuse_append(from, &refusal)),
            Err(error) => {
                self.cluster.tasks.stop_for(&error);
                return Err(ErrorResponse(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    error.to_string(),
                ));
            }
        }

        if !self
            .cluster
            .rejoin
            .guard
            .may_vote_for_or_follow(append.leader_last, self.cluster.consensus.wal.last())
        {
            let reason =
                "this node has just started, and follows only a leader whose log has the entries \
                 that this node may have lost"
                    .to_owned();
            return Err(ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, reason));
        }

        let busy_response = || {
            ErrorResponse(
                StatusCode::TOO_MANY_REQUESTS,
                "earlier appends are still being written".to_owned(),
            )
        };
        let permit = Arc::clone(&self.appends)
            .try_acquire_owned()
            .map_err(|_| busy_response())?;

        let cluster = self.cluster.clone();
        let arrived = self.cluster.liveness.elections.now();
        let vote = append.request.vote;
        // A leader that sends is alive, even if this node's disk keeps it waiting.
        cluster
            .liveness
            .elections
            .record_leader_call(&vote, arrived, false);

        // In its own task, so the permit is held until openraft answers, even if the caller gives
        // up.
        let appended = tokio::spawn(async move {
            let answer = cluster.consensus.raft.append_entries(append.request).await;
            if answer
                .as_ref()
                .is_ok_and(|answer| !matches!(answer, AppendResponse::HigherVote(_)))
            {
                cluster
                    .liveness
                    .elections
                    .record_leader_call(&vote, arrived, true);
            }
            drop(permit);
            answer
        });

        let appended = appended
            .await
            .map_err(|error| ErrorResponse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        let reply: Reply<raft_messages::AppendResponse> = raft_messages::reply(appended);
        encode_response(&reply)
    }
}

impl From<PeerService> for Handler {
    fn from(service: PeerService) -> Self {
        let service = Arc::new(service);
        Self::from(tower::service_fn(move |request| {
            let service = Arc::clone(&service);
            async move { Ok::<_, !>(service.answer(request).await) }
        }))
    }
}

async fn read_body(body: Incoming) -> Result<Bytes, ErrorResponse> {
    match tokio::time::timeout(
        BODY_TIMEOUT,
        Limited::new(body, wire::BODY_BYTES_MAX).collect(),
    )
    .await
    {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) => Err(ErrorResponse(
            StatusCode::PAYLOAD_TOO_LARGE,
            error.to_string(),
        )),
        Err(_) => Err(ErrorResponse(
            StatusCode::REQUEST_TIMEOUT,
            "the body did not arrive in time".to_owned(),
        )),
    }
}

fn decode_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, ErrorResponse> {
    codec::decode(body).map_err(|error| ErrorResponse(StatusCode::BAD_REQUEST, one_line(&error)))
}

fn encode_response<T: Serialize>(value: &T) -> Result<Bytes, ErrorResponse> {
    Ok(codec::encode(value).into())
}
