//! Why a call to a key service failed, and what the operator can do.

use std::time::Duration;

/// The kind of a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The connection or TLS failed, or broke before the response was complete.
    #[error("is not reachable")]
    Unreachable,
    /// No answer in time.
    #[error("gave no answer within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The service reports too many calls.
    #[error("is throttled")]
    Throttled,
    /// The service failed: 5xx.
    #[error("failed with a server error")]
    Service,
    /// The server that answered has not caught up with a change of the key.
    #[error("was refused: the server does not know this version of the key yet")]
    Lagging,
    /// A Vault that nobody has unsealed yet.
    #[error("was refused: the Vault is sealed")]
    Sealed,
    /// The credentials are not accepted.
    #[error("was refused: the credentials are not accepted")]
    Unauthenticated,
    /// The credentials are valid, but lack the permission.
    #[error("was refused: access denied")]
    Denied,
    /// The key is disabled or about to be deleted.
    #[error("was refused: the key cannot be used in its present state")]
    Disabled,
    /// There is no such key, mount or secret.
    #[error("was refused: not found")]
    NotFound,
    /// Any other refusal: the request itself is wrong.
    #[error("was refused")]
    Refused,
    /// The answer cannot be understood.
    #[error("returned an invalid response")]
    Malformed,
    /// No call was made: the circuit is open for this long.
    #[error("was not made: the service failed repeatedly; the next attempt is made in {} ms", .0.as_millis())]
    CircuitOpen(Duration),
}

impl Failure {
    /// The label value for this failure in metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::TimedOut(_) => "timed-out",
            Self::Throttled => "throttled",
            Self::Service => "service-failure",
            Self::Lagging => "lagging",
            Self::Sealed => "sealed",
            Self::Unauthenticated => "unauthenticated",
            Self::Denied => "denied",
            Self::Disabled => "disabled",
            Self::NotFound => "not-found",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::CircuitOpen(_) => "circuit-open",
        }
    }

    /// Whether an immediate retry may succeed.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        self.is_outage() || matches!(self, Self::Throttled | Self::Lagging)
    }

    /// Whether the service is down; only that opens the circuit.
    #[must_use]
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::Unreachable | Self::TimedOut(_) | Self::Service)
    }

    /// Whether the same call can succeed later, perhaps after somebody restored the service or the
    /// access to it.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        !matches!(self, Self::Refused | Self::Malformed)
    }
}

/// A failed call. It holds no bodies or headers, and so no secret.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{call} for {key} {failure}{}{}", suffix("; ", hint), suffix(": ", cause.as_deref().unwrap_or_default()))]
pub struct CallError {
    /// The exact call, e.g. `kms:Decrypt`.
    pub call: String,
    /// The key or secret that was asked for.
    pub key: String,
    /// The kind of failure.
    pub failure: Failure,
    /// A hint for the operator; may be empty.
    pub hint: String,
    /// How long the service asks us to wait.
    pub retry_after: Option<Duration>,
    /// The message of the client library or the service.
    pub cause: Option<String>,
}

fn suffix(separator: &str, text: &str) -> String {
    if text.is_empty() {
        String::new()
    } else {
        format!("{separator}{text}")
    }
}
