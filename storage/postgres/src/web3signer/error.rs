//! Why Web3Signer's database could not be read or changed.

use std::time::Duration;

use consigner_base::error::one_line;

/// A failure, with a message that includes its causes.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Web3SignerError {
    message: String,
    is_transient: bool,
}

impl Web3SignerError {
    /// Whether the same call may succeed a moment later: after a timeout, a failover, or a lock
    /// that was held.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        self.is_transient
    }

    pub(super) fn permanent(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            is_transient: false,
        }
    }

    pub(super) fn transient(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            is_transient: true,
        }
    }

    pub(super) fn deadline(limit: Duration) -> Self {
        Self::transient(format!(
            "the database did not finish answering within {} s",
            limit.as_secs()
        ))
    }

    pub(super) fn driver(message: &str, cause: &tokio_postgres::Error) -> Self {
        // SQLSTATE classes: connection, rollback, resources, object in use, operator intervention.
        let class = cause.code().and_then(|state| state.code().get(..2));
        let is_transient =
            class.is_none_or(|class| ["08", "40", "53", "55", "57"].contains(&class));
        Self {
            message: format!("{message}: {}", one_line(cause)),
            is_transient,
        }
    }
}

/// For `map_err`: "reading `what` failed".
pub(super) fn reading(what: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Web3SignerError {
    move |cause| Web3SignerError::driver(&format!("reading {what} failed"), &cause)
}

/// For `map_err`: "`what` failed".
pub(super) fn failed(what: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Web3SignerError {
    move |cause| Web3SignerError::driver(&format!("{what} failed"), &cause)
}
