//! Errors of calls to other nodes.

use crate::rejoin::incarnations::BootRefusal;
use bytes::Bytes;
use consigner_net::ChannelError;
use http::{Response, StatusCode};

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection failed.
    #[error("node {node} cannot be reached")]
    Channel {
        node: u64,
        #[source]
        source: ChannelError,
    },
    /// The peer refused to answer.
    #[error("node {node} refused: {status}: {reason}")]
    Refused {
        node: u64,
        /// HTTP status.
        status: StatusCode,
        /// The peer's reason.
        reason: String,
    },
    /// The peer rejected this node permanently, so this node must stop.
    #[error("node {node} permanently rejected this node: {reason}")]
    Expelled {
        node: u64,
        /// The peer's reason.
        reason: String,
    },
    /// The answer is not from an admitted boot of the peer, and is discarded.
    #[error("discarded the answer of node {node}")]
    Stranger {
        node: u64,
        #[source]
        source: BootRefusal,
    },
    /// The answer cannot be decoded.
    #[error("node {node} sent an answer that this version cannot read")]
    Decode {
        node: u64,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl CallError {
    /// Builds [`Self::Refused`] from a response with an error status.
    pub fn refused(node: u64, answer: &Response<Bytes>) -> Self {
        Self::Refused {
            node,
            status: answer.status(),
            reason: String::from_utf8_lossy(answer.body()).into_owned(),
        }
    }

    /// Whether the request certainly did not reach the peer's process.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Channel { source, .. } if source.is_unreachable())
    }

    /// Whether nobody listens at the peer's address.
    pub const fn is_connection_refused(&self) -> bool {
        matches!(
            self,
            Self::Channel {
                source: ChannelError::ConnectRefused { .. },
                ..
            }
        )
    }
}
