//! Checks beacon nodes against the cluster's chain and clock, and reads the justified epoch from them.
//!
//! That epoch becomes the source of a floor, so it must not come from a beacon node that lags or follows another chain.

use consigner_base::error::{Context as _, Result};
use consigner_base::time::{now_ms, unix_ms};
use consigner_beacon::BeaconNode;
use consigner_client::{CheckedClient, QUICK_TIMEOUT, cross_check};
use consigner_rules::clock::SlotClock;
use consigner_rules::command::Floor;
use consigner_rules::timeline::stalled_at;
use consigner_rules::{Epoch, Root};
use consigner_wire::{ClusterStatus, path};

pub(super) struct Chain {
    root: Root,
    clock: SlotClock,
    /// How far the cluster is ahead of this machine's clock.
    cluster_ahead_ms: i64,
}

impl Chain {
    pub(super) async fn of(client: &CheckedClient) -> Result<Self> {
        let read = |status: &ClusterStatus| {
            let network = status
                .reports()
                .find_map(|node| node.description.network.as_ref())?;
            network.genesis_validators_root().zip(network.clock())
        };
        let (known, cluster_ahead_ms) = if client.has_threshold_keys() {
            // With threshold keys, this machine's clock is used as it is, because the holders check it against
            // their own.
            let known = cross_check::status_fact(client, read).await?;
            (
                known.despite_doubts("if only one node answers, no holder gets an order"),
                0,
            )
        } else {
            let node = client.unchecked("the keys are whole");
            let answer = node.get_json(path::CLUSTER_STATUS, QUICK_TIMEOUT).await?;
            // The `Date` header has whole seconds, so a difference of up to a second means nothing.
            let ahead_ms = answered_at(&answer)
                .map(|date| unix_ms(date).cast_signed() + 500 - now_ms().cast_signed())
                .filter(|ahead_ms| ahead_ms.abs() > 1_000);
            (read(&answer.json()?), ahead_ms.unwrap_or(0))
        };

        let (root, clock) = known.context(
            "the cluster does not report its genesis time, so no beacon node can be compared with it: \
             set genesis-time on its nodes",
        )?;
        Ok(Self {
            root,
            clock,
            cluster_ahead_ms,
        })
    }

    /// The time by the cluster's clock.
    fn now_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.cluster_ahead_ms)
    }

    /// Fails unless the node follows this chain, and is at its head.
    pub(super) async fn check(&self, node: &BeaconNode) -> Result<()> {
        node.check_network(Some(self.root), Some(self.clock))
            .await?;
        node.current_head(self.clock, || self.now_ms())
            .await
            .map(drop)
    }

    /// The highest epoch that any of the beacon nodes has justified, and whether that shows a
    /// stall.
    async fn highest_justified(&self, nodes: &[BeaconNode]) -> Result<(Epoch, bool)> {
        let mut justified = 0;
        for node in nodes {
            justified = justified.max(node.justified().await?);
        }

        let current_epoch = self.clock.epoch_at(self.now_ms());
        Ok((
            justified,
            stalled_at([(justified, current_epoch)]).is_some(),
        ))
    }

    /// The justified epoch, if the chain has stalled.
    pub(super) async fn stalled_at(&self, nodes: &[BeaconNode]) -> Result<Option<Epoch>> {
        let (justified, is_stalled) = self.highest_justified(nodes).await?;
        Ok(is_stalled.then_some(justified))
    }

    /// The source epoch for a floor that is set now.
    pub(super) async fn justified(&self, nodes: &[BeaconNode]) -> Result<Epoch> {
        let (justified, is_stalled) = self.highest_justified(nodes).await?;
        if is_stalled {
            return Ok(justified);
        }

        // The head's state lags the votes until an epoch has its first block. So on a healthy
        // chain, keep the source that a floor has by default.
        let now_ms = self.now_ms();
        let by_clock = Floor::covering(self.clock, now_ms).unwrap_or_default();
        Ok(justified.max(by_clock.source.min(self.clock.epoch_at(now_ms))))
    }
}

/// The node's clock when it answered, in whole seconds.
pub fn answered_at(answer: &consigner_client::Answer) -> Option<std::time::SystemTime> {
    let date = answer.response.headers.get(http::header::DATE)?;
    httpdate::parse_http_date(date.to_str().ok()?).ok()
}
