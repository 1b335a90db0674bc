//! What commands ask beacon nodes: the justified epoch for a floor, and about exits. Whether a key signs
//! elsewhere is for the cluster's nodes to ask.

pub(crate) mod exits;

use clap::Args;
use consigner_operator_cluster::beacons::Justification;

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
#[derive(Debug, Args)]
pub(crate) struct BeaconArgs {
    /// Read the justified epoch from these beacon nodes (comma-separated), which must all answer
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(crate) beacon_url: Vec<String>,
}

impl JustifiedArgs {
    pub(crate) const fn justification(self) -> Justification {
        Justification {
            justified_epoch: self.justified_epoch,
            allow_lower_source: self.allow_lower_source,
        }
    }
}
