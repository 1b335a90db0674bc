//! What a command learns from the chain before it sets or corrects a floor. Only commands call a
//! beacon node; nodes never do.

pub(crate) mod exits;
mod node;

use crate::access::answered_at;
use crate::output;
use clap::Args;
use consigner_api::wire::{ClusterStatus, Marks, path};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::{now_ms, unix_ms};
use consigner_client::records::{self, KeySelection};
use consigner_client::{ClusterClient, QUICK_TIMEOUT};
use consigner_keys::keyholder::shares::ORDER_KEYS_MAX;
use consigner_rules::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use consigner_rules::command::Floor;
use consigner_rules::threshold::census::confirmed;
use consigner_rules::threshold::command::confirmed_marks;
use consigner_rules::timeline::stalled_at;
use consigner_rules::{Epoch, HistoryImport, PublicKey, Root};
use node::BeaconNode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The flags that give the justified epoch by hand.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct JustifiedArgs {
    /// Highest epoch that any of your beacon nodes has justified; lets validators attest above a
    /// floor while the chain is stalled
    #[arg(long, value_name = "EPOCH")]
    pub(crate) justified_epoch: Option<u64>,
    /// Accept a justified epoch below the source of an attestation that the cluster has signed; only for a
    /// chain that has left the fork on which that source was justified
    #[arg(long)]
    pub(crate) allow_lower_source: bool,
}

/// The flags that ask the chain.
#[derive(Debug, Args)]
pub(crate) struct BeaconArgs {
    /// Your beacon nodes (comma-separated). They give the justified epoch, confirm the cluster's
    /// network and clock, and may show a key that signs elsewhere, which stops the command
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
    /// Go on with keys that were live in an epoch that their history lacks; confirms that their
    /// other signer is stopped
    #[arg(long, requires = "beacon_url")]
    allow_live_keys: bool,
}

impl BeaconArgs {
    /// Checks that the beacon nodes follow the cluster's chain; `None` if none was named.
    pub(crate) async fn connect(&self, client: &ClusterClient) -> Result<Option<Chain>> {
        if self.beacon_url.is_empty() {
            return Ok(None);
        }

        let nodes = self.beacon_url.iter().map(|url| BeaconNode::new(url));
        let nodes = nodes.collect::<Result<Vec<_>>>()?;
        let (root, clock, cluster_ahead_ms) = read_cluster(client).await?;
        let chain = Chain {
            nodes,
            cluster: client.clone(),
            clock,
            cluster_ahead_ms,
            allow_live_keys: self.allow_live_keys,
        };

        for node in &chain.nodes {
            node.check_network(Some(root), Some(clock)).await?;
            chain.head_epoch(node).await?;
        }
        Ok(Some(chain))
    }
}

/// The cluster's genesis validators root and slot clock, and how far the node that answers is ahead
/// of this machine's clock.
async fn read_cluster(client: &ClusterClient) -> Result<(Root, SlotClock, i64)> {
    let answer = client.get_json(path::CLUSTER_STATUS, QUICK_TIMEOUT).await?;
    // The header has whole seconds, so a smaller difference means nothing.
    let ahead_ms = answered_at(&answer)
        .map(|date| unix_ms(date).cast_signed() + 500 - now_ms().cast_signed())
        .filter(|ahead_ms| ahead_ms.abs() > 1_000)
        // No single node is trusted then, and the holders check this machine's clock.
        .filter(|_| !client.has_threshold_keys());

    let status: ClusterStatus = answer.json()?;
    let network = status
        .reports()
        .find_map(|node| node.description.network.as_ref());
    let known = network.and_then(|network| network.genesis_validators_root().zip(network.clock()));
    let (root, clock) = known.context(
        "the cluster does not report its genesis time, so no beacon node can be compared with it: \
         set genesis-time on its nodes",
    )?;
    let clock = match client.holders()? {
        Some(holders) => {
            let answers = holders.inspect(&[], false).await;
            match Vec::from_iter(answers.received().map(|it| it.holder.clock)).as_slice() {
                // As on a restored cluster's first node. Then no other holder gets an order either.
                [] | [_] => clock,
                clocks => confirmed(&Vec::from_iter(clocks.iter().flatten().copied()))
                    .context("no two holders agree on the chain's clock: correct network and genesis-time on the nodes")?,
            }
        }
        None => clock,
    };
    Ok((root, clock, ahead_ms.unwrap_or(0)))
}

