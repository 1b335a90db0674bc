//! The state that all connections of a listener share, and the counting, logging and reporting of
//! refusals.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::addresses::{AddressRules, Balancers, IpAllowlist};
use super::counters::ListenerCounters;
use super::established::ConnectionPool;
use super::limits::{HANDSHAKE_GRACE, ListenerLimits};
use super::pending::PendingPool;
use super::refusal::{OnRefusal, RefusalKind, Refused, RefusedConnection};
use crate::throttle::LogThrottle;
use crate::tls::ReloadableTls;

pub(super) struct Shared {
    pub(super) name: String,
    pub(super) tls: Option<Arc<ReloadableTls>>,
    pub(super) limits: ListenerLimits,
    pub(super) addresses: Arc<AddressRules>,
    pub(super) balancers: Option<Balancers>,
    pub(super) on_refusal: Option<OnRefusal>,
    /// Connections before their first byte.
    pub(super) waiting: Arc<PendingPool>,
    pub(super) handshaking: Arc<PendingPool>,
    pub(super) established: Arc<ConnectionPool>,
    pub(super) counters: Arc<ListenerCounters>,
    /// Cancelled when the shutdown begins: requests in flight may finish.
    pub(super) draining: CancellationToken,
    /// Cancelled when the drain timeout is over.
    pub(super) cut: CancellationToken,
    refusal_log: LogThrottle,
    pub(super) overflow_log: LogThrottle,
}

impl Shared {
    pub(super) fn new(
        name: String,
        tls: Option<Arc<ReloadableTls>>,
        limits: ListenerLimits,
    ) -> Self {
        let waiting = if limits.has_one_caller {
            PendingPool::with_share(limits.waiting_max, limits.waiting_max, Duration::ZERO)
        } else {
            PendingPool::new(limits.waiting_max, Duration::ZERO)
        };

        Self {
            addresses: AddressRules::new(IpAllowlist::default()),
            balancers: None,
            on_refusal: None,
            waiting,
            handshaking: PendingPool::new(limits.handshakes_max, HANDSHAKE_GRACE),
            established: ConnectionPool::new(limits.connections_max),
            counters: Arc::default(),
            draining: CancellationToken::new(),
            cut: CancellationToken::new(),
            refusal_log: LogThrottle::of_listener("refused", &name),
            overflow_log: LogThrottle::of_listener("over the cap", &name),
            name,
            tls,
            limits,
        }
    }

    pub(super) fn is_balancer(&self, addr: SocketAddr) -> bool {
        self.balancers
            .as_ref()
            .is_some_and(|balancers| balancers.contains(addr.ip()))
    }

    /// Checks the caller's address against the allowlists. A balancer always passes: its client's
    /// address is checked instead, and blocking its health checks would take every node out of
    /// service. See [`super::HealthOnly`].
    pub(super) fn check_source(&self, addr: SocketAddr) -> Result<(), Refused> {
        if self.is_balancer(addr) || self.addresses.allows(addr.ip()) {
            return Ok(());
        }
        Err(Refused::new(RefusalKind::Address, "address not allowed"))
    }

    pub(super) fn report_refusal(&self, addr: SocketAddr, refused: &Refused) {
        let Refused {
            reason,
            certificate,
            expired,
            kind,
        } = refused;
        let Some(kind) = *kind else {
            tracing::debug!(door = %self.name, peer = %addr, reason, "connection closed by the caller");
            return;
        };

        self.count_refusal(kind);
        self.log_refusal(addr, reason, certificate.as_deref().unwrap_or("none"), kind);

        if let Some(on_refusal) = &self.on_refusal {
            on_refusal(&RefusedConnection {
                addr,
                reason,
                certificate: certificate.as_deref(),
                expired: expired.as_deref(),
                kind,
            });
        }
    }

    fn count_refusal(&self, kind: RefusalKind) {
        match kind {
            RefusalKind::Full => self.counters.refused_full.increment(),
            RefusalKind::Unproved => self.counters.handshakes_failed.increment(),
            RefusalKind::Address => {
                self.counters.address_refused.increment();
                metrics::counter!("consigner_door_address_refused_total", "door" => self.name.clone()).increment(1);
            }
            RefusalKind::Expelled => {
                self.counters.expelled.increment();
                metrics::counter!("consigner_door_expelled_total", "door" => self.name.clone())
                    .increment(1);
            }
        }
    }

    fn log_refusal(&self, addr: SocketAddr, reason: &str, certificate: &str, kind: RefusalKind) {
        if kind == RefusalKind::Full {
            if self.overflow_log.may_write() {
                let ListenerLimits {
                    connections_max,
                    handshakes_max,
                    waiting_max,
                    ..
                } = self.limits;
                tracing::warn!(door = %self.name, peer = %addr, reason, certificate, connections_max,
                    handshakes_max, waiting_max, "connection refused: the listener is full");
            }
        } else if self.refusal_log.may_write() {
            let outcome = if kind == RefusalKind::Expelled {
                "cut"
            } else {
                "refused"
            };
            tracing::warn!(door = %self.name, peer = %addr, reason, certificate, "connection {outcome}");
        }
    }
}
