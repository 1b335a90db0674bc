//! Reads the two sides of a move, Web3Signer's database and the cluster, before any key moves.

use super::signers::Signers;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::CheckedClient;
use consigner_client::cross_check::View;
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_client::job::JobResult;
use consigner_postgres::web3signer::moves::{self, Way};
use consigner_postgres::web3signer::{self, SignerRecords, Web3SignerDb};
use consigner_rules::interchange::Interchange;
use consigner_rules::threshold::threshold;
use consigner_rules::{Network, PublicKey, Root};
use consigner_wire::Held;
use std::sync::Arc;

/// A snapshot of Web3Signer and the cluster, taken before any key moves.
pub(super) struct Sides {
    pub(super) database: Web3SignerDb,
    pub(super) web3signer_records: SignerRecords,
    pub(super) client: CheckedClient,
    /// The cluster's instance id.
    pub(super) cluster: String,
    pub(super) signers: Arc<Signers>,
    pub(super) view: View,
}

impl Sides {
    /// The doppelganger hold on a key of the cluster, if it has one.
    pub(super) fn hold_of(&self, key: &PublicKey) -> Option<Held> {
        self.view.entry(key)?.hold
    }

    /// Web3Signer's history of these keys, as it was before anything moved.
    pub(super) fn web3signer_history_of(&self, keys: &[PublicKey], root: Root) -> Interchange {
        let selected = self
            .web3signer_records
            .validators
            .iter()
            .filter(|validator| keys.contains(&validator.public_key));
        Interchange::minimal(
            root,
            selected.filter_map(|validator| validator.history.clone()),
        )
    }
}

impl Sides {
    pub(super) async fn read(
        database: Web3SignerDb,
        client: CheckedClient,
        way: Way,
    ) -> JobResult<Self> {
        let web3signer_records = web3signer::read(&database).await?;
        let moves = moves::recorded_moves(&database, way).await?;
        let view = View::fetch(&client, &[]).await?;
        view.require_holders(threshold(view.hosts().len()))
            .context("nothing was changed")?;
        let cluster_keys = view.select(|key| {
            // A threshold key that the log lacks has not finished a take-over. For a hand-back it still
            // counts as the cluster's, because its holders have shares.
            let has_arrived = key.custody().is_logged() || matches!(way, Way::Back);
            key.is_whole() || (key.is_with_holders() && has_arrived)
        });
        let cluster = view.instance().unwrap_or_default().to_owned();

        let signers = Signers::new(&web3signer_records, moves, cluster_keys, cluster.clone());
        Ok(Self {
            database,
            web3signer_records,
            client,
            cluster,
            signers: Arc::new(signers),
            view,
        })
    }
}

/// Returns the cluster's history of these keys. Fails if the keys cannot move: the cluster is on
/// another chain, is still waiting for its floor to be set, or denies this operator access to them.
pub(super) async fn fetch_cluster_history(
    client: &CheckedClient,
    keys: &[PublicKey],
    web3signer_root: Option<Root>,
) -> Result<Interchange> {
    let history = history::logged(client, &KeySelection::These(keys.to_vec())).await?;

    let cluster_root = history.genesis_validators_root();
    if let Some(database_root) =
        web3signer_root.filter(|database_root| database_root != cluster_root)
    {
        bail!(
            "the cluster signs for the chain {}, but Web3Signer's database belongs to the chain \
             {}: check --web3signer-db",
            Network::describe_root(cluster_root),
            Network::describe_root(&database_root)
        );
    }
    Ok(history)
}
