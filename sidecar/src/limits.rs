//! How many connections and bytes the sidecar takes from its client at once.
//!
//! A client with many keys sends thousands of requests in a moment. The limits follow from the
//! memory and the open files that the process may have, so that such a backlog cannot exhaust
//! either.

use consigner_net::ListenerLimits;
use rustix::process::{Resource, getrlimit};
use std::ops::RangeInclusive;

/// The range within which the limit on open files sets the limit on connections. A limit on open
/// files that is too low for the lower end causes a warning.
///
/// Over HTTP/1.1 every waiting request has a connection of its own, so this also bounds the memory
/// of a backlog.
const CONNECTIONS: RangeInclusive<usize> = 8_192..=16_384;

/// The fewest connections that are allowed, however little memory there is. One slot's votes for
/// 10,000 validators fit.
const CONNECTIONS_MIN: usize = 512;

/// Open files for the connections to the nodes.
const RESERVED_FILES: usize = 1_024;

/// The memory of an idle sidecar.
const RESERVED_BYTES: u64 = 48 << 20;

/// The memory to allow for each connection. A waiting request takes half of it. The rest is for its socket, for
/// one more connection that has sent nothing yet, and for the budget of request bodies.
const BYTES_PER_CONNECTION: u64 = 64 << 10;

/// The range of the budget for all request bodies: enough for many small ones and a few blocks. One
/// caller may use half of the budget, so half of the lower end must hold the largest body.
const BODY_BYTES: RangeInclusive<usize> = (64 << 20)..=(256 << 20);

/// The limits of a listener for the client.
pub(crate) struct Limits {
    pub(crate) listener: ListenerLimits,
    pub(crate) body_bytes: usize,
}

impl Limits {
    /// The limits that fit into `memory` bytes, and into the process's limit on open files.
    pub(crate) fn within(memory: Option<u64>) -> Self {
        let open_files = getrlimit(Resource::Nofile).current;
        let mut limits = Self::new(memory.unwrap_or(u64::MAX), open_files.unwrap_or(u64::MAX));
        ListenerLimits::fit_open_files(&mut [&mut limits.listener]);
        limits
    }

    fn new(memory: u64, open_files: u64) -> Self {
        let narrow = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        // Only half of the files count, because as many connections again may be waiting for their
        // first byte.
        let by_files = narrow(open_files).saturating_sub(RESERVED_FILES) / 2;
        let by_memory = narrow(memory.saturating_sub(RESERVED_BYTES) / BYTES_PER_CONNECTION);

        let connections = by_files.clamp(*CONNECTIONS.start(), *CONNECTIONS.end());
        Self {
            listener: ListenerLimits::one_caller(connections.min(by_memory.max(CONNECTIONS_MIN))),
            body_bytes: narrow(memory / 4).clamp(*BODY_BYTES.start(), *BODY_BYTES.end()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_follows_the_tighter_of_memory_and_open_files() {
        for (mebibytes, open_files, connections, bodies) in [
            (64, 65_536, 512, 64),
            (256, 65_536, 3_328, 64),
            (512, 65_536, 7_424, 128),
            (8_192, 65_536, 16_384, 256),
            (8_192, 20_000, 9_488, 256),
        ] {
            let limits = Limits::new(mebibytes << 20, open_files);
            assert_eq!(
                (limits.listener.connections_max, limits.body_bytes >> 20),
                (connections, bodies)
            );
            assert_eq!(limits.listener.waiting_max, connections);
        }
    }
}
