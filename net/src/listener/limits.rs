//! Every limit of a listener, each with its reason.

use std::time::Duration;

/// A handshake is left alone for this long, two round trips between continents; after that it yields to a waiting one.
pub const HANDSHAKE_GRACE: Duration = Duration::from_millis(500);

/// Limits of one listener. `Default` suits validator clients and operators, [`ListenerLimits::peer`] other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Open connections of callers that were let in; further ones are closed at once.
    pub connections_max: usize,
    /// Connections in a TLS handshake at one time, a quarter of them from one source; further ones wait until one is
    /// over, or older than [`HANDSHAKE_GRACE`] and so cut.
    pub handshakes_max: usize,
    /// Connections without a first byte at one time, a quarter of them from one source; a further one cuts the oldest.
    pub waiting_max: usize,
    /// From accept to the first byte.
    pub first_byte_timeout: Duration,
    /// From the first byte to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// From the first byte of an HTTP/1.1 request head to its last.
    pub head_timeout: Duration,
    /// Without any request, after which the connection is closed in an orderly way.
    pub idle_timeout: Duration,
    /// With a request in flight but no byte moved in either direction, after which the connection is cut.
    pub stall_timeout: Duration,
    /// For requests in flight at shutdown, after which their connections are cut.
    pub drain_timeout: Duration,
    /// HTTP/1.1: bytes of a request head, and of the read buffer.
    pub http1_buffer_bytes: usize,
    /// HTTP/2: requests at one time on one connection.
    pub http2_streams_max: u32,
    /// HTTP/2: bytes of a decoded header list.
    pub http2_header_bytes: u32,
    /// HTTP/2: bytes of one body that a caller may send before we have read any.
    pub http2_stream_window: u32,
    /// HTTP/2: bytes of all bodies together that a caller may send on one connection before we have read any.
    pub http2_connection_window: u32,
    /// HTTP/2: how often an idle caller is pinged; one that does not answer within the same time is gone.
    pub http2_ping_interval: Duration,
}

impl Default for ListenerLimits {
    fn default() -> Self {
        Self {
            // A few hundred validator clients with a small pool each; each costs a descriptor and up to 64 KiB.
            connections_max: 1024,
            // About 20 KiB each, and more would only slow each other down.
            handshakes_max: 256,
            // A descriptor and about 2 KiB each. The more there are, the longer a flood of silent callers takes to push
            // out an honest one, whose first byte follows within a millisecond.
            waiting_max: 1024,
            // A client on a busy machine may take seconds, and silent callers keep nobody out meanwhile.
            first_byte_timeout: Duration::from_secs(10),
            // Two or three round trips and a lost packet on a far link.
            handshake_timeout: Duration::from_secs(5),
            // Heads are small; a caller that drips one holds a slot.
            head_timeout: Duration::from_secs(10),
            // Clients keep idle connections for up to 90 s (reqwest, Go); closing earlier would race their next POST.
            idle_timeout: Duration::from_secs(100),
            stall_timeout: Duration::from_secs(120),
            // The whole process has 10 s to stop.
            drain_timeout: Duration::from_secs(5),
            // Room for every header a proxy may add; hyper's own default of about 400 KiB is far more than needed.
            http1_buffer_bytes: 64 << 10,
            // A client that signs for thousands of validators over one connection; more wait in its own queue.
            http2_streams_max: 256,
            http2_header_bytes: 32 << 10,
            // Most bodies are below 2 KiB, a full block 1 MiB or more.
            http2_stream_window: 1 << 20,
            http2_connection_window: 2 << 20,
            http2_ping_interval: Duration::from_secs(20),
        }
    }
}

impl ListenerLimits {
    /// Between nodes: few connections, many requests at one time on each, bodies of 1 MiB.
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
