//! The cluster's chain and time, and what beacon nodes say about that chain.

use super::node::{BeaconNode, oldest_current_slot};
use crate::access::answered_at;
use consigner_api::wire::{ClusterStatus, path};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::{now_ms, unix_ms};
use consigner_client::{ClusterClient, QUICK_TIMEOUT, together};
use consigner_rules::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use consigner_rules::command::Floor;
use consigner_rules::timeline::stalled_at;
use consigner_rules::{Epoch, Network, Root};
use std::time::Duration;

pub(super) struct Chain {
    root: Root,
    pub(super) clock: SlotClock,
    /// How far the cluster is ahead of this machine's clock.
    cluster_ahead_ms: i64,
}

impl Chain {
    pub(super) async fn of(client: &ClusterClient) -> Result<Self> {
        let read = |status: &ClusterStatus| {
            let network = status
                .reports()
                .find_map(|node| node.description.network.as_ref())?;
            network.genesis_validators_root().zip(network.clock())
        };
        let (known, cluster_ahead_ms) = if client.has_threshold_keys() {
            // The holders check this machine's clock. If only one node answers, none gets an order.
            (together::fact(client, read).await?.value, 0)
        } else {
            let answer = client.get_json(path::CLUSTER_STATUS, QUICK_TIMEOUT).await?;
            // The header has whole seconds, so a smaller difference means nothing.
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

    /// With this machine's clock, for a cluster that does not run.
    pub(super) fn on(network: &Network) -> Option<Self> {
        Some(Self {
            root: network.genesis_validators_root()?,
            clock: network.clock()?,
            cluster_ahead_ms: 0,
        })
    }

    /// The time by the cluster's clock.
    pub(super) fn now_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.cluster_ahead_ms)
    }

    /// Fails unless the node follows this chain, and is at its head.
    pub(super) async fn check(&self, node: &BeaconNode) -> Result<()> {
        node.check_network(Some(self.root), Some(self.clock))
            .await?;
        self.head_epoch(node).await.map(drop)
    }

    /// The epoch of the node's head. Fails unless the node is synced, and at the cluster's slot.
    async fn head_epoch(&self, node: &BeaconNode) -> Result<Epoch> {
        let asked_at_ms = self.now_ms();
        let status = node.synced_head().await?;

        // Some beacon nodes report no distance while they count as synced, so missed slots make
        // them seem behind.
        let slot = status.head_slot.saturating_add(status.sync_distance);
        let earliest = oldest_current_slot(self.clock, asked_at_ms);
        let latest = self.clock.slot_at(self.now_ms() + CLOCKS_APART_MAX_MS);
        if !(earliest..=latest).contains(&slot) {
            bail!(
                "{} is at slot {slot}, but the cluster's clock shows slot {}: set the clocks, and \
                 check that the beacon node is synced",
                node.name(),
                self.clock.slot_at(asked_at_ms)
            );
        }

        // An old head has an old justified epoch, which would be taken for a stall.
        if status.head_slot < earliest {
            bail!(
                "the head of {} is {} slots old: wait until it has caught up, or name another. If \
                 the whole chain has no blocks, give --justified-epoch instead of --beacon-url",
                node.name(),
                status.sync_distance
            );
        }

        Ok(status.head_slot / self.clock.slots_per_epoch())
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

    /// The source for a floor that is set now.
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

    /// Adds to `live` each validator that was live in this epoch or the last, with that epoch.
    /// Beacon nodes know no earlier one. What a node has shown counts even if it then fails.
    pub(super) async fn find_live(
        &self,
        node: &BeaconNode,
        indices: &[u64],
        live: &mut Vec<(u64, Epoch)>,
    ) -> Result<()> {
        let began_in = self.clock.epoch_at(self.now_ms());
        let outcome = self.find_live_once(node, indices, live).await;
        if outcome.is_ok() || self.clock.epoch_at(self.now_ms() + CLOCKS_APART_MAX_MS) <= began_in {
            return outcome;
        }

        // A beacon node refuses the last epoch as soon as that is no longer the last. Its clock may
        // be a little ahead. Until ours agrees, we would ask for the same epoch.
        let next_ms = self.clock.epoch_start_ms(began_in + 1);
        tokio::time::sleep(Duration::from_millis(next_ms.saturating_sub(self.now_ms()))).await;
        self.find_live_once(node, indices, live).await
    }

    async fn find_live_once(
        &self,
        node: &BeaconNode,
        indices: &[u64],
        live: &mut Vec<(u64, Epoch)>,
    ) -> Result<()> {
        // Some beacon nodes refuse an epoch that their head has not reached.
        let head_epoch = self.head_epoch(node).await?;
        let current_epoch = self.clock.epoch_at(self.now_ms());
        let last_epoch = current_epoch.saturating_sub(1);

        let mut outcome = Ok(());
        for epoch in last_epoch..=head_epoch.clamp(last_epoch, current_epoch) {
            match node.live(indices, epoch).await {
                Ok(found) => live.extend(found.into_iter().map(|index| (index, epoch))),
                Err(error) => outcome = Err(error),
            }
        }
        outcome.context(
            "could not learn which keys are live. Repeat the command; Nimbus answers only two \
             epochs after its start. Teku needs --beacon-liveness-tracking-enabled, and Grandine \
             --track-liveness",
        )
    }
}
