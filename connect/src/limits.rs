//! How much the sidecar takes from its client at once.

/// Concurrent requests, waiting ones included; further ones get 503.
pub(crate) const ADMITTED_MAX: usize = 2048;

/// Over HTTP/1.1 every request has a connection of its own, also one that is to get that 503.
pub(crate) const CONNECTIONS_MAX: usize = 4 * ADMITTED_MAX;
