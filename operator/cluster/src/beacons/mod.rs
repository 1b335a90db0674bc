//! Reads the justified epoch from beacon nodes, to be the source epoch of a floor.
//!
//! This module does not ask whether a key signs elsewhere. The cluster's nodes do that, for doppelganger protection.

mod chain;

pub use chain::answered_at;

use chain::Chain;
use consigner_base::error::{Context as _, Result};
use consigner_beacon::BeaconNode;
use consigner_client::CheckedClient;
use consigner_rules::Epoch;

/// What the operator says of the justified epoch, instead of a beacon node or beside it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Justification {
    pub justified_epoch: Option<Epoch>,
    /// Accepts an epoch below the source of a vote that the cluster has signed.
    pub allow_lower_source: bool,
}

/// The beacon nodes of one command, which may be none.
pub struct Beacons(Option<(Chain, Vec<BeaconNode>)>);

impl Beacons {
    /// Checks that each beacon node is at the head of the cluster's chain.
    pub async fn connect(client: &CheckedClient, urls: &[String]) -> Result<Self> {
        if urls.is_empty() {
            return Ok(Self(None));
        }

        let connecting = async {
            let nodes = urls.iter().map(|url| BeaconNode::new(url));
            let nodes = nodes.collect::<Result<Vec<_>>>()?;
            let chain = Chain::of(client).await?;
            for node in &nodes {
                chain.check(node).await?;
            }
            Result::Ok(Self(Some((chain, nodes))))
        };
        connecting.await.context("nothing was changed")
    }

    pub const fn are_named(&self) -> bool {
        self.0.is_some()
    }

    /// The source epoch for a floor that is set now, or `None` without beacon nodes.
    pub async fn justified(&self) -> Result<Option<Epoch>> {
        let Some((chain, nodes)) = &self.0 else {
            return Ok(None);
        };
        Ok(Some(chain.justified(nodes).await?))
    }

    /// The justified epoch, if the chain has stalled.
    pub async fn stalled_at(&self) -> Result<Option<Epoch>> {
        let Some((chain, nodes)) = &self.0 else {
            return Ok(None);
        };
        chain.stalled_at(nodes).await
    }
}
