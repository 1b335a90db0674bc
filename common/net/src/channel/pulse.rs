//! Finds out whether the server of a connection still runs, by HTTP/2 pings. Any incoming byte counts as
//! an answer, because a ping may wait behind large bodies.

use consigner_base::time::Ticker;
use h2::{Ping, PingPong};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// A connection is pinged after a whole interval without incoming bytes. So a dead one is noticed
/// within two intervals and the timeout, in use or not.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// See [`PING_INTERVAL`]; long enough for a machine that is busy, not dead.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The signs of life on one connection.
#[derive(Default)]
pub(super) struct Pulse {
    has_read: AtomicBool,
    read: Notify,
    ping_wanted: Notify,
}

impl Pulse {
    pub(super) fn record_read(&self) {
        self.has_read.store(true, Ordering::Relaxed);
        self.read.notify_waiters();
    }

    /// Returns when the server next sends anything. Concurrent callers share one ping.
    pub(super) async fn ping(&self) {
        let read = self.read.notified();
        self.ping_wanted.notify_one();
        read.await;
    }

    /// Sends the pings, and returns once the connection is dead.
    pub(super) async fn until_dead(&self, mut pings: PingPong) {
        let take_has_read = || self.has_read.swap(false, Ordering::Relaxed);
        let mut ticker = Ticker::new(PING_INTERVAL);
        ticker.tick().await;
        loop {
            let is_wanted = tokio::select! {
                _ = ticker.tick() => false,
                () = self.ping_wanted.notified() => true,
            };
            if take_has_read() && !is_wanted {
                continue;
            }

            let mut pong = pin!(pings.ping(Ping::opaque()));
            loop {
                match timeout(PING_TIMEOUT, &mut pong).await {
                    Ok(Ok(_)) => break,
                    Err(_) if take_has_read() => {}
                    Ok(Err(_)) | Err(_) => return,
                }
            }
        }
    }
}
