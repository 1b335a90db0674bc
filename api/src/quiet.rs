//! Throttles for the log lines that a caller can cause at will.

use consigner_net::LogThrottle;
use std::sync::Arc;

/// The kinds of lines, so that a flood of one does not hide another.
pub(crate) struct Lines {
    /// Slashing protection said no.
    pub(crate) slashing: LogThrottle,
    /// Could not sign.
    pub(crate) unanswered: LogThrottle,
    /// Was not asked properly.
    pub(crate) not_signed: LogThrottle,
}

impl Lines {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            slashing: LogThrottle::new("requests refused by slashing protection"),
            unanswered: LogThrottle::new("duties not answered"),
            not_signed: LogThrottle::new("requests not signed"),
        })
    }
}
