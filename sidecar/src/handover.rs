//! Stops the sidecar for a restart without losing a request.
//!
//! If systemd keeps the port open ([`super::supervisor`]), new connections wait there for the next
//! process. But a request is lost if the client sends it on a connection that this process is
//! closing. So connections are closed only while the client is quiet.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long no request must be in flight before the client is taken to be between two bursts.
const LULL: Duration = Duration::from_millis(100);

/// The longest that the sidecar serves on while it waits for the end of a burst or a backlog.
const SERVE_ON_MAX: Duration = Duration::from_secs(5);

/// The longest wait for the open connections to fall quiet once the listener accepts no more. It is
/// short because new connections wait meanwhile.
const CLOSING_MAX: Duration = Duration::from_millis(500);

/// Counts the requests in flight on one listener, to find a quiet moment in which to stop.
#[derive(Clone, Default)]
pub(super) struct Handover {
    in_flight: watch::Sender<usize>,
    /// Once this is cancelled, the listener accepts nothing, and each response closes its
    /// connection.
    pub(super) closing: CancellationToken,
    /// Cancelled when the sidecar stops. The least urgent requests then no longer wait in their
    /// queue.
    pub(super) stop: CancellationToken,
}

/// A guard that counts one request as in flight until it is dropped.
pub(super) struct InFlight<'h>(&'h Handover);

impl Handover {
    pub(super) fn new(stop: CancellationToken) -> Self {
        Self {
            stop,
            ..Self::default()
        }
    }

    pub(super) fn begin_request(&self) -> InFlight<'_> {
        self.in_flight.send_modify(|count| *count += 1);
        InFlight(self)
    }

    /// Returns when the idle connections may be closed.
    ///
    /// A client does not repeat a request that it has written to a connection which is then closed.
    /// So this waits for a lull before it stops accepting, and for another one afterwards, for the
    /// connections that were just accepted.
    pub(super) async fn prepare(&self) {
        let _busy_client = timeout(SERVE_ON_MAX, self.lull()).await;
        self.closing.cancel();
        let _busy_client = timeout(CLOSING_MAX, self.lull()).await;
    }

    async fn lull(&self) {
        let mut in_flight = self.in_flight.subscribe();
        loop {
            let _sender_outlives_us = in_flight.wait_for(|count| *count == 0).await.is_ok();
            if timeout(LULL, in_flight.changed()).await.is_err() {
                return;
            }
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_burst_puts_off_the_end_but_a_client_that_never_rests_does_not() {
        for (requests, expected) in [
            (0, 2 * LULL),
            (10, 7 * LULL),
            (1_000, SERVE_ON_MAX + CLOSING_MAX),
        ] {
            let handover = Handover::default();
            let began = Instant::now();
            let client = async {
                for _ in 0..requests {
                    sleep(LULL / 2).await;
                    drop(handover.begin_request());
                }
            };
            let prepared = async {
                handover.prepare().await;
                began.elapsed()
            };
            assert_eq!(tokio::join!(client, prepared).1, expected);
        }
    }
}
