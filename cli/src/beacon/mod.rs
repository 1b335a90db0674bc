//! What commands ask beacon nodes: the justified epoch for a floor, and about exits. Whether a key signs
//! elsewhere is for the cluster's nodes to ask.

mod chain;
pub(crate) mod exits;

use crate::exit::CommandResult;
use chain::Chain;
use clap::Args;
use consigner_base::error::{Context as _, Result};
use consigner_beacon::BeaconNode;
use consigner_client::ClusterClient;
use consigner_rules::Epoch;

pub(crate) const HOW_TO_NAME: &str =
    "name yours once with `consigner init update --beacon-url`, or in CONSIGNER_BEACON_URL";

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

/// The flag that reads the justified epoch from the chain.
#[derive(Debug, Default, Args)]
pub(crate) struct BeaconArgs {
    /// Read the justified epoch from these beacon nodes (comma-separated), which must all answer
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
}

impl BeaconArgs {
    /// Checks that each beacon node is at the head of the cluster's chain.
    pub(crate) async fn connect(&self, client: &ClusterClient) -> CommandResult<Beacons> {
        if self.beacon_url.is_empty() {
            return Ok(Beacons(None));
        }

        let connecting = async {
            let nodes = self.beacon_url.iter().map(|url| BeaconNode::new(url));
            let nodes = nodes.collect::<Result<Vec<_>>>()?;
            let chain = Chain::of(client).await?;
            for node in &nodes {
                chain.check(node).await?;
            }
            Result::Ok(Beacons(Some((chain, nodes))))
        };
        Ok(connecting.await.context("nothing was changed")?)
    }
}

/// The beacon nodes of one command, which may be none.
pub(crate) struct Beacons(Option<(Chain, Vec<BeaconNode>)>);

impl Beacons {
    pub(crate) const fn are_named(&self) -> bool {
        self.0.is_some()
    }

    /// The source for a floor that is set now.
    pub(crate) async fn justified(&self) -> Result<Option<Epoch>> {
        let Some((chain, nodes)) = &self.0 else {
            return Ok(None);
        };
        Ok(Some(chain.justified(nodes).await?))
    }

    /// The justified epoch, if the chain has stalled.
    pub(crate) async fn stalled_at(&self) -> Result<Option<Epoch>> {
        let Some((chain, nodes)) = &self.0 else {
            return Ok(None);
        };
        chain.stalled_at(nodes).await
    }
}
