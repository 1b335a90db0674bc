//! Raft's messages as they travel between nodes, and their conversion from and to openraft's.
//!
//! The encoding is positional, so one more field makes a message unreadable for a node of another
//! version. openraft does add fields between its versions. With these copies, such a change is a
//! compile error here instead of a mixed cluster that cannot elect a leader.
//!
//! Entry payloads and snapshot metadata have no copy: they are sent in the form in which they are
//! stored, which docs/FORMATS.md fixes.

use crate::consensus::raft_types::{self, SnapshotMeta, TypeConfig};
use openraft::error::{InstallSnapshotError, RaftError, SnapshotMismatch};
use openraft::{EntryPayload, SnapshotSegmentId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes a field of openraft's type as the message `M`.
pub fn serialize_as<M, T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
where
    M: From<T> + Serialize,
    T: Clone,
    S: Serializer,
{
    M::from(value.clone()).serialize(serializer)
}

/// The inverse of [`serialize_as`].
pub fn deserialize_as<'de, M, T, D>(deserializer: D) -> Result<T, D::Error>
where
    M: Into<T> + Deserialize<'de>,
    D: Deserializer<'de>,
{
    M::deserialize(deserializer).map(M::into)
}

#[derive(Debug, Serialize, Deserialize)]
struct LeaderId {
    term: u64,
    node_id: u64,
}

impl From<openraft::LeaderId<u64>> for LeaderId {
    fn from(openraft::LeaderId { term, node_id }: openraft::LeaderId<u64>) -> Self {
        Self { term, node_id }
    }
}

impl From<LeaderId> for openraft::LeaderId<u64> {
    fn from(LeaderId { term, node_id }: LeaderId) -> Self {
        Self { term, node_id }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Vote {
    leader_id: LeaderId,
    committed: bool,
}

impl From<raft_types::Vote> for Vote {
    fn from(vote: raft_types::Vote) -> Self {
        Self {
            leader_id: vote.leader_id.into(),
            committed: vote.committed,
        }
    }
}

impl From<Vote> for raft_types::Vote {
    fn from(vote: Vote) -> Self {
        Self {
            leader_id: vote.leader_id.into(),
            committed: vote.committed,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LogId {
    leader_id: LeaderId,
    index: u64,
}

impl From<raft_types::LogId> for LogId {
    fn from(log_id: raft_types::LogId) -> Self {
        Self {
            leader_id: log_id.leader_id.into(),
            index: log_id.index,
        }
    }
}

impl From<LogId> for raft_types::LogId {
    fn from(log_id: LogId) -> Self {
        Self {
            leader_id: log_id.leader_id.into(),
            index: log_id.index,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    log_id: LogId,
    payload: EntryPayload<TypeConfig>,
}

impl From<raft_types::Entry> for Entry {
    fn from(entry: raft_types::Entry) -> Self {
        Self {
            log_id: entry.log_id.into(),
            payload: entry.payload,
        }
    }
}

impl From<Entry> for raft_types::Entry {
    fn from(entry: Entry) -> Self {
        Self {
            log_id: entry.log_id.into(),
            payload: entry.payload,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
}

impl From<raft_types::VoteRequest> for VoteRequest {
    fn from(request: raft_types::VoteRequest) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(Into::into),
        }
    }
}

impl From<VoteRequest> for raft_types::VoteRequest {
    fn from(request: VoteRequest) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(Into::into),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct VoteResponse {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

impl From<raft_types::VoteResponse> for VoteResponse {
    fn from(response: raft_types::VoteResponse) -> Self {
        Self {
            vote: response.vote.into(),
            vote_granted: response.vote_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

impl From<VoteResponse> for raft_types::VoteResponse {
    fn from(response: VoteResponse) -> Self {
        Self {
            vote: response.vote.into(),
            vote_granted: response.vote_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct InstallRequest {
    vote: Vote,
    meta: SnapshotMeta,
    offset: u64,
    data: Vec<u8>,
    done: bool,
}

impl From<raft_types::InstallRequest> for InstallRequest {
    fn from(request: raft_types::InstallRequest) -> Self {
        Self {
            vote: request.vote.into(),
            meta: request.meta,
            offset: request.offset,
            data: request.data,
            done: request.done,
        }
    }
}

impl From<InstallRequest> for raft_types::InstallRequest {
    fn from(request: InstallRequest) -> Self {
        Self {
            vote: request.vote.into(),
            meta: request.meta,
            offset: request.offset,
            data: request.data,
            done: request.done,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct InstallResponse {
    vote: Vote,
}

impl From<raft_types::InstallResponse> for InstallResponse {
    fn from(response: raft_types::InstallResponse) -> Self {
        Self {
            vote: response.vote.into(),
        }
    }
}

impl From<InstallResponse> for raft_types::InstallResponse {
    fn from(response: InstallResponse) -> Self {
        Self {
            vote: response.vote.into(),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

impl From<raft_types::AppendRequest> for AppendRequest {
    fn from(request: raft_types::AppendRequest) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

impl From<AppendRequest> for raft_types::AppendRequest {
    fn from(request: AppendRequest) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<raft_types::AppendResponse> for AppendResponse {
    fn from(response: raft_types::AppendResponse) -> Self {
        match response {
            raft_types::AppendResponse::Success => Self::Success,
            raft_types::AppendResponse::PartialSuccess(matched) => {
                Self::PartialSuccess(matched.map(Into::into))
            }
            raft_types::AppendResponse::Conflict => Self::Conflict,
            raft_types::AppendResponse::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendResponse> for raft_types::AppendResponse {
    fn from(response: AppendResponse) -> Self {
        match response {
            AppendResponse::Success => Self::Success,
            AppendResponse::PartialSuccess(matched) => {
                Self::PartialSuccess(matched.map(Into::into))
            }
            AppendResponse::Conflict => Self::Conflict,
            AppendResponse::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

/// The body of the response to a vote, an append or a snapshot chunk.
pub type Reply<M, E = NoRejection> = Result<M, Error<E>>;

/// Converts the result of a call to the local Raft into the body of the response.
pub fn reply<M: From<T>, E: From<F>, T, F>(result: Result<T, RaftError<u64, F>>) -> Reply<M, E> {
    result.map(M::from).map_err(|error| match error {
        RaftError::APIError(rejection) => Error::Rejected(rejection.into()),
        RaftError::Fatal(openraft::error::Fatal::Panicked) => Error::Fatal(Fatal::Panicked),
        RaftError::Fatal(
            openraft::error::Fatal::StorageError(_) | openraft::error::Fatal::Stopped,
        ) => Error::Fatal(Fatal::Stopped),
    })
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Error<E> {
    #[serde(rename = "APIError")]
    Rejected(E),
    Fatal(Fatal),
}

/// Why a peer's Raft no longer runs. The peer's own log has the details.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Fatal {
    #[error("the peer's Raft has panicked")]
    Panicked,
    #[error("the peer's Raft has stopped")]
    Stopped,
}

/// Votes and appends are refused in their responses, never with an error.
#[derive(Debug, Serialize, Deserialize)]
pub enum NoRejection {}

impl From<openraft::error::Infallible> for NoRejection {
    fn from(never: openraft::error::Infallible) -> Self {
        match never {}
    }
}

impl From<NoRejection> for openraft::error::Infallible {
    fn from(never: NoRejection) -> Self {
        match never {}
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum InstallRejection {
    /// The chunk does not continue the snapshot that the peer has received so far.
    SnapshotMismatch { expect: ChunkId, got: ChunkId },
}

impl From<InstallSnapshotError> for InstallRejection {
    fn from(InstallSnapshotError::SnapshotMismatch(mismatch): InstallSnapshotError) -> Self {
        Self::SnapshotMismatch {
            expect: mismatch.expect.into(),
            got: mismatch.got.into(),
        }
    }
}

impl From<InstallRejection> for InstallSnapshotError {
    fn from(InstallRejection::SnapshotMismatch { expect, got }: InstallRejection) -> Self {
        Self::SnapshotMismatch(SnapshotMismatch {
            expect: expect.into(),
            got: got.into(),
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ChunkId {
    id: String,
    offset: u64,
}

impl From<SnapshotSegmentId> for ChunkId {
    fn from(chunk: SnapshotSegmentId) -> Self {
        Self {
            id: chunk.id,
            offset: chunk.offset,
        }
    }
}

impl From<ChunkId> for SnapshotSegmentId {
    fn from(chunk: ChunkId) -> Self {
        Self {
            id: chunk.id,
            offset: chunk.offset,
        }
    }
}
