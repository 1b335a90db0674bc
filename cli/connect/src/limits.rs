//! How much the sidecar takes from its client at once.

use consigner_net::ListenerLimits;
use rustix::process::{Resource, getrlimit};
use std::ops::RangeInclusive;

/// Over HTTP/1.1 every waiting request has a connection of its own, so this bounds the memory of a
/// backlog. A limit on open files that is too low for the first number causes a warning.
const CONNECTIONS: RangeInclusive<usize> = 8_192..=16_384;

/// Open files for the connections to the nodes.
const RESERVED_FILES: usize = 1_024;

/// The limits of a listener for the client, within the process's limit on open files.
pub(crate) fn for_client() -> ListenerLimits {
    let open_files = getrlimit(Resource::Nofile).current;
    let open_files = open_files
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX);

    // As many connections again may be waiting for their first byte.
    let connections = open_files.saturating_sub(RESERVED_FILES) / 2;
    let mut limits =
        ListenerLimits::one_caller(connections.clamp(*CONNECTIONS.start(), *CONNECTIONS.end()));
    ListenerLimits::fit_open_files(&mut [&mut limits]);
    limits
}
