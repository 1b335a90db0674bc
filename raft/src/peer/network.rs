//! openraft's outgoing calls.
//!
//! openraft sends a follower one append at a time, so on a long link entries would queue for a
//! round trip each. While an answer is pending, this module pipelines the entries written since;
//! when openraft asks to send those, their call is already in flight.
#![expect(clippy::result_large_err, reason = "the error is openraft's")]

use crate::consensus::log_store::{self, APPEND_BYTES_MAX, Flushed};
use crate::consensus::raft_types::{
    self, AppendRequest, AppendResponse, InstallRequest, InstallResponse, LogId, TypeConfig, Vote,
    VoteRequest, VoteResponse,
};
use crate::consensus::runtime::CALL_TIMEOUT_MAX;
use crate::peer::error::CallError;
use crate::peer::latency::Work;
use crate::peer::link::Links;
use crate::peer::overlap;
use crate::peer::raft_messages::{self, InstallRejection, Reply};
use crate::peer::wire::{self, LogStatusReply};
use crate::rejoin::acked::AckedPositions;
use crate::rejoin::incarnations::BootRefusal;
use consigner_status::Member;
use consigner_storage::LogPosition;
use consigner_storage::log::Wal;
use http::StatusCode;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Pause before an unreachable peer is tried again: a restarted peer should be found within a
/// heartbeat or two.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// Minimum timeout for a follower to report what its disk holds.
const LOG_STATUS_TIMEOUT_MIN: Duration = Duration::from_millis(200);

/// Minimum timeout for an append or a vote: a busy machine is not a dead one, nor is one whose link
/// or disk has just turned as slow as is supported.
pub const CALL_TIMEOUT_MIN: Duration = Duration::from_millis(400);

/// Entries per append, within [`APPEND_BYTES_MAX`]. A follower writes once for each append, so a
/// slow disk needs large ones.
pub const APPEND_ENTRIES_MAX: u64 = 128;

/// Larger appends are not pipelined: on a slow link several of them would block all other calls for
/// seconds.
const AHEAD_BYTES_MAX: usize = APPEND_BYTES_MAX / 2;

/// This node no longer leads under the vote of an append.
#[derive(Debug, thiserror::Error)]
#[error("this node was deposed")]
struct Deposed;

/// Makes a network client per peer; all share the pooled connections of [`Links`].
pub struct Network {
    links: Arc<Links>,
    wal: Arc<Wal>,
    acked: Arc<AckedPositions>,
    flushed: Flushed,
    log_ends_at_vote: Arc<LogEnds>,
}

/// Where the logs of peers ended when they voted for this node, and under which vote.
type LogEnds = Mutex<BTreeMap<u64, (Vote, Option<LogId>)>>;

impl Network {
    /// `wal` supplies the leader's last position for every append; `acked` records the
    /// acknowledgements.
    pub fn new(
        links: Arc<Links>,
        wal: Arc<Wal>,
        acked: Arc<AckedPositions>,
        flushed: Flushed,
    ) -> Self {
        Self {
            links,
            wal,
            acked,
            flushed,
            log_ends_at_vote: Arc::default(),
        }
    }
}

/// openraft's client for one peer.
pub struct PeerNetwork {
    peer: Arc<Peer>,
    flushed: Flushed,
    /// Appends in flight, in log order. The first stays here while it is awaited: a large one
    /// outlives openraft's deadline, and sending it again would only queue the same bytes behind
    /// it.
    in_flight: VecDeque<InFlightAppend>,
    /// The newest entry that the peer is known to hold under this vote.
    peer_holds: Option<(Vote, LogId)>,
    /// The vote under which the peer was asked where its log ends, and whether that is known.
    end_known: Option<(Vote, bool)>,
}

/// The peer that a [`PeerNetwork`] calls.
struct Peer {
    links: Arc<Links>,
    wal: Arc<Wal>,
    acked: Arc<AckedPositions>,
    log_ends_at_vote: Arc<LogEnds>,
    /// The index at which the peer's log ended when this leader first asked.
    initial_end_index: AtomicU64,
    target: u64,
    member: Member,
}

/// An append in flight; dropping it cancels the call.
struct InFlightAppend {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    answer: JoinHandle<Result<AppendResponse, RpcError>>,
}

impl InFlightAppend {
    fn is_heartbeat(&self) -> bool {
        self.last == self.previous
    }
}

