//! The rate limits of one listener.

use super::back_off::{CredentialBackoff, FailedCredentialTracker};
use super::bucket::{Buckets, RateLimit};
use crate::error::{ApiError, Exhausted};
use crate::listener::ListenerKind;
use crate::metrics;
use consigner_net::Peer;
use std::time::{Duration, Instant};

/// How much of the node the HTTP surface may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The most sign requests in flight between parsing and response; further ones get 503. Other
    /// duties may use 60 % of these slots, attestations 85 %, RANDAO reveals and payload envelopes
    /// 95 %, and blocks all of them.
    pub sign_requests_max: usize,
    /// The most bytes of sign request bodies in memory at once; further requests get 503.
    pub body_bytes_in_flight_max: usize,
    /// Calls of one identity through one listener. The identity is a client of the policy without a
    /// `rate` of its own or, without a policy, a certificate's name. `None`: no limit.
    pub per_identity: Option<RateLimit>,
    /// The rate limit of each listener, for all callers together.
    pub per_listener: ListenerRates,
    /// Failed credentials of callers without a certificate, by address. `None`: no back-off.
    pub failed_credentials: Option<CredentialBackoff>,
}

/// The rate limit of each listener, for all callers together; `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerRates {
    /// `api.listen`.
    pub api: Option<RateLimit>,
    /// `keymanager.listen`.
    pub keymanager: Option<RateLimit>,
    /// `admin.listen`.
    pub admin: Option<RateLimit>,
    /// `token-door.listen`.
    pub token_listener: Option<RateLimit>,
}

impl Default for Limits {
    /// The limits of a development cluster: no rates, no back-off.
    fn default() -> Self {
        Self {
            // About 1.7 s of BLS signing on one core: after a longer wait, the client has given up.
            sign_requests_max: 4096,
            // Room for ten of the largest bodies, or for 64 KiB in each of the sign requests.
            body_bytes_in_flight_max: 256 << 20,
            per_identity: None,
            per_listener: ListenerRates::default(),
            failed_credentials: None,
        }
    }
}

/// The name of the bucket that all callers of a listener share.
const EVERYBODY: &str = "everybody";

/// The rate of overviews per identity, each of which queries every member. The page fetches one
/// every five seconds, `--watch` one every second.
const POLLS: RateLimit = RateLimit {
    per_second: 20,
    burst: 200,
};

/// The rate of orders per administrator. Importing 10,000 keys takes 350.
const ORDERS: RateLimit = RateLimit {
    per_second: 50,
    burst: 500,
};

/// The rate limiters of one listener.
pub(crate) struct Limiter {
    per_identity: Option<RateLimit>,
    identities: Buckets,
    polls: Buckets,
    orders: Buckets,
    total: Option<Buckets>,
    failures: Option<FailedCredentialTracker>,
}

impl Limiter {
    pub(crate) fn new(limits: &Limits, listener: ListenerKind) -> Self {
        let total = match listener {
            ListenerKind::Api => limits.per_listener.api,
            ListenerKind::KeyManager { .. } => limits.per_listener.keymanager,
            ListenerKind::Admin { .. } => limits.per_listener.admin,
            ListenerKind::Token => limits.per_listener.token_listener,
        };

        Self {
            per_identity: limits.per_identity,
            // The default is never used, because callers without a limit are not charged.
            identities: Buckets::new(limits.per_identity.unwrap_or_default()),
            polls: Buckets::new(POLLS),
            orders: Buckets::new(ORDERS),
            total: total.map(Buckets::new),
            failures: limits.failed_credentials.map(FailedCredentialTracker::new),
        }
    }

    /// Answers 429 while an address must wait after failed credentials, unless the caller has a
    /// certificate.
    pub(crate) fn check_credential_backoff(&self, peer: &Peer) -> Result<(), ApiError> {
        let Some(failures) = self.backoff_tracker(peer) else {
            return Ok(());
        };

        let result = failures.check(peer.addr.ip(), Instant::now());
        result.map_err(|wait| too_many_requests(Exhausted::FailedCredentials, whole_seconds(wait)))
    }

    /// Counts an unknown or revoked token, or a forged or expired access token. A missing one does
    /// not count.
    pub(crate) fn record_failed_credentials(&self, peer: &Peer) {
        if let Some(failures) = self.backoff_tracker(peer) {
            failures.record_failure(peer.addr.ip(), Instant::now());
        }
    }

    /// `None` if the back-off is disabled, or if the peer has a certificate, which exempts it.
    fn backoff_tracker(&self, peer: &Peer) -> Option<&FailedCredentialTracker> {
        self.failures
            .as_ref()
            .filter(|_| peer.certificate.is_none())
    }

    /// Charges an overview request to a separate limit, so that watching the cluster cannot use up
    /// the calls needed to operate it.
    pub(crate) fn admit_poll(&self, identity: &str) -> Result<(), ApiError> {
        self.polls
            .take(identity, Instant::now())
            .map_err(|seconds| too_many_requests(Exhausted::Identity, seconds))
    }

    /// Charges an order to a limit that no policy changes.
    pub(crate) fn admit_order(&self, identity: &str) -> Result<(), ApiError> {
        self.orders
            .take(identity, Instant::now())
            .map_err(|seconds| too_many_requests(Exhausted::Identity, seconds))
    }

    /// Charges a call of a known caller; `policy_rate` is the caller's rate in the policy. The
    /// caller's own bucket is charged first, so that a caller over its limit does not use up the
    /// shared one.
    pub(crate) fn admit(
        &self,
        identity: &str,
        policy_rate: Option<RateLimit>,
    ) -> Result<(), ApiError> {
        let now = Instant::now();
        if let Some(limit) = policy_rate.or(self.per_identity) {
            let result = self.identities.take_within(identity, limit, now);
            let exhausted = policy_rate.map_or(Exhausted::Identity, |_| Exhausted::Granted);
            result.map_err(|seconds| too_many_requests(exhausted, seconds))?;
        }

        let Some(total) = &self.total else {
            return Ok(());
        };
        total
            .take(EVERYBODY, now)
            .map_err(|seconds| too_many_requests(Exhausted::Listener, seconds))
    }
}

/// Counts a call over a limit in the metrics, and returns the 429 error.
pub(crate) fn too_many_requests(exhausted: Exhausted, seconds: u64) -> ApiError {
    metrics::count_rate_limited(exhausted);
    ApiError::TooMany { seconds, exhausted }
}

/// For `Retry-After`: rounded up, at least 1.
fn whole_seconds(wait: Duration) -> u64 {
    wait.as_secs()
        .saturating_add(u64::from(wait.subsec_nanos() > 0))
        .max(1)
}

#[cfg(test)]
mod tests;