/// Beacon nodes that follow the cluster's chain.
pub(crate) struct Chain {
    nodes: Vec<BeaconNode>,
    cluster: ClusterClient,
    clock: SlotClock,
    cluster_ahead_ms: i64,
    pub(crate) allow_live_keys: bool,
}

/// Why one live key stops a whole command.
pub(crate) const ANOTHER_SIGNER_RUNS: &str = "another signer still runs. It may have the other keys too, because beacon nodes \
     do not see every live validator";

/// Keys that were live, each with the last epoch in which it was.
pub(crate) type LiveKeys = BTreeMap<PublicKey, Epoch>;

impl Chain {
    /// The time by the cluster's clock.
    fn now_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.cluster_ahead_ms)
    }

    /// The epoch of the node's head. Fails unless the node is synced, and at the cluster's slot.
    async fn head_epoch(&self, node: &BeaconNode) -> Result<Epoch> {
        let asked_at_ms = self.now_ms();
        let status = node.synced_head().await?;

        // Some beacon nodes report no distance while they count as synced, so missed slots make
        // them seem behind.
        let slot = status.head_slot.saturating_add(status.sync_distance);
        let earliest_ms = asked_at_ms.saturating_sub(CLOCKS_APART_MAX_MS);
        let earliest =
            (self.clock.slot_at(earliest_ms)).saturating_sub(self.clock.slots_per_epoch());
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
                 the whole chain has no blocks, leave out --beacon-url and give --justified-epoch",
                node.name(),
                status.sync_distance
            );
        }

        Ok(status.head_slot / self.clock.slots_per_epoch())
    }

    /// The highest epoch that any of the beacon nodes has justified, and whether that shows a
    /// stall.
    async fn highest_justified(&self) -> Result<(Epoch, bool)> {
        let mut justified = 0;
        for node in &self.nodes {
            justified = justified.max(node.justified().await?);
        }

        let current_epoch = self.clock.epoch_at(self.now_ms());
        Ok((
            justified,
            stalled_at([(justified, current_epoch)]).is_some(),
        ))
    }

    /// The justified epoch, if the chain has stalled.
    pub(crate) async fn stalled_at(&self) -> Result<Option<Epoch>> {
        let (justified, is_stalled) = self.highest_justified().await?;
        Ok(is_stalled.then_some(justified))
    }

    /// The source for a floor that is set now.
    pub(crate) async fn justified(&self) -> Result<Epoch> {
        let (justified, is_stalled) = self.highest_justified().await?;
        if is_stalled {
            return Ok(justified);
        }

        // The head's state lags the votes until an epoch has its first block. So on a healthy
        // chain, keep the source that a floor has by default.
        let now_ms = self.now_ms();
        let by_clock = Floor::covering(self.clock, now_ms).unwrap_or_default();
        Ok(justified.max(by_clock.source.min(self.clock.epoch_at(now_ms))))
    }

    /// The keys that were live in this epoch or the last, which is as far back as beacon nodes
    /// know. Read histories only after this call, so that they cover all that it has seen.
    pub(crate) async fn live_keys(&self, keys: &[PublicKey]) -> Result<LiveKeys> {
        let mut live_keys = LiveKeys::new();
        if self.allow_live_keys {
            return Ok(live_keys);
        }

        for node in &self.nodes {
            let keys_by_index = node.indices(keys).await?;
            if let unknown @ 1.. = keys.len().saturating_sub(keys_by_index.len()) {
                output::stderr_line(&format!(
                    "{} knows no deposit for {unknown} of these {} keys",
                    node.name(),
                    keys.len()
                ));
            }

            let indices = Vec::from_iter(keys_by_index.keys().copied());
            let began_in = self.clock.epoch_at(self.now_ms());
            let mut live = self.live_indices(node, &indices).await;
            // A beacon node refuses the last epoch as soon as that is no longer the last.
            if live.is_err() && self.clock.epoch_at(self.now_ms() + CLOCKS_APART_MAX_MS) > began_in
            {
                // Its clock may be a little ahead. Until ours agrees, we would ask for the same epoch.
                let next_ms = self.clock.epoch_start_ms(began_in + 1);
                tokio::time::sleep(Duration::from_millis(next_ms.saturating_sub(self.now_ms())))
                    .await;
                live = self.live_indices(node, &indices).await;
            }

            for (index, epoch) in live? {
                if let Some(key) = keys_by_index.get(&index) {
                    let newest = live_keys.entry(*key).or_default();
                    *newest = epoch.max(*newest);
                }
            }
        }
        Ok(live_keys)
    }

    async fn live_indices(&self, node: &BeaconNode, indices: &[u64]) -> Result<Vec<(u64, Epoch)>> {
        // Some beacon nodes refuse an epoch that their head has not reached.
        let head_epoch = self.head_epoch(node).await?;
        let current_epoch = self.clock.epoch_at(self.now_ms());
        let last_epoch = current_epoch.saturating_sub(1);

        let mut live = Vec::new();
        for epoch in last_epoch..=head_epoch.clamp(last_epoch, current_epoch) {
            let found = node.live(indices, epoch).await.context(
                "could not learn which keys are live. Repeat the command; Nimbus answers only two \
                 epochs after its start. Teku needs --beacon-liveness-tracking-enabled, and Grandine \
                 --track-liveness",
            )?;
            live.extend(found.into_iter().map(|index| (index, epoch)));
        }
        Ok(live)
    }

    /// Those of the `live` keys whose epoch is neither in these histories nor in the cluster's
    /// records, each with the reason to refuse it. Floors are no records.
    pub(crate) async fn signing_elsewhere(
        &self,
        mut live: LiveKeys,
        histories: impl IntoIterator<Item = HistoryImport>,
    ) -> Result<BTreeMap<PublicKey, String>> {
        let explain = |live: &mut LiveKeys, key, slot: Option<u64>, target: Option<Epoch>| {
            let last_signed = target.max(slot.map(|slot| slot / self.clock.slots_per_epoch()));
            if live.get(&key).copied() <= last_signed {
                live.remove(&key);
            }
        };

        for history in histories {
            let slot = history.block.map(|block| block.slot);
            let target = history.attestation.map(|vote| vote.max_target_epoch);
            explain(&mut live, history.public_key, slot, target);
        }

        if let Some(holders) = self.cluster.holders()? {
            // Any member can put a record into the log.
            for batch in Vec::from_iter(live.keys().copied()).chunks(ORDER_KEYS_MAX) {
                let answers = holders.inspect(batch, false).await;
                answers.at_least(2)?;
                for (index, key) in batch.iter().enumerate() {
                    let (slot, target) = confirmed_marks(&answers.reports(index));
                    explain(&mut live, *key, slot, target);
                }
            }
        } else if !live.is_empty() {
            let selection = KeySelection::These(live.keys().copied().collect());
            for validator in records::watermarks(&self.cluster, &selection).await?.data {
                let Marks {
                    slot, target_epoch, ..
                } = validator.floor.map_or(validator.marks, |it| it.recorded);
                let number = |text: Option<String>| text?.parse().ok();
                if let Ok(key) = validator.pubkey.parse() {
                    explain(&mut live, key, number(slot), number(target_epoch));
                }
            }
        }

        let reason = |epoch| {
            format!(
                "it was live in epoch {epoch}, which its history lacks, so it signs elsewhere. Stop \
                 the other signer, and repeat the command two epochs later. If that signer is \
                 stopped for good, pass --allow-live-keys"
            )
        };
        Ok(live
            .into_iter()
            .map(|(key, epoch)| (key, reason(epoch)))
            .collect())
    }
}