impl Drop for InFlightAppend {
    fn drop(&mut self) {
        self.answer.abort();
    }
}

type RpcError<E = openraft::error::Infallible> = RPCError<u64, Member, RaftError<u64, E>>;

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerNetwork {
        let peer = Peer {
            links: Arc::clone(&self.links),
            wal: Arc::clone(&self.wal),
            acked: Arc::clone(&self.acked),
            log_ends_at_vote: Arc::clone(&self.log_ends_at_vote),
            initial_end_index: AtomicU64::new(0),
            target,
            member: node.clone(),
        };
        let flushed = self.flushed.clone();
        PeerNetwork {
            peer: Arc::new(peer),
            flushed,
            in_flight: VecDeque::new(),
            peer_holds: None,
            end_known: None,
        }
    }
}

impl Peer {
    /// Records that the peer's disk holds this node's log up to `matched`. `committed` is this
    /// node's commit position when the append was sent.
    fn record_ack(&self, vote: &Vote, matched: Option<LogId>, committed: Option<LogPosition>) {
        let matched = matched.as_ref().map(raft_types::position);
        self.acked
            .record_ack(self.target, vote.leader_id().term, matched, committed);
    }

    /// Whether the peer has acknowledged this entry under `vote`.
    fn has_acknowledged(&self, vote: &Vote, entry: Option<LogId>) -> bool {
        self.acked.matched(self.target, vote.leader_id().term)
            >= entry.as_ref().map(raft_types::position)
    }

    /// Whether this node still leads under `vote`. Once it is deposed, its log follows its
    /// successor's, and a replication task that is still running would send the successor's
    /// entries, committed or not, under the old vote.
    fn leads_under(&self, vote: &Vote) -> bool {
        log_store::read_vote(&self.wal)
            .is_ok_and(|stored| stored.is_some_and(|stored| stored.leader_id() == vote.leader_id()))
    }

    /// Stops this leader if the follower holds entries that this leader wrote but no longer has,
    /// which means that the leader was rolled back.
    async fn stop_if_rolled_back(&self, vote: &Vote) {
        let time_limit =
            self.links
                .latencies
                .time_limit(self.target, Work::None, LOG_STATUS_TIMEOUT_MIN);
        let response = self
            .links
            .call(
                (self.target, &self.member),
                wire::LOG_STATUS,
                &(),
                time_limit,
            )
            .await;
        let Ok(LogStatusReply {
            last: Some(follower_last),
            ..
        }) = response
        else {
            return;
        };

        let leader = vote.leader_id();
        let is_own = (follower_last.term, follower_last.node) == (leader.term, leader.node_id);
        if is_own && self.wal.last() < Some(follower_last) {
            let reason = BootRefusal::PutBack {
                node: leader.node_id,
            }
            .to_string();
            self.links.stop_as_expelled(self.target, &reason);
        }
    }

    /// Converts the peer's reply, or the failure of the call, into openraft's result.
    fn raft_result<T: From<M>, F: std::error::Error + From<E>, M, E>(
        &self,
        response: Result<Reply<M, E>, CallError>,
    ) -> Result<T, RpcError<F>> {
        match response.map_err(|error| transport_error(&error))? {
            Ok(message) => Ok(message.into()),
            // A peer whose raft has stopped will not answer the next try either: back off.
            Err(raft_messages::Error::Fatal(fatal)) => {
                Err(RPCError::Unreachable(Unreachable::new(&fatal)))
            }
            Err(raft_messages::Error::Rejected(rejection)) => {
                let error = RaftError::APIError(rejection.into());
                Err(RPCError::RemoteError(RemoteError::new(self.target, error)))
            }
        }
    }
}

/// Maps a failed call to openraft's error. Refusals (another cluster, two processes with one id)
/// count as `Unreachable`, so that openraft backs off instead of retrying at once.
fn transport_error<E: std::error::Error>(error: &CallError) -> RpcError<E> {
    match error {
        // The peer or this node is starting, or has a wrong clock. That is logged elsewhere if it
        // lasts.
        CallError::Refused {
            status:
                StatusCode::PRECONDITION_FAILED
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::TOO_EARLY
                | StatusCode::TOO_MANY_REQUESTS,
            ..
        }
        | CallError::Stranger { .. }
        | CallError::Expelled { .. } => RPCError::Unreachable(Unreachable::new(error)),
        CallError::Refused { .. } => {
            tracing::warn!(error = %error, "a peer rejected a request from this node");
            RPCError::Unreachable(Unreachable::new(error))
        }
        CallError::Decode { .. } => RPCError::Unreachable(Unreachable::new(error)),
        CallError::Channel { .. } if error.is_unreachable() => {
            RPCError::Unreachable(Unreachable::new(error))
        }
        CallError::Channel { .. } => RPCError::Network(NetworkError::new(error)),
    }
}

