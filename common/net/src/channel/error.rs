//! The errors of a call to another node.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why a call failed. Cheap to clone: all callers that waited for one connection get the same
/// error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ChannelError {
    /// The address or server name is not usable.
    #[error("{addr}: not a usable address or server name: {reason}")]
    Address {
        /// The address as given.
        addr: Arc<str>,
        /// What is wrong.
        reason: String,
    },
    /// Nothing listens at the address: the process is not running, or not yet.
    #[error("{addr}: connection refused")]
    ConnectRefused {
        /// The node's address.
        addr: Arc<str>,
        /// The I/O error.
        source: Arc<io::Error>,
    },
    /// No connection for another reason: name not found, no route, no answer in time, closed at
    /// once.
    #[error("{addr}: cannot connect")]
    Connect {
        /// The node's address.
        addr: Arc<str>,
        /// The I/O error.
        source: Arc<io::Error>,
    },
    /// The TLS handshake failed: one side does not trust the other.
    #[error("{addr}: TLS handshake failed")]
    Tls {
        /// The node's address.
        addr: Arc<str>,
        /// The TLS error.
        source: Arc<io::Error>,
    },
    /// No answer within the caller's deadline.
    #[error("{addr}: no answer within {deadline:?}")]
    Deadline {
        /// The node's address.
        addr: Arc<str>,
        /// The caller's deadline.
        deadline: Duration,
        /// False if the request was never handed to a connection.
        sent: bool,
    },
    /// The connection ended before the answer did. The request may have been processed.
    #[error("{addr}: connection closed before the response arrived")]
    Closed {
        /// The node's address.
        addr: Arc<str>,
        /// The HTTP/2 error.
        source: Arc<h2::Error>,
    },
    /// The answer is longer than the caller accepts. The request was processed.
    #[error("{addr}: the response exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The node's address.
        addr: Arc<str>,
        /// The caller's limit, in bytes.
        limit: usize,
    },
    /// The request could not be built, or its stream was reset. It may have been processed.
    #[error("{addr}: HTTP/2 error")]
    Http {
        /// The node's address.
        addr: Arc<str>,
        /// The cause.
        source: Arc<dyn Error + Send + Sync>,
    },
}

impl ChannelError {
    /// True if the request was certainly not processed, because it never left this node.
    pub fn is_unreachable(&self) -> bool {
        match self {
            Self::Address { .. }
            | Self::ConnectRefused { .. }
            | Self::Connect { .. }
            | Self::Tls { .. } => true,
            Self::Deadline { sent, .. } => !sent,
            Self::Closed { .. } | Self::TooLarge { .. } | Self::Http { .. } => false,
        }
    }
}
