//! Has a voter with a quicker disk take over from a leader whose own write does not end.
//!
//! openraft does nothing else during a write, so the leader can neither hand over in order nor follow its
//! successor. It only names one. If all disks are slow, it stays.

use super::driver::REST;
use crate::consensus::Consensus;
use crate::consensus::log_store::await_write;
use crate::liveness::Liveness;
use crate::peer::latency::Work;
use crate::peer::{Peers, wire};
use consigner_status::Member;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A write is stalled after seven fifteenths of the lease. That is 350 ms by default, and 300 are
/// supported.
fn stall_time(lease: Duration) -> Duration {
    lease * 7 / 15
}

/// Watches the writes of a leader.
#[derive(Default)]
pub(super) struct StallWatch {
    rests_until: Option<Instant>,
}

impl StallWatch {
    /// Whether to look for a successor now, given when the leader's present write began.
    pub(super) fn is_due(&mut self, write_began: Instant, lease: Duration, now: Instant) -> bool {
        let is_due = now >= write_began + stall_time(lease) && self.rests_until <= Some(now);
        if is_due {
            self.rests_until = Some(now + REST);
        }
        is_due
    }
}

/// Asks the nearest voter that writes quickly to stand, unless the stalled write ends first.
pub(super) async fn step_aside(
    consensus: Consensus,
    peers: Arc<Peers>,
    liveness: Arc<Liveness>,
    write_began: Instant,
) {
    let time_limit = |node| {
        let lease = liveness.lease.length();
        peers.links.latencies.time_limit(node, Work::None, lease)
    };
    let test = async |(node, member): (u64, Member)| {
        let call = peers
            .links
            .call((node, &member), wire::TEST_DISK, &(), time_limit(node));
        matches!(call.await, Ok(true)).then_some((node, member))
    };

    let mut tests: FuturesUnordered<_> = consensus.other_voters().into_iter().map(test).collect();

    let is_stalled = || consensus.writing.since() == Some(write_began);
    while let Some(tested) = tests.next().await
        && is_stalled()
    {
        let Some((node, member)) = tested else {
            continue;
        };
        let call = peers
            .links
            .call((node, &member), wire::ELECT, &false, time_limit(node));
        if matches!(call.await, Ok(true)) {
            tracing::warn!(
                successor = node,
                "a write to this leader's disk does not end, so it steps aside: check the disk"
            );
            return liveness.elections.record_stall(write_began);
        }
    }
}

/// Whether this voter's disk takes a write in half of the time that the leader has waited for its own.
pub async fn test_disk(consensus: &Consensus, lease: Duration) -> bool {
    let write = await_write(|done| consensus.wal.rewrite_vote(done));
    matches!(timeout(stall_time(lease) / 2, write).await, Ok(Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_supported_write_is_no_stall_and_stalls_count_once_in_ten_seconds() {
        let began = Instant::now();
        let mut watch = StallWatch::default();
        let mut is_due = |after| watch.is_due(began, ms(750), began + ms(after));
        assert!(!is_due(349));
        assert!(is_due(350));
        assert!(!is_due(10_349));
        assert!(is_due(10_350));
    }
}