impl Peer {
    /// `is_ahead`: the append is pipelined, so its predecessor may not have arrived yet.
    async fn append(
        &self,
        mut request: AppendRequest,
        is_ahead: bool,
    ) -> Result<AppendResponse, RpcError> {
        let kind = if request.entries.is_empty() {
            "heartbeat"
        } else {
            "entries"
        };
        metrics::counter!("consigner_raft_append_rpcs_total", "kind" => kind).increment(1);

        // Read this before the call, because the answer to a later append may arrive first.
        let had_acked_previous = request.prev_log_id.is_some()
            && self.has_acknowledged(&request.vote, request.prev_log_id);
        if !had_acked_previous {
            let follower = (self.target, self.initial_end_index.load(Ordering::Relaxed));
            overlap::prepend_entries(&mut request, follower, |indexes| {
                overlap::read(&self.wal, indexes)
            });
        }

        let committed = self.wal.committed();
        // Take the sequence number before reading the end of the log: the follower compares that
        // end with its own only if no append with a higher number has arrived.
        let number = self.links.next_number();
        let append = wire::Append {
            leader_last: self.wal.last(),
            request,
        };
        let request = &append.request;

        if !self.leads_under(&request.vote) {
            return Err(RPCError::Unreachable(Unreachable::new(&Deposed)));
        }

        let sent_at = Instant::now();
        let time_limit =
            self.links
                .latencies
                .time_limit(self.target, Work::Write, CALL_TIMEOUT_MIN);
        let to = (self.target, &self.member);
        let response = self
            .links
            .call_numbered(number, to, wire::APPEND, &append, time_limit)
            .await;
        let response: Result<Reply<raft_messages::AppendResponse>, _> =
            response.map(|(answer, _server)| answer);

        let is_measured = matches!(&response, Ok(_) | Err(CallError::Channel { .. }));
        if !request.entries.is_empty()
            && is_measured
            && !response.as_ref().is_err_and(CallError::is_unreachable)
        {
            self.links.latencies.record(
                self.target,
                Work::Write,
                sent_at.elapsed().min(CALL_TIMEOUT_MAX),
            );
        }

        if let Err(CallError::Refused {
            status: StatusCode::CONFLICT,
            ..
        }) = &response
        {
            self.stop_if_rolled_back(&request.vote).await;
        }

        let answer: AppendResponse = self.raft_result(response)?;
        let last_sent = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(request.prev_log_id);

        match &answer {
            AppendResponse::Success => self.record_ack(&request.vote, last_sent, committed),
            AppendResponse::PartialSuccess(matched) => {
                self.record_ack(&request.vote, *matched, committed)
            }
            // A follower that no longer holds what it acknowledged was rolled back. Passing the
            // conflict on would make openraft stop this leader.
            AppendResponse::Conflict if had_acked_previous && !is_ahead => {
                let rollback = BootRefusal::PutBack { node: self.target };
                tracing::error!(node = self.target, reason = %rollback, "stopped replicating to a follower that was rolled back");
                return Err(RPCError::Unreachable(Unreachable::new(&rollback)));
            }
            AppendResponse::Conflict | AppendResponse::HigherVote(_) => {}
        }
        Ok(answer)
    }

