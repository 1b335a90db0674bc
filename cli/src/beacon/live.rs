//! Finds the keys that beacon nodes have seen at work, and that no known signer accounts for.

use super::chain::Chain;
use super::node::BeaconNode;
use crate::output;
use consigner_base::error::Result;
use consigner_client::ClusterClient;
use consigner_client::together::history;
use consigner_rules::sighting::LastSigned;
use consigner_rules::{Epoch, HistoryImport, PublicKey};
use std::collections::BTreeMap;

/// Keys that were live, each with the last epoch in which it was.
#[derive(Default)]
pub(crate) struct LiveKeys(BTreeMap<PublicKey, Epoch>);

/// The signer from which keys come.
#[derive(Default)]
pub(crate) struct FormerSigner {
    pub(crate) histories: Vec<HistoryImport>,
    pub(crate) still_runs: bool,
}

impl LiveKeys {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds those of the keys that this node has seen, even if it fails to answer in full.
    pub(super) async fn ask(
        &mut self,
        chain: &Chain,
        node: &BeaconNode,
        keys: &[PublicKey],
    ) -> Result<()> {
        let keys_by_index = node.indices(keys).await?;
        if let unknown @ 1.. = keys.len().saturating_sub(keys_by_index.len()) {
            output::stderr_line(&format!(
                "{} knows no deposit for {unknown} of these {} keys",
                node.name(),
                keys.len()
            ));
        }

        let indices = Vec::from_iter(keys_by_index.keys().copied());
        let mut live = Vec::new();
        let outcome = chain.find_live(node, &indices, &mut live).await;
        for (index, epoch) in live {
            if let Some(key) = keys_by_index.get(&index) {
                let newest = self.0.entry(*key).or_default();
                *newest = epoch.max(*newest);
            }
        }
        outcome
    }

    fn explain(&mut self, chain: &Chain, key: PublicKey, last: LastSigned) {
        let is_explained = |epoch: &Epoch| last.explains(*epoch, chain.clock, chain.now_ms());
        if self.0.get(&key).is_some_and(is_explained) {
            self.0.remove(&key);
        }
    }

    pub(super) fn explain_by_former_signer(&mut self, chain: &Chain, former: FormerSigner) {
        for history in former.histories {
            let last = LastSigned {
                slot: history.block.map(|block| block.slot),
                target: history.attestation.map(|vote| vote.max_target_epoch),
                still_runs: former.still_runs,
            };
            self.explain(chain, history.public_key, last);
        }
    }

    pub(super) async fn explain_by_cluster(
        &mut self,
        chain: &Chain,
        cluster: &ClusterClient,
    ) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        let keys = Vec::from_iter(self.0.keys().copied());
        for (key, (slot, target)) in history::last_signed(cluster, keys).await? {
            let last = LastSigned {
                slot,
                target,
                still_runs: false,
            };
            self.explain(chain, key, last);
        }
        Ok(())
    }

    pub(super) fn into_refusals(self) -> BTreeMap<PublicKey, String> {
        let reason = |epoch| {
            format!(
                "it was live in epoch {epoch}, which its history lacks, so it signs elsewhere. Stop \
                 the other signer, and repeat the command three epochs later. If that signer is \
                 stopped for good, pass --allow-live-keys"
            )
        };
        let keys = self.0.into_iter();
        keys.map(|(key, epoch)| (key, reason(epoch))).collect()
    }
}
