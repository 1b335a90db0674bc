//! What a listener counts, and its metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{counter, describe_counter, describe_gauge, gauge};

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    pub(super) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }
}

/// What a listener has seen since it was bound.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// Connections accepted from the kernel.
    pub accepted: Counter,
    /// Callers refused during the handshake.
    pub handshakes_failed: Counter,
    /// Connections closed because a limit was reached, either on arrival or, while still pending,
    /// to make room for another.
    pub refused_full: Counter,
    /// Connections cut because they were slow or stuck.
    pub cut: Counter,
    /// Failed `accept` calls (no descriptors, no memory).
    pub accept_errors: Counter,
    /// Open connections cut because their certificate or address is no longer accepted.
    pub expelled: Counter,
    /// Connections closed because of the caller's address.
    pub address_refused: Counter,
    closed: Counter,
}

impl ListenerCounters {
    /// Connections open now, pending ones included.
    pub fn open(&self) -> u64 {
        let closed = self.closed.get();
        self.accepted.get().saturating_sub(closed)
    }

    /// Publishes the counters as metrics, labelled with the listener's name. Called on each scrape.
    #[expect(
        clippy::cast_precision_loss,
        reason = "connections at one time are far fewer than 2^52"
    )]
    pub fn record(&self, listener: &'static str) {
        let open_metric = "consigner_door_connections_open";
        describe_gauge!(
            open_metric,
            "Open connections, including those in a handshake, by listener (label door)"
        );
        gauge!(open_metric, "door" => listener).set(self.open() as f64);

        let publish_counter = |name: &'static str, counter: &Counter, help: &'static str| {
            describe_counter!(name, help);
            counter!(name, "door" => listener).absolute(counter.get());
        };

        publish_counter(
            "consigner_door_connections_total",
            &self.accepted,
            "Connections accepted, by listener (label door)",
        );
        publish_counter(
            "consigner_door_handshakes_failed_total",
            &self.handshakes_failed,
            "Handshakes refused, by listener (label door)",
        );
        publish_counter(
            "consigner_door_refused_full_total",
            &self.refused_full,
            "Connections refused because a limit was reached, by listener (label door)",
        );
        publish_counter(
            "consigner_door_connections_cut_total",
            &self.cut,
            "Connections closed for being slow or stuck, by listener (label door)",
        );
    }
}

/// Counts one connection as open until it is dropped.
pub(super) struct OpenGuard(Arc<ListenerCounters>);

impl OpenGuard {
    pub(super) fn new(counters: Arc<ListenerCounters>) -> Self {
        counters.accepted.increment();
        Self(counters)
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.closed.increment();
    }
}