    /// Where the peer's log ends, if that is an entry of this log.
    async fn common_end(&self, vote: Vote) -> Result<Option<LogId>, RpcError> {
        let end_at_vote = self.log_ends_at_vote.lock().get(&self.target).copied();

        let end = match end_at_vote
            .filter(|(voted_under, _)| voted_under.leader_id() == vote.leader_id())
        {
            Some((_, end)) => end,
            None => {
                let time_limit =
                    self.links
                        .latencies
                        .time_limit(self.target, Work::None, CALL_TIMEOUT_MIN);
                match self
                    .links
                    .call(
                        (self.target, &self.member),
                        wire::LOG_STATUS,
                        &(),
                        time_limit,
                    )
                    .await
                {
                    Ok(LogStatusReply { last, .. }) => last.as_ref().map(raft_types::log_id),
                    // A peer that refuses the call does not say where its log ends. The append
                    // itself meets the refusal, if that lasts.
                    Err(CallError::Refused { .. }) => None,
                    Err(error) => return Err(transport_error(&error)),
                }
            }
        };

        self.initial_end_index
            .store(end.map_or(0, |end| end.index), Ordering::Relaxed);

        let is_in_log = |end: &LogId| {
            let stored = self
                .wal
                .read(end.index..=end.index, APPEND_BYTES_MAX)
                .unwrap_or_default();
            stored
                .first()
                .is_some_and(|(position, _)| raft_types::log_id(position) == *end)
        };
        Ok(end.filter(is_in_log))
    }

    /// An append of the flushed entries after `previous`, if there are any and they are small
    /// enough to pipeline.
    fn next_append(
        &self,
        vote: Vote,
        previous: LogId,
        flushed: Option<LogPosition>,
    ) -> Option<AppendRequest> {
        let first = previous.index + 1;
        // Read errors are left to openraft.
        let records = self
            .wal
            .read(first..first + APPEND_ENTRIES_MAX, APPEND_BYTES_MAX)
            .ok()?;
        if records.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > AHEAD_BYTES_MAX {
            return None;
        }

        let entries: Vec<_> = records
            .iter()
            .take_while(|(position, _)| Some(*position) <= flushed)
            .map_while(|(position, bytes)| raft_types::decode_entry(position, bytes).ok())
            .collect();
        if entries.first()?.log_id.index != first {
            return None;
        }

        let leader_commit = self.wal.committed().as_ref().map(raft_types::log_id);
        Some(AppendRequest {
            vote,
            prev_log_id: Some(previous),
            entries,
            leader_commit,
        })
    }
}

impl PeerNetwork {
    fn held_under(&self, vote: Vote) -> Option<LogId> {
        self.peer_holds
            .filter(|(acked_vote, _)| *acked_vote == vote)
            .map(|(_, last)| last)
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() <= self.peer.links.latencies.appends_ahead(self.peer.target)
    }

    fn send(&self, request: AppendRequest, is_ahead: bool) -> InFlightAppend {
        let previous = request.prev_log_id;
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(previous);

        let vote = request.vote;
        let peer = Arc::clone(&self.peer);
        let answer = tokio::spawn(async move { peer.append(request, is_ahead).await });
        InFlightAppend {
            vote,
            previous,
            last,
            answer,
        }
    }

    /// Pipelines newly written entries, once the end of the peer's log is known.
    fn send_ahead(&mut self, vote: Vote) {
        let flushed = *self.flushed.borrow_and_update();
        let held = self.held_under(vote);
        if held.is_none() && self.end_known != Some((vote, true)) {
            return;
        }

        while self.has_room() {
            let end = self.in_flight.back().and_then(|sent| sent.last).max(held);
            let Some(next) = end.and_then(|end| self.peer.next_append(vote, end, flushed)) else {
                return;
            };
            let sent = self.send(next, true);
            self.in_flight.push_back(sent);
        }
    }

    /// Sends the first append of this leader's term, starting where the follower's log ends.
    /// Asking the follower for that position takes one round trip, whereas openraft's bisection
    /// takes ten for a thousand entries.
    async fn send_first_append(&mut self, vote: Vote) -> Result<(), RpcError> {
        let end = self.peer.common_end(vote).await?;
        self.end_known = Some((vote, end.is_some()));

        let Some(end) = end else { return Ok(()) };

        let flushed = *self.flushed.borrow();
        let heartbeat = AppendRequest {
            vote,
            prev_log_id: Some(end),
            entries: Vec::new(),
            leader_commit: None,
        };
        let request = self
            .peer
            .next_append(vote, end, flushed)
            .unwrap_or(heartbeat);
        let first = self.send(request, true);

        // If it fails, openraft's own search follows.
        drop(self.await_answer(first).await);
        Ok(())
    }

