//! Why an operator's call was not carried out.

use consigner_raft::{ProposeError, Unavailable};
use consigner_rules::command::Rejection;

/// Why a call failed. The text names the way out.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    /// The call is wrong in itself.
    #[error("{0}")]
    Invalid(String),
    /// The state of the cluster does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// It may be repeated.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    NotCommitted(#[from] ProposeError),
    #[error(transparent)]
    Panicked(#[from] tokio::task::JoinError),
}

impl From<Unavailable> for SignerError {
    fn from(error: Unavailable) -> Self {
        Self::Unavailable(error.reason)
    }
}
