//! Finds out whether a node at which a duty waits is cut off from all other voters.
//!
//! Such a node still answers its sidecar's pings, so it has to say that it cannot serve. Otherwise the
//! duty stays with it, and no other node has one to hurry the election with.

use super::driver::{PING_INTERVAL, doubt_time};
use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::latency::Work;
use crate::peer::wire::{self, Pong};
use consigner_status::Member;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Pings the other voters while a duty waits here. Runs until it is cancelled.
pub async fn watch_isolation(consensus: Consensus, peers: Arc<Peers>, liveness: Arc<Liveness>) {
    let links = &peers.links;
    let elections = &liveness.elections;
    loop {
        elections.duty_waits.notified().await;
        let lease = liveness.lease.length();
        let voters = consensus.other_voters();

        // The nearest voter may be the one that has failed.
        let round_trips = voters
            .iter()
            .map(|(node, _)| links.latencies.expected(*node, Work::None));
        let patience = doubt_time(lease) + round_trips.max().unwrap_or_default();

        let ping = async |(node, member): (u64, Member)| {
            let time_limit = links.latencies.time_limit(node, Work::None, lease);
            let call = links.call::<_, Pong>((node, &member), wire::PING, &(), time_limit);
            call.await.is_ok()
        };
        let pings = voters.into_iter().map(ping).collect();
        await_first_answer(pings, patience, |is_isolated| {
            elections.set_isolated(is_isolated);
        })
        .await;
        // Each waiting duty wakes this task, so without a pause a burst would send a stream of pings.
        sleep(PING_INTERVAL).await;
    }
}

/// Waits until one ping is answered or all have failed. The node is isolated from the end of `patience`
/// until then.
async fn await_first_answer(
    pings: FuturesUnordered<impl Future<Output = bool>>,
    patience: Duration,
    set_isolated: impl Fn(bool),
) {
    let mut answered = pings.any(ready);
    // If this process stands still during one half, it can read the answers during the other.
    let overdue = async {
        sleep(patience / 2).await;
        sleep(patience / 2).await;
    };
    tokio::select! {
        biased;
        _ = &mut answered => return,
        () = overdue => set_isolated(true),
    }

    answered.await;
    set_isolated(false);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use tokio::time::Instant;

    /// When a node becomes isolated and when that ends, given when each ping ends and whether it is answered.
    async fn isolation_ms(pings: &[(u64, bool)]) -> Vec<(u128, bool)> {
        let began = Instant::now();
        let ping = async |&(after_ms, is_answered): &(u64, bool)| {
            sleep(Duration::from_millis(after_ms)).await;
            is_answered
        };
        let changes = RefCell::new(Vec::new());
        let record = |is_isolated| {
            let change = (began.elapsed().as_millis(), is_isolated);
            changes.borrow_mut().push(change);
        };

        let pings = pings.iter().map(ping).collect();
        await_first_answer(pings, Duration::from_millis(100), record).await;
        changes.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_isolated_only_while_no_voter_answers() {
        assert_eq!(isolation_ms(&[]).await, []);
        assert_eq!(isolation_ms(&[(750, false), (99, true)]).await, []);
        assert_eq!(
            isolation_ms(&[(1, false), (280, true), (750, false)]).await,
            [(100, true), (280, false)]
        );
        assert_eq!(
            isolation_ms(&[(750, false), (750, false)]).await,
            [(100, true), (750, false)]
        );
    }
}