    /// Awaits the answer to an append, and pipelines further ones meanwhile.
    async fn await_answer(&mut self, sent: InFlightAppend) -> Result<AppendResponse, RpcError> {
        let InFlightAppend { vote, last, .. } = sent;
        let is_heartbeat = sent.is_heartbeat();
        self.in_flight.push_front(sent);

        let answer = loop {
            self.send_ahead(vote);
            let has_room = self.has_room();
            tokio::select! {
                answer = &mut self.in_flight[0].answer => break answer,
                Ok(()) = self.flushed.changed(), if has_room => {}
            }
        };

        self.in_flight.pop_front();
        let answer = match answer {
            Ok(answer) => answer,
            Err(join_error) => Err(RPCError::Network(NetworkError::new(&join_error))),
        };

        match &answer {
            Ok(AppendResponse::Success) => {
                self.peer_holds = last.max(self.held_under(vote)).map(|last| (vote, last));
            }
            Ok(AppendResponse::Conflict) => {
                self.peer_holds = None;
                self.end_known = Some((vote, false));
            }
            // The heartbeat may only have queued behind a large append, so keep the appends in
            // flight.
            Err(_) if is_heartbeat => return answer,
            Ok(AppendResponse::PartialSuccess(_) | AppendResponse::HigherVote(_)) | Err(_) => {}
        }

        if !matches!(answer, Ok(AppendResponse::Success)) {
            self.in_flight.clear();
        }
        answer
    }
}

impl RaftNetwork<TypeConfig> for PeerNetwork {
    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _: RPCOption,
    ) -> Result<AppendResponse, RpcError> {
        let vote = request.vote;
        let last_requested = request.entries.last().map(|entry| entry.log_id);

        self.in_flight
            .retain(|sent| sent.vote == vote && !sent.is_heartbeat());

        if last_requested.is_some()
            && self.held_under(vote).is_none()
            && self
                .end_known
                .is_none_or(|(asked_vote, _)| asked_vote != vote)
        {
            self.send_first_append(vote).await?;
        }

        while last_requested.is_some() {
            match self.held_under(vote) {
                held if held >= last_requested => return Ok(AppendResponse::Success),
                held if held > request.prev_log_id => {
                    return Ok(AppendResponse::PartialSuccess(held));
                }
                _ => {}
            }

            let Some(sent) = self.in_flight.pop_front() else {
                break;
            };
            let is_requested_append = sent.previous == request.prev_log_id;
            match self.await_answer(sent).await {
                higher @ Ok(AppendResponse::HigherVote(_)) => return higher,
                // The conflict is spurious if the peer has accepted the previous entry since: this
                // append overtook that one.
                Ok(AppendResponse::Conflict)
                    if is_requested_append
                        && !self.peer.has_acknowledged(&vote, request.prev_log_id) =>
                {
                    return Ok(AppendResponse::Conflict);
                }
                Ok(_) | Err(_) => {}
            }
        }

        let sent = self.send(request, false);
        self.await_answer(sent).await
    }

    async fn vote(&mut self, request: VoteRequest, _: RPCOption) -> Result<VoteResponse, RpcError> {
        let Peer {
            links,
            target,
            member,
            acked,
            log_ends_at_vote,
            ..
        } = &*self.peer;
        let time_limit = links
            .latencies
            .time_limit(*target, Work::Write, CALL_TIMEOUT_MIN);

        let message = raft_messages::VoteRequest::from(request.clone());
        let response: Result<Reply<raft_messages::VoteResponse>, _> = links
            .call((*target, member), wire::VOTE, &message, time_limit)
            .await;
        let answer: VoteResponse = self.peer.raft_result(response)?;

        if answer.vote_granted {
            acked.record_vote(*target, request.vote.leader_id().term);
            let mut log_ends_at_vote = log_ends_at_vote.lock();
            log_ends_at_vote.insert(*target, (request.vote, answer.last_log_id));
        }
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallRequest,
        option: RPCOption,
    ) -> Result<InstallResponse, RpcError<InstallSnapshotError>> {
        let to = (self.peer.target, &self.peer.member);
        let message = raft_messages::InstallRequest::from(request.clone());
        let response: Result<Reply<raft_messages::InstallResponse, InstallRejection>, _> = self
            .peer
            .links
            .call(to, wire::SNAPSHOT, &message, option.hard_ttl())
            .await;
        let answer: InstallResponse = self.peer.raft_result(response)?;

        if request.done && answer.vote == request.vote {
            // What a snapshot covers is committed.
            let covered = request.meta.last_log_id.as_ref().map(raft_types::position);
            self.peer.acked.record_ack(
                self.peer.target,
                request.vote.leader_id().term,
                covered,
                covered,
            );
        }
        Ok(answer)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}
