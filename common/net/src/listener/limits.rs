//! Every limit of a listener, each with its reason.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};

/// A handshake cannot be evicted for this long, which covers two round trips between continents.
/// After that it may be evicted in favour of a waiting connection.
pub const HANDSHAKE_GRACE: Duration = Duration::from_millis(500);

/// Limits of one listener. `Default` suits validator clients and operators,
/// [`ListenerLimits::peer`] other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Established connections. Beyond this, an idle one is evicted or the new one is closed.
    pub connections_max: usize,
    /// Concurrent TLS handshakes, at most a quarter of them from one source. Further ones wait
    /// until one finishes, or is older than [`HANDSHAKE_GRACE`] and is evicted.
    pub handshakes_max: usize,
    /// Connections that have sent no byte yet, at most a quarter of them from one source. A further
    /// one evicts the oldest.
    pub waiting_max: usize,
    /// Whether one source may take all of `waiting_max`.
    pub has_one_caller: bool,
    /// From accept to the first byte.
    pub first_byte_timeout: Duration,
    /// From the first byte to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// From the first byte of an HTTP/1.1 request head to its last.
    pub head_timeout: Duration,
    /// A connection without requests is closed gracefully after this.
    pub idle_timeout: Duration,
    /// A connection with a request in flight is cut if no byte moves in either direction for this
    /// long.
    pub stall_timeout: Duration,
    /// How long requests in flight may take at shutdown before their connections are cut.
    pub drain_timeout: Duration,
    /// HTTP/1.1: bytes of a request head, and of the read buffer.
    pub http1_buffer_bytes: usize,
    /// HTTP/2: concurrent requests on one connection.
    pub http2_streams_max: u32,
    /// HTTP/2: bytes of a decoded header list.
    pub http2_header_bytes: u32,
    /// HTTP/2: bytes of one body that a caller may send before we have read any.
    pub http2_stream_window: u32,
    /// HTTP/2: bytes of all bodies together that a caller may send on one connection before we have
    /// read any.
    pub http2_connection_window: u32,
    /// HTTP/2: how often an idle caller is pinged, and how long it has to reply.
    pub http2_ping_interval: Duration,
}

impl Default for ListenerLimits {
    fn default() -> Self {
        Self {
            // A few hundred validator clients with a small pool each; each costs a descriptor and
            // up to 64 KiB.
            connections_max: 1024,
            // About 20 KiB each, and more would only slow each other down.
            handshakes_max: 256,
            // A descriptor and about 2 KiB each. The more there are, the longer a flood of silent
            // callers takes to push out an honest one, whose first byte follows within a
            // millisecond.
            waiting_max: 1024,
            has_one_caller: false,
            // A client on a busy machine may take seconds. A long wait is harmless, because silent
            // callers are evicted when others arrive.
            first_byte_timeout: Duration::from_secs(10),
            // Two or three round trips and a lost packet on a far link.
            handshake_timeout: Duration::from_secs(5),
            // Request heads are small, and a caller that sends one slowly occupies a slot.
            head_timeout: Duration::from_secs(10),
            // Clients keep idle connections for up to 90 s (reqwest, Go); closing earlier would
            // race their next POST.
            idle_timeout: Duration::from_secs(100),
            stall_timeout: Duration::from_secs(120),
            // The whole process has 10 s to stop.
            drain_timeout: Duration::from_secs(5),
            // Room for every header a proxy may add; hyper's own default of about 400 KiB is far
            // more than needed.
            http1_buffer_bytes: 64 << 10,
            // Enough for a client that signs for thousands of validators over one connection;
            // further requests wait in the client's own queue.
            http2_streams_max: 256,
            http2_header_bytes: 32 << 10,
            // Most bodies are below 2 KiB, a full block 1 MiB or more.
            http2_stream_window: 1 << 20,
            http2_connection_window: 2 << 20,
            http2_ping_interval: Duration::from_secs(20),
        }
    }
}

/// File descriptors reserved for the log, snapshots, the archive and outgoing connections.
const RESERVED_DESCRIPTORS: usize = 256;

/// No limit is lowered below this: the nodes of a cluster must still reach each other.
const POOL_MIN: usize = 16;

impl ListenerLimits {
    /// Lowers the limits of all listeners until they fit the process's limit on open files, because
    /// a node that cannot open a file has to stop.
    pub fn fit_open_files(listeners: &mut [&mut Self]) {
        let open_files = getrlimit(Resource::Nofile)
            .current
            .and_then(|limit| usize::try_from(limit).ok());
        let open_files = open_files.unwrap_or(usize::MAX);

        let available_descriptors = open_files.saturating_sub(RESERVED_DESCRIPTORS);
        let kept_connection_limits = Self::fit(listeners, available_descriptors);
        if !kept_connection_limits {
            tracing::warn!(
                open_files,
                "the connection limits were reduced below their configured values: raise the \
                 limit on open files (LimitNOFILE, ulimit -n)"
            );
        }
    }

    /// Scales the limits down to fit `descriptors`, giving established connections priority over
    /// pending ones. Returns whether the limits on established connections stayed unchanged.
    fn fit(listeners: &mut [&mut Self], descriptors: usize) -> bool {
        let wanted_established: usize = listeners.iter().map(|limits| limits.connections_max).sum();
        let granted_established = wanted_established.min(descriptors / 4 * 3);
        let wanted_pending: usize = listeners
            .iter()
            .map(|limits| limits.waiting_max + limits.handshakes_max)
            .sum();
        let granted_pending = wanted_pending.min(descriptors - granted_established);

        let scale = |limit: usize, granted: usize, wanted: usize| {
            (limit * granted / wanted).max(POOL_MIN.min(limit))
        };
        for limits in listeners {
            limits.connections_max = scale(
                limits.connections_max,
                granted_established,
                wanted_established,
            );
            limits.waiting_max = scale(limits.waiting_max, granted_pending, wanted_pending);
            limits.handshakes_max = scale(limits.handshakes_max, granted_pending, wanted_pending);
        }
        granted_established == wanted_established
    }

    /// Limits for a listener whose one caller may open all of these connections at once.
    pub fn one_caller(connections_max: usize) -> Self {
        let default = Self::default();
        Self {
            connections_max,
            waiting_max: connections_max,
            has_one_caller: true,
            // Under load, it may get round to the last of them only after many seconds.
            first_byte_timeout: default.idle_timeout,
            ..default
        }
    }

    /// Limits between nodes: few connections, many concurrent requests on each, bodies of 1 MiB.
    pub fn peer() -> Self {
        Self {
            // At most 7 nodes with one connection each, plus those not yet noticed to be dead.
            connections_max: 64,
            handshakes_max: 32,
            waiting_max: 512,
            http2_streams_max: 1024,
            http2_stream_window: 2 << 20,
            http2_connection_window: 16 << 20,
            http2_ping_interval: Duration::from_secs(5),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_get_only_the_descriptors_that_are_there() {
        for (descriptors, keeps_connections) in [(768, false), (2_000, true), (usize::MAX, true)] {
            let mut listeners = [ListenerLimits::default(), ListenerLimits::peer()];
            assert_eq!(
                ListenerLimits::fit(&mut listeners.each_mut(), descriptors),
                keeps_connections
            );

            let total: usize = listeners
                .iter()
                .map(|limits| limits.connections_max + limits.waiting_max + limits.handshakes_max)
                .sum();
            assert!(
                total.abs_diff(descriptors.min(2_912)) <= POOL_MIN,
                "{total} of {descriptors}"
            );
        }
    }
}
